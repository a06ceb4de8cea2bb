"""Finds the pods that clients can reach only while their node is in its load balancers.

With ``externalTrafficPolicy: Local``, no other node forwards traffic to them. A new node joins a
load balancer only minutes after it is Ready, and nothing in the cluster shows when.
"""

from collections.abc import Iterable, Iterator

from unmoor.drain.workloads import daemon_readiness, workload_health
from unmoor.model import names
from unmoor.model.core.meta import OwnerReference
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.moment import MINUTE, Moment
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View

MAX_IN_FLIGHT_S = 30.0
"""By then, the view shows whether the patch that excludes a node has succeeded."""
REGISTRATION_S = 3 * MINUTE
"""A Network Load Balancer needs about this long to register a node and pass its health checks."""


def is_local_target(view: View, pod: Pod) -> bool:
    services = view.local_services_in(pod.namespace)
    return any(s.spec.selector.items() <= pod.metadata.labels.items() for s in services)


def is_registering(view: View, node: Node, moment: Moment) -> bool:
    """Return whether the node has been Ready too briefly to be in its load balancers."""
    limit_s = max(REGISTRATION_S, view.settings.load_balancer_wait_s)
    return moment.is_recent(node.ready_changed_at, limit_s)


def is_new_replacement(node: Node, moment: Moment) -> bool:
    """Like ``is_registering``, but no setting may use up the time in which it must launch."""
    return moment.is_recent(node.ready_changed_at, REGISTRATION_S)


def awaits_registration(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether clients cannot reach the pod yet, although it may be ready."""
    node = view.node(pod.node_name) if is_local_target(view, pod) else None
    return node is not None and is_registering(view, node, moment)


def is_excluded(node: Node) -> bool:
    has_label = names.EXCLUDE_FROM_LOAD_BALANCERS in node.metadata.labels
    return has_label or node.has_taint(names.TO_BE_DELETED)


def is_being_excluded(view: View, node: Node, moment: Moment) -> bool:
    sent = view.observation(QueryKind.EXCLUSION_IN_FLIGHT, node.uid) if node.disruption else None
    return sent is not None and moment.mono < sent.at.after(MAX_IN_FLIGHT_S)


def list_unready_daemon_sets(
    view: View, old_nodes: Iterable[Node], replacement: Node, moment: Moment
) -> Iterator[OwnerReference]:
    """Yield the DaemonSets that serve clients on the old nodes, but not yet on the replacement.

    Their pods are never evicted, so the floor does not protect them. They stop serving when their
    node leaves its load balancers. A replacement that has yet to join those is awaited only if no
    other node serves meanwhile.
    """
    pods = (pod for node in old_nodes if not is_excluded(node) for pod in view.pods_on(node.name))
    targets = (pod for pod in pods if pod.is_daemon and is_local_target(view, pod))
    is_new = is_new_replacement(replacement, moment)
    for owner, is_ready in daemon_readiness.get_readiness(view, targets, replacement):
        if not is_ready or (is_new and not _is_served_by_staying_node(view, owner, moment)):
            yield owner


def _is_served_by_staying_node(view: View, daemon_set: OwnerReference, moment: Moment) -> bool:
    serving = (p for p in view.pods_owned_by(daemon_set.uid) if workload_health.is_serving(view, p))
    nodes = filter(None, (view.node(pod.node_name) for pod in serving))
    staying = (node for node in nodes if not (node.disruption or node.is_deleting))
    return any(not (is_excluded(node) or is_registering(view, node, moment)) for node in staying)
