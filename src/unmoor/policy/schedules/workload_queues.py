"""Finds the workloads that need long to leave some nodes, however many of them drain at once."""

from collections import Counter
from collections.abc import Callable, Sequence
from typing import NamedTuple

from unmoor.drain.durations import batch_limits
from unmoor.drain.durations.pod_times import MAX_STOP_S, POD_START_S
from unmoor.drain.facts.floor import get_floor
from unmoor.drain.pods import is_stateful
from unmoor.drain.workloads.workload_health.start_time import measure_start_s
from unmoor.model.core.pod import Pod
from unmoor.model.moment import MINUTE
from unmoor.model.state.snapshot import View

MIN_LENGTH_S = 5 * MINUTE
"""A shorter queue takes no longer than a usual round."""
MIN_SERIAL_S = 15 * MINUTE
"""Stateless pods usually move several at a time, and matter only if one by one took this long."""


class WorkloadQueue(NamedTuple):
    """``turns_s`` has the name of each node of a workload, and the time to move its pods there."""

    description: str
    turns_s: tuple[tuple[str, float], ...]

    @property
    def length_s(self) -> float:
        return sum(turn_s for _, turn_s in self.turns_s)


def list_long_queues(
    view: View,
    node_names: Sequence[str],
    find_limit: Callable[[View, Pod], batch_limits.Limit | None] = batch_limits.find_limit,
) -> tuple[WorkloadQueue, ...]:
    """Return the queues, longest first. Their turns are in the order of ``node_names``."""
    ranks = {name: rank for rank, name in enumerate(node_names)}
    on_nodes = (pod for name in node_names for pod in view.pods_on(name))
    queues = []
    for pods in batch_limits.group_ready(view, on_nodes).values():
        limit = find_limit(view, pods[0]) if _may_be_long(view, pods) else None
        if limit is None or len(pods) <= limit.pods:
            continue
        per_pod_s = limit.cap_stop(MAX_STOP_S).batch_s / limit.pods
        if len(pods) * per_pod_s >= MIN_LENGTH_S:
            counts = Counter(pod.node_name for pod in pods)
            hosts = sorted(counts, key=ranks.__getitem__)
            turns_s = tuple((name, counts[name] * per_pod_s) for name in hosts)
            queues.append(WorkloadQueue(limit.describe(), turns_s))
    return tuple(sorted(queues, key=lambda queue: -queue.length_s))


def _may_be_long(view: View, pods: Sequence[Pod]) -> bool:
    """Rule out most workloads by two of their pods, since every pass reads the queues."""
    if len(pods) == 1:
        return False
    start_s = max(measure_start_s(view, pods[0]), measure_start_s(view, pods[-1]))
    if not start_s or is_stateful(pods[0]):
        return True
    min_ready_s = floor.min_ready_s if (floor := get_floor(view, pods[0])) else 0
    return len(pods) * (max(start_s, POD_START_S) + min_ready_s) >= MIN_SERIAL_S


def sum_longest_turns_s(queues: Sequence[WorkloadQueue]) -> float:
    """Return how long the queues take if one node drains at a time."""
    longest_s: dict[str, float] = {}
    for queue in queues:
        for name, turn_s in queue.turns_s:
            longest_s[name] = max(turn_s, longest_s.get(name, 0.0))
    return sum(longest_s.values())
