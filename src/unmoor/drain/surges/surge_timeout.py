"""Decides when a released pod has waited too long for its successor."""

from unmoor.drain.surges import surge
from unmoor.drain.workloads import deployments, workload_health
from unmoor.model.config.settings import SURGE_TIMEOUT
from unmoor.model.core.pod import Pod
from unmoor.model.moment import (
    HOUR,
    Moment,
    exponential_delay_s,
)
from unmoor.model.state.snapshot import View

MAX_EXTENDED_TIMEOUT_S = HOUR
"""The old pod serves meanwhile, but its node uses the budget."""


def has_timed_out(view: View, pod: Pod, moment: Moment, margin_s: float = 0.0) -> bool:
    start_s = get_extended_start_time(view, pod).limit_s
    return _has_exceeded(view, pod, start_s, margin_s, moment)


def is_late(view: View, pod: Pod, moment: Moment, margin_s: float = 0.0) -> bool:
    """Return whether the surge would have timed out without an extension."""
    start_s = workload_health.get_start_time(view, pod).limit_s
    return _has_exceeded(view, pod, start_s, margin_s, moment)


def get_extended_start_time(view: View, pod: Pod) -> workload_health.StartTime:
    """A new node may have to pull a large image, so a new pod without an error gets more time.

    With a timeout of 10 minutes, it gets 20 in the first attempt, 40 in the second, and an hour in
    any later one.
    """
    start = workload_health.get_start_time(view, pod)
    if surge.has_failing_new_pod(view, pod) or not surge.are_new_pods_bound(view, pod):
        return start
    timeout_s = max(view.settings.timing.surge_timeout_s, start.limit_s)
    attempt = len(surge.list_failures(view, pod)) + 1
    limit_s = exponential_delay_s(timeout_s, attempt, MAX_EXTENDED_TIMEOUT_S)
    if limit_s <= start.limit_s:
        return start
    return start._replace(limit_s=limit_s, basis="extended, since it shows no error")


def _has_exceeded(view: View, pod: Pod, start_s: float, margin_s: float, moment: Moment) -> bool:
    """Return whether the surge is older than the timeout for a pod that needs ``start_s``."""
    timeout_s = workload_health.get_timeout_s(view, SURGE_TIMEOUT, start_s)
    deployment = deployments.get_deployment(view, pod)
    min_ready_s = deployment.spec.min_ready_seconds if deployment else 0
    return not moment.is_recent(surge.get_since(pod), timeout_s + min_ready_s + margin_s)
