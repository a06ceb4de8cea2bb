"""Decides which pods keep their node because an eviction would destroy their work.

| pod | consolidation | repair, expiration and drift |
|---|---|---|
| its eviction would fail its Job | waits | wait until the deadline |
| a restart could make its Job miss ``activeDeadlineSeconds`` | waits | wait until the deadline |
| runs to completion, and is not known to be retried | waits | wait until the deadline |
| belongs to a gang, and runs to completion | waits | wait until the deadline |
| belongs to a gang on several nodes, and keeps running | waits | replace the nodes together |
| terminating, and the drain deadline would cut it off | waits | wait, unless the drain is forced |
| has a custom owner or none, and is declared safe to evict | evicts it | evict it |
| any other pod that runs to completion | counts the lost work | evict it |

``max_wait`` sets the deadline. No rule applies to a pod that has no work, by ``pod_progress``.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from functools import cached_property
from math import isfinite
from typing import NamedTuple

from unmoor.drain.clients import waits
from unmoor.drain.deadlines import drain_deadline, forced_drain, rollout_deadline
from unmoor.drain.workloads import workload_health
from unmoor.drain.workloads.pod_groups import Gang, get_gang, get_group
from unmoor.engine.pods.replacement import get_owner
from unmoor.model import names
from unmoor.model.config.parsers import AUTO
from unmoor.model.config.settings import EVICT, WAIT
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import Job
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED, CLAIM_EXPIRED
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import PODS
from unmoor.model.moment import Moment, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text
from unmoor.policy import max_wait
from unmoor.policy.jobs import job_failure, pod_progress
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import EVENTUAL_METHODS, FORCING_METHODS, Reason

SETTING = "unmoor.runningJobs"
REMEDY = f"wait for it to finish, set {SETTING} to {EVICT}, or {workload_health.OPT_OUT_REMEDY}"
GANG_REMEDY = (
    f"set {SETTING} to {EVICT} to move the pods of gangs one by one, or "
    f"{workload_health.OPT_OUT_REMEDY}"
)
MAX_RESTART_COST_USD = 1e9
RESTART_COST_REMEDY = 'set it on the pod template to the USD that one eviction costs, such as "2.5"'


class ProtectedWork(NamedTuple):
    """A pod that keeps its node, and why."""

    pod: Pod
    reason: Reason
    cause: str
    until: datetime | None = None


def is_enabled(view: View, pool: NodePool | None) -> bool:
    policy = view.settings.running_jobs
    if policy == AUTO:
        return pool is not None and pool.origin.defaults.waits_for_jobs
    return policy == WAIT


def get_remedy(view: View, node: Node, hold: ProtectedWork, method: str) -> str:
    if hold.reason is Reason.GANG:
        return GANG_REMEDY
    is_repair = method in EVENTUAL_METHODS and method not in FORCING_METHODS
    has_deadline = hold.until or max_wait.get_limit_s(view, node) is not None
    if is_repair and not has_deadline:
        # The fault of the node may keep the pod from ever finishing.
        is_kept = max_wait.find_kept_volume(view, node)
        cause = "the wait has no deadline" if is_kept else f"{max_wait.SETTING} is Never"
        return (
            f"{cause}, so if the pod cannot finish, run kubectl delete pod "
            f"-n {hold.pod.namespace} {hold.pod.name}"
        )
    return REMEDY


def is_relevant(pod: Pod) -> bool:
    """Return whether any rule of this module may apply to the pod."""
    is_priced = names.RESTART_COST in pod.metadata.annotations
    return is_priced or pod.is_deleting or pod.runs_to_completion or get_group(pod) is not None


def get_restart_cost_usd(pod: Pod) -> float | None:
    """Return the cost that the pod states, or None if the annotation is missing or malformed."""
    if (text := pod.metadata.annotations.get(names.RESTART_COST)) is None:
        return None
    try:
        usd = float(text)
    except ValueError:
        return None
    return min(usd, MAX_RESTART_COST_USD) if isfinite(usd) and usd >= 0 else None


def describe_malformed_cost(pod: Pod) -> str:
    text = pod.metadata.annotations.get(names.RESTART_COST)
    if text is None or get_restart_cost_usd(pod) is not None:
        return ""
    return (
        f"the annotation {names.RESTART_COST} is {truncate_text(text)!a}, which is not a number of "
        "at least 0, so it is ignored"
    )


def describe_no_retry(view: View, pod: Pod) -> str:
    """Return a message if the pod runs to completion and no known Job would run it again, or ""."""
    if not pod.runs_to_completion or pod_progress.is_safe_to_evict(pod):
        return ""
    if isinstance(job := get_owner(view, pod), Job):
        return job_failure.describe_last_workers(view, job)
    if (owner := pod.metadata.controller) is None:
        return "it runs to completion, and no controller runs it again after an eviction"
    return (
        f"it runs to completion, and {owner.qualified_kind} {owner.name} may not run it again "
        "after an eviction"
    )


def get_cut_off_s(view: View, node: Node, pod: Pod, moment: Moment) -> float:
    """Return how much of a terminating pod's grace period a drain that begins now would cut."""
    if (stops_by := pod.stops_by) is None:
        return 0.0
    limit_s = drain_deadline.get_allowed_duration_s(view, node, moment)
    left_s = (stops_by - moment.wall).total_seconds()
    return 0.0 if limit_s is None else max(left_s - max(limit_s, 0.0), 0.0)


def get_tainted_since(node: Node) -> datetime | None:
    return next((t.time_added for t in node.spec.taints if t.key == names.WAITING), None)


def get_wait_end(view: View, node: Node, grace_s: float = 0.0) -> datetime | None:
    """Return when the wait for the work on a node ends, if that is known.

    A ``terminationGracePeriod`` counts from the taint that keeps new pods away.
    """
    starts, claim = [waits.get_start(node)], view.node_claim_for_node(node)
    if claim is not None and forced_drain.get_grace_period_s(view, node) is not None:
        starts.append(get_tainted_since(node))
        if not view.settings.max_waiting_ratio:
            # Drift and expiration taint no node, but their deadline must still pass.
            starts += map(claim.since, (CLAIM_DRIFTED, CLAIM_EXPIRED))
    return max_wait.get_deadline(view, node, min(filter(None, starts), default=None), grace_s)


class RunningWork:
    """Evaluates the rules for one view and moment."""

    def __init__(self, view: View, moment: Moment) -> None:
        self._view, self._moment = view, moment
        self._leaving: dict[str, list[Node]] = {}

    @cached_property
    def _gangs(self) -> dict[Gang, list[Pod]]:
        gangs: dict[Gang, list[Pod]] = {}
        for pod in self._view.all(PODS).values():
            is_live = pod.node_name and not (pod.is_terminal or pod.is_deleting)
            gang = get_gang(self._view, pod) if is_live else None
            if gang and not pod.is_daemon_or_static and self._has_work(pod):
                gangs.setdefault(gang, []).append(pod)
        return gangs

    def _has_work(self, pod: Pod) -> bool:
        is_protected = not workload_health.is_opted_out(self._view, pod)
        return is_protected and pod_progress.has_work(self._view, pod, self._moment)

    def list_members(self, pod: Pod) -> Sequence[Pod]:
        """Return the running pods of the pod's gang. One pod alone is no gang."""
        members = self._gangs.get(gang, ()) if (gang := get_group(pod)) else ()
        return members if len(members) > 1 and not pod.is_deleting else ()

    def list_gang_nodes(self, node_pods: Iterable[Pod]) -> list[str]:
        """Return the nodes of the gangs that these pods belong to."""
        examples = {get_group(pod): pod for pod in node_pods if not pod.is_deleting}
        return sorted({m.node_name for pod in examples.values() for m in self.list_members(pod)})

    def find_holds(
        self, node: Node, node_pods: Sequence[Pod], method: str
    ) -> Iterator[ProtectedWork]:
        """Yield those of a node's counted pods that keep it from this method."""
        view = self._view
        if not node_pods or not is_enabled(view, view.node_pool(node.node_pool_name)):
            return
        is_eventual = method in EVENTUAL_METHODS
        if is_eventual and rollout_deadline.is_enforced(view, node):
            return
        evictions = Counter(pod.metadata.controller for pod in node_pods if not pod.is_deleting)
        for pod in filter(self._has_work, node_pods):
            if pod.is_deleting:
                cut_s = get_cut_off_s(view, node, pod, self._moment)
                if (
                    cut_s
                    and pod.stops_by
                    and not forced_drain.is_forced(view, node, method, self._moment.wall)
                ):
                    cause = (
                        f"it is terminating until {rfc3339(pod.stops_by)}, and the drain deadline "
                        "would cut its grace period short"
                    )
                    yield ProtectedWork(pod, Reason.RUNNING_WORK, cause, self._moment.plus(cut_s))
            elif cause := self._describe_loss(node, pod, evictions[pod.metadata.controller]):
                until = self._get_deadline(node, pod) if is_eventual else None
                if until is None or self._moment.wall < until:
                    yield ProtectedWork(pod, Reason.RUNNING_WORK, cause, until)
            elif not is_eventual and any(m.node_name != node.name for m in self.list_members(pod)):
                cause = f"it belongs to {get_group(pod)}, which also runs on other nodes"
                yield ProtectedWork(pod, Reason.GANG, cause)

    def would_lose_work(self, node: Node, pod: Pod) -> bool:
        """Return whether the pod keeps its node until a wait or a deadline ends."""
        view = self._view
        if not (pod.runs_to_completion and is_enabled(view, view.node_pool(node.node_pool_name))):
            return False
        owner = pod.metadata.controller
        running = (p for p in view.pods_on(node.name) if not (p.is_terminal or p.is_deleting))
        evictions = sum(other.metadata.controller == owner for other in running)
        return self._has_work(pod) and bool(self._describe_loss(node, pod, evictions))

    def _describe_loss(self, node: Node, pod: Pod, evictions: int) -> str:
        if not pod.runs_to_completion:
            return ""
        if not all(map(pod_progress.is_safe_to_evict, self.list_members(pod))):
            return f"it runs to completion in {get_group(pod)}, which loses its work with any pod"
        evictions += self._count_earlier_evictions(node, pod)
        return (
            job_failure.describe_job_failure(self._view, pod, evictions)
            or describe_no_retry(self._view, pod)
            or job_failure.describe_missed_deadline(self._view, pod, self._moment)
            or ("it runs to completion" if self._view.settings.running_jobs == WAIT else "")
        )

    def _get_deadline(self, node: Node, pod: Pod) -> datetime | None:
        """Return when the pod must be evicted to stop in time.

        A gang loses its work with its first pod, so its other nodes then need not wait either.
        """
        others = filter(None, map(self._view.node, self.list_gang_nodes([pod])))
        ends = (get_wait_end(self._view, member, pod.grace_s) for member in (node, *others))
        return min(filter(None, ends), default=None)

    def _count_earlier_evictions(self, node: Node, pod: Pod) -> int:
        """Count the pods of the same Job that are lost first. A command's nodes go by name."""
        if (job := job_failure.get_affected_job(self._view, pod)) is None:
            return 0
        if job.uid not in self._leaving:
            running = (p for p in self._view.pods_owned_by(job.uid) if not p.is_terminal)
            nodes = filter(None, (self._view.node(p.node_name) for p in running))
            self._leaving[job.uid] = [n for n in nodes if n.is_deleting or n.disruption]
        return sum(
            other.is_deleting or other.disruption != node.disruption or other.name < node.name
            for other in self._leaving[job.uid]
            if other.name != node.name
        )

    def find_over_job_limits(
        self, ordered: Iterable[tuple[Candidate, Sequence[Pod]]]
    ) -> Iterator[tuple[Candidate, str]]:
        """Yield the nodes that would fail a Job if they joined the earlier ones in one command."""
        view, used = self._view, Counter[object]()
        for candidate, node_pods in ordered:
            if not node_pods or not is_enabled(view, candidate.node_pool):
                continue
            running = [pod for pod in node_pods if pod.runs_to_completion and not pod.is_deleting]
            own = Counter[object](pod.metadata.controller for pod in running)
            failures = (
                job_failure.describe_job_failure(
                    view,
                    pod,
                    own[owner] + used[owner] + self._count_earlier_evictions(candidate.node, pod),
                )
                for pod in running
                if used[owner := pod.metadata.controller]
                and self._has_work(pod)
                # A Job that this node fails by itself has been waited for until the deadline.
                and not self._describe_loss(candidate.node, pod, own[owner])
            )
            if failure := next(filter(None, failures), ""):
                yield candidate, f"together with the other nodes of the command, {failure}"
            else:
                used.update(own)
