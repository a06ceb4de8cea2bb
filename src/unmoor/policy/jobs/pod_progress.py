"""Recognizes the pods that have no work which could finish, so that nothing waits for them.

Such a pod is on a node that is down, has never started, or has finished except for its sidecars.
Each of these states is normal for a short time, during which the pod still counts as working.
"""

from collections.abc import Sequence
from datetime import datetime

from unmoor.engine.pods.replacement import get_owner
from unmoor.model import kinds, names
from unmoor.model.core.meta import find_condition
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.pod_spec import ContainerStatus
from unmoor.model.moment import MINUTE, Moment, to_utc
from unmoor.model.state.snapshot import View

NODE_DOWN_TIMEOUT_S = 5 * MINUTE
"""Kubernetes itself evicts most pods from a node that has not been Ready for this long."""
IDLE_TIMEOUT_S = 15 * MINUTE
"""How long a pod may take to pull its images, and its sidecars to stop after the work has ended."""
MAX_INIT_RESTARTS = 6
"""An init container with more restarts than a Job allows by default is in a crash loop."""
SIDECAR_NAMES = frozenset(
    {
        "istio-proxy",
        "linkerd-proxy",
        "envoy",
        "envoy-sidecar",
        "kuma-sidecar",
        "consul-dataplane",
        "daprd",
        "vault-agent",
        "cloud-sql-proxy",
        "cloudsql-proxy",
    }
)
"""Containers that only serve the others. So does any that admission adds to a known template."""


def has_work(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether waiting for the pod may let it finish."""
    if _is_down(view.node(pod.node_name), moment):
        return False
    since = _get_idle_since(view, pod)
    return since is None or moment.since_s(since) < IDLE_TIMEOUT_S


def is_safe_to_evict(pod: Pod) -> bool:
    """Return whether a pod with a custom owner, or none, declares that an eviction loses nothing.

    That is otherwise unknown for such a pod. A Job's own spec shows what an eviction costs.
    """
    owner = pod.metadata.controller
    is_declared = pod.metadata.annotations.get(names.SAFE_TO_EVICT) == names.TRUE
    return is_declared and (owner is None or owner.qualified_kind not in kinds.KINDS)


def has_work_to_lose(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether the pod is working now, and would have to do that work again.

    A container that waits for its restart after a crash starts from the beginning anyway.
    """
    if is_safe_to_evict(pod):
        return False
    own = _list_own_statuses(view, pod)
    if own and not any(container.state.may_be_running for container in own):
        return False
    return _get_idle_since(view, pod) is None and has_work(view, pod, moment)


def _is_down(node: Node | None, moment: Moment) -> bool:
    ready = find_condition(node.status.conditions, "Ready") if node else None
    if ready is None or ready.is_true or ready.last_transition_time is None:
        return False
    return moment.since_s(ready.last_transition_time) >= NODE_DOWN_TIMEOUT_S


def _get_idle_since(view: View, pod: Pod) -> datetime | None:
    """Return since when none of the pod's own containers has run, or None if one may be running."""
    status = pod.status
    if status.phase != "Pending" and all(s.state.may_be_running for s in status.container_statuses):
        return None
    own = _list_own_statuses(view, pod)
    if any(_is_working(pod, container) for container in own):
        return None
    ends = (container.state.terminated for container in own)
    finished = [end.finished_at for end in ends if end and _is_final(pod, end.exit_code)]
    return max(map(to_utc, filter(None, (*finished, status.start_time or pod.created_at))))


def _list_own_statuses(view: View, pod: Pod) -> Sequence[ContainerStatus]:
    """Return the statuses of the containers and init containers that are no sidecars."""
    regular = {container.name for container in pod.spec.containers}
    owner = get_owner(view, pod)
    template = owner.spec.template if owner else None
    declared = regular & {c.name for c in template.spec.containers} if template else set()
    own = (declared or regular) - SIDECAR_NAMES or regular
    controller = pod.metadata.controller
    if pod.status.phase == "Pending" and controller and controller.kind == "Workflow":
        # Argo's executor only waits until the step has run. Afterwards it saves the step's outputs.
        own -= {"wait"}
    own |= {c.name for c in pod.spec.init_containers if c.restart_policy != "Always"}
    statuses = (*pod.status.init_container_statuses, *pod.status.container_statuses)
    return [status for status in statuses if status.name in own]


def _is_working(pod: Pod, container: ContainerStatus) -> bool:
    """A container that is restarted counts as working, unless it keeps the pod from starting."""
    state, is_starting = container.state, pod.status.phase == "Pending"
    if state.terminated is not None:
        return not (is_starting or _is_final(pod, state.terminated.exit_code))
    if is_starting:
        return state.may_be_running and container.restart_count <= MAX_INIT_RESTARTS
    return True


def _is_final(pod: Pod, exit_code: int) -> bool:
    """Return whether a container that has exited with this code stays stopped."""
    ends_on_success = pod.runs_to_completion or pod.status.phase == "Pending"
    return pod.spec.restart_policy == "Never" or (ends_on_success and not exit_code)
