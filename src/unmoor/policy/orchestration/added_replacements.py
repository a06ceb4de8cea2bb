"""Plans further replacements for a rolling command whose pods no longer fit after its launch.

kube-scheduler does not know which room a command has reserved, and prefers its empty replacements
for any pod. The command's nodes must go anyway, so a cancellation would only waste the launch.

The new nodes stay in the pools of the first ones, because rollouts and circuit breakers have
admitted the command for those pools only. The command of a reviewed plan gets none.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from unmoor.engine.results import SchedulingResult
from unmoor.model import names
from unmoor.model.disruption import Disruption
from unmoor.policy.consolidation.fit import simulate_fit
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.types import Candidate
from unmoor.policy.disruption.worth import pool_limits
from unmoor.policy.methods import rolling_replacement
from unmoor.policy.methods.registry import get_method_spec, restrict_zones
from unmoor.policy.provisioning import reservations
from unmoor.policy.rescheduling.prediction import Drain, predict_drain

MIN_LIMIT = 2
"""A command may add as many replacements as it began with, or this many if that is more."""


def plan(
    ctx: DisruptionContext, command: Disruption, nodes: Sequence[Candidate]
) -> SchedulingResult | None:
    """Return new placements for all pods, with the NodeClaims to add, or None if none help."""
    spec, node_names = get_method_spec(command), [candidate.node.name for candidate in nodes]
    if spec is None or spec.rolling_method is None or names.PLAN in command.metadata.annotations:
        return None
    if any(candidate.node_pool.is_static for candidate in nodes):
        return None
    default = simulate_fit(ctx.required_simulation, node_names, is_repack=command.is_repack).plan
    if not default.is_feasible or _has_unsuitable_replacement(ctx, command, default):
        return None
    pools = {replacement.node_pool for replacement in command.replacements}
    limit = max(len(command.spec.replacements), MIN_LIMIT) - len(command.status.added.replacements)
    for outcome in rolling_replacement.rank_outcomes(ctx, spec.rolling_method, node_names, default):
        request = Drain(node_names, outcome, is_repack=command.is_repack)
        if (
            0 < len(outcome.node_claims) <= limit
            and pools.issuperset(claim.node_pool for claim in outcome.node_claims)
            and not pool_limits.check_launch_limits(ctx, nodes, outcome.node_claims)
            and not predict_drain(ctx, request).deadlock
        ):
            launched = [*filter(None, (ctx.view.node_claim(r.name) for r in command.replacements))]
            prepaid = rolling_replacement.prefer_prepaid(ctx, nodes, outcome, launched)
            return restrict_zones(ctx, spec, nodes, replace(request, plan=prepaid))
    return None


def _has_unsuitable_replacement(
    ctx: DisruptionContext, command: Disruption, outcome: SchedulingResult
) -> bool:
    """Return whether an empty replacement does not suit its pods, so the next would not either."""
    replacements = set(reservations.list_replacement_nodes(ctx.view, command))
    unused = replacements - set(outcome.placements.values())
    empty = {name for name in unused if not ctx.required_simulation.get_displaced_pods(name)}
    recorded = reservations.get_recorded_placements(ctx.view, command)
    return any(recorded.get(pod) in empty for claim in outcome.node_claims for pod in claim.pods)
