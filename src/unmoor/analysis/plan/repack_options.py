"""Fills the ``repack`` field of a plan's JSON, which released versions wrote.

Its only option is the plan itself, so it cannot contradict the other figures. No report shows it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from unmoor.analysis.plan import schema
from unmoor.model.kinds import NODE_POOLS
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.worth import objective


class RepackSettings(NamedTuple):
    """Whether any pool repacks, and what moving a pod must save, in USD per hour."""

    is_enabled: bool
    min_saving_per_pod: float

    def describe(
        self, commands: Sequence[schema.PlanCommand], after: schema.PlanTotals
    ) -> schema.PlanRepack | None:
        if after.price_per_hour is None:
            return None
        option = schema.PlanRepackOption(
            self.min_saving_per_pod,
            sum(len(command.nodes) for command in commands),
            sum(len(command.moves) for command in commands),
            after.price_per_hour,
        )
        return schema.PlanRepack(self.is_enabled, self.min_saving_per_pod, (option,), None)


def read_repack_settings(ctx: DisruptionContext) -> RepackSettings | None:
    """Return the settings for the cluster in ``ctx``, or None if no pool consolidates."""
    pools = [pool for pool in ctx.view.sorted(NODE_POOLS) if pool.is_consolidation_enabled]
    if not pools or ctx.simulation is None:
        return None
    per_pod = ctx.view.settings.repack_min_saving_per_pod
    by_default = min(ctx.get_cached(objective.Objective).usd_per_move.values(), default=0.0)
    return RepackSettings(
        any(objective.allows_repack(ctx.view, pool) for pool in pools),
        float(f"{by_default:.2g}") if per_pod is None else per_pod,
    )
