"""Recognizes a broken node by its own conditions and annotations, without any repair rule."""

from unmoor.model import names, spelling
from unmoor.model.core.node import Node

HEALTHY_STATUS = {
    # The kubelet.
    "Ready": "True",
    "MemoryPressure": "False",
    "DiskPressure": "False",
    "PIDPressure": "False",
    "NetworkUnavailable": "False",
    # The EKS node monitoring agent.
    "AcceleratedHardwareReady": "True",
    "ContainerRuntimeReady": "True",
    "KernelReady": "True",
    "NetworkingReady": "True",
    "StorageReady": "True",
    # node-problem-detector.
    "ContainerRuntimeUnhealthy": "False",
    "CorruptDockerOverlay2": "False",
    "FrequentContainerdRestart": "False",
    "FrequentDockerRestart": "False",
    "FrequentKubeletRestart": "False",
    "FrequentUnregisterNetDevice": "False",
    "KernelDeadlock": "False",
    "KubeletUnhealthy": "False",
    "NTPProblem": "False",
    "ReadonlyFilesystem": "False",
}
"""The status of each known condition while all is well."""


def shows_fault(node: Node) -> bool:
    """A user who asks for the node's replacement may know of a fault that it does not report."""
    is_requested = spelling.get_word(node.metadata.annotations, names.REPLACE) == names.TRUE
    return is_requested or reports_fault(node)


def reports_fault(node: Node) -> bool:
    """Resource pressure does not count, because it comes from the node's pods."""
    conditions = (c for c in node.status.conditions if not c.type.endswith("Pressure"))
    has_bad_condition = any(c.status != HEALTHY_STATUS.get(c.type, c.status) for c in conditions)
    return has_bad_condition or names.STATUS_CHECK_FAILED in node.metadata.annotations
