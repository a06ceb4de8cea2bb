"""Says how much sooner a rollout would end with a larger budget, by repeating its estimate."""

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from unmoor.analysis.plan.schema import LargerBudget
from unmoor.model.duration import format_rounded
from unmoor.model.karpenter.node_pool import NodePool, with_disruption
from unmoor.policy.budgets import budgets
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.forecast.estimate import RolloutEstimate, estimate_drift
from unmoor.policy.schedules import rounds
from unmoor.steps.verdict import Hold

BUDGETS = ("25%", "50%", "100%")
MIN_GAIN = 0.2
"""A smaller share of the time is within the error of an estimate."""


def find_larger_budget(
    ctx: DisruptionContext,
    pool: NodePool,
    present: RolloutEstimate,
    held: Mapping[str, Sequence[Hold]],
) -> LargerBudget | None:
    """Return the smallest budget that achieves nearly all of the gain, if there is a clear one.

    Budgets with a schedule stay as they are, since they protect certain hours.
    """
    own = rounds.read_limits(ctx.view, pool, max(present.nodes, 1), budgets.DRIFTED).pool_budgets
    if present.ends_at is None or all(budget.schedule for budget in own):
        return None
    now, best = ctx.moment.wall, None
    present_s = best_s = (present.ends_at - now).total_seconds()
    for nodes in BUDGETS:
        raised = tuple(
            budget if budget.schedule else replace(budget, nodes=nodes) for budget in own
        )
        edited = with_disruption(pool, budgets=raised)
        end = estimate_drift(ctx, present.blocked, held=held, edited=edited)[pool.name].ends_at
        if end and (length_s := (end - now).total_seconds()) < (1 - MIN_GAIN) * best_s:
            best, best_s = nodes, length_s
    if best is None:
        return None
    message = (
        f"with a budget of {best}, its nodes would be replaced in about {format_rounded(best_s)} "
        f"instead of {format_rounded(present_s)}"
    )
    return LargerBudget(best, round(best_s), round(present_s), message)
