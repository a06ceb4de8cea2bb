"""Moves the virtual pods of CapacityBuffers into a simulation, and out of its results.

They take the room that every real pod leaves. One that fits nowhere is dropped, so a command has to
keep only the room that exists. The others are rescheduled with the pods of their node.
"""

from collections.abc import Collection
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.engine.cluster_state import ClusterState, StateNode
from unmoor.engine.results import SchedulingResult
from unmoor.model.core import taint
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.state.snapshot import View
from unmoor.policy.provisioning import buffers, reservations
from unmoor.policy.provisioning.buffers import is_virtual

_COMMAND_TAINTS = frozenset({taint.CORDON.key, taint.DISRUPTED.key})


class BufferDemand(NamedTuple):
    """The virtual pods, and the nodes of commands that are still to be validated.

    Such a command has to keep the room that existed when it was proposed. So the pods may be on its
    ``sources``, although those are cordoned, and not on its ``replacements``.
    """

    pods: tuple[Pod, ...] = ()
    sources: frozenset[str] = frozenset()
    replacements: frozenset[str] = frozenset()

    def prepare(self, state: ClusterState) -> ClusterState:
        """Return the state in which to place the pods: it has no pool and no soft taint."""

        def adjust(node: StateNode) -> StateNode:
            if node.name in self.replacements:
                return replace(node, is_marked_for_deletion=True)
            taints = tuple(t for t in node.taints if not taint.is_soft_taint(t))
            if node.name in self.sources:
                taints = tuple(t for t in taints if t.key not in _COMMAND_TAINTS)
                return replace(node, is_cordoned=False, taints=taints)
            return node if taints == node.taints else replace(node, taints=taints)

        return replace(state, nodes=tuple(map(adjust, state.nodes)), templates=())


def find_demand(view: View) -> BufferDemand:
    if not (pods := buffers.read_buffers(view).pods):
        return BufferDemand()
    phases = {DisruptionPhase.PENDING, DisruptionPhase.LAUNCHING}
    commands = [c for c in view.sorted(DISRUPTIONS) if c.is_running and c.phase in phases]
    nodes = (node for command in commands for node in view.nodes_in(command.name))
    return BufferDemand(
        pods,
        frozenset(n.name for n in nodes if n.has_managed_cordon or not n.spec.unschedulable),
        frozenset(name for c in commands for name in reservations.list_replacement_nodes(view, c)),
    )


def remove_pods(state: ClusterState, holders: Collection[str]) -> ClusterState:
    """Return the state without the virtual pods, which are on the ``holders``."""
    nodes = (
        replace(n, pods=tuple(p for p in n.pods if not is_virtual(p.key)))
        if n.name in holders
        else n
        for n in state.nodes
    )
    return replace(state, nodes=tuple(nodes))


def separate_placements(plan: SchedulingResult) -> SchedulingResult:
    """Return the plan with only real pods to move. Its NodeClaims keep the room for the others."""
    virtual = {key: to for key, to in plan.placements.items() if is_virtual(key)}
    if not virtual:
        return plan
    return replace(
        plan,
        placements={key: to for key, to in plan.placements.items() if key not in virtual},
        virtual_placements=virtual,
        relaxed={key: dropped for key, dropped in plan.relaxed.items() if key not in virtual},
        node_claims=tuple(
            replace(m, pods=tuple(key for key in m.pods if key not in virtual))
            for m in plan.node_claims
        ),
    )


def list_stranded_buffers(plan: SchedulingResult) -> list[str]:
    """Return the buffers with a pod that no existing node takes."""
    new = {node_claim.name for node_claim in plan.node_claims}
    launched = (key for key, to in plan.virtual_placements.items() if to in new)
    return buffers.list_buffer_names((*filter(is_virtual, plan.unschedulable), *launched))
