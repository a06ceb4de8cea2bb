"""Tells the drain of a command, which can wait for workloads, from a deletion or interruption."""

from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.state.snapshot import View

_BEFORE_DRAIN = (DisruptionPhase.PENDING, DisruptionPhase.LAUNCHING)


def get_draining_command(view: View, node: Node) -> Disruption | None:
    """Return the command that drains the node, or None if the drain is not voluntary.

    A node that drains before its command has passed validation was deleted by someone else.
    """
    command = get_command(view, node)
    if command is None or command.phase in _BEFORE_DRAIN:
        return None
    return None if is_interrupted(view, node) else command


def is_deleted_by_command(view: View, node: Node) -> bool:
    """Return whether the node's own command deletes it early. A user's deletion would end waits."""
    deleter = node.metadata.annotations.get(names.DELETED_BY)
    return deleter == node.disruption and get_draining_command(view, node) is not None


def is_interrupted(view: View, node: Node) -> bool:
    return any(
        claim.reclaim_at is not None or names.INTERRUPTED in claim.metadata.annotations
        for claim in view.node_claims_by_provider_id(node.provider_id)
    )


def get_command(view: View, node: Node) -> Disruption | None:
    command = view.disruption(node.disruption)
    if command is None or not command.is_running or node.name in command.status.excluded:
        return None
    return command if node.uid in [ref.uid for ref in command.spec.nodes] else None
