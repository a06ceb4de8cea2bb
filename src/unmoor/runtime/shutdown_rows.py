"""The rows of the reconciler table for nodes that have shut down. A healthy node wakes none.

Must not: decide anything.
"""

from __future__ import annotations

from collections.abc import Iterable

from unmoor.lifecycle.shutdown import cleanup, forced_detach, out_of_service
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View
from unmoor.model.storage import VolumeAttachment
from unmoor.runtime.reconciler import Reconciler, Wake, either


def lost_or_tainted_node(view: View, old: Node | None, new: Node | None) -> Iterable[str]:
    """A node with the out-of-service taint; with the automation on, also one that is not Ready."""
    return [one.name for one in (old, new) if one and out_of_service.concerns(view, one)][:1]


def lost_node_with_volumes(view: View, old: Node | None, new: Node | None) -> Iterable[str]:
    """A node that is not Ready and has volumes mounted, or was so."""
    del view
    return [one.name for one in (old, new) if one and forced_detach.concerns(one)][:1]


def lost_node_of_volume(
    view: View, old: VolumeAttachment | None, new: VolumeAttachment | None
) -> Iterable[str]:
    """The node that a volume is attached to, when it is not Ready."""
    return lost_node_with_volumes(view, None, view.node(either(old, new).spec.node_name))


def owner_of_ended_pod(view: View, old: Pod | None, new: Pod | None) -> Iterable[str]:
    """With the clean-up on, the controller of a pod that a shutdown ended."""
    return () if view.settings.kept_shutdown_pods is None else _owners((either(old, new),))


def owners_of_ended_pods(view: View, old: Node | None, new: Node | None) -> Iterable[str]:
    """The same for all pods of a node, when it is first seen."""
    if view.settings.kept_shutdown_pods is None or old is not None or new is None:
        return ()
    return _owners(view.pods_on(new.name))


def _owners(pods: Iterable[Pod]) -> list[str]:
    owners = (pod.metadata.controller for pod in pods if cleanup.is_ended_by_shutdown(pod))
    return [owner.uid for owner in owners if owner is not None]


SHUTDOWN_ROWS: tuple[Reconciler, ...] = (
    Reconciler(
        name="out-of-service",
        step=out_of_service.advance,
        wakes=(Wake("Node", lost_or_tainted_node),),
        answers_expire=True,
    ),
    Reconciler(
        name="forced-detach",
        step=forced_detach.advance,
        wakes=(
            Wake("Node", lost_node_with_volumes),
            Wake("VolumeAttachment", lost_node_of_volume, at_start=False),
        ),
    ),
    Reconciler(
        name="shutdown-cleanup",
        step=cleanup.advance,
        wakes=(Wake("Pod", owner_of_ended_pod, at_start=False), Wake("Node", owners_of_ended_pods)),
    ),
)
