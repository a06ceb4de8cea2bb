"""Balanced consolidation: weighs savings against disruption.

A command saves a fraction of a NodePool's cost and disrupts a fraction of its pods, weighted by
eviction cost. It is rejected if the first fraction divided by the second is below 1 / factor.
The factor is 2 for a pool with ``consolidationPolicy: Balanced`` and ``unmoor.balanced`` for every
pool; the smaller applies. Nodes with no pod of positive eviction cost always pass.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

import msgspec

from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_pool import BALANCED, NodePool
from unmoor.model.kinds import NODES
from unmoor.policy import ownership
from unmoor.policy.disruption.capacity.simulation import SchedulingSimulation
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.types import Candidate
from unmoor.policy.disruption.worth import cost

EPSILON = 1e-9
POLICY_FACTOR = 2.0
"""The factor of ``consolidationPolicy: Balanced``, as in Karpenter."""


class BalanceWeight(msgspec.Struct):
    """The hourly price of some nodes, and the total eviction cost of their pods."""

    price: float = 0.0
    disruption: float = 0.0


def check_balance(ctx: DisruptionContext, nodes: Sequence[Candidate], saving: float | None) -> str:
    """Return why the saving does not justify the disruption, or "" if it does in every pool."""
    pools = {candidate.node_pool.name: candidate.node_pool for candidate in nodes}
    rules = {name: rule for name, pool in pools.items() if (rule := _get_rule(ctx, pool))}
    if not rules or (simulation := ctx.simulation) is None:
        return ""
    removed = _sum_weights(simulation, ((c.node, c.pods) for c in nodes))
    removed_price = sum(weight.price for weight in removed.values())
    for name, (factor, source) in sorted(rules.items()):
        if not (weight := removed[name]).disruption:
            continue
        total = ctx.get_cached(_get_total_weights).get(name, BalanceWeight())
        pool_saving = (saving or 0.0) * weight.price / removed_price if removed_price else 0.0
        ratio = compute_balance_score(pool_saving, weight.disruption, total)
        if ratio * factor < 1 - EPSILON:
            return (
                f"it would save {pool_saving / (total.price or 1):.1%} of the cost of "
                f"{ctx.view.pool_terms(name).noun} {name} and disrupt "
                f"{weight.disruption / (total.disruption or 1):.1%} of its pods, which is below "
                f"the ratio that {source} requires"
            )
    return ""


def _get_rule(ctx: DisruptionContext, pool: NodePool) -> tuple[float, str] | None:
    """Return the strictest factor that applies to the pool, and the field that sets it."""
    rules = []
    if pool.spec.disruption.consolidation_policy == BALANCED:
        rules.append((POLICY_FACTOR, f"consolidationPolicy {BALANCED}"))
    if (factor := ctx.view.settings.balanced_factor) is not None:
        rules.append((factor, f"unmoor.balanced ({factor:g})"))
    return min(rules, default=None)


def compute_balance_score(saving: float, disruption: float, total: BalanceWeight) -> float:
    """Return the fraction saved divided by the fraction disrupted, or 0 without a saving."""
    if saving <= 0 or total.price <= 0 or total.disruption <= 0:
        return 0.0
    return (saving / total.price) / (disruption / total.disruption)


def _sum_weights(
    simulation: SchedulingSimulation, nodes: Iterable[tuple[Node, Sequence[Pod]]]
) -> Mapping[str, BalanceWeight]:
    weights: dict[str, BalanceWeight] = {}
    for node, node_pods in nodes:
        weight = weights.setdefault(node.node_pool_name, BalanceWeight())
        weight.price += simulation.get_price(node.metadata.labels) or 0.0
        weight.disruption += sum(max(cost.get_eviction_cost(pod), 0.0) for pod in node_pods)
    return weights


def _get_total_weights(ctx: DisruptionContext) -> Mapping[str, BalanceWeight]:
    """Return the price and eviction cost of each NodePool's initialized managed nodes,
    candidates or not.
    """
    view, get_pods = ctx.view, ctx.candidate_cache.get_counted_pods
    initialized = (node for node in view.sorted(NODES) if node.is_initialized)
    managed = (node for node in initialized if ownership.is_managed_node(view, node))
    return _sum_weights(ctx.required_simulation, ((n, get_pods(n.name)) for n in managed))
