"""Reads from the status of one pod whether it has failed, how, and since when."""

from datetime import datetime

from unmoor.model.core.meta import find_condition
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import PULL_ERRORS, ContainerStatus
from unmoor.model.duration import format_duration
from unmoor.model.moment import HOUR, MINUTE, Moment, add_seconds, to_utc
from unmoor.model.validation import truncate_text

MIN_FAILING_S = 5 * MINUTE
"""A pod that reports no error has failed to start only once it has been unready for this long."""
MIN_ERROR_S = 1 * MINUTE
"""An error holds a workload's other pods at once, but is reported only once it has lasted this
long. The kubelet fails the image pulls that exceed its rate limit, and retries them within seconds.
"""
MAX_BACKOFF_S = 5 * MINUTE
"""The kubelet restarts a crashed container after at most this long."""
BACKOFF_RESET_S = 10 * MINUTE
"""The kubelet forgets the crashes of a container that has run for this long."""
MAX_CRASH_INTERVAL_S = 1 * HOUR
"""A container whose last run was longer than this is not in a crash loop."""
CONFIG_ERROR = "CreateContainerConfigError"
CRASH_LOOP = "CrashLoopBackOff"
TEMPLATE_ERRORS = PULL_ERRORS | {CONFIG_ERROR}
"""The waiting reasons for an image, Secret or ConfigMap that every new pod of an owner needs."""
START_ERRORS = TEMPLATE_ERRORS | {CRASH_LOOP, "CreateContainerError", "RunContainerError"}


def get_started_at(pod: Pod) -> datetime:
    return to_utc(pod.status.start_time or pod.created_at)


def get_failed_at(pod: Pod) -> datetime:
    """Return since when an unready pod has been unready."""
    started_at = get_started_at(pod)
    return max(started_at, to_utc(pod.ready_changed_at or started_at))


def get_start_error(pod: Pod) -> str | None:
    """Return the error for which a container of the pod waits."""
    statuses = (*pod.status.init_container_statuses, *pod.status.container_statuses)
    reasons = (status.state.waiting.reason for status in statuses if status.state.waiting)
    return next((reason for reason in reasons if reason in START_ERRORS), None)


def has_error(pod: Pod) -> bool:
    """A crashing container shows no error while it runs, so a restart counts too."""
    statuses = (*pod.status.init_container_statuses, *pod.status.container_statuses)
    return bool(get_start_error(pod)) or any(status.restart_count for status in statuses)


def get_unready_s(pod: Pod, moment: Moment) -> float:
    """Return for how long a bound pod has been unready. Its time in the queue does not count."""
    scheduled = find_condition(pod.status.conditions, "PodScheduled")
    is_unknown = pod.status.phase == "Running" and not pod.status.conditions
    is_bound = bool(pod.node_name) and (scheduled is None or scheduled.is_true)
    if pod.is_ready or is_unknown or not is_bound:
        return 0.0
    return moment.since_s(get_failed_at(pod))


def describe_unschedulable(pod: Pod) -> str | None:
    scheduled = find_condition(pod.status.conditions, "PodScheduled")
    if scheduled is None or not pod.is_unschedulable:
        return None
    detail = truncate_text(scheduled.message).removesuffix(".")
    return f"pod {'/'.join(pod.key)} is unschedulable: {detail}".removesuffix(": ")


def describe_failure(pod: Pod, limit_s: float, moment: Moment) -> str | None:
    """Say how a pod that may need ``limit_s`` has failed to start.

    The text has no elapsed time, so that repeated events are merged.
    """
    name = "/".join(pod.key)
    if not pod.is_ready and (error := get_start_error(pod)):
        return f"pod {name} is in {error}"
    if keeps_crashing(pod, moment):
        return f"pod {name} keeps crashing"
    if get_unready_s(pod, moment) >= limit_s:
        return f"pod {name} has not become ready within {format_duration(limit_s)}"
    return None


def has_new_error(pod: Pod, moment: Moment) -> bool:
    """Return whether the pod reports an error that one of the kubelet's first retries may end.

    An error has no timestamp, but it cannot be older than the end of the last init container.
    """
    if not get_start_error(pod):
        return False
    states = (status.state.terminated for status in pod.status.init_container_statuses)
    ends = (state.finished_at for state in states if state and not state.exit_code)
    return any(moment.is_recent(at, MIN_ERROR_S) for at in (get_started_at(pod), *ends))


def keeps_crashing(pod: Pod, moment: Moment) -> bool:
    """Return whether a container has crashed repeatedly, and has not yet stayed up since.

    Such a pod may be Ready between its crashes. It must stay up for twice as long as its last run,
    and for a minute per restart, so that a few crashes during a start are soon forgotten. After 3
    restarts, that is 3 minutes if the last run took 20 seconds, and 10 minutes if it took 5.
    """
    for status in pod.restarted_containers:
        up_since = _get_restarted_at(pod, status)
        run_s = _get_last_run_s(status)
        if run_s is None:  # Take the average of all runs.
            run_s = (up_since - get_started_at(pod)).total_seconds() / status.restart_count
        for_restarts_s = min(status.restart_count * MINUTE, BACKOFF_RESET_S)
        needed_s = max(2 * run_s, for_restarts_s)
        if run_s <= MAX_CRASH_INTERVAL_S and moment.is_recent(up_since, needed_s):
            return True
    return False


def _get_restarted_at(pod: Pod, status: ContainerStatus) -> datetime:
    """Estimate the last restart from the pod's readiness, within the backoff after the crash."""
    changed_at = get_failed_at(pod)
    last_run = status.last_state.terminated
    if last_run is None or last_run.finished_at is None:
        return changed_at
    crashed_at = to_utc(last_run.finished_at)
    return min(max(changed_at, crashed_at), add_seconds(crashed_at, MAX_BACKOFF_S))


def _get_last_run_s(status: ContainerStatus) -> float | None:
    last = status.last_state.terminated
    if last is None or last.started_at is None or last.finished_at is None:
        return None
    return (to_utc(last.finished_at) - to_utc(last.started_at)).total_seconds()


def has_failed_late(pod: Pod) -> bool:
    """Return whether a failing pod had first worked for a while, so that its start succeeded.

    The Ready condition of a pod that was never ready dates from its start. It also changes with
    each crash, so a pod whose restarts account for most of that time has not worked either. For
    example, 4 runs of a minute and their backoffs can take 24 minutes. Such a pod has failed late
    only if its readiness last changed more than 48 minutes after its start.
    """
    worked_s = (get_failed_at(pod) - get_started_at(pod)).total_seconds()
    crashing_s = max(map(_estimate_crash_loop_s, pod.restarted_containers), default=0.0)
    needed_s = max(BACKOFF_RESET_S, 2 * crashing_s)
    return pod.status.phase == "Running" and worked_s > needed_s


def _estimate_crash_loop_s(status: ContainerStatus) -> float:
    run_s = _get_last_run_s(status) or 0.0
    if run_s > MAX_CRASH_INTERVAL_S:
        return 0.0
    return status.restart_count * (run_s + MAX_BACKOFF_S)
