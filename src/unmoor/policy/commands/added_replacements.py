"""Plans further replacements for a rolling command whose pods no longer fit.

kube-scheduler does not know which room a command has reserved, and prefers its empty replacements
for any pod. The command's nodes must go anyway, so a cancellation would only waste time.

A command that loses room before its launch first launches what it has planned. That is often
enough, because another command's pod that took this room leaves its own planned room free.

The command of a reviewed plan gets no further node. Nor does one for empty nodes, which has not
passed the rules for moving pods. Static pools get none either.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from unmoor.engine.results import SchedulingResult
from unmoor.model import names
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.policy.consolidation import repack_types
from unmoor.policy.consolidation.fit import simulate_fit
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost import pool_limits
from unmoor.policy.drift import rollout
from unmoor.policy.holds import zonal_shift
from unmoor.policy.methods.registry import get_method_spec, restrict_zones
from unmoor.policy.provisioning import reservations
from unmoor.policy.replacement import rolling_replacement
from unmoor.policy.rescheduling.prediction import Drain, predict_drain
from unmoor.policy.types import Candidate

MIN_LIMIT = 2
"""A command may add as many replacements as it began with, or this many if that is more."""


def plan(
    ctx: DisruptionContext, command: Disruption, nodes: Sequence[Candidate]
) -> SchedulingResult | None:
    """Return new placements for all pods, with the NodeClaims to add, or None if none help.

    A Pending command has launched nothing, so its NodeClaims also cover the pods of the planned
    replacements. That result only shows that the command can go on, and must not be stored.
    """
    spec, node_names = get_method_spec(command), [candidate.node.name for candidate in nodes]
    if spec is None or spec.rolling_method is None or names.PLAN in command.metadata.annotations:
        return None
    if command.is_for_empty_nodes or any(candidate.node_pool.is_static for candidate in nodes):
        return None
    unlaunched = len(command.replacements) if command.phase is DisruptionPhase.PENDING else 0
    if unlaunched and not _should_launch_anyway(ctx, command, node_names):
        return None
    default = simulate_fit(ctx.required_simulation, node_names, is_repack=command.is_repack).plan
    if not default.is_feasible or _has_unsuitable_replacement(ctx, command, default):
        return None
    limit = max(len(command.spec.replacements), MIN_LIMIT) - len(command.status.added.replacements)
    for outcome in rolling_replacement.rank_outcomes(ctx, spec.rolling_method, node_names, default):
        request = Drain(node_names, outcome, is_repack=command.is_repack)
        if (
            0 < len(outcome.node_claims) <= limit + unlaunched
            and all(_may_launch_in(ctx, command, claim.node_pool) for claim in outcome.node_claims)
            and not pool_limits.check_launch_limits(ctx, nodes, outcome.node_claims)
            and not predict_drain(ctx, request).deadlock
        ):
            launched = [*filter(None, (ctx.view.node_claim(r.name) for r in command.replacements))]
            # The sizes of a repack are exact, and one spot type can easily be unavailable.
            claims = repack_types.add_choices(ctx, nodes, outcome.node_claims)
            flexible = replace(outcome, node_claims=claims or outcome.node_claims)
            prepaid = rolling_replacement.prefer_prepaid(ctx, nodes, flexible, launched)
            return restrict_zones(ctx, spec, nodes, replace(request, plan=prepaid))
    return None


def _should_launch_anyway(
    ctx: DisruptionContext, command: Disruption, node_names: Sequence[str]
) -> bool:
    """Return whether room on an existing node was taken. Other changes call for a new command."""
    recorded = reservations.get_recorded_placements(ctx.view, command)
    if not recorded or zonal_shift.check_replacements(ctx.view, command):
        return False
    outcome = ctx.required_simulation.with_nominations(recorded).simulate_removal(node_names)
    return any(outcome.placements.get(pod, node) != node for pod, node in recorded.items())


def _may_launch_in(ctx: DisruptionContext, command: Disruption, pool_name: str) -> bool:
    """Return whether the command may add a node to the pool.

    Rollouts and circuit breakers have so far admitted it only for the pools of its replacements.
    """
    if pool_name in command.replacement_pools:
        return True
    pool = ctx.view.node_pool(pool_name)
    if pool is None or pool_name in ctx.pool_backoffs:
        return False
    if (state := ctx.rollouts.get(pool_name)) is None:
        return True
    # A rollout judges only the commands that have recorded its template.
    is_judged = command.spec.revisions.get(pool_name) == rollout.get_revision(ctx.view, pool)
    return is_judged and state.stage is not rollout.Stage.HALTED


def _has_unsuitable_replacement(
    ctx: DisruptionContext, command: Disruption, outcome: SchedulingResult
) -> bool:
    """Return whether an empty replacement does not suit its pods, so the next would not either."""
    replacements = set(reservations.list_replacement_nodes(ctx.view, command))
    unused = replacements - set(outcome.placements.values())
    empty = {name for name in unused if not ctx.required_simulation.get_displaced_pods(name)}
    recorded = reservations.get_recorded_placements(ctx.view, command)
    return any(recorded.get(pod) in empty for claim in outcome.node_claims for pod in claim.pods)
