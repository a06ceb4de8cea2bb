"""Finds the nodes that kube-scheduler accepts for a pod, but on which its volumes would fail.

The pod would be bound there and never start: the node has run out of attachment slots before its
reported limit, or has no room for the mount pod that the volume's driver creates.
"""

import msgspec

from unmoor.engine.pods.pod_info import PodInfo
from unmoor.engine.reasons import Constraint, FilterFailure, FilterFailures
from unmoor.engine.scheduling import filters
from unmoor.engine.scheduling.nodes import ExistingNode


def filter_volume_starts(info: PodInfo, node: ExistingNode) -> FilterFailures:
    """Return the failures of a pod that fits the node otherwise."""
    if not info.volumes:
        return ()
    if drivers := sorted({need.driver for need in info.volumes if node.name in need.full_nodes}):
        message = "the node has refused a volume for lack of slots"
        return tuple(FilterFailure(Constraint.VOLUME_LIMIT, name, message, 1) for name in drivers)
    if (requests := node.get_added_requests(info)) == info.requests:
        return ()
    return tuple(
        msgspec.structs.replace(failure, message=f"{failure.message} with its volume's mount pod")
        for failure in filters.filter_resources(requests, node.free)
    )
