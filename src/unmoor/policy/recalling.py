"""Cordoned nodes that pending pods may still use."""

from __future__ import annotations

import msgspec

from unmoor.engine.scene import ClusterState, StateNode
from unmoor.model import names
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.snapshot import View


def find_recallable_nodes(view: View) -> frozenset[str]:
    """Return the names of nodes that a command has cordoned but not yet validated."""
    pending_commands = (
        command
        for command in view.sorted(DISRUPTIONS)
        if command.is_running and command.phase is DisruptionPhase.PENDING
    )
    annotated = (node for command in pending_commands for node in view.nodes_in(command.name))
    return frozenset(
        node.name for node in annotated if node.has_managed_cordon and not node.is_deleting
    )


def uncordon_recallable(view: View, state: ClusterState) -> ClusterState:
    """Return the state with the recallable nodes uncordoned."""
    node_names = find_recallable_nodes(view)
    if not node_names:
        return state
    state_nodes = tuple(
        _uncordon(state_node) if state_node.name in node_names else state_node
        for state_node in state.nodes
    )
    return msgspec.structs.replace(state, nodes=state_nodes)


def _uncordon(state_node: StateNode) -> StateNode:
    taints = tuple(taint for taint in state_node.taints if taint.key != names.UNSCHEDULABLE)
    return msgspec.structs.replace(state_node, is_cordoned=False, taints=taints)
