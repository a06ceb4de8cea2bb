"""Models which ready pods the clients of a load balancer can reach.

With ``externalTrafficPolicy: Local``, a node forwards traffic only to its own pods. A load balancer
that targets nodes therefore loses the pods of each node that it leaves out, or has yet to
register.
"""

from collections.abc import Iterable, Iterator
from itertools import takewhile

from unmoor.model import names
from unmoor.model.core.network import Service
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod

REGISTRATION_S = 150.0
"""AWS states that a Network Load Balancer can take a few minutes to register a target."""


class LoadBalancers:
    """The load balancers of a fixed set of Services.

    They follow a node's exclusion at once, and register a node ``REGISTRATION_S`` after it becomes
    Ready. The nodes that exist at the start are registered.
    """

    def __init__(self, services: Iterable[Service]) -> None:
        self._services = list(filter(_has_local_node_targets, services))
        self._registered_at_s: dict[str, float] = {}
        """By the name of each node that is being registered, in order: when that ends."""

    def start_registration(self, node_name: str, now_s: float) -> None:
        self._registered_at_s.pop(node_name, None)
        self._registered_at_s[node_name] = now_s + REGISTRATION_S

    def finish_registrations(self, now_s: float) -> Iterator[tuple[str, float]]:
        """Register the nodes that are due one by one, and yield each with the time of that."""
        for name, at_s in [*takewhile(lambda e: e[1] <= now_s, self._registered_at_s.items())]:
            del self._registered_at_s[name]
            yield name, at_s

    def is_cut_off(self, pod: Pod, node: Node | None) -> bool:
        """Return whether a load balancer needs this node to reach the pod, but leaves it out."""
        is_left_out = is_excluded(node) or pod.node_name in self._registered_at_s
        return is_left_out and self.is_target(pod)

    def is_target(self, pod: Pod) -> bool:
        return any(_selects(service, pod) for service in self._services)


def is_excluded(node: Node | None) -> bool:
    """Return whether the service controller of Kubernetes takes the node out of load balancers."""
    if node is None or node.has_taint(names.TO_BE_DELETED):
        return True
    return names.EXCLUDE_FROM_LOAD_BALANCERS in node.metadata.labels


def _has_local_node_targets(service: Service) -> bool:
    """A NodePort counts too, since the load balancer of an Ingress may target it."""
    has_node_ports = service.spec.type in {"LoadBalancer", "NodePort"}
    return has_node_ports and service.has_local_node_targets


def _selects(service: Service, pod: Pod) -> bool:
    selector = service.spec.selector
    if not selector or service.namespace != pod.namespace:
        return False
    return selector.items() <= pod.metadata.labels.items()
