"""Derives the phase of a node's termination from the node, its pods and its instance."""

import msgspec

from unmoor.drain.deadlines import forced_drain
from unmoor.drain.deadlines.drain_deadline import find_deadline
from unmoor.drain.evictions.eviction import Memory, memory_for_node
from unmoor.drain.facts import voluntary_drain
from unmoor.lifecycle import instance_status
from unmoor.lifecycle.termination import drain, volume_detach
from unmoor.lifecycle.termination.drain_options import DrainOptions
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.moment import Moment
from unmoor.model.state.ownership import is_managed_node
from unmoor.model.state.snapshot import View
from unmoor.steps.verdict import Method


class NodeIgnored(msgspec.Struct, frozen=True):
    """The node does not exist, is not being deleted, or lacks the termination finalizer."""


class UnmanagedNode(msgspec.Struct, frozen=True):
    """The node has the finalizer but is not managed by this controller."""

    node: Node


class InstanceGone(msgspec.Struct, frozen=True):
    """The cloud reports that the instance no longer exists."""

    node: Node


class AwaitingOutOfService(msgspec.Struct, frozen=True):
    """The instance is terminating or gone, but the Node is kept for the out-of-service taint.

    The taint makes Kubernetes detach ``volumes`` at once.
    """

    node: Node
    volumes: tuple[str, ...]
    since: float


class DrainingNode(msgspec.Struct, frozen=True):
    """Pods remain, or the live read that confirms the drain is pending."""

    node: Node
    progress: drain.DrainProgress


class AwaitingDetach(msgspec.Struct, frozen=True):
    """Volumes of evicted pods are still attached."""

    node: Node
    volumes: tuple[str, ...]
    until: float
    progress: drain.DrainProgress


class InstanceMissingButAlive(msgspec.Struct, frozen=True):
    """The node is drained and heartbeats, but the cloud reports its instance as not found."""

    node: Node
    progress: drain.DrainProgress


class TerminatingNode(msgspec.Struct, frozen=True):
    """The node is drained, so its instance can be terminated."""

    node: Node
    progress: drain.DrainProgress


class AwaitingShutdown(msgspec.Struct, frozen=True):
    """The instance is terminating, but pods may still run on it.

    Kubernetes force deletes the pods of a missing Node within a minute, and a StatefulSet would
    then start a second copy. So the Node stays, although it counts as gone.
    """

    node: Node


class RemovingNodeFinalizer(msgspec.Struct, frozen=True):
    """The instance is terminating, is still used by another Node, or never existed."""

    node: Node
    cause: str


type Phase = (
    NodeIgnored
    | UnmanagedNode
    | InstanceGone
    | AwaitingOutOfService
    | DrainingNode
    | AwaitingDetach
    | InstanceMissingButAlive
    | TerminatingNode
    | AwaitingShutdown
    | RemovingNodeFinalizer
)


def determine_phase(view: View, key: str, memory: Memory | None, moment: Moment) -> Phase:
    node = view.node(key)
    if node is None or not node.is_deleting:
        return NodeIgnored()
    if names.TERMINATION_FINALIZER not in node.metadata.finalizers:
        return NodeIgnored()
    if not is_managed_node(view, node):
        return UnmanagedNode(node)
    if instance_status.is_termination_accepted(view, node.provider_id):
        return _when_terminating(view, node, memory, moment)
    # The cloud can be wrong about a missing instance. A node that still sends heartbeats runs pods,
    # so it is drained like any other.
    is_alive = instance_status.is_missing_but_alive(view, node.provider_id, moment)
    if instance_status.is_gone(view, node.provider_id) and not is_alive:
        return _out_of_service_phase(view, node, memory, moment) or InstanceGone(node)
    progress = drain.reconcile(view, node, get_drain_options(view, node), memory, moment)
    if not progress.is_drained:
        return DrainingNode(node, progress)
    return _when_drained(view, node, progress, moment)


def _when_terminating(view: View, node: Node, memory: Memory | None, moment: Moment) -> Phase:
    """Return the phase once the cloud has accepted the termination."""
    is_gone = instance_status.is_gone(view, node.provider_id)
    if not is_gone and any(not pod.is_terminal for pod in view.pods_on(node.name)):
        return AwaitingShutdown(node)
    may_have_volumes = is_gone or bool(volume_detach.pending_volumes(view, node))
    if may_have_volumes and (wait := _out_of_service_phase(view, node, memory, moment)):
        return wait
    return RemovingNodeFinalizer(node, "its instance is terminating")


def _out_of_service_phase(
    view: View, node: Node, memory: Memory | None, moment: Moment
) -> AwaitingOutOfService | None:
    volumes = volume_detach.volumes_awaiting_taint(view, node, moment)
    started_at = memory_for_node(node, memory, moment).instance_gone_at
    since = moment.mono if started_at is None else started_at
    is_in_time = moment.mono < since + view.settings.timing.volume_detach_timeout_s
    return AwaitingOutOfService(node, volumes, since) if volumes and is_in_time else None


def _when_drained(view: View, node: Node, progress: drain.DrainProgress, moment: Moment) -> Phase:
    until = get_detaching_since(progress, moment) + view.settings.timing.volume_detach_timeout_s
    volumes = volume_detach.pending_volumes(view, node)
    is_in_time = not progress.is_past_deadline and moment.mono < until
    if volumes and is_in_time and not volume_detach.is_wait_futile(view, node, moment):
        return AwaitingDetach(node, volumes, until, progress)
    progress = drain.confirm(view, node, Method.TERMINATION, progress, moment)
    if not progress.is_drained:
        return DrainingNode(node, progress)
    if others := [n.name for n in view.nodes_by_provider_id(node.provider_id) if n.uid != node.uid]:
        return RemovingNodeFinalizer(node, f"node {others[0]} still uses its instance")
    if instance_status.is_missing_but_alive(view, node.provider_id, moment):
        return InstanceMissingButAlive(node, progress)
    if node.provider_id:
        return TerminatingNode(node, progress)
    return RemovingNodeFinalizer(node, "it has no instance")


def get_detaching_since(progress: drain.DrainProgress, moment: Moment) -> float:
    since = progress.memory.detaching_at
    return moment.mono if since is None else since


def get_drain_options(view: View, node: Node) -> DrainOptions:
    """Return the options of a deleted node's drain."""
    deadline = find_deadline(view, node)
    forced = forced_drain.get_deadline(view, node)
    is_forced_earlier = (
        forced.at is not None and deadline.at is not None and forced.at < deadline.at
    )
    if node.has_drain_signal and is_forced_earlier:
        deadline = forced  # The drain began before the deletion.
    max_grace_s = forced.max_grace_s
    if deadline.length_s and voluntary_drain.is_deleted_by_command(view, node):
        max_grace_s = deadline.length_s * forced_drain.MAX_GRACE_SHARE
    return DrainOptions(
        method=Method.TERMINATION,
        excludes_from_load_balancers=True,
        deadline=msgspec.structs.replace(deadline, max_grace_s=max_grace_s),
        is_node_claim=view.identity.api is KarpenterApi.V1,
        is_forced=forced.at is not None,
    )
