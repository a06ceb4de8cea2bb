"""Says why consolidation keeps a node, in a verdict with an ``Unconsolidatable`` event."""

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from unmoor.model import resources
from unmoor.model.formatting import format_names
from unmoor.model.kinds import object_ref
from unmoor.model.message import join_clauses
from unmoor.model.resources import Resources
from unmoor.policy.consolidation.bounds import Bounds
from unmoor.policy.consolidation.evaluation import verify
from unmoor.policy.consolidation.search import DEFERRED, Search
from unmoor.policy.consolidation.suggestion import Suggestion
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost import estimated_prices
from unmoor.policy.cost.removal import Removal, reject_infeasible
from unmoor.policy.provisioning import nomination
from unmoor.policy.selection import causes
from unmoor.policy.types import (
    Candidate,
    CandidateResult,
    CandidateScan,
    RemovalRejection,
    reject_candidate,
)
from unmoor.steps.verdict import Method, Reason, Verdict

UNCONSOLIDATABLE = "Unconsolidatable"
CAPACITY_REASONS = frozenset(
    {Reason.PODS_UNSCHEDULABLE, Reason.TOO_MANY_REPLACEMENTS, Reason.NOT_CHEAPER}
)
"""Rejection reasons that may no longer apply once a starting node is initialized."""
STRANDED_POD_REASONS = CAPACITY_REASONS | {
    Reason.SPOT_TO_SPOT,
    Reason.PRICE_UNKNOWN,
    Reason.LOW_SAVINGS_OR_COOLDOWN,
    Reason.NODE_POOL_CONSTRAINT,
}
"""Rejection reasons that can result from pods that fit on no other existing node."""
UNINITIALIZED_HINT = "its pods would fit on a node that is not initialized yet"


def explain_kept(
    ctx: DisruptionContext, scan: CandidateScan, rejections: Mapping[str, RemovalRejection]
) -> CandidateScan:
    """Give each candidate its verdict. ``rejections`` has the cause for each, by name."""
    upcoming, verdicts = _get_upcoming_capacity(ctx, scan), {}
    for candidate in scan.candidates:
        rejection = rejections[candidate.node.name]
        used = ctx.required_simulation.get_load(candidate.node.name).used
        if rejection.reason in CAPACITY_REASONS and any(
            resources.fits(used, free) for free in upcoming
        ):
            rejection = rejection.with_note(UNINITIALIZED_HINT)
        if rejection.reason in STRANDED_POD_REASONS and (
            stuck := _find_stuck_room(ctx, candidate.node.name)
        ):
            hint = f"node {stuck} has room, but {ctx.stuck_nodes[stuck]}"
            rejection = rejection.with_note(hint)
        if rejection.reason in CAPACITY_REASONS and ctx.get_cached(estimated_prices.excludes_spot):
            rejection = rejection.with_note(estimated_prices.HINT)
        verdicts[candidate.node.uid] = to_event_verdict(candidate, rejection)
    return scan.with_verdicts(verdicts)


def _find_stuck_room(ctx: DisruptionContext, node: str) -> str:
    """Name another node that has room for the pods of this one, but cannot start pods."""
    get_load = ctx.required_simulation.get_load
    others = (name for name in ctx.stuck_nodes if name != node)
    return next((n for n in others if resources.fits(get_load(node).used, get_load(n).free)), "")


def find_causes(
    ctx: DisruptionContext, nodes: Sequence[Candidate], search: Search
) -> dict[str, RemovalRejection]:
    """Say why each node stays, from the rejections of its own removal and of any merge."""
    alone, merged = search.rejections, {}
    for merge, rejection in sorted(search.rejected_merges, key=lambda pair: len(pair[0].nodes)):
        for name in merge.names:
            others = format_names([other for other in merge.names if other != name])
            merged[name] = replace(
                rejection,
                cause=f"it could be removed together with {others}",
                detail=join_clauses(f"however, {rejection.cause}", rejection.detail),
            )
    causes_by_node = {
        c.node.name: _find_cause(ctx, c, alone.get(c.node.name), merged.get(c.node.name))
        for c in nodes
    }
    return {
        name: search.delayed.get(name, cause) if cause.reason in STRANDED_POD_REASONS else cause
        for name, cause in causes_by_node.items()
    }


def _find_cause(
    ctx: DisruptionContext,
    candidate: Candidate,
    rejection: RemovalRejection | None,
    against_merge: RemovalRejection | None,
) -> RemovalRejection:
    name, bounds = candidate.node.name, ctx.get_cached(Bounds)
    if blocking := bounds.unremovable.get(name):
        return causes.reject_blocking_pod(ctx, name, blocking)
    if rejection is DEFERRED:
        return DEFERRED
    if not ctx.work.can_explain:
        return causes.refer_to_explain(name, rejection or bounds.reject(candidate))
    if not (outcome := ctx.required_simulation.simulate_removal([name])).is_feasible:
        rejection = reject_infeasible(ctx, [candidate], outcome)
    elif rejection is None:
        result = verify(ctx, Suggestion([candidate]))
        rejection = bounds.reject(candidate) if isinstance(result, Removal) else result
    if against_merge and rejection.reason in {Reason.NOT_CHEAPER, Reason.TOO_MANY_REPLACEMENTS}:
        rejection = against_merge
    if outcome.fits_existing_nodes:
        ctx.work.charge_explanation(len(candidate.pods))
    is_stranded = rejection.reason in STRANDED_POD_REASONS
    return causes.add_cause(ctx, name, rejection) if is_stranded else rejection


def _get_upcoming_capacity(ctx: DisruptionContext, scan: CandidateScan) -> list[Resources]:
    """Return the free capacity of each uninitialized node without nominated pods."""
    node_names = (
        r.verdict.subject.name for r in scan.results if r.verdict.reason is Reason.NOT_INITIALIZED
    )
    nodes = (ctx.view.node(name) for name in node_names)
    return [
        ctx.required_simulation.get_load(node.name).free
        for node in nodes
        if node is not None and nomination.find_nominated_pod(ctx.view, node, ctx.moment) is None
    ]


def relabel_result(result: CandidateResult) -> CandidateResult:
    """Publish PDB verdicts as ``Unconsolidatable``, like every other reason."""
    if all(verdict.reason is not Reason.PDB_BLOCKED for verdict in result.verdicts):
        return result
    first, *more = map(_relabel_verdict, result.verdicts)
    return CandidateResult(first, result.candidate, tuple(more))


def _relabel_verdict(verdict: Verdict) -> Verdict:
    if verdict.reason is not Reason.PDB_BLOCKED:
        return verdict
    message = f"pdb {verdict.evidence['budget']} prevents pod evictions"
    return replace(verdict, message=message, parts=None, event=UNCONSOLIDATABLE)


def to_event_verdict(candidate: Candidate, rejection: RemovalRejection) -> Verdict:
    verdict = reject_candidate(candidate, Method.CONSOLIDATION, rejection.reason, rejection.parts)
    if rejection.reason in {Reason.TYPES_UNKNOWN, DEFERRED.reason}:
        return verdict  # No event: this is brief, and not specific to this node.
    return replace(
        verdict,
        report_remedy=rejection.report_remedy,
        event=UNCONSOLIDATABLE,
        also_publish_on=(object_ref(candidate.node_claim),),
        evidence={"machine": candidate.node_claim.name, **rejection.evidence},
    )
