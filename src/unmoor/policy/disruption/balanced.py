"""Balanced consolidation: weighs savings against disruption. It is off by default (R9).

A command saves a fraction of a NodePool's cost and disrupts a fraction of its pods, weighted by
eviction cost. It is rejected if the first fraction divided by the second is below 1 /
``unmoor.balanced``. Nodes with no pod of positive eviction cost always pass.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import msgspec

from unmoor.model.core.pod import Pod
from unmoor.model.kinds import NODES
from unmoor.policy import ownership, pods
from unmoor.policy.disruption import cost
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.simulation import SchedulingSimulation
from unmoor.policy.disruption.types import Candidate

EPSILON = 1e-9


class BalanceWeight(msgspec.Struct):
    """The hourly price of some nodes, and the total eviction cost of their pods."""

    price: float = 0.0
    disruption: float = 0.0


def check_balance(ctx: DisruptionContext, nodes: Sequence[Candidate], saving: float | None) -> str:
    """Return why the saving does not justify the disruption, or "" if it does or
    ``unmoor.balanced`` is unset.
    """
    factor, simulation = ctx.view.settings.balanced_factor, ctx.simulation
    if factor is None or simulation is None:
        return ""
    removed = _get_candidate_weights(nodes, simulation)
    removed_price = sum(weight.price for weight in removed.values())
    totals = (
        _get_total_weights(ctx, simulation) if any(w.disruption for w in removed.values()) else {}
    )
    for name in sorted(removed):
        weight, total = removed[name], totals.get(name, BalanceWeight())
        if not weight.disruption:
            continue
        pool_saving = (saving or 0.0) * weight.price / removed_price if removed_price else 0.0
        ratio = compute_balance_score(pool_saving, weight.disruption, total)
        if ratio * factor < 1 - EPSILON:
            return (
                f"it would save {pool_saving / (total.price or 1):.1%} of the cost of "
                f"{ctx.view.pool_terms(name).noun} {name} and disrupt "
                f"{weight.disruption / (total.disruption or 1):.1%} of its pods, which is below "
                f"the ratio that unmoor.balanced ({factor:g}) requires"
            )
    return ""


def compute_balance_score(saving: float, disruption: float, total: BalanceWeight) -> float:
    """Return the fraction saved divided by the fraction disrupted, or 0 without a saving."""
    if saving <= 0 or total.price <= 0 or total.disruption <= 0:
        return 0.0
    return (saving / total.price) / (disruption / total.disruption)


def _get_candidate_weights(
    nodes: Sequence[Candidate], simulation: SchedulingSimulation
) -> Mapping[str, BalanceWeight]:
    weights: dict[str, BalanceWeight] = {}
    for candidate in nodes:
        weight = weights.setdefault(candidate.node_pool.name, BalanceWeight())
        weight.price += simulation.get_price(candidate.node.metadata.labels) or 0.0
        weight.disruption += _sum_eviction_costs(candidate.pods)
    return weights


def _get_total_weights(
    ctx: DisruptionContext, simulation: SchedulingSimulation
) -> Mapping[str, BalanceWeight]:
    """Return the price and eviction cost of each NodePool's initialized managed nodes,
    candidates or not.
    """
    if ctx.balance_totals is None:
        view, weights = ctx.view, dict[str, BalanceWeight]()
        timeouts = pods.get_stuck_timeouts(view)
        for node in view.sorted(NODES):
            if node.is_initialized and ownership.is_managed_node(view, node):
                weight = weights.setdefault(node.node_pool_name, BalanceWeight())
                weight.price += simulation.get_price(node.metadata.labels) or 0.0
                node_pods = pods.filter_counted(view.pods_on(node.name), ctx.moment, timeouts)
                weight.disruption += _sum_eviction_costs(node_pods)
        ctx.balance_totals = {name: (w.price, w.disruption) for name, w in weights.items()}
    return {name: BalanceWeight(*pair) for name, pair in ctx.balance_totals.items()}


def _sum_eviction_costs(node_pods: Sequence[Pod]) -> float:
    return sum(max(cost.get_eviction_cost(pod), 0.0) for pod in node_pods)
