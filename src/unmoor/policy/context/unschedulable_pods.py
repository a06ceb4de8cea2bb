"""Limits how long a pod that fits on no other node keeps an expired or unhealthy one.

Karpenter removes such a node regardless, whereas it keeps a drifted one. Once the node's wait is
over, the simulation leaves the pod out, so the other pods still get their replacement first.
"""

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from unmoor.engine.reasons import Constraint
from unmoor.model.core.meta import Key
from unmoor.policy.context.simulation import SchedulingSimulation

_POOL_CONSTRAINTS = frozenset({Constraint.LIMITS, Constraint.NODE_POOL, Constraint.ON_HOLD})
"""These stop a whole pool. Going on regardless would evict every pod of its nodes."""


def find_pods(simulation: SchedulingSimulation, node_name: str) -> set[Key]:
    """Return the node's pods that fit on no other node, and on none that a pool could launch."""
    unschedulable = simulation.simulate_removal([node_name]).unschedulable
    return {
        pod.key
        for pod in simulation.get_displaced_pods(node_name)
        if pod.key in unschedulable and pod.node_name == node_name
        if (constraints := {failure.constraint for failure in simulation.explain_launch(pod)})
        and constraints.isdisjoint(_POOL_CONSTRAINTS)
    }


def leave_out(
    simulation: SchedulingSimulation, by_node: Mapping[str, Collection[Key]]
) -> SchedulingSimulation:
    """Return the simulation without these pods. Their room looks free, so it takes no other pod."""
    return simulation.with_nodes(
        replace(node, pods=tuple(p for p in node.pods if p.key not in keys), is_cordoned=True)
        if (keys := by_node.get(node.name))
        else node
        for node in simulation.state.nodes
    )
