"""Estimates how long pods need to stop and to start, and how long a new node needs."""

from unmoor.drain.durations import pod_times
from unmoor.drain.durations.pod_times import Bound
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_claim import CLAIM_INITIALIZED
from unmoor.model.state.snapshot import View

RETRY_S = 5.0
"""kubectl repeats a refused eviction after this long."""
DEFAULT_LAUNCH_S = 60.0
MAX_LAUNCH_S = 900.0
"""Karpenter gives up on a node after this long, so a later time is not that of the launch."""


def estimate_stop_s(pod: Pod, given_s: float | None) -> float:
    """``given_s`` is the time that the user has given for all pods."""
    return (
        pod_times.estimate_stop_s(pod, Bound.USUAL)
        if given_s is None
        else min(given_s, pod.grace_s)
    )


def estimate_start_s(view: View, pod: Pod) -> float:
    return pod_times.estimate_start_s(view, pod, Bound.USUAL)


def estimate_launch_s(view: View, node: Node) -> float:
    """Return how long a pod waits for a new node, judging by the launch of this one."""
    claim = view.node_claim_for_node(node)
    initialized_at = claim.since(CLAIM_INITIALIZED) if claim else None
    launch_s = (
        (initialized_at - claim.created_at).total_seconds() if claim and initialized_at else 0
    )
    launch_s = launch_s if 0 < launch_s <= MAX_LAUNCH_S else DEFAULT_LAUNCH_S
    return view.settings.batch_idle_duration_s + launch_s
