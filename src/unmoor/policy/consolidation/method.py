"""The consolidation method: removes or replaces underutilized nodes.

Empty nodes go first. NodePools then move towards the nodes that they should keep, in waves. For
Provisioners a multi-node search follows. Last, each node is tried alone, which gives each one that
stays an ``Unconsolidatable`` event with the reason.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import partial

from msgspec.structs import replace

from unmoor.model import names, resources
from unmoor.model.config.settings import FEWEST_PODS
from unmoor.model.core.meta import parse_key
from unmoor.model.disruption import Disruption
from unmoor.model.formatting import format_usd_per_h, pluralize
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import PDBS, object_ref
from unmoor.model.moment import Moment
from unmoor.model.resources import Resources
from unmoor.model.state.snapshot import View
from unmoor.policy import observe_mode, pause
from unmoor.policy.consolidation import multi_node, waves
from unmoor.policy.consolidation.target import Target, find_target
from unmoor.policy.disruption import (
    budget_accounting,
    budgets,
    buffer_room,
    candidates,
    causes,
    committed_capacity,
    cost,
    do_not_disrupt,
    objective,
    pdb_deadlock,
)
from unmoor.policy.disruption.backoff import check_backoff
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.removal import Removal, evaluate_removal, get_total_price
from unmoor.policy.disruption.types import (
    MAX_COMMAND_NODES,
    Candidate,
    CandidateResult,
    CandidateScan,
    Proposal,
    RemovalRejection,
    accept_candidate,
    build_proposal,
    reject_candidate,
)
from unmoor.policy.pods import tolerates_cordon
from unmoor.policy.provisioning import nomination
from unmoor.policy.rescheduling.prediction import Drain, DrainPrediction, predict_drain
from unmoor.policy.verdict import Method, Reason, Verdict

METHOD = Method.CONSOLIDATION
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
BRIEF_BLOCKERS = frozenset({Reason.TTL_NOT_EXPIRED, Reason.NOMINATED, Reason.PDB_BLOCKED})
UNINITIALIZED_HINT = "its pods would fit on a node that is not initialized yet"


def should_disrupt(candidate: Candidate, moment: Moment) -> Verdict:
    """Return whether the node is eligible. Savings are evaluated later."""
    node, node_pool = candidate.node, candidate.node_pool
    if not node_pool.is_consolidation_enabled:
        message = f"{node_pool.display_name} {node_pool.terms.no_consolidation}"
        if node_pool.is_static:
            message = f"{node_pool.display_name} is static: spec.replicas sets its size"
        return reject_candidate(candidate, Method.CONSOLIDATION, Reason.NOT_CONFIGURED, message)
    if node.metadata.annotations.get(names.DO_NOT_CONSOLIDATE) == names.TRUE:
        message = (
            f'it has the annotation "{names.DO_NOT_CONSOLIDATE}"; remove it to allow consolidation'
        )
        return _to_event_verdict(candidate, RemovalRejection(Reason.DO_NOT_CONSOLIDATE, message))
    if candidate.pods and names.is_reserved(node.metadata.labels):
        message = "its capacity reservation is billed anyway, so moving its pods saves nothing"
        return _to_event_verdict(candidate, RemovalRejection(Reason.NOT_CHEAPER, message))
    if (waiting := do_not_disrupt.check_consolidate_after(candidate, METHOD, moment)) is not None:
        return waiting
    message = f"node {node.name} is eligible for consolidation"
    return accept_candidate(candidate, Method.CONSOLIDATION, Reason.UNDERUTILIZED, message)


def propose(ctx: DisruptionContext) -> Proposal:
    """Return the first command that a search finds, or a verdict for each node."""
    results = candidates.scan_pass(ctx, METHOD, should_disrupt).results
    full_scan = CandidateScan(METHOD, tuple(map(_relabel_result, results)))
    full_scan = buffer_room.keep_for_unreadable(ctx, full_scan)
    order = ctx.view.settings.consolidation_order or FEWEST_PODS
    ordered = cost.sort_candidates(full_scan.candidates, order, ctx.moment)
    # Empty prepaid nodes go last, since they can take the pods of nodes that cost money.
    billed = [c for c in ordered if not _is_prepaid(ctx, c)]
    proposal = _propose_among(ctx, full_scan, billed)
    if proposal.command is None and len(billed) < len(ordered):
        return _propose_among(ctx, full_scan, ordered)
    return proposal


def _is_prepaid(ctx: DisruptionContext, candidate: Candidate) -> bool:
    if names.is_reserved(candidate.node.metadata.labels):
        return True
    return not candidate.pods and ctx.bill is not None and not ctx.bill.get_saving([candidate.node])


def _propose_among(
    ctx: DisruptionContext, full_scan: CandidateScan, ordered: Sequence[Candidate]
) -> Proposal:
    empties = [candidate for candidate in ordered if not candidate.pods]
    needed = buffer_room.find_needed(ctx, empties)
    spare = [candidate for candidate in empties if candidate.node.uid not in needed]
    scan, empty = budget_accounting.select_within_budgets(ctx, full_scan, spare, budgets.EMPTY)
    empty_removal = _try_removal(ctx, empty[:MAX_COMMAND_NODES]) if empty else None
    if isinstance(empty_removal, Removal) and not empty_removal.is_replacement:
        saving = empty_removal.saving_usd_per_h
        return build_proposal(scan, empty_removal.nodes, "empty", empty_removal.plan, saving)
    # If the empty nodes cannot all be deleted, some of them are needed for pending pods.
    fixed = [c for c in ordered if c.pods and not objective.applies_to(ctx.view, c.node_pool)]
    target = _find_target(ctx, full_scan, ordered)
    if running := _find_running_wave(ctx, target):
        full_scan = _wait_for(full_scan, running, target.ranked)
    singles = (*empties, *(() if running else target.ranked), *fixed)
    if ctx.is_search_throttled:
        single = _propose_single_node(ctx, full_scan, singles)
        if single.command is None:
            return single
    restrict = partial(_restrict, ctx)
    if removal := waves.find_wave(ctx, scan, target, restrict, only_leaving=bool(running)):
        return _propose_removal(scan, removal)
    scan, allowed = budget_accounting.select_within_budgets(
        ctx, scan, fixed, budgets.UNDERUTILIZED, empty
    )
    combinable = pdb_deadlock.filter_drainable((*empty, *allowed), ctx.candidate_cache.get_pdbs)
    if allowed and len(combinable) >= multi_node.MIN_NODES and ctx.simulation is not None:
        prefix = multi_node.find_best_removal(ctx, combinable)
        ranked = find_target(ctx, (c for c in combinable if c.pods)).ranked
        if removal := waves.improve_prefix(ctx, prefix, ranked, restrict):
            return _propose_removal(scan, removal)
    return _propose_single_node(ctx, full_scan, singles)


def _find_target(
    ctx: DisruptionContext, scan: CandidateScan, ordered: Sequence[Candidate]
) -> Target:
    """Return the target of the pools that follow the objective, ranking only their candidates.

    A node that is blocked only briefly counts as leaving too, so that pods avoid it. No node counts
    as leaving if its pool is on hold.
    """
    nodes = [c for c in ordered if c.pods and objective.applies_to(ctx.view, c.node_pool)]
    if not nodes or ctx.simulation is None:
        return Target(nodes, [])
    known = ctx.candidate_cache.candidates
    soon = [
        candidate
        for result in scan.results
        if all(_is_brief(ctx.view, verdict) for verdict in result.verdicts)
        and (candidate := known.get(result.verdict.subject.name))
        and candidate.pods
        and objective.applies_to(ctx.view, candidate.node_pool)
        and not _is_protected(ctx, candidate)
    ]
    ranked, leaving = find_target(ctx, [*nodes, *soon])
    pools = {candidate.node_pool.name: candidate.node_pool for candidate in leaving}
    on_hold = {name for name, pool in pools.items() if _is_on_hold(ctx, pool)}
    leaving = [candidate for candidate in leaving if candidate.node_pool.name not in on_hold]
    if ctx.view.settings.consolidation_order:
        ranks = {candidate.node.name: rank for rank, candidate in enumerate(nodes)}
        return Target(nodes, sorted(leaving, key=lambda c: ranks.get(c.node.name, len(ranks))))
    waiting = {candidate.node.name for candidate in soon}
    return Target([c for c in ranked if c.node.name not in waiting], leaving)


def _is_protected(ctx: DisruptionContext, candidate: Candidate) -> bool:
    """The verdict on a node that waits for ``consolidateAfter`` does not show these blockers."""
    node, pool = candidate.node, candidate.node_pool
    protection = do_not_disrupt.get_node_protection(node, candidate.node_claim)
    return bool(protection or pause.explain_pause(ctx.view, node, pool, ctx.moment))


def _is_on_hold(ctx: DisruptionContext, pool: NodePool) -> bool:
    """Return whether observe mode, a budget of zero or a maintenance window keeps all its nodes."""
    if bool(observe_mode.get_observe_reason(ctx.view, METHOD, pool)) is not ctx.is_observing:
        return True
    now = ctx.moment.wall
    return budgets.get_next_allowed_time(pool, budgets.UNDERUTILIZED, 1, 0, now) != now


def _find_running_wave(ctx: DisruptionContext, target: Target) -> Disruption | None:
    """Return a running wave, if more are due. Other commands would take their budget and room."""
    running = (c for c in ctx.other_commands if c.spec.next_nodes and not c.stall)
    return next(running, None) if target.leaving else None


def _wait_for(scan: CandidateScan, wave: Disruption, nodes: Sequence[Candidate]) -> CandidateScan:
    message = f"it waits for the running disruption {wave.name}, whose pods may move to it"
    reason = Reason.COMMAND_RUNNING
    return scan.with_verdicts(
        {
            c.node.uid: reject_candidate(c, METHOD, reason, message, disruption=wave.name)
            for c in nodes
        }
    )


def _is_brief(view: View, verdict: Verdict) -> bool:
    """A PDB that allows nothing although all of its pods are ready is not expected to change."""
    if verdict.reason is not Reason.PDB_BLOCKED:
        return verdict.reason in BRIEF_BLOCKERS
    pdb = view.all(PDBS).get(parse_key(str(verdict.evidence["budget"])))
    return pdb is not None and pdb.status.current_healthy < pdb.status.expected_pods


def _restrict(ctx: DisruptionContext, removal: Removal) -> Collection[str] | None:
    """Return None if a removal may run, or else the nodes without which it might."""
    prediction = _predict(ctx, removal)
    if omitted := prediction.nodes_to_omit:
        return omitted
    return () if _check_blocked(ctx, removal, prediction) else None


def _predict(ctx: DisruptionContext, removal: Removal) -> DrainPrediction:
    node_names = [candidate.node.name for candidate in removal.nodes]
    return predict_drain(
        ctx, Drain(node_names, removal.plan, is_cost_driven=True, is_repack=removal.is_repack)
    )


def _propose_single_node(
    ctx: DisruptionContext, scan: CandidateScan, ordered: Sequence[Candidate]
) -> Proposal:
    """Try each node alone until one can be removed. Budgets are applied per node."""
    scan, eligible = budget_accounting.filter_individually_allowed(
        ctx, scan, ordered, get_budget_reason
    )
    node_names = [candidate.node.name for candidate in eligible]
    unremovable = ctx.simulation.find_unremovable(node_names) if eligible and ctx.simulation else {}
    rejections: dict[str, RemovalRejection] = {}
    for candidate in eligible:
        if candidate.node.name in unremovable:
            continue
        single = _try_removal(ctx, [candidate])
        if isinstance(single, Removal):
            return _propose_removal(scan, single)
        rejections[candidate.node.uid] = single
    # Causes are looked up only now, because a pass that finds a command does not report them.
    for node in (candidate.node for candidate in eligible):
        if blocking := unremovable.get(node.name):
            rejections[node.uid] = causes.reject_blocking_pod(ctx, node.name, blocking)
        elif rejections[node.uid].reason in STRANDED_POD_REASONS:
            rejections[node.uid] = causes.add_cause(ctx, node.name, rejections[node.uid])
    return build_proposal(_apply_rejections(ctx, scan, rejections), (), "")


def _try_removal(ctx: DisruptionContext, nodes: Sequence[Candidate]) -> Removal | RemovalRejection:
    removal = evaluate_removal(ctx, nodes)
    if isinstance(removal, RemovalRejection):
        return removal
    return _check_blocked(ctx, removal, _predict(ctx, removal)) or removal


def _check_blocked(
    ctx: DisruptionContext, removal: Removal, prediction: DrainPrediction
) -> RemovalRejection | None:
    # A drain that never ends blocks every later command, which no saving justifies.
    tolerating = (pod for c in removal.nodes for pod in c.pods if tolerates_cordon(pod))
    for pdb_key, needed in pdb_deadlock.find_too_strict_pdbs(
        tolerating, ctx.candidate_cache.get_pdbs
    ).items():
        message = (
            f"the drain might never finish: {pdb_deadlock.describe_returning_pods(pdb_key, needed)}"
        )
        return RemovalRejection(Reason.PDB_BLOCKED, message, {"budget": "/".join(pdb_key)})
    return check_backoff(ctx, removal, METHOD) or prediction.rejection


def get_budget_reason(candidate: Candidate) -> str:
    return budgets.UNDERUTILIZED if candidate.pods else budgets.EMPTY


def validate(
    ctx: DisruptionContext, command: Disruption, nodes: Sequence[Candidate]
) -> Verdict | None:
    """Return why a command is no longer valid, or None if it is."""
    if ctx.simulation is None:
        return None
    removal = evaluate_removal(ctx, nodes)
    if not isinstance(removal, Removal):
        return _to_event_verdict(nodes[0], removal)
    cheaper_types = {
        name for node_claim in removal.plan.node_claims for name in node_claim.instance_types
    }
    for name in (
        name for node_claim in command.spec.replacements for name in node_claim.instance_types
    ):
        if name not in cheaper_types:
            message = f"its replacement may launch as {name}, which is no longer cheaper"
            return _to_event_verdict(nodes[0], RemovalRejection(Reason.NOT_CHEAPER, message))
    return _validate_bill(ctx, command, nodes)


def _validate_bill(
    ctx: DisruptionContext, command: Disruption, nodes: Sequence[Candidate]
) -> Verdict | None:
    rejection = committed_capacity.check_bill(ctx, command, nodes) if nodes else None
    return _to_event_verdict(nodes[0], rejection) if rejection else None


def validate_savings(
    ctx: DisruptionContext, command: Disruption, nodes: Sequence[Candidate]
) -> Verdict | None:
    """Return a verdict if the replacements cost more than the nodes left in the command."""
    simulation = ctx.required_simulation
    price = get_total_price(nodes, simulation)
    node_claims = (ctx.view.node_claim(node_claim.name) for node_claim in command.spec.replacements)
    prices = [simulation.get_price(m.metadata.labels) for m in node_claims if m is not None]
    costs = sum(amount or 0.0 for amount in prices)
    is_known = None not in prices
    if price is not None and is_known and ctx.bill is not None:
        return _validate_bill(ctx, command, nodes)
    if price is not None and is_known and price > costs:
        return None
    only = "only " if command.status.excluded else ""
    message = (
        f"{only}{len(nodes)} of its {pluralize(len(command.spec.nodes), 'node')} would be removed, "
        f"saving {format_usd_per_h(price)}; the replacements cost "
        f"{format_usd_per_h(costs if is_known else None)}"
    )
    return _to_event_verdict(nodes[0], RemovalRejection(Reason.NOT_CHEAPER, message))


def _propose_removal(scan: CandidateScan, removal: Removal) -> Proposal:
    count, saving = len(removal.plan.placements), removal.saving_usd_per_h
    cause = f"{pluralize(count, 'pod')} {'fits' if count == 1 else 'fit'} elsewhere"
    if node_claims := len(removal.plan.node_claims):
        cause += (
            " with one cheaper node" if node_claims == 1 else f" with {node_claims} cheaper nodes"
        )
    reason = f"{cause}, saves {format_usd_per_h(saving)}" if saving else cause
    proposal = build_proposal(scan, removal.nodes, reason, removal.plan, saving, cause)
    assert proposal.command is not None
    command = replace(proposal.command, is_repack=removal.is_repack, next_nodes=removal.next_nodes)
    return replace(proposal, command=command)


def _apply_rejections(
    ctx: DisruptionContext, scan: CandidateScan, rejections: dict[str, RemovalRejection]
) -> CandidateScan:
    upcoming = _get_upcoming_capacity(ctx, scan) if rejections else []

    def build_verdict(candidate: Candidate) -> Verdict:
        rejection, simulation = rejections[candidate.node.uid], ctx.simulation
        if upcoming and simulation is not None and rejection.reason in CAPACITY_REASONS:
            used = simulation.get_load(candidate.node.name).used
            if any(resources.fits(used, free) for free in upcoming):
                rejection = replace(rejection, message=f"{rejection.message}; {UNINITIALIZED_HINT}")
        return _to_event_verdict(candidate, rejection)

    rejected = (candidate for candidate in scan.candidates if candidate.node.uid in rejections)
    return scan.with_verdicts({c.node.uid: build_verdict(c) for c in rejected})


def _get_upcoming_capacity(ctx: DisruptionContext, scan: CandidateScan) -> list[Resources]:
    """Return the free capacity of each uninitialized node without nominated pods."""
    if ctx.simulation is None:
        return []
    node_names = (
        r.verdict.subject.name for r in scan.results if r.verdict.reason is Reason.NOT_INITIALIZED
    )
    nodes = (ctx.view.node(name) for name in node_names)
    return [
        ctx.simulation.get_load(node.name).free
        for node in nodes
        if node is not None and nomination.find_nominated_pod(ctx.view, node, ctx.moment) is None
    ]


def _relabel_result(result: CandidateResult) -> CandidateResult:
    """Publish PDB verdicts as ``Unconsolidatable``, like every other reason."""
    if all(verdict.reason is not Reason.PDB_BLOCKED for verdict in result.verdicts):
        return result
    first, *more = map(_relabel_verdict, result.verdicts)
    return CandidateResult(first, result.candidate, tuple(more))


def _relabel_verdict(verdict: Verdict) -> Verdict:
    if verdict.reason is not Reason.PDB_BLOCKED:
        return verdict
    message = f"pdb {verdict.evidence['budget']} prevents pod evictions"
    return replace(verdict, message=message, cause="", event=UNCONSOLIDATABLE)


def _to_event_verdict(candidate: Candidate, rejection: RemovalRejection) -> Verdict:
    verdict = reject_candidate(candidate, Method.CONSOLIDATION, rejection.reason, rejection.message)
    if rejection.reason is Reason.TYPES_UNKNOWN:
        return verdict  # No event: this is brief after startup, and not specific to this node.
    return replace(
        verdict,
        event=UNCONSOLIDATABLE,
        also_publish_on=(object_ref(candidate.node_claim),),
        evidence={"machine": candidate.node_claim.name, **rejection.evidence},
    )
