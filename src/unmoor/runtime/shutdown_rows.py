"""The reconcilers for nodes that have shut down."""

from __future__ import annotations

from collections.abc import Iterable

from unmoor.lifecycle.shutdown import cleanup, forced_detach, out_of_service
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View
from unmoor.model.storage import VolumeAttachment
from unmoor.runtime.reconciler import Reconciler, WatchSpec, new_or_old


def map_out_of_service_node(view: View, old: Node | None, new: Node | None) -> Iterable[str]:
    """A node with the out-of-service taint; with the automation on, also one that is not Ready."""
    return [node.name for node in (old, new) if node and out_of_service.is_relevant(view, node)][:1]


def map_unready_node_with_volumes(view: View, old: Node | None, new: Node | None) -> Iterable[str]:
    """A node that is not Ready and has volumes mounted, or was so."""
    del view
    return [node.name for node in (old, new) if node and forced_detach.is_relevant(node)][:1]


def map_attachment_to_unready_node(
    view: View, old: VolumeAttachment | None, new: VolumeAttachment | None
) -> Iterable[str]:
    """The node that a volume is attached to, when it is not Ready."""
    return map_unready_node_with_volumes(view, None, view.node(new_or_old(old, new).spec.node_name))


def map_shutdown_pod_to_owner(view: View, old: Pod | None, new: Pod | None) -> Iterable[str]:
    """If cleanup is enabled, the controller of a pod that a node shutdown terminated."""
    return (
        ()
        if view.settings.kept_shutdown_pods is None
        else _shutdown_pod_owners((new_or_old(old, new),))
    )


def map_node_to_shutdown_pod_owners(
    view: View, old: Node | None, new: Node | None
) -> Iterable[str]:
    """The same for all pods of a node, when it is first seen."""
    if view.settings.kept_shutdown_pods is None or old is not None or new is None:
        return ()
    return _shutdown_pod_owners(view.pods_on(new.name))


def _shutdown_pod_owners(pods: Iterable[Pod]) -> list[str]:
    owners = (pod.metadata.controller for pod in pods if cleanup.is_ended_by_shutdown(pod))
    return [owner.uid for owner in owners if owner is not None]


SHUTDOWN_RECONCILERS: tuple[Reconciler, ...] = (
    Reconciler(
        name="out-of-service",
        step=out_of_service.reconcile,
        watches=(WatchSpec("Node", map_out_of_service_node),),
        observations_expire=True,
    ),
    Reconciler(
        name="forced-detach",
        step=forced_detach.reconcile,
        watches=(
            WatchSpec("Node", map_unready_node_with_volumes),
            WatchSpec("VolumeAttachment", map_attachment_to_unready_node, at_start=False),
        ),
    ),
    Reconciler(
        name="shutdown-cleanup",
        step=cleanup.reconcile,
        watches=(
            WatchSpec("Pod", map_shutdown_pod_to_owner, at_start=False),
            WatchSpec("Node", map_node_to_shutdown_pod_owners),
        ),
    ),
)
