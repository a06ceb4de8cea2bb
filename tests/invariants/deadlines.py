"""The invariant that a drifted node goes by its deadline, unless a protection or its data holds it.

The verdicts say what unmoor holds a node for. Whether the node has drifted, and since when it has
waited, is read from the server's true state, with no code of the policy. ``holds`` checks that the
budgets, backoffs and circuit breakers which may also keep a node have a cause.
"""

from collections.abc import Iterator
from math import inf

from tests.invariants import rollout_deadlines
from tests.invariants.command_history import CommandHistory
from tests.invariants.ground_truth import (
    created_at,
    get_status,
    is_deleting,
    name_of,
    pool_name,
    read_wait_starts,
    uid_of,
)
from tests.invariants.holds import REPORT_INTERVAL_S
from unmoor.model.core.meta import JSON
from unmoor.runtime.trace import StepRecord

INVARIANT = "a-due-node-goes-by-its-deadline"
WORKLOAD_REASONS = (
    "workload-not-recovered",
    "pods-cannot-start",
    "last-replica",
    "max-unavailable",
)
"""Each workload has a wait of its own, which ends only once the pool's canary has passed."""
UNREQUESTED_REASONS = frozenset(
    {
        "running-work",
        "gang",
        "scheduler-not-simulated",
        "local-volume",
        *WORKLOAD_REASONS,
    }
)
"""The reasons for which unmoor may keep a due node only until its deadline."""


class DeadlineTracker:
    """Records why unmoor keeps drifted nodes, and finds those that it keeps for too long."""

    def __init__(self, history: CommandHistory) -> None:
        self._history, self._truth = history, history.truth
        self._is_stopped = False
        self._started_s: dict[tuple[object, ...], float] = {}
        """By node UID, time of drift, time of release and wait: when it was first seen waiting."""
        self._excused_s: dict[str, float] = {}
        """By name: when a node, or the settings for all nodes, last had another reason to stay."""
        self._kept_s: dict[str, float] = {}
        """By name: when a local volume last exempted the node from its deadline."""

    def stop(self) -> None:
        """Stop checking, because ``unmoor.maxWait`` is raised beyond the length of the run."""
        self._is_stopped = True

    def check(self, record: StepRecord) -> Iterator[str]:
        """Yield a message for each drifted node that this step keeps past its deadline."""
        if self._is_stopped:
            return
        for verdict in record.step.verdicts:
            name = verdict.subject.name if verdict.subject.kind == "Node" else ""
            if verdict.method == "drift" and verdict.reason in UNREQUESTED_REASONS:
                if (node := self._truth.get("Node", name)) is None:
                    continue
                if self._is_kept(node, verdict.reason):
                    self._excused_s[name] = self._kept_s[name] = self._truth.time_s()
                elif self._is_late(node, verdict.evidence.get("waitsFor")):
                    yield f"node {name} is past its deadline, but {verdict.message}"
            elif verdict.is_blocking and (verdict.method == "drift" or verdict.reason == "braked"):
                self._excused_s[name] = self._truth.time_s()

    def list_remaining(self) -> list[JSON]:
        """Return the drifted nodes that nothing but their pods' work has kept lately."""
        since_s = self._truth.time_s() - REPORT_INTERVAL_S
        return [
            node
            for node in self._truth.all("Node")
            if self._get_drift_time(node) and self._truth.may_disrupt(node)
            if not is_deleting(node)
            if all(self._excused_s.get(name, -1.0) < since_s for name in ("", name_of(node)))
        ]

    def _is_kept(self, node: JSON, reason: str) -> bool:
        """A missing replica excuses only the hold for the volume, and no other cause."""
        history = self._history
        if reason in WORKLOAD_REASONS and not self._has_canary_passed(pool_name(node)):
            return True
        is_volume = reason == "local-volume"
        return history.is_kept_by_volume(node) if is_volume else history.has_no_deadline(node)

    def _has_canary_passed(self, pool: str) -> bool:
        """Return whether the last verdict on the pool was healthy, and its template is in use."""
        truth = self._truth
        if truth.get("NodePool", pool) is None:
            return True  # Provisioners have no canary by default.
        commands = sorted(truth.all("Disruption"), key=created_at)
        results = (get_status(c).get("health", {}).get(pool, {}).get("result") for c in commands)
        decisive = [result for result in results if result not in {None, "Inconclusive"}]
        nodes = (node for node in truth.all("Node") if pool_name(node) == pool)
        return decisive[-1:] == ["Healthy"] and not all(map(self._get_drift_time, nodes))

    def _is_late(self, node: JSON, cause: object) -> bool:
        """The first mark counts, so a wait that starts again without a release is late too.

        Only a workload's wait may start again, after the workload has recovered.
        """
        starts, now_s = read_wait_starts(node), self._truth.time_s()
        wait = (cause, starts[cause]) if cause in starts and cause != "node" else cause
        released_s = self._truth.released_at.get(pool_name(node))
        key = (uid_of(node), self._get_drift_time(node), released_s, wait)
        if key[1] and starts and (cause in starts or cause is None or "" in starts):
            self._started_s.setdefault(key, now_s)
        tolerances = self._history.tolerances
        margin_s = 2 * tolerances.skew_s + tolerances.staleness_s + REPORT_INTERVAL_S
        late_s = now_s - self._started_s.get(key, now_s) - self._history.wait_limit_s(node)
        late_s = min(late_s, now_s - self._kept_s.get(name_of(node), -inf))
        self._truth.tally.count(INVARIANT, excused=0 < late_s <= margin_s)
        return late_s > margin_s

    def _get_drift_time(self, node: JSON) -> str:
        return rollout_deadlines.get_drift_time(self._truth, node, "Drifted")
