"""Estimates what repacking would save, and how many pods it would move, for several settings.

Nothing is simulated. Budgets, cooldowns and constraints between pods are ignored.
"""

from __future__ import annotations

from typing import NamedTuple

from unmoor.analysis.plan import schema
from unmoor.analysis.plan.commands import round_hourly
from unmoor.policy.consolidation.method import METHOD, should_disrupt
from unmoor.policy.disruption import candidates, cooldown
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.repack import estimate

FACTORS = (0.0, 0.5, 1.0, 2.0, 4.0)
"""The options are these multiples of the current minimum saving per pod."""
MIN_NODES = 10
"""With fewer candidates, the sizes of single pods and claims matter too much for an estimate."""


class RepackOptions(NamedTuple):
    """The best estimate for each minimum saving per pod. ``setting`` is the current minimum."""

    is_enabled: bool
    setting: float
    best: dict[float, estimate.RepackEstimate]

    def describe(
        self, before: schema.PlanTotals, after: schema.PlanTotals
    ) -> schema.PlanRepack | None:
        price, planned_price = before.price_per_hour, after.price_per_hour
        if price is None or planned_price is None:
            return None
        extra = max(self.best[self.setting].saving_usd_per_h - (price - planned_price), 0.0)
        options = tuple(
            schema.PlanRepackOption(
                per_pod, e.nodes, e.moved_pods, round_hourly(price - e.saving_usd_per_h) or 0.0
            )
            for per_pod, e in self.best.items()
        )
        return schema.PlanRepack(
            self.is_enabled, self.setting, options, None if self.is_enabled else round_hourly(extra)
        )


def estimate_repack(ctx: DisruptionContext) -> RepackOptions | None:
    """Return the options for the cluster in ``ctx``, or None if there is nothing to repack."""
    settings = ctx.view.settings
    nodes = [
        candidate
        for candidate in candidates.scan_pass(ctx, METHOD, should_disrupt).candidates
        if settings.spot_to_spot or not cooldown.is_spot(candidate)
    ]
    if len(nodes) < MIN_NODES or ctx.simulation is None:
        return None
    prefixes = estimate.estimate_prefixes(
        ctx.simulation, estimate.rank_nodes(ctx.simulation, nodes)
    )

    def find_best(per_pod: float) -> estimate.RepackEstimate:
        return max(prefixes, key=lambda e: e.saving_usd_per_h - per_pod * e.moved_pods)

    setting = estimate.get_min_saving_per_pod(ctx.simulation)
    step = setting or estimate.get_default_min_saving_per_pod(ctx.simulation)
    best = {per_pod: find_best(per_pod) for per_pod in (step * factor for factor in FACTORS)}
    is_enabled = any(estimate.is_enabled(ctx.view, candidate.node_pool) for candidate in nodes)
    return RepackOptions(is_enabled, setting, best) if best[0.0].nodes else None
