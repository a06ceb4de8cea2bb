"""Finds the pods that a surge has released and nothing manages, for ``check`` and ``explain``.

No rollout updates a released pod and no scale-down removes it, but its Services still select it.
That is harmless only for as long as something continues the surge.
"""

from unmoor.drain.clients import drainers
from unmoor.drain.facts import leaving_nodes, voluntary_drain
from unmoor.drain.surges import surge, surge_timeout
from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.steps.verdict import Method

TIMEOUT_MARGIN_S = 120.0
"""A running controller has acted on a surge by this long after its timeout."""


def describe_abandonment(
    view: View, pod: Pod, moment: Moment, *, has_controller: bool | None = None
) -> str:
    """Return why nothing manages a released pod, or "" if its surge may still be under way."""
    node = view.node(pod.node_name)
    if not pod.is_released or pod.is_deleting or pod.is_terminal or node is None:
        return ""
    if pod.has_surge_target or surge.outlasts_drain(view, pod):
        is_draining = True  # Such a surge follows the drain of another node, or one that has ended.
    elif _is_from_manual_drain(pod):
        is_draining = node.is_cordoned
    elif surge.is_released_by_webhook(pod):
        is_draining = drainers.find_drainer(view, node) is not None
    else:
        is_draining = voluntary_drain.get_draining_command(view, node) is not None
    if has_controller is False and not _is_from_manual_drain(pod):
        cause = "no unmoor controller is running to finish or undo it"
    elif not (is_draining or leaving_nodes.is_leaving(view, node)):
        cause = f"node {node.name} is no longer being drained"
    elif surge_timeout.has_timed_out(view, pod, moment, TIMEOUT_MARGIN_S):
        cause = "the surge has outlasted timing.surgeTimeout"
    else:
        return ""
    return f"a surge has released pod {'/'.join(pod.key)} from its ReplicaSet, and {cause}"


def describe_remedy(view: View, pod: Pod, *, has_controller: bool | None = None) -> str:
    if has_controller:
        first = "see the pod's events for why the controller has not ended the surge"
    elif _is_from_manual_drain(pod) and not pod.has_surge_target:
        first = f"run `unmoor drain {pod.node_name}` again"
    else:
        first = "make sure that the controller is running, which ends the surge"
    when = "since it is replaced" if surge.is_replaced(view, pod) else "once it is replaced"
    return f"{first}; or run `kubectl delete pod {pod.name} -n {pod.namespace}`, {when}"


def _is_from_manual_drain(pod: Pod) -> bool:
    return pod.metadata.labels[names.SURGING] == Method.DRAIN
