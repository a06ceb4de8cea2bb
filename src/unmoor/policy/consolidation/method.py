"""The consolidation method: removes or replaces underutilized nodes. ``_find_removal`` is its
search, and ``_suggest`` lists the sources.
"""

from collections.abc import Container, Iterator, Mapping, Sequence
from functools import partial

from msgspec.structs import replace

from unmoor.model import names
from unmoor.model.config.settings import FEWEST_PODS
from unmoor.model.formatting import format_usd_per_h, pluralize
from unmoor.model.moment import Moment
from unmoor.policy import do_not_disrupt
from unmoor.policy.budgets import budgets
from unmoor.policy.consolidation import node_sets, trial_history
from unmoor.policy.consolidation.bounds import Bounds
from unmoor.policy.consolidation.kept_nodes import KeptNodes
from unmoor.policy.consolidation.lookahead import suggest_better
from unmoor.policy.consolidation.merges import suggest_merges
from unmoor.policy.consolidation.partial_drains import to_records
from unmoor.policy.consolidation.rollout_wait import find_new_replacements, find_waiting
from unmoor.policy.consolidation.search import Search
from unmoor.policy.consolidation.splitting import split_replacements
from unmoor.policy.consolidation.suggestion import Tier
from unmoor.policy.consolidation.target import Target
from unmoor.policy.consolidation.trial_history import TrialHistory
from unmoor.policy.consolidation.verdicts import (
    explain_kept,
    find_causes,
    relabel_result,
    to_event_verdict,
)
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost import buffer_room, cost, estimated_prices
from unmoor.policy.cost.objective import allows_repack
from unmoor.policy.cost.removal import Removal
from unmoor.policy.selection import batches, eligibility
from unmoor.policy.types import (
    Candidate,
    CandidateScan,
    Proposal,
    RemovalRejection,
    accept_candidate,
    build_proposal,
    reject_candidate,
)
from unmoor.steps.verdict import Method, Reason, Verdict
lazy from unmoor.policy.consolidation import trials

METHOD = Method.CONSOLIDATION


def should_disrupt(candidate: Candidate, moment: Moment) -> Verdict:
    """Return whether the node is eligible. Savings are evaluated later."""
    node, node_pool = candidate.node, candidate.node_pool
    if not node_pool.is_consolidation_enabled:
        message = f"{node_pool.display_name} {node_pool.terms.no_consolidation}"
        if node_pool.is_static:
            message = f"{node_pool.display_name} is static, so spec.replicas sets its size"
        return reject_candidate(candidate, Method.CONSOLIDATION, Reason.NOT_CONFIGURED, message)
    if node.metadata.annotations.get(names.DO_NOT_CONSOLIDATE) == names.TRUE:
        rejection = RemovalRejection(
            Reason.DO_NOT_CONSOLIDATE,
            f'it has the annotation "{names.DO_NOT_CONSOLIDATE}"',
            remedy="remove it to allow consolidation",
        )
        return to_event_verdict(candidate, rejection)
    if candidate.pods and names.is_reserved(node.metadata.labels):
        message = "its capacity reservation is billed anyway, so moving its pods saves nothing"
        return to_event_verdict(candidate, RemovalRejection(Reason.NOT_CHEAPER, message))
    if (waiting := do_not_disrupt.check_consolidate_after(candidate, METHOD, moment)) is not None:
        return waiting
    message = f"node {node.name} is eligible for consolidation"
    return accept_candidate(candidate, Method.CONSOLIDATION, Reason.UNDERUTILIZED, message)


def get_budget_reason(candidate: Candidate) -> str:
    return budgets.UNDERUTILIZED if candidate.pods else budgets.EMPTY


def propose(ctx: DisruptionContext) -> Proposal:
    """Return the command that the search finds, or a verdict for each node."""
    scan = _scan(ctx)
    kept = ctx.get_cached(KeptNodes)  # A restricted context has a cache of its own.
    if scan.candidates:
        ctx = estimated_prices.restrict(ctx)
    order = ctx.view.settings.consolidation_order or FEWEST_PODS
    ordered = cost.sort_candidates(scan.candidates, order, ctx.moment)
    target = Target(ctx, scan, ordered)
    scan, allowed = batches.filter_individually_allowed(ctx, scan, ordered)
    if held := find_waiting(ctx, allowed) | find_new_replacements(ctx, allowed):
        scan = scan.with_verdicts(held)
        allowed = tuple(c for c in allowed if c.node.uid not in held)
    if not allowed or ctx.simulation is None:
        unknown = RemovalRejection(Reason.TYPES_UNKNOWN, "instance types are not available yet")
        scan = scan.with_verdicts({c.node.uid: to_event_verdict(c, unknown) for c in allowed})
        return build_proposal(scan, (), "")
    found = _find_removal(ctx, allowed, target, kept)
    if isinstance(found, Removal):
        return _propose_removal(ctx, scan, split_replacements(ctx, found))
    waiting, reason = {}, Reason.COMMAND_RUNNING
    for c in filter(target.is_waiting, ordered):
        wave, cause = target.awaited[c.node.name]
        message = f"it waits for the running disruption {wave.name}, {cause}"
        waiting[c.node.uid] = reject_candidate(c, METHOD, reason, message, disruption=wave.name)
    return build_proposal(explain_kept(ctx, scan.with_verdicts(waiting), found), (), "")


def propose_empty(ctx: DisruptionContext, among: Container[str]) -> Proposal:
    """Return a command for some of these empty nodes. It moves no pod, so no rollout delays it."""
    scan = _scan(ctx)
    nodes = [candidate for candidate in scan.candidates if candidate.node.name in among]
    scan, allowed = batches.filter_individually_allowed(ctx, scan, nodes)
    billed = node_sets.filter_billed_empty(ctx, allowed)
    ctx = estimated_prices.restrict(ctx)
    found = Search(ctx).run(node_sets.suggest_empty(ctx, billed))
    return _propose_removal(ctx, scan, found) if found else build_proposal(scan, (), "")


def _scan(ctx: DisruptionContext) -> CandidateScan:
    results = eligibility.scan_pass(ctx, METHOD, should_disrupt).results
    scan = CandidateScan(METHOD, tuple(map(relabel_result, results)))
    return buffer_room.keep_for_unreadable(ctx, scan)


def _find_removal(
    ctx: DisruptionContext, nodes: Sequence[Candidate], target: Target, kept: KeptNodes
) -> Removal | Mapping[str, RemovalRejection]:
    """Return the best removal of some of these nodes, or else why each one stays, by name."""
    ctx.get_cached(Bounds).screen(nodes)

    from_changed = kept.try_changed(ctx, nodes)
    if isinstance(from_changed, Mapping):
        return from_changed

    search, due = Search(ctx), [c for c in nodes if not target.is_waiting(c)]
    history = trial_history.begin_search(ctx, nodes)
    if best := search.run(_suggest(ctx, search, history, nodes, target)) or from_changed:
        trial_history.keep(ctx, history)
        return Search(ctx).run(suggest_better(ctx, best, due)) or best
    causes = find_causes(ctx, due, search)
    kept.record_all(ctx, nodes, causes)
    return causes


def _suggest(
    ctx: DisruptionContext,
    search: Search,
    history: TrialHistory,
    nodes: Sequence[Candidate],
    target: Target,
) -> Iterator[Tier]:
    """Yield the suggestions of all sources in tiers, the preferred tier first."""
    due = [c for c in nodes if not target.is_waiting(c)]
    run_trials = partial(_run_trials, ctx, search, history)
    # Empty nodes have their own budget reason, so they go apart from the others.
    yield from node_sets.suggest_empty(ctx, node_sets.filter_billed_empty(ctx, due))
    # In a ranked pool, the pods of surplus nodes should move only to nodes that stay.
    unordered = [c for c in nodes if not node_sets.has_fixed_order(ctx, c)]
    surplus = dict.fromkeys(candidate.node.name for candidate in target.leaving)
    yield from run_trials([c for c in unordered if c.node.name in surplus], *surplus)
    trials = run_trials([c for c in unordered if not target.is_waiting(c)])
    if not history.are_trials_last:
        yield from trials
        history.put_trials_last()  # The search reads on only if no trial has won.
    # Trials are random, and cannot describe every pod.
    yield from node_sets.suggest_in_order(ctx, due, target, suggest_merges(ctx, due))
    history.put_trials_first()
    yield from trials
    # Empty prepaid nodes can take the pods of nodes that cost money, so they go late.
    yield from node_sets.suggest_empty(ctx, [c for c in due if not c.pods])
    # Only trials plan a repack, so nodes with a fixed order get them once that order is exhausted.
    fixed = (c for c in due if node_sets.has_fixed_order(ctx, c))
    yield from run_trials([c for c in fixed if allows_repack(ctx.view, c.node_pool)])


def _run_trials(
    ctx: DisruptionContext,
    search: Search,
    history: TrialHistory,
    nodes: Sequence[Candidate],
    *closed: str,
) -> Iterator[Tier]:
    if nodes and ctx.work.can_search:
        yield from trials.suggest(ctx, search, nodes, closed, history)


def _propose_removal(ctx: DisruptionContext, scan: CandidateScan, removal: Removal) -> Proposal:
    count, saving = len(removal.plan.placements), removal.saving_usd_per_h
    if not (removal.is_replacement or any(candidate.pods for candidate in removal.nodes)):
        taken = {candidate.node.name for candidate in removal.nodes}
        others = [c for c in scan.candidates if not c.pods and c.node.name not in taken]
        scan, _ = batches.select_within_budgets(ctx, scan, others, budgets.EMPTY, removal.nodes)
        return build_proposal(scan, removal.nodes, "empty", removal.plan, saving)
    cause = f"{pluralize(count, 'pod')} {'fits' if count == 1 else 'fit'} elsewhere"
    if node_claims := len(removal.plan.node_claims):
        cause += (
            " with one cheaper node" if node_claims == 1 else f" with {node_claims} cheaper nodes"
        )
    reason = f"{cause}, saves {format_usd_per_h(saving)}" if saving else cause
    proposal = build_proposal(scan, removal.nodes, reason, removal.plan, saving, cause)
    assert proposal.command is not None
    command = replace(
        proposal.command,
        is_repack=removal.is_repack,
        next_nodes=removal.next_nodes,
        partial_drains=to_records(removal),
    )
    return replace(proposal, command=command)
