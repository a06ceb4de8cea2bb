"""Searches for an eviction order that leaves no pod Pending.

kube-scheduler binds one pod at a time, so a pod that could run anywhere may take the only node that
fits another. The drain is simulated with its default scoring. If pods stay Pending, their workloads
are moved to the front of the eviction order, and the drain is simulated again.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from enum import Enum, auto
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.engine.kube_scheduler.schedule_one import MAX_FULLY_SCORED_NODES
from unmoor.model import kinds
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import EvictionPriority
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.pods import tolerates_cordon
from unmoor.policy.rescheduling.drain_simulation import (
    Drain,
    DrainSimulation,
    SimulationResult,
    with_expected_nodes,
)
from unmoor.policy.termination import drain
from unmoor.policy.termination.eviction_waves import build_eviction_waves

MAX_ORDER_SEARCH_NODES = 500
"""Larger clusters get no order search, since scoring every node would take longer than the rest of
the pass.
"""
MAX_SCORES = 300_000
"""Caps simulated orders times pods times nodes, which keeps a search to a few seconds.

With up to 100 nodes, each order is simulated twice.
"""
SETUP_COST_PODS = 10
"""Setting up a simulation costs as much as binding this many pods."""
MAX_ATTEMPTS = 4
"""Number of orders simulated, including the default one."""


class OrderSearchMode(Enum):
    """When to try eviction orders other than the default."""

    NEVER = auto()
    """Use only the default order, because no command controls the drain, as after ``kubectl delete
    node``.
    """
    IF_UNSCHEDULABLE = auto()
    IF_AT_RISK = auto()
    """Also try other orders if a pod would stay Pending only after an unlucky tie-break."""


class EvictionOrder(NamedTuple):
    """The owners to evict first, the simulated result, and the pods that may stay Pending."""

    evict_first: tuple[EvictionPriority, ...]
    result: SimulationResult
    unschedulable: tuple[Pod, ...]


def simulate_best_order(
    ctx: DisruptionContext, request: Drain, *, check_all_types: bool = False
) -> SimulationResult | None:
    """Simulate a command's drain in the best order found.

    Return None if drain simulation is disabled, the cluster exceeds ``MAX_FULLY_SCORED_NODES``,
    ``ctx.scores_left`` is too low, or observe mode assumes that some nodes are removed. With
    ``check_all_types``, a pod must fit on every instance type of its replacement.
    """
    nodes, plan = len(ctx.view.all(kinds.NODES)), request.plan
    cost = nodes * (len(plan.placements) + SETUP_COST_PODS)
    is_enabled = ctx.view.settings.simulate_drains and plan.placements and not ctx.assumed_removed
    if (
        not is_enabled
        or nodes > MAX_FULLY_SCORED_NODES
        or cost > ctx.scores_left
        or not ctx.simulation
    ):
        return None
    drain_sim = DrainSimulation(
        ctx, with_expected_nodes(ctx.simulation, request, check_all_types=check_all_types)
    )
    result = find_best_order(drain_sim, plan.placements, OrderSearchMode.IF_UNSCHEDULABLE).result
    ctx.scores_left -= cost * drain_sim.run_count
    return result


def find_best_order(
    drain_sim: DrainSimulation,
    moved: Collection[Key],
    search: OrderSearchMode = OrderSearchMode.IF_AT_RISK,
) -> EvictionOrder:
    """Return the order that leaves the fewest pods Pending. The earliest wins a tie."""
    view, largest_first = drain_sim.view, drain_sim.largest_first
    is_fixed = search is OrderSearchMode.NEVER or drain_sim.is_deadline_near
    attempts = 1 if is_fixed else get_max_attempts(view, len(moved))
    # Ties between nodes, and between pods evicted together, are broken at random.
    is_small = attempts > 1 and len(view.all(kinds.NODES)) <= MAX_FULLY_SCORED_NODES
    priorities = drain_sim.evict_first
    tried: list[EvictionOrder] = []
    while len(tried) < attempts:
        waves = partial(
            build_eviction_waves,
            view,
            drain_sim.node_names,
            moved,
            largest_first=largest_first,
            priorities=priorities,
        )
        result = drain_sim.run(waves())
        if search is OrderSearchMode.IF_UNSCHEDULABLE and not result.unschedulable:
            return EvictionOrder(priorities, result, ())
        unschedulable = {pod.key: pod for pod in result.unschedulable}
        if is_small:
            reversed_result = drain_sim.run(waves(is_reversed=True), is_reversed=True)
            unschedulable |= {pod.key: pod for pod in reversed_result.unschedulable}
        tried.append(EvictionOrder(priorities, result, tuple(unschedulable.values())))
        priorities = _promote_owners(priorities, tried[-1].unschedulable)
        if any(priorities == order.evict_first for order in tried):
            break
    return min(tried, key=lambda order: (len(order.result.unschedulable), len(order.unschedulable)))


def get_max_attempts(view: View, pods: int) -> int:
    """Return how many orders may be simulated for this many pods, at least 1."""
    nodes = len(view.all(kinds.NODES))
    if pods <= 1 or nodes > MAX_ORDER_SEARCH_NODES or not view.settings.simulate_drains:
        return 1
    return min(max(MAX_SCORES // (nodes * pods), 1), MAX_ATTEMPTS)


def _promote_owners(
    priorities: tuple[EvictionPriority, ...], unschedulable: Sequence[Pod]
) -> tuple[EvictionPriority, ...]:
    """Return the priorities with the owners of the ``unschedulable`` pods moved to the front.

    Critical pods are not promoted, since they always go last. Nor are pods that tolerate the
    cordon, since they may keep returning.
    """
    promoted = {
        owner.uid: EvictionPriority(
            kind=owner.qualified_kind, namespace=pod.namespace, name=owner.name, uid=owner.uid
        )
        for pod in unschedulable
        if (owner := pod.metadata.controller) and not (drain.get_tier(pod) or tolerates_cordon(pod))
    }
    others = [priority for priority in priorities if priority.uid not in promoted]
    if not promoted:
        return priorities
    groups = sorted({priority.batch for priority in others})
    demoted = (replace(priority, batch=groups.index(priority.batch) + 1) for priority in others)
    return (*(promoted[uid] for uid in sorted(promoted)), *demoted)
