"""Estimates how long a new pod needs until it is ready, and derives timeouts from that."""

from collections.abc import Iterable, Sequence
from statistics import median_low
from typing import NamedTuple

from unmoor.drain.workloads.workload_health.pod_status import MIN_FAILING_S, get_started_at
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import Container
from unmoor.model.duration import format_duration
from unmoor.model.memo import memoize
from unmoor.model.moment import HOUR, MIN_TIME, MINUTE, to_utc
from unmoor.model.state.snapshot import View

MAX_START_S = 2 * HOUR
"""No pod is given longer to start, whatever its probes allow."""
START_MARGIN = 1.5
"""A new pod may take this many times as long as the slowest running one did."""
IMAGE_PULL_S = 1 * MINUTE
"""A probe counts from the start of its container, so this is added to the time that it allows."""
OUTLIER_FACTOR = 4
"""A start is an outlier if it took over five minutes, and this many times the median."""


class StartTime(NamedTuple):
    """How long a new pod usually needs until it is ready, and how long it may take at most.

    ``basis`` says where the limit comes from. All fields are empty if nothing is known.
    """

    usual_s: float = 0.0
    limit_s: float = 0.0
    basis: str = ""
    is_measured: bool = False
    """A running pod shows how long it needed."""


class _ProbeTime(NamedTuple):
    """The least and the most time that probes give a container or pod until it is ready."""

    min_s: float
    max_s: float


@memoize()
def _measure_owned_s(view: View, owner_uid: str) -> float:
    return _measure_slowest_s(view, view.pods_owned_by(owner_uid))


def _measure_slowest_s(view: View, pods: Iterable[Pod]) -> float:
    return _select_slowest([s for pod in pods if (s := measure_start_s(view, pod))])


def get_start_time(view: View, pod: Pod, recorded_s: float = 0.0) -> StartTime:
    """Return the start time of a pod like this one, from its probes and its running siblings.

    ``recorded_s`` is the limit that a command found before it evicted the pods that showed it.

    The longest estimate is the limit. Siblings that needed 8 minutes give 12, and probes that allow
    5 minutes give 6 with the image pull. Such a pod usually needs 8 minutes, and may take 12.
    """
    owner = pod.metadata.controller
    measured_s = _measure_owned_s(view, owner.uid) if owner else _measure_slowest_s(view, [pod])
    probes = _read_probes(pod)
    probed_s = probes.max_s + IMAGE_PULL_S if probes.max_s else 0
    limit_s = max(measured_s * START_MARGIN, probed_s, recorded_s)
    if not limit_s:
        return StartTime()

    if limit_s == measured_s * START_MARGIN:
        basis = f"its running pods needed {format_duration(measured_s)}"
    elif limit_s == probed_s:
        basis = f"its probes allow {format_duration(probes.max_s)}"
    else:
        basis = "recorded before its pods were evicted"
    if limit_s > MAX_START_S:
        limit_s = MAX_START_S
        basis += f", capped at {format_duration(MAX_START_S)}"
    usual_s = max(measured_s, probes.min_s)
    return StartTime(min(usual_s, limit_s), limit_s, basis, is_measured=measured_s > 0)


def measure_start_s(view: View, pod: Pod) -> float:
    """Return how long a ready pod took to start, or 0 if that is unknown.

    The Ready condition has only the time of its last change. After a restart of a container, or
    long after the pod's start, that is the end of some later failure. A pod also becomes ready
    again after its node was NotReady, so only the time since the node's recovery counts.
    """
    if not pod.is_ready or (ready_at := pod.ready_changed_at) is None:
        return 0.0
    for status in pod.status.container_statuses + pod.status.init_container_statuses:
        if status.restart_count and not status.state.terminated:
            return 0.0
    start_s = (to_utc(ready_at) - get_started_at(pod)).total_seconds()
    if not 0 < start_s <= MAX_START_S:
        return 0.0
    node = view.node(pod.node_name)
    node_ready_at = (node.ready_changed_at if node else None) or MIN_TIME
    since_node_s = (to_utc(ready_at) - to_utc(node_ready_at)).total_seconds()
    return since_node_s if 0 <= since_node_s < start_s else start_s


def _select_slowest(starts_s: Sequence[float]) -> float:
    """Return the slowest start, ignoring outliers unless they are over a third of the pods.

    A pod that has briefly failed its readiness probe looks as if it had started only then. So of
    starts that took 1, 2 and 40 minutes, the slowest is 2. Of 1 and 40 minutes, it is 40.
    """
    if not starts_s:
        return 0.0
    limit_s = max(OUTLIER_FACTOR * median_low(starts_s), MIN_FAILING_S)
    usual = [start_s for start_s in starts_s if start_s <= limit_s]
    outliers = len(starts_s) - len(usual)
    return max(starts_s if 3 * outliers > len(starts_s) else usual)


def get_start_limit_s(view: View, pod: Pod) -> float:
    """Return after how long a pod like this one has failed to start, if it reports no error."""
    return max(get_start_time(view, pod).limit_s, MIN_FAILING_S)


def _read_probes(pod: Pod) -> _ProbeTime:
    """Sidecars start one after another, and then all other containers start together."""
    sidecars = [_read_container(c) for c in pod.spec.init_containers if c.startup_probe]
    containers = [_read_container(container) for container in pod.spec.containers]
    return _ProbeTime(
        min_s=sum(s.min_s for s in sidecars) + max((c.min_s for c in containers), default=0),
        max_s=sum(s.max_s for s in sidecars) + max((c.max_s for c in containers), default=0),
    )


def _read_container(container: Container) -> _ProbeTime:
    """The readiness probe begins only once the startup probe has succeeded.

    A startup probe with a delay of 20 s, a period of 10 s and 30 failures takes 20 to 320 s. A
    readiness probe with a period of 10 s raises the maximum to 330 s.
    """
    min_s = max_s = 0
    if startup := container.startup_probe:
        min_s = startup.initial_delay_seconds
        max_s = min_s + startup.period_seconds * startup.failure_threshold
    if readiness := container.readiness_probe:
        min_s = max(min_s, readiness.initial_delay_seconds)
        max_s = max(max_s, min_s) + readiness.period_seconds * readiness.success_threshold
    return _ProbeTime(max(min_s, 0), max(max_s, 0))


def get_timeout_s(view: View, key: str, start_s: float) -> float:
    """Return a setting's timeout for pods that may need ``start_s`` to start.

    The default is only a minimum, but a value that the user has set applies as it is.
    """
    value_s = view.settings.get_timeout_s(key)
    return value_s if view.settings.is_set(key) else max(value_s, min(start_s, MAX_START_S))


def describe_timeout(view: View, key: str, start: StartTime) -> str:
    """Return a timeout with its origin, as in ``12m (its running pods needed 8m)``."""
    timeout_s = get_timeout_s(view, key, start.limit_s)
    if timeout_s == view.settings.get_timeout_s(key):
        return f"{format_duration(timeout_s)} ({key})"
    return f"{format_duration(timeout_s)} ({start.basis})"
