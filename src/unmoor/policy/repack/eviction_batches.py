"""The order in which a repack evicts workloads.

kube-scheduler spreads pods over all nodes that accept them. Pods that could run on cheap capacity,
such as spot, would take expensive capacity that was launched for others, and small pods would
fragment it. So the workloads that need the most expensive capacity go first, and among equals
those with the largest pods. Later ones wait for them even while a PDB slows them down.
"""

from __future__ import annotations

from collections.abc import Iterable
from math import inf, log

from unmoor.engine.pods.size_class import MAX_SMALL_MILLICORES, size_class
from unmoor.model.disruption import EvictionPriority
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.simulation import SchedulingSimulation
from unmoor.policy.pods import tolerates_cordon
from unmoor.policy.termination import drain

PRICE_STEP = 1.15
"""Pods whose cheapest capacity differs by about this factor are evicted separately."""
MAX_PRICE_STEPS = 4
SMALL_SIZE_CLASS = 2 * MAX_SMALL_MILLICORES.bit_length()
CONSTRAINED_LEAD = 3
"""A pod that may need room in one particular zone goes before other pods of twice its size."""
MAX_OWNERS = 1_000
"""Caps the list, which is stored in the Disruption. The other pods follow, largest first."""


def order_evictions(
    ctx: DisruptionContext, node_names: Iterable[str], *, is_repack: bool
) -> tuple[EvictionPriority, ...]:
    """Return the owners that a command evicts first because it is a repack, if it is one."""
    simulation = ctx.simulation if is_repack else None
    return order_workloads(simulation, node_names) if simulation is not None else ()


def order_workloads(
    simulation: SchedulingSimulation, node_names: Iterable[str]
) -> tuple[EvictionPriority, ...]:
    """Return the owners to evict first. Small pods that can use the cheapest capacity go last."""
    pods = {
        owner.uid: (owner, pod)
        for name in sorted(node_names)
        for pod in simulation.get_displaced_pods(name)
        if (owner := pod.metadata.controller) and pod.node_name == name
        if not (drain.get_tier(pod) or tolerates_cordon(pod))
    }
    prices = [simulation.get_core_price(pod) for _, pod in pods.values()]
    lowest = min(prices, default=inf)
    keys = {}
    for (uid, (_, pod)), price in zip(pods.items(), prices, strict=True):
        steps = log(price / lowest, PRICE_STEP) if price < inf else inf
        size = size_class(pod, simulation.get_requests(pod))
        if pod.spec.topology_spread_constraints or pod.spec.affinity:
            size = max(size, SMALL_SIZE_CLASS) + CONSTRAINED_LEAD
        key = (round(min(steps, MAX_PRICE_STEPS)), size)
        if key != (0, 0):
            keys[uid] = key
    batches = {key: batch for batch, key in enumerate(sorted(set(keys.values()), reverse=True))}
    priorities = [
        EvictionPriority(owner.qualified_kind, pod.namespace, owner.name, uid, batches[keys[uid]])
        for uid, (owner, pod) in pods.items()
        if uid in keys
    ]
    return tuple(sorted(priorities, key=lambda p: (p.batch, p.namespace, p.name))[:MAX_OWNERS])
