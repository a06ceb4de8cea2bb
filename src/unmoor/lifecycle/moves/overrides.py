"""Names the protections that a pod still has when a drain moves it, and what ends them."""

from collections.abc import Iterable, Iterator

from unmoor.drain.clients import waits
from unmoor.drain.deadlines import forced_drain, rollout_deadline
from unmoor.drain.deadlines.drain_deadline import DrainDeadline
from unmoor.drain.evictions import drain_plan
from unmoor.drain.evictions.move_records import FLOOR
from unmoor.drain.facts.pod_protection import get_pod_protection
from unmoor.drain.pdbs import pdb_checks
from unmoor.model import names
from unmoor.model.config.settings import MAX_WAIT
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.moment import Moment
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.policy import max_wait
from unmoor.policy.budgets import voluntary_commands
from unmoor.policy.holds.deadline_overrides import is_kept_by_pdbs
from unmoor.policy.jobs.running_work import RunningWork
from unmoor.policy.schedules import pod_windows
from unmoor.steps.verdict import EVENTUAL_METHODS, Method, Reason, Verdict

GRACE_PERIOD = "grace period"
RUNNING_WORK = "running work"
_FLOOR_REASONS = frozenset({Reason.LAST_REPLICA_TIMEOUT, Reason.MAX_UNAVAILABLE})


class Overrides:
    """Evaluates the pods of one step of a drain. ``method`` is why the node is removed."""

    def __init__(
        self, view: View, node: Node, deadline: DrainDeadline, method: str, moment: Moment
    ) -> None:
        self._view, self._node, self._deadline = view, node, deadline
        self._method, self._moment = method, moment
        self._is_enforced = rollout_deadline.is_enforced_in_drain(view, node)
        self._work = RunningWork(view, moment)

    def list_protections(
        self, pod: Pod, verdicts: Iterable[Verdict], grace_s: int | None, *, is_deleted: bool
    ) -> Iterator[str]:
        """``verdicts`` are those of the step, which report the evictions that break a floor.

        ``grace_s`` is the grace period that the request sets, if it sets one.
        """
        view, moment = self._view, self._moment
        pdbs = pdb_checks.get_pdbs(view, pod)
        is_bypassed = is_deleted and pdb_checks.is_blocked_by_pdbs(pod, pdbs)
        # At a rollout's deadline, a surge also gets a pod past a PDB that forbids every eviction.
        if is_bypassed or (self._is_enforced and is_kept_by_pdbs(view, pod, moment)):
            yield from (f"PDB {pdb.name}" for pdb in pdbs)
        if protection := get_pod_protection(pod, moment):
            yield protection.annotation
        if self._method in EVENTUAL_METHODS and self._work.would_lose_work(self._node, pod):
            yield RUNNING_WORK
        reason = voluntary_commands.get_budget_reason(self._method, is_empty=False)
        windows = pod_windows.get_source(view, pod)
        if windows and reason and not windows.is_open(reason, moment.wall):
            yield names.MAINTENANCE_WINDOWS
        about_pod = (v for v in verdicts if v.evidence.get("pod") == "/".join(pod.key))
        if any(v.reason in _FLOOR_REASONS and not v.is_blocking for v in about_pod):
            yield FLOOR
        left_s = self._deadline.get_remaining_s(moment.wall)
        is_cut_off = (
            left_s is not None and pod.grace_s > max(left_s, 0) + drain_plan.DEADLINE_SLACK_S
        )
        if is_cut_off or (grace_s is not None and grace_s < pod.grace_s):
            yield GRACE_PERIOD

    def name_limit(self, pod: Pod, protections: tuple[str, ...]) -> str:
        """Name the deadline, or the action of a user or the cloud, that ends the protections."""
        view, node, deadline = self._view, self._node, self._deadline
        if self._method == Method.DRAIN:
            is_due = deadline.is_urgent(pod, self._moment.wall)
            return "unmoor drain --deadline" if is_due else "unmoor drain"
        if self._method == Method.INTERRUPTION:
            return "the interruption"
        if self._is_enforced and protections != (FLOOR,):  # That deadline lifts no floor.
            return names.ROLLOUT_DEADLINE
        if deadline.at is not None:
            is_annotated = names.DRAIN_DEADLINE in node.metadata.annotations
            if is_annotated and get_mode(view.identity).has_own_deadlines:
                return names.DRAIN_DEADLINE
            has_period = forced_drain.get_grace_period_s(view, node) is not None
            return "terminationGracePeriod" if has_period else "unmoor.drainDeadline"
        if self._method == Method.TERMINATION:
            return "the node's deletion"
        expiry = max_wait.get_deadline(view, node, None, pod.grace_s)
        if expiry is not None and self._moment.wall >= expiry:
            return "expireAfter"
        if waits.read_announced(node) and not protections[0].startswith("PDB "):
            return MAX_WAIT
        return "the drain's timeout" if protections == (FLOOR,) else f"the {self._method}"
