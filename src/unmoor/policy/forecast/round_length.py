"""Estimates how long a round of a rollout usually takes.

The schedules of expiration and of deadlines must not be late, so they allow for whole grace periods
and wait for the slowest node of each round. A forecast should be right on average instead.
"""

from collections.abc import Sequence
from math import ceil
from statistics import mean

from unmoor.drain.surges.surge_eligibility import will_surge
from unmoor.drain.workloads.workload_health.start_time import (
    IMAGE_PULL_S,
    get_start_time,
    measure_start_s,
)
from unmoor.model.core.pod import Pod
from unmoor.model.state.snapshot import View
from unmoor.policy.schedules import durations
from unmoor.policy.schedules.durations import Limit
from unmoor.policy.schedules.workload_queues import MAX_STOP_S
from unmoor.policy.types import Candidate

MAX_SAMPLED_NODES = 40
LONG_GRACE_SHARE = 0.25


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
    """Like ``durations.find_limit``, but with a guess for a start of unknown length."""
    limit = durations.find_limit(view, pod)
    return _guess_start(view, pod, limit) if limit else None


def _guess_start(view: View, pod: Pod, limit: Limit) -> Limit:
    """If the pod does not show how long its start took, assume half of what the probes allow."""
    start = get_start_time(view, pod)
    guess_s = 0 if measure_start_s(view, pod) else (start.limit_s - IMAGE_PULL_S) / 2
    return limit._replace(start_s=max(limit.start_s, guess_s))


def _estimate_drain_s(view: View, nodes: Sequence[Candidate]) -> float:
    """Return how long these nodes drain together. Each workload moves in its own batches."""
    evicted = [pod for node in nodes for pod in node.pods]
    lengths_s = [*map(_estimate_stop_s, evicted)]
    for workload, pods in durations.group_ready(view, evicted).items():
        pod, stop_s = pods[0], _estimate_stop_s(pods[0])
        found = durations.find_limit(view, pod)
        limit = found or durations.build_limit(view, pod, workload, len(pods))
        limit = _guess_start(view, pod, limit).cap_stop(stop_s)
        spare = 0 if will_surge(view, pod) else limit.pods - limit.surging
        # The node does not wait for the replacements of its last pods, unless those surge.
        lengths_s.append(limit.estimate_moves_s(max(len(pods) - spare, 0)) + stop_s)
    return view.settings.load_balancer_wait_s + max(lengths_s, default=0) + durations.NODE_DELETE_S


def _estimate_stop_s(pod: Pod) -> float:
    """Return how long the pod usually needs to stop, which no cluster shows."""
    usual_s = min(pod.grace_s, durations.USUAL_STOP_S)
    return usual_s + LONG_GRACE_SHARE * (min(pod.grace_s, MAX_STOP_S) - usual_s)
