"""Adds the estimated length of each drift rollout to a plan, which may end long before it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from statistics import mean

from unmoor.analysis.plan import schema
from unmoor.analysis.plan.planner import Planner
from unmoor.analysis.plan.projection import Projection
from unmoor.analysis.rollout_estimate import estimate_drift
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_POOLS
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.schedules import domains, pace, windows
from unmoor.policy.verdict import Method, Reason

_STUCK = frozenset({Reason.PODS_UNSCHEDULABLE, Reason.NODE_POOL_CONSTRAINT})
"""The blockers that only the plan's simulation shows."""


def estimate_rollouts(
    initial: Projection, final: Planner, commands: Sequence[schema.PlanCommand]
) -> Iterator[schema.PlanRollout]:
    """Yield an estimate for each pool if the plan names drift, or else for those with controls."""
    scope = final.scope
    if scope.methods and Method.DRIFT not in scope.methods:
        return
    pools = [p for p in initial.sorted(NODE_POOLS) if scope.methods or _has_controls(initial, p)]
    if not pools:
        return
    ctx = DisruptionContext(initial, initial.moment)
    ctx.candidate_cache.restrict(scope.includes)
    lengths_s = [c.duration_seconds for c in commands if c.method == Method.DRIFT and c.moves]
    assumed = (mean(lengths_s), "as in the plan") if lengths_s else None
    stuck = {
        v.subject.name for v in final.verdicts if v.method is Method.DRIFT and v.reason in _STUCK
    }
    estimates = estimate_drift(ctx, assumed, stuck)
    for pool in pools:
        if (found := estimates.get(pool.name)) and found.nodes:
            yield schema.PlanRollout(
                pool.display_name,
                found.nodes,
                len(found.blocked),
                found.ends_at and found.ends_at.replace(microsecond=0),
                str(found.control),
                found.describe(initial.moment.wall),
            )


def _has_controls(view: Projection, pool: NodePool) -> bool:
    has_windows = view.has_pod_windows or windows.has_windows(pool)
    return has_windows or pace.has_pace(pool) or bool(domains.get_key(pool))
