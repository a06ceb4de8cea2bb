"""Known differences: cases in which the engine is stricter than kube-scheduler."""

from __future__ import annotations

from enum import StrEnum
from typing import Final

from tests.conformance.kube_scheduler.registry import CASES


class KnownDifference(StrEnum):
    """Why the engine rejects a node that kube-scheduler accepts."""

    IPV6_WILDCARD = "the address :: stands for all addresses of a node, as 0.0.0.0 does"
    FREE_VOLUME = "which of the free volumes a class without provisioner would give, nobody knows"
    NO_ZONE = "a volume labelled with its zone cannot be reached from a node that is in none"
    NAMED_NODE = "a volume that names its node is reached from that node alone"
    OVERCOMMITTED = "a node of which more is promised than it has takes no pod, whatever it asks"
    DEVICES = "devices that pods claim are not counted, so no node is promised to such a pod"
    DAEMONS = "room is kept for DaemonSet pods that are still to come"


DIFFERENCES: Final[dict[str, tuple[KnownDifference, str]]] = {
    "devices.empty_claim_fits_any_node": (KnownDifference.DEVICES, ""),
    "host_ports.ipv6_wildcard_is_an_ordinary_address": (KnownDifference.IPV6_WILDCARD, "b"),
    "resources.overcommitted_node_fits_other_resources": (
        KnownDifference.OVERCOMMITTED,
        "",
    ),
    "volumes.no_provisioner_class_needs_available_volume": (KnownDifference.FREE_VOLUME, ""),
    "volumes.two_claims_need_two_free_volumes": (KnownDifference.FREE_VOLUME, ""),
    "volumes.volume_match_fields_are_ignored": (KnownDifference.NAMED_NODE, "b"),
    "volumes.volume_zone_label_restricts_nodes": (KnownDifference.NO_ZONE, "a"),
    "volumes.volume_zone_label_may_list_several_zones": (KnownDifference.NO_ZONE, "a b"),
}
"""By case: the difference that applies, and the nodes that the engine accepts."""

AGREED: Final = tuple(sorted(CASES.keys() - DIFFERENCES.keys()))
"""All other cases."""
