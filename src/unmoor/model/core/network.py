"""Services and NetworkPolicies, of which mainly the pod selectors are read."""

import msgspec

from unmoor.model.core.label_selector import LabelSelector
from unmoor.model.core.meta import Object, Struct

IP_TARGET_ANNOTATIONS = {
    "service.beta.kubernetes.io/aws-load-balancer-nlb-target-type": "ip",
    "service.beta.kubernetes.io/aws-load-balancer-type": "nlb-ip",
    "alb.ingress.kubernetes.io/target-type": "ip",
}
"""With any of these, a Service's load balancer sends its traffic directly to the pods."""


class ServiceSpec(Struct):
    """API reference: v1.ServiceSpec."""

    selector: dict[str, str] = {}
    external_traffic_policy: str = ""
    type: str = "ClusterIP"


class Service(Object):
    """API reference: v1.Service."""

    spec: ServiceSpec = ServiceSpec()

    @property
    def has_local_node_targets(self) -> bool:
        """Whether a load balancer reaches each pod only through the pod's own node."""
        has_ip_targets = IP_TARGET_ANNOTATIONS.items() & self.metadata.annotations.items()
        return self.spec.external_traffic_policy == "Local" and not has_ip_targets

    @property
    def selectors(self) -> list[LabelSelector]:
        return [LabelSelector(match_labels=self.spec.selector)]


class NetworkPolicyPeer(Struct):
    """API reference: networking/v1 NetworkPolicyPeer."""

    pod_selector: LabelSelector | None = None


class NetworkPolicyIngressRule(Struct):
    """API reference: networking/v1 NetworkPolicyIngressRule."""

    peers: tuple[NetworkPolicyPeer, ...] = msgspec.field(default=(), name="from")


class NetworkPolicyEgressRule(Struct):
    """API reference: networking/v1 NetworkPolicyEgressRule."""

    to: tuple[NetworkPolicyPeer, ...] = ()


class NetworkPolicySpec(Struct):
    """API reference: networking/v1 NetworkPolicySpec."""

    pod_selector: LabelSelector = LabelSelector()
    ingress: tuple[NetworkPolicyIngressRule, ...] = ()
    egress: tuple[NetworkPolicyEgressRule, ...] = ()


class NetworkPolicy(Object):
    """API reference: networking/v1 NetworkPolicy."""

    spec: NetworkPolicySpec = NetworkPolicySpec()

    @property
    def selectors(self) -> list[LabelSelector]:
        """The selectors of the pods that the policy applies to, and of their allowed peers."""
        peers = [peer for rule in self.spec.ingress for peer in rule.peers]
        peers += [peer for rule in self.spec.egress for peer in rule.to]
        return [self.spec.pod_selector, *filter(None, (peer.pod_selector for peer in peers))]
