"""The other side of the table: a blocked drain has a cause in the status, and an alert."""

from collections.abc import Awaitable, Callable, Iterator
from math import inf

from unmoor.model.moment import MINUTE
from unmoor.sim.invariants.ground_truth import name_of
from unmoor.sim.invariants.judge import workloads
from unmoor.sim.invariants.judge.objects import get_node_name
from unmoor.sim.invariants.judge.timeline import MAX_RETRY_S, Timeline, is_cordoned

INVARIANT = "a-blocked-drain-is-reported"
BLOCKED_S = 11 * MINUTE
"""The alert is due after ten minutes. unmoor has one more to notice."""
RECHECK_S = 30 * MINUTE

NodeReader = Callable[[], Awaitable[frozenset[str]]]


class BlockedDrainChecker:
    """The readers return the nodes for which the status has a cause, and those with an alert."""

    def __init__(
        self, timeline: Timeline, read_causes: NodeReader, read_alerts: NodeReader
    ) -> None:
        self._timeline = timeline
        self._readers = {"no cause in the status": read_causes, "no alert": read_alerts}
        self._checked_at: dict[str, float] = {}
        self.checked = 0

    async def check(self) -> list[str]:
        """Return the violations. The readers run only if a drain is blocked."""
        now_s = self._timeline.objects.now_s
        blocked = list_blocked(self._timeline)
        due = [node for node in blocked if self._checked_at.get(node, -inf) + RECHECK_S <= now_s]
        self._checked_at |= dict.fromkeys(due, now_s)
        self.checked += len(due)
        if not due:
            return []
        violations = []
        for lack, read in self._readers.items():
            missing = sorted(set(due) - await read())
            violations += [
                f"the drain of {n} is blocked for 11 minutes, with {lack}" for n in missing
            ]
        return violations


def list_blocked(timeline: Timeline) -> Iterator[str]:
    """Yield the nodes whose client keeps retrying, although no pod leaves or is replaced."""
    objects = timeline.objects
    limit_s = objects.known_until_s - 2 * objects.tolerances.skew_s - BLOCKED_S
    for name in (name_of(node) for node in objects.all("Node") if is_cordoned(node)):
        past = timeline.nodes[name]
        if max(past.retrying_since, past.pod_left_at) > limit_s:
            continue
        pods = (pod for pod in objects.all("Pod") if get_node_name(pod) == name)
        owners = filter(None, (workloads.find_workload(objects, pod) for pod in pods))
        starts = (at for w in owners for at in timeline.workloads[w.uid].ready_at.values())
        is_retrying = objects.now_s < past.last_request_at + MAX_RETRY_S
        if is_retrying and max(starts, default=-inf) <= limit_s:
            yield name
