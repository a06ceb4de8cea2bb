"""The other side of the table: a blocked drain has a cause in the status, and an alert."""

from collections.abc import Awaitable, Callable, Iterator, Sequence
from math import inf

from tests.invariants.ground_truth import (
    get_status,
    is_cordoned,
    is_observed,
    is_serving,
    is_workload,
    list_drained,
    name_of,
    uid_of,
)
from tests.invariants.judge import workloads
from tests.invariants.judge.facts import get_start_s, shows_error
from tests.invariants.judge.objects import get_condition, get_node_name, parse_time
from tests.invariants.judge.timeline import MAX_RETRY_S, Timeline
from tests.invariants.judge.workloads import Workload
from unmoor.model.core.meta import JSON
from unmoor.model.moment import MINUTE

INVARIANT = "a-blocked-drain-is-reported"
ALERT_S = 10 * MINUTE
BLOCKED_S = ALERT_S + MINUTE
"""unmoor has one more minute to notice that the alert is due."""
START_MARGIN = 1.5
"""A new pod may need this many times as long as the slowest running one did."""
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

    async def check(self, started_at: float = -inf) -> list[str]:
        """Return the violations. The readers run only if a drain is blocked.

        The controller times its commands in memory, which it has had since ``started_at``.
        """
        now_s = self._timeline.objects.now_s
        blocked = dict.fromkeys(list_blocked(self._timeline, started_at))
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


def list_blocked(timeline: Timeline, started_at: float = -inf) -> Iterator[str]:
    """Yield the nodes that a client or a command drains, although no pod leaves or is replaced."""
    objects = timeline.objects
    limit_s = objects.known_until_s - 2 * objects.tolerances.skew_s - BLOCKED_S
    for name in (name_of(node) for node in objects.all("Node") if is_cordoned(node)):
        past = timeline.nodes[name]
        is_retrying = objects.now_s < past.last_request_at + MAX_RETRY_S
        if is_retrying and max(past.retrying_since, *_list_progress(timeline, [name])) <= limit_s:
            yield name
    for command in objects.all("Disruption"):
        is_draining = get_status(command).get("phase") == "Deleting" and not is_observed(command)
        since_s = max(timeline.draining_since.get(uid_of(command), inf), started_at)
        if is_draining and since_s <= limit_s:
            yield from _list_stalled(timeline, command, limit_s)


def _list_stalled(timeline: Timeline, command: JSON, limit_s: float) -> list[str]:
    """Return the command's nodes that have pods, unless any of its nodes has made progress."""
    left_out = get_status(command).get("leftOut") or {}
    nodes = [node["name"] for node in list_drained(command) if node["name"] not in left_out]
    pods = _list_pods(timeline, nodes)
    # A drain goes on without a pod that is stuck in Terminating.
    stuck_s = timeline.objects.tolerances.stuck_s
    ends = (parse_time(pod["metadata"].get("deletionTimestamp")) + stuck_s for pod in pods)
    given_up = (end_s for end_s in ends if end_s <= timeline.objects.now_s)
    if any(at_s > limit_s for at_s in (*_list_progress(timeline, nodes), *given_up)):
        return []
    if any(_is_starting(timeline, w, limit_s + ALERT_S) for w in _list_workloads(timeline, nodes)):
        return []
    return sorted({get_node_name(pod) for pod in pods if timeline.objects.get_node(pod)})


def _list_pods(timeline: Timeline, nodes: Sequence[str]) -> list[JSON]:
    return [p for p in timeline.objects.all("Pod") if get_node_name(p) in nodes and is_workload(p)]


def _list_workloads(timeline: Timeline, nodes: Sequence[str]) -> Iterator[Workload]:
    pods = _list_pods(timeline, nodes)
    return filter(None, (workloads.find_workload(timeline.objects, pod) for pod in pods))


def _list_progress(timeline: Timeline, nodes: Sequence[str]) -> Iterator[float]:
    """Yield when pods left the nodes, and when the workloads that remain got new replicas."""
    yield from (timeline.nodes[name].progressed_at for name in nodes)
    for workload in _list_workloads(timeline, nodes):
        for ready_at in timeline.workloads[workload.uid].ready_at.values():
            yield ready_at + workload.min_ready_s


def _is_starting(timeline: Timeline, workload: Workload, at_s: float) -> bool:
    """Return whether a new pod is within its time, which may be longer than the alert's."""
    pods = workload.list_pods(timeline.objects)
    needed = (
        parse_time(get_condition(pod, "Ready").get("lastTransitionTime")) - get_start_s(pod)
        for pod in filter(is_serving, pods)
    )
    time_s = START_MARGIN * max(needed, default=0.0)
    new = (pod for pod in pods if not (is_serving(pod) or shows_error(pod)))
    return any(at_s < get_start_s(pod) + time_s < inf for pod in new)
