"""Orders the nodes of a rollout so that those which drain together share few limited workloads.

A PDB or a rolling update limits a workload across all nodes, so its pods would wait for each other
while their nodes hold the budget. ``wave_queues`` leaves out those that would wait too long.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import islice
from math import ceil

from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.schedules.durations import Limit, count_limited
from unmoor.policy.types import MAX_BATCH_NODES, Candidate

MAX_COMPARED = 20
"""Each node is chosen from this many of those that have waited longest."""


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
