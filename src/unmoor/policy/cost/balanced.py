"""Balanced consolidation: weighs savings against disruption.

A command saves a fraction of a NodePool's cost and disrupts a fraction of its pods, weighted by
eviction cost. It is rejected if the first fraction divided by the second is below 1 / factor.
The factor is 2 for a pool with ``consolidationPolicy: Balanced``, where each node also counts as
one pod. It is ``unmoor.balanced`` for every pool, where only pods count. A command must pass both.
Nodes with no pod of positive eviction cost always pass.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

import msgspec

from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_pool import BALANCED, NodePool
from unmoor.model.state import ownership
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import SchedulingSimulation
from unmoor.policy.cost import cost
from unmoor.policy.types import Candidate, RemovalRejection
from unmoor.steps.verdict import Reason

EPSILON = 1e-9


class _Rule(NamedTuple):
    """``source`` is the field that sets the rule, and ``node_cost`` is in units of one pod."""

    source: str
    remedy: str
    factor: float
    node_cost: float = 0.0


_POLICY_RULE = _Rule(
    f"consolidationPolicy {BALANCED}",
    "choose another consolidationPolicy",
    factor=2.0,
    node_cost=1.0,
)
"""Karpenter's rule."""


class BalanceWeight(msgspec.Struct):
    """The hourly price of some nodes, the total eviction cost of their pods, and their number."""

    price: float = 0.0
    disruption: float = 0.0
    nodes: int = 0

    def with_node_cost(self, node_cost: float) -> BalanceWeight:
        return BalanceWeight(self.price, self.disruption + node_cost * self.nodes, self.nodes)


def check_balance(
    ctx: DisruptionContext,
    nodes: Sequence[Candidate],
    saving: float | None,
    partly_drained: Sequence[Candidate] = (),
) -> RemovalRejection | None:
    """Apply ``check_score`` to a command of unmoor's own.

    Karpenter scores a replacement at another price, so ``karpenter_rules`` checks its removals.
    """
    return None if ctx.follows_karpenter else check_score(ctx, nodes, saving, partly_drained)


def check_score(
    ctx: DisruptionContext,
    nodes: Sequence[Candidate],
    saving: float | None,
    partly_drained: Sequence[Candidate] = (),
) -> RemovalRejection | None:
    """Return why the saving does not justify the disruption, or None if it does in every pool."""
    pools = {c.node_pool.name: c.node_pool for c in (*nodes, *partly_drained)}
    rules = [(name, rule) for name in sorted(pools) for rule in _list_rules(ctx, pools[name])]
    if not rules or (simulation := ctx.simulation) is None:
        return None
    removed = _sum_weights(simulation, ((c.node, c.pods) for c in nodes))
    for name, partial in _sum_weights(
        simulation, ((c.node, c.pods) for c in partly_drained)
    ).items():
        removed.setdefault(name, BalanceWeight()).disruption += partial.disruption
    removed_price = sum(weight.price for weight in removed.values())
    totals = ctx.get_cached(_get_total_weights)
    for name, rule in rules:
        if not removed[name].disruption:
            continue
        weight = removed[name].with_node_cost(rule.node_cost)
        total = totals.get(name, BalanceWeight()).with_node_cost(rule.node_cost)
        pool_saving = (saving or 0.0) * weight.price / removed_price if removed_price else 0.0
        ratio = compute_balance_score(pool_saving, weight.disruption, total)
        if ratio * rule.factor < 1 - EPSILON:
            cause = (
                f"it would save {pool_saving / (total.price or 1):.1%} of the cost of "
                f"{ctx.view.pool_terms(name).noun} {name} and disrupt "
                f"{weight.disruption / (total.disruption or 1):.1%} of its pods"
                f"{' and nodes' if rule.node_cost else ''}, which is below the ratio that "
                f"{rule.source} requires"
            )
            return RemovalRejection(
                Reason.LOW_SAVINGS_OR_COOLDOWN, cause, report_remedy=rule.remedy
            )
    return None


def _list_rules(ctx: DisruptionContext, pool: NodePool) -> Iterator[_Rule]:
    if pool.spec.disruption.consolidation_policy == BALANCED:
        yield _POLICY_RULE
    if (factor := ctx.view.settings.balanced_factor) is not None:
        yield _Rule(f"unmoor.balanced ({factor:g})", "raise unmoor.balanced", factor)


def compute_balance_score(saving: float, disruption: float, total: BalanceWeight) -> float:
    """Return the fraction saved divided by the fraction disrupted, or 0 without a saving."""
    if saving <= 0 or total.price <= 0 or total.disruption <= 0:
        return 0.0
    return (saving / total.price) / (disruption / total.disruption)


def _sum_weights(
    simulation: SchedulingSimulation, nodes: Iterable[tuple[Node, Sequence[Pod]]]
) -> dict[str, BalanceWeight]:
    weights: dict[str, BalanceWeight] = {}
    for node, node_pods in nodes:
        weight = weights.setdefault(node.node_pool_name, BalanceWeight())
        weight.nodes += 1
        weight.price += simulation.get_price(node.metadata.labels) or 0.0
        weight.disruption += sum(max(cost.get_eviction_cost(pod), 0.0) for pod in node_pods)
    return weights


def _get_total_weights(ctx: DisruptionContext) -> Mapping[str, BalanceWeight]:
    """Return the price and eviction cost of each NodePool's initialized managed nodes,
    candidates or not.
    """
    view, get_pods = ctx.view, ctx.candidate_cache.get_counted_pods
    initialized = (node for node in view.present_nodes() if node.is_initialized)
    managed = (node for node in initialized if ownership.is_managed_node(view, node))
    return _sum_weights(ctx.required_simulation, ((n, get_pods(n.name)) for n in managed))
