"""Estimates how long a round of a rollout usually takes.

The schedules of expiration and of deadlines must not be late, so they allow for whole grace periods
and wait for the slowest node of each round. A forecast should be right on average instead.
"""

from collections.abc import Sequence
from math import ceil
from statistics import mean

from unmoor.drain.durations import batch_limits, drain_length
from unmoor.drain.durations.batch_limits import Limit
from unmoor.drain.durations.drain_length import Assumptions
from unmoor.drain.durations.pod_times import Bound, estimate_start_s
from unmoor.model.core.pod import Pod
from unmoor.model.state.snapshot import View
from unmoor.policy.schedules import durations
from unmoor.policy.types import Candidate

MAX_SAMPLED_NODES = 40


def estimate_s(
    view: View, nodes: Sequence[Candidate], at_once: int, measured_s: float | None
) -> float:
    """Return the mean length of the rounds of a pool's nodes. ``measured_s`` is from its history.

    The next node starts as soon as any other has gone, so only the last round waits for its slowest
    node. With rounds of 100 s on average and 400 s at the slowest, three of them take 600 s.
    """
    nodes = [node for node in nodes if node.pods] or nodes
    sample = nodes[:: ceil(len(nodes) / MAX_SAMPLED_NODES)]
    usual_s = mean(_estimate_drain_s(view, [node]) for node in sample)
    last_s = max(_estimate_drain_s(view, nodes[:at_once]), usual_s) if at_once > 1 else usual_s
    drain_s = usual_s + (last_s - usual_s) / ceil(len(nodes) / at_once)
    if measured_s is not None:
        # Past commands may have moved only pods that start faster than these.
        return max(measured_s, drain_s)
    return durations.measure_launch_s(view, nodes[0].node_pool.name) + drain_s


def find_limit(view: View, pod: Pod) -> Limit | None:
    """Like ``batch_limits.find_limit``, but with a guess for a start of unknown length."""
    if (limit := batch_limits.find_limit(view, pod)) is None:
        return None
    return limit._replace(start_s=max(limit.start_s, estimate_start_s(view, pod, Bound.USUAL)))


def _estimate_drain_s(view: View, nodes: Sequence[Candidate]) -> float:
    evicted = [pod for node in nodes for pod in node.pods]
    return drain_length.estimate(view, evicted, Assumptions(Bound.USUAL)).drained_s
