"""Known differences: cases in which the engine is stricter than kube-scheduler."""

from enum import StrEnum
from typing import Final

from tests.conformance.kube_scheduler.registry import CASES


class KnownDifference(StrEnum):
    """Why the engine rejects a node that kube-scheduler accepts."""

    IPV6_WILDCARD = "the address :: is a wildcard, like 0.0.0.0"
    FREE_VOLUME = "the free volume that a class without a provisioner would bind is unknown"
    NO_ZONE = "a volume with a zone label is unreachable from a node without one"
    NAMED_NODE = "a volume that selects a node by name is reachable only from that node"
    OVERCOMMITTED = "an overcommitted node accepts no pod, whatever its requests"
    DEVICES = "a claim that is not from a template is not simulated, so its pod fits no node"
    NOMINATED = "a pod avoids a nominated pod that repels it, or that its spread would count"
    DAEMONS = "capacity is reserved for DaemonSet pods that are not bound yet"
    EMPTY_SELECTOR = "an empty spread selector counts every pod, as from Kubernetes 1.38"


DIFFERENCES: Final[dict[str, tuple[KnownDifference, str]]] = {
    "devices.empty_claim_fits_any_node": (KnownDifference.DEVICES, ""),
    "host_ports.ipv6_wildcard_is_an_ordinary_address": (KnownDifference.IPV6_WILDCARD, "b"),
    "nominated_pods.anti_affinity_of_nominee_alone_is_skipped": (KnownDifference.NOMINATED, "b"),
    "nominated_pods.nominee_within_the_skew_is_accepted": (KnownDifference.NOMINATED, "b"),
    "resources.overcommitted_node_fits_other_resources": (
        KnownDifference.OVERCOMMITTED,
        "",
    ),
    "topology_spread.empty_selector_counts_no_pod": (KnownDifference.EMPTY_SELECTOR, "c"),
    "volumes.no_provisioner_class_needs_available_volume": (KnownDifference.FREE_VOLUME, ""),
    "volumes.two_claims_need_two_free_volumes": (KnownDifference.FREE_VOLUME, ""),
    "volumes.volume_match_fields_are_ignored": (KnownDifference.NAMED_NODE, "b"),
    "volumes.volume_zone_label_restricts_nodes": (KnownDifference.NO_ZONE, "a"),
    "volumes.volume_zone_label_may_list_several_zones": (KnownDifference.NO_ZONE, "a b"),
}
"""By case: the difference that applies, and the nodes that the engine accepts."""

AGREED: Final = tuple(sorted(CASES.keys() - DIFFERENCES.keys()))
"""All other cases."""
