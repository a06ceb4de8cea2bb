"""The kube-controller-manager options and the taint for non-graceful node shutdown."""

import msgspec

from unmoor.model import names
from unmoor.model.core.node import Node

OUT_OF_SERVICE_GATE = "NodeOutOfServiceVolumeDetach"


class ControllerManagerOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Options of kube-controller-manager, with its names and defaults. In Kubernetes the three
    durations are constants.
    """

    terminated_pod_gc_threshold: int = 12_500
    """How many terminated pods are kept; 0 or less keeps all."""
    disable_force_detach_on_timeout: bool = False
    node_out_of_service_volume_detach: bool = True
    """The NodeOutOfServiceVolumeDetach feature gate. If it is off, the out-of-service taint has no
    special meaning.
    """
    max_wait_for_unmount_s: float = 360.0
    pod_gc_period_s: float = 20.0
    quarantine_s: float = 40.0
    """How long a node must be missing before its pods are orphans."""


def is_out_of_service(node: Node | None, options: ControllerManagerOptions) -> bool:
    """Return whether the feature gate is on and the node has the out-of-service taint, with any
    value and effect.
    """
    return (
        node is not None
        and options.node_out_of_service_volume_detach
        and any(taint.key == names.OUT_OF_SERVICE for taint in node.spec.taints)
    )
