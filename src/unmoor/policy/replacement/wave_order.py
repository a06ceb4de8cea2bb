"""Orders the nodes of a rollout so that those which drain together share few limited workloads.

A PDB or a rolling update limits a workload across all nodes, so its pods would wait for each other
while their nodes hold the budget. ``wave_queues`` leaves out those that would wait too long.

The nodes of the slowest workloads come first, since a rollout would otherwise end with their queues
alone, while most of its budget is idle.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from itertools import islice
from math import ceil

from unmoor.drain.durations.batch_limits import (
    Limit,
    count_limited,
    find_ranking_limit,
    group_ready,
)
from unmoor.drain.pods import is_stateful
from unmoor.drain.workloads.workload_health.start_time import measure_start_s
from unmoor.model.core.pod import Pod
from unmoor.model.moment import MINUTE
from unmoor.model.state.snapshot import View
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.types import MAX_BATCH_NODES, Candidate

MAX_COMPARED = 20
"""Each node is chosen from this many of those that have waited longest."""
MIN_SLOW_MOVE_S = 2 * MINUTE
"""A shorter move takes no longer than the replacement of a usual node."""
MIN_START_S = 15.0
"""Stateless pods that start faster move in a few short batches."""


def estimate_slow_moves_s(view: View, candidates: Iterable[Candidate]) -> dict[str, float]:
    """Return by node name how long its slowest workload needs to leave all of these nodes."""
    moves_s = defaultdict[str, float](float)
    for workload, pods in group_ready(view, (p for c in candidates for p in c.pods)).items():
        if not _may_be_slow(view, pods[0]):
            continue  # Most workloads end here, which matters since every pass sorts the nodes.
        move_s = find_ranking_limit(view, workload, pods).estimate_moves_s(len(pods))
        if move_s > MIN_SLOW_MOVE_S:
            for pod in pods:
                moves_s[pod.node_name] = max(moves_s[pod.node_name], move_s)
    return moves_s


def _may_be_slow(view: View, pod: Pod) -> bool:
    has_startup_probe = any(container.startup_probe for container in pod.spec.containers)
    return has_startup_probe or is_stateful(pod) or measure_start_s(view, pod) >= MIN_START_S


def spread(ctx: DisruptionContext, ordered: Iterable[Candidate]) -> Iterator[Candidate]:
    """Yield each time the node that waits least for the earlier ones and for running drains."""
    view, cache, rest = ctx.view, ctx.candidate_cache, iter(ordered)
    leaving = (node.name for node in cache.nodes if node.disruption)
    taken = count_limited(view, (pod for name in leaving for pod in cache.get_counted_pods(name)))
    compared: list[tuple[Candidate, Counter[Limit]]] = []
    for _ in range(MAX_BATCH_NODES):
        more = islice(rest, MAX_COMPARED - len(compared))
        compared += [(candidate, count_limited(view, candidate.pods)) for candidate in more]
        if not compared:
            break
        waits_s = [_estimate_added_wait_s(taken, own) for _, own in compared]
        candidate, own = compared.pop(waits_s.index(min(waits_s)))
        taken.update(own)
        yield candidate
    yield from (candidate for candidate, _ in compared)
    yield from rest


def _estimate_added_wait_s(taken: Counter[Limit], own: Counter[Limit]) -> float:
    wait_s = 0.0
    for limit, count in own.items():
        if others := taken.get(limit):
            together, apart = (ceil(n / limit.pods) for n in (count + others, max(count, others)))
            wait_s += (together - apart) * limit.batch_s
    return wait_s
