"""The invariant that voluntary disruption destroys no work that would not run again."""

from collections.abc import Iterator

from tests.invariants import rollout_deadlines
from tests.invariants.command_history import CommandHistory, WriteInvariant
from tests.invariants.drain_deadlines import DEADLINE_MARGIN_S, is_deadline_near
from tests.invariants.ground_truth import (
    controller_ref,
    get_evicted_pod,
    get_status,
    has_condition,
    uid_of,
)
from tests.invariants.methods import may_end_wait
from tests.invariants.tally import Check
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.storage import WriteRecord


class RunningWorkInvariant(WriteInvariant):
    """On a NodePool, no command evicts a run-once pod that is bare or whose Job has no retries.

    The exceptions are a pod that arrived too late for the command's validation, one without work,
    and a forced drain whose deadline is near. Repair, expiration and drift may also evict the pod
    when the wait of its node, or of another one of its gang, ends.
    """

    name = "running-work-finishes"
    checked_kinds: tuple[str, ...] = ("Pod",)
    recorded_kinds: tuple[str, ...] = ("Node",)

    def __init__(self, history: CommandHistory) -> None:
        super().__init__(history)
        self._gang_deadlines_s: dict[str, float] = {}
        """By gang: the earliest time at which the wait of one of its nodes ends."""

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        pod, history = get_evicted_pod(entry), self._history
        if pod is None or (found := history.voluntary_drain(pod, writer)) is None:
            return
        node, command = found
        if names.NODE_POOL not in node["metadata"].get("labels", {}):
            return
        yield Check.APPLIES
        known_s = history.validated_at[uid_of(command)] - history.tolerances.staleness_s
        if self._truth.bound_at.get(uid_of(pod), 0.0) >= known_s or not self._is_lost(pod):
            return
        is_over = may_end_wait(command) and self._is_deadline_near(node, pod)
        if (
            not is_over
            and get_status(pod).get("phase") != "Pending"
            and has_condition(node, "Ready")
        ):
            yield "it runs to completion and is not retried, but the command did not wait for it"

    def record(self, entry: WriteRecord, _writer: str) -> None:
        node = entry.obj
        if (end_s := self._history.wait_end_s(node)) is not None:
            for gang in filter(None, map(_get_gang, self._truth.pods_on(node["metadata"]["name"]))):
                self._gang_deadlines_s[gang] = min(self._gang_deadlines_s.get(gang, end_s), end_s)

    def _is_lost(self, pod: JSON) -> bool:
        if pod["spec"].get("restartPolicy") != "Never":
            return False
        if not (owner := controller_ref(pod)):
            return True
        job = self._truth.get("Job", owner["name"], pod["metadata"]["namespace"])
        if job is None or get_status(job).get("conditions"):
            return False
        return bool(job["spec"].get("backoffLimit") == 0)

    def _is_deadline_near(self, node: JSON, pod: JSON) -> bool:
        ends = (self._history.wait_end_s(node), self._gang_deadlines_s.get(_get_gang(pod)))
        needed_s = pod["spec"].get("terminationGracePeriodSeconds", 30) + DEADLINE_MARGIN_S
        at_s = self._truth.time_s() + needed_s + self._history.tolerances.skew_s
        if rollout_deadlines.has_given_way(node):
            return True
        is_over = any(end_s is not None and at_s >= end_s for end_s in ends)
        has_period = self._history.grace_period_s(node) is not None
        return is_over or (has_period and is_deadline_near(self._history, node, pod))


def _get_gang(pod: JSON) -> str:
    labels = pod["metadata"].get("labels") or {}
    return next((labels[key] for key in names.GANG_LABELS if key in labels), "")
