"""Judges the failures of containers that admission has added to a pod, such as those of a mesh.

A pod that starts before its node's CNI plugin is installed can fail in such a container until it is
deleted. That says nothing about its workload if a younger pod has passed the same container.
"""

from datetime import datetime

from unmoor.drain.workloads.workload_health.pod_status import (
    START_ERRORS,
    TEMPLATE_ERRORS,
    get_start_error,
)
from unmoor.engine.pods.replacement import get_owner
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import Container, ContainerStatus
from unmoor.model.kinds import PODS
from unmoor.model.memo import memoize
from unmoor.model.moment import MIN_TIME
from unmoor.model.state.snapshot import View


def list_failing(view: View, pod: Pod) -> list[Container]:
    """Return the containers that keep a pod from working, if its template has none of them.

    A missing image, Secret or ConfigMap does not count, since a new pod would lack it too.
    """
    owner = get_owner(view, pod)
    template = owner.spec.template if owner else None
    if template is None or not template.spec.containers or get_start_error(pod) in TEMPLATE_ERRORS:
        return []
    failing = _get_failing_names(pod)
    if any(c.name in failing for c in (*template.spec.init_containers, *template.spec.containers)):
        return []
    return [c for c in (*pod.spec.init_containers, *pod.spec.containers) if c.name in failing]


def is_disproved(view: View, pod: Pod) -> bool:
    """Return whether the pod fails only in injected containers that a younger pod has passed."""
    failing = list_failing(view, pod)
    return bool(failing) and all(
        _get_latest_pass(view, container.name, container.image) > pod.created_at
        for container in failing
    )


def _get_failing_names(pod: Pod) -> set[str]:
    """A container that has not been started yet only waits for an earlier one."""
    statuses = (*pod.status.init_container_statuses, *pod.status.container_statuses)
    return {s.name for s in statuses if _was_started(s) and not _has_passed(pod, s)}


def _was_started(status: ContainerStatus) -> bool:
    waiting = status.state.waiting
    return waiting is None or waiting.reason in START_ERRORS or status.restart_count > 0


def _has_passed(pod: Pod, status: ContainerStatus) -> bool:
    """Return whether an init container has succeeded, or another container works."""
    container = next((c for c in pod.spec.init_containers if c.name == status.name), None)
    if container is not None and container.restart_policy != "Always":
        return status.state.terminated is not None and not status.state.terminated.exit_code
    return status.ready and status.state.may_be_running and status not in pod.restarted_containers


@memoize(PODS)
def _get_latest_pass(view: View, name: str, image: str) -> datetime:
    """Return when the youngest pod that has passed this container was created."""
    latest = MIN_TIME
    for pod in view.all(PODS).values():
        containers = (*pod.spec.init_containers, *pod.spec.containers)
        if any(c.name == name and c.image == image for c in containers):
            statuses = (*pod.status.init_container_statuses, *pod.status.container_statuses)
            if any(status.name == name and _has_passed(pod, status) for status in statuses):
                latest = max(latest, pod.created_at)
    return latest
