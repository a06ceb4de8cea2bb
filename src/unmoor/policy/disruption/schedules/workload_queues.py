"""Finds the workloads that need long to leave some nodes, however many of them drain at once."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from unmoor.model.moment import MINUTE
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption.schedules import durations

MIN_LENGTH_S = 5 * MINUTE
"""A shorter queue takes no longer than a usual round."""
MAX_STOP_S = 10 * MINUTE
"""Some operators set a grace period of days, which would otherwise decide a whole pool's timing."""


class WorkloadQueue(NamedTuple):
    """``turns_s`` has the name of each node of a workload, and the time to move its pods there."""

    description: str
    turns_s: tuple[tuple[str, float], ...]

    @property
    def length_s(self) -> float:
        return sum(turn_s for _, turn_s in self.turns_s)


def list_long_queues(view: View, node_names: Sequence[str]) -> tuple[WorkloadQueue, ...]:
    """Return the queues, longest first. Their turns are in the order of ``node_names``."""
    ranks = {name: rank for rank, name in enumerate(node_names)}
    on_nodes = (pod for name in node_names for pod in view.pods_on(name))
    queues = []
    for pods in durations.group_ready(view, on_nodes).values():
        limit = durations.find_limit(view, pods[0]) if len(pods) > 1 else None
        if limit is None or len(pods) <= limit.pods:
            continue
        per_pod_s = limit.cap_stop(MAX_STOP_S).batch_s / limit.pods
        if len(pods) * per_pod_s >= MIN_LENGTH_S:
            counts = Counter(pod.node_name for pod in pods)
            hosts = sorted(counts, key=ranks.__getitem__)
            turns_s = tuple((name, counts[name] * per_pod_s) for name in hosts)
            queues.append(WorkloadQueue(limit.describe(), turns_s))
    return tuple(sorted(queues, key=lambda queue: -queue.length_s))


def sum_longest_turns_s(queues: Sequence[WorkloadQueue]) -> float:
    """Return how long the queues take if one node drains at a time."""
    longest_s: dict[str, float] = {}
    for queue in queues:
        for name, turn_s in queue.turns_s:
            longest_s[name] = max(turn_s, longest_s.get(name, 0.0))
    return sum(longest_s.values())
