"""Estimates how long a pod needs to stop, and its successor to start.

| | usual | longest |
|---|---|---|
| stop | 2 s, or 15 s with a preStop hook, and a quarter of a grace period beyond 30 s | the grace period |
| start | what its siblings needed, or else half of what its probes allow | the same, and at least 10 s |
"""  # noqa: E501

from enum import Enum, auto

from unmoor.drain.workloads.workload_health.start_time import IMAGE_PULL_S, get_start_time
from unmoor.model.core.pod import Pod
from unmoor.model.moment import MINUTE
from unmoor.model.state.snapshot import View

STOP_S = 2.0
PRE_STOP_S = 15.0
DEFAULT_GRACE_S = 30
LONG_GRACE_SHARE = 0.25
"""No cluster shows how long a pod needs to stop, but a longer grace period was set for a reason."""
MAX_STOP_S = 10 * MINUTE
"""Some operators set a grace period of days, which would otherwise decide a whole pool's timing."""
POD_START_S = 10
"""The minimum for a start that was not measured, and for the longest estimate of any start."""


class Bound(Enum):
    """A forecast should be right on average, while a schedule must not be late."""

    USUAL = auto()
    LONGEST = auto()


def estimate_stop_s(pod: Pod, bound: Bound) -> float:
    if bound is Bound.LONGEST:
        return pod.grace_s
    has_hook = any(container.has_pre_stop for container in pod.spec.containers)
    extra_s = LONG_GRACE_SHARE * max(min(pod.grace_s, MAX_STOP_S) - DEFAULT_GRACE_S, 0)
    return min((PRE_STOP_S if has_hook else STOP_S) + extra_s, pod.grace_s)


def estimate_start_s(view: View, pod: Pod, bound: Bound) -> float:
    start = get_start_time(view, pod)
    if not start.is_measured:
        return max(start.usual_s, (start.limit_s - IMAGE_PULL_S) / 2, POD_START_S)
    return max(start.usual_s, POD_START_S) if bound is Bound.LONGEST else start.usual_s
