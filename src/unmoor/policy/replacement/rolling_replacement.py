"""Rolling replacement, shared by repair, expiration and drift.

Empty nodes that no CapacityBuffer needs are deleted in one command. Otherwise the node that has
waited longest is replaced, with as many NodeClaims as its pods need, even if they cost more. A node
whose pods would be unschedulable gets a verdict, and the next one is tried. If its pool allows
concurrent commands and has a budget, further nodes join the command, as many as that budget and
``wave_queues`` allow. The nodes of a static pool are replaced one for one, even if they are empty.
Once a plan works, ``rollout_repack`` looks for cheaper replacements.

Where possible, pods are not planned onto nodes that the same method will replace later, since they
would have to move again. A PreferNoSchedule (soft) taint steers kube-scheduler the same way, while
the pool has enough other nodes with room. Turning off ``unmoor.softTaints`` disables both.
"""

from collections.abc import Iterator, Mapping, Sequence
from itertools import filterfalse, groupby
from typing import NamedTuple

import msgspec

from unmoor.drain.deadlines import forced_drain
from unmoor.drain.pdbs import pdb_deadlock
from unmoor.engine.results import SchedulingResult
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.taint import Rank
from unmoor.model.failures import FailureCause
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.moment import Moment
from unmoor.model.state.modes import get_mode
from unmoor.policy import max_wait
from unmoor.policy.command_reasons import format_reason, strip_names
from unmoor.policy.context import unsimulated
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost import buffer_room, capacity_reservations, committed_capacity, pool_limits
from unmoor.policy.cost.removal import Removal, reject_infeasible, reject_unschedulable
from unmoor.policy.drift import rollout
from unmoor.policy.holds import (
    budget_accounting,
    deadline_ends,
    local_data,
    table,
)
from unmoor.policy.holds.types import Deadline
from unmoor.policy.modes import observe_mode
from unmoor.policy.modes.soft_taint_choice import is_ranked, uses_soft_taints
from unmoor.policy.provisioning.reservations import find_over_limits
from unmoor.policy.repair import node_health
from unmoor.policy.replacement import (
    gangs,
    single_replicas,
    sizing,
    static_replacement,
    unknown_types,
    wave_order,
)
from unmoor.policy.replacement.domain_order import DomainOrder
from unmoor.policy.replacement.leader_order import LeaderOrder
from unmoor.policy.replacement.wave_queues import WaveQueues
from unmoor.policy.rescheduling.prediction import HELD_NODE, Drain, predict_drain
from unmoor.policy.schedules.drain_timing import find_in_other_domains
from unmoor.policy.schedules.rounds import allows_concurrency
from unmoor.policy.selection import batches, causes, eligibility
from unmoor.policy.selection.availability import Availability
from unmoor.policy.selection.backoff import check_backoff
from unmoor.policy.selection.open_nodes import find_kept_open
from unmoor.policy.types import (
    MAX_BATCH_NODES,
    Candidate,
    CandidateScan,
    Proposal,
    RemovalRejection,
    block_candidate,
    build_proposal,
    to_verdict,
)
from unmoor.steps.verdict import Ends, Method, Reason, Verdict
lazy from unmoor.policy.replacement import rollout_repack

SLOW_STOP_S = 60
"""A pod with a longer grace period makes its node a slow canary."""
_PREDICTED = "predicted"
"""The evidence key of a rejection that only the drain's prediction gives: all pods would fit."""


class RollingMethod(msgspec.Struct, frozen=True):
    """What distinguishes these methods: their eligibility test, the NodeClaim condition and node
    annotation value, which repair does not have, and the budget reason.

    With ``is_oldest_first``, the older NodeClaim goes first if two got the condition in the same
    second. With ``is_serial``, a command has one node.
    """

    method: Method
    should_disrupt: eligibility.ShouldDisrupt
    condition: str
    annotation_value: str
    budget_reason: str
    is_oldest_first: bool = False
    is_serial: bool = False


class _Choice(NamedTuple):
    """The nodes of a command, and where their pods go."""

    nodes: Sequence[Candidate]
    plan: SchedulingResult
    is_repack: bool = False


def find_due_nodes(ctx: DisruptionContext, spec: RollingMethod) -> list[Node]:
    """Return the nodes that a method should disrupt and that are at most briefly blocked."""
    view, nodes = ctx.view, []
    for result in eligibility.scan_pass(ctx, spec.method, spec.should_disrupt).results:
        if result.candidate is None and not all(
            v.ends_soon or deadline_ends.gives_way_soon(v, ctx.moment) for v in result.verdicts
        ):
            continue
        node = view.node(result.verdict.subject.name)
        node_pool = None if node is None else view.node_pool(node.node_pool_name)
        if node is None or node_pool is None:
            continue
        if ctx.is_observing or not observe_mode.get_observe_reason(view, spec.method, node_pool):
            nodes.append(node)
    return nodes


def _find_avoided_nodes(ctx: DisruptionContext, spec: RollingMethod) -> dict[str, Rank]:
    """Return the due nodes that plans avoid, each with the rank that it is expected to have."""
    view = ctx.view
    due = find_due_nodes(ctx, spec) if uses_soft_taints(view) else ()
    pools = {
        node.name: pool
        for node in due
        if (pool := view.node_pool(node.node_pool_name)) and uses_soft_taints(view, pool)
    }
    unranked = (pool.name for pool in pools.values() if not is_ranked(view, pool))
    kept_open = find_kept_open(ctx, unranked, pools, is_rolling=True)
    return {n: Rank.PREFERRED if n in kept_open else Rank.GOING_SOON for n in pools}


def rank_outcomes(
    ctx: DisruptionContext, spec: RollingMethod, nodes: Sequence[str], default: SchedulingResult
) -> Iterator[SchedulingResult]:
    """Yield the feasible outcomes of removing ``nodes``, best first and ``default`` last.

    ``default`` is the outcome with all nodes schedulable. An outcome is better if it moves no pod
    onto a node that the method will replace later, but limits or capacity errors may rule it out.
    If kube-scheduler would leave a pod Pending in an outcome, or its drain would deadlock or take a
    workload down, a variant with extra NodeClaims is yielded before it. So is one that keeps
    replicas apart, or that keeps a single replica from going down twice. The last command of a
    rollout first tries cheaper replacements.
    """
    may_add = not spec.is_serial and not default.has_unknown_types
    for outcome in _list_outcomes(ctx, spec, nodes, default):
        if may_add and (larger := single_replicas.add_room(ctx, Drain(nodes, outcome))):
            yield larger
        yield outcome


def _list_outcomes(
    ctx: DisruptionContext, spec: RollingMethod, nodes: Sequence[str], default: SchedulingResult
) -> Iterator[SchedulingResult]:
    if _is_last_command(ctx, spec, nodes, default):
        cheaper = sizing.find_cheaper(ctx, nodes, default)
        # These are packed tightly, so only a simulated drain shows that they are enough.
        if cheaper and _is_variant_usable(ctx, nodes, cheaper, must_simulate=True):
            yield cheaper
    ranks = _find_avoided_nodes(ctx, spec)
    costly = [] if spec.is_serial else single_replicas.list_costly_to_move(ctx.view, nodes)
    ranks |= dict.fromkeys(single_replicas.find_avoided_nodes(ctx, costly), Rank.GOING_SOON)
    alternatives, due = [default], set(ranks)
    if ctx.simulation is not None and not due.isdisjoint(default.placements.values()):
        alternatives.insert(0, ctx.simulation.with_cordoned(due).simulate_removal(nodes))
    for outcome in (outcome for outcome in alternatives if outcome.is_feasible):
        prediction = predict_drain(ctx, Drain(nodes, outcome, ranks=ranks))
        if prediction.with_extra_node_claims is not None:
            yield prediction.with_extra_node_claims
        if prediction.without_deadlock is not None:
            yield prediction.without_deadlock
        if prediction.without_outage is not None:
            yield prediction.without_outage
        # Bin packing puts replicas together, but kube-scheduler spreads them over several nodes.
        is_single = len(outcome.node_claims) == 1 and not outcome.has_unknown_types
        split = is_single and Availability(ctx, nodes).split(outcome)
        if split and _is_variant_usable(ctx, nodes, split, must_simulate=False):
            yield split
        yield outcome


def _is_last_command(
    ctx: DisruptionContext, spec: RollingMethod, nodes: Sequence[str], default: SchedulingResult
) -> bool:
    """Return whether the command launches nodes, and no later one could fill them."""
    if not (default.is_feasible and default.node_claims) or default.has_unknown_types:
        return False
    pools = {claim.node_pool for claim in default.node_claims}
    pools.update(node.node_pool_name for node in filter(None, map(ctx.view.node, nodes)))
    return all(n.name in nodes for n in find_due_nodes(ctx, spec) if n.node_pool_name in pools)


def _is_variant_usable(
    ctx: DisruptionContext, nodes: Sequence[str], plan: SchedulingResult, *, must_simulate: bool
) -> bool:
    """Return whether these replacements work.

    No simulation has listed their types, so their pools' limits are still unchecked.
    """
    is_standalone = not get_mode(ctx.view.identity).limits_count_old_nodes
    if is_standalone and find_over_limits(ctx.view, nodes, plan.node_claims):
        return False
    prediction = predict_drain(ctx, Drain(nodes, plan))
    return prediction.has_enough_nodes or not (must_simulate or prediction.is_simulated)


def check_other_controller(candidate: Candidate, spec: RollingMethod) -> Verdict | None:
    """Return a verdict if another controller is disrupting the node."""
    value = candidate.node.metadata.annotations.get(names.VOLUNTARY_DISRUPTION)
    if value in {None, names.DISRUPTION_EXPIRED, names.DISRUPTION_DRIFTED}:
        return None
    message = (
        f'its annotation "{names.VOLUNTARY_DISRUPTION}" is '
        f'"{value}", so another controller is disrupting it'
    )
    remedy = "remove the annotation to allow disruption"
    return block_candidate(
        candidate, spec.method, RemovalRejection(Reason.OTHER_CONTROLLER, message, remedy=remedy)
    )


def propose(
    ctx: DisruptionContext, spec: RollingMethod, scan: CandidateScan, reasons: Mapping[str, str]
) -> Proposal:
    """Return the next command. ``reasons`` holds the command reason by node UID."""
    order = DomainOrder(ctx, spec.method, scan.candidates)
    leaders = LeaderOrder(ctx, scan, order)
    empties, non_empty = _split_empty(ctx, _sort_candidates(ctx, spec, scan, order, leaders))
    scan, empty = batches.select_within_budgets(ctx, scan, empties, spec.budget_reason)
    if empty:
        return _propose_empty(spec, scan, empty, reasons)
    scan, allowed = batches.filter_individually_allowed(ctx, scan, non_empty)
    waiting = _find_queued(ctx, spec, allowed) | order.check(scan, allowed)
    allowed = tuple(c for c in allowed if c.node.uid not in waiting)
    rejections = find_unremovable(ctx, spec, allowed)
    for candidate in allowed:
        if candidate.node.uid in rejections:
            continue
        if (hold := leaders.check(candidate, rejections)) and _can_wait(ctx, spec, candidate):
            waiting[candidate.node.uid] = to_verdict(candidate, spec.method, hold)
            continue
        if ctx.simulation is None:
            rejections[candidate.node.uid] = _block_without_types(spec, candidate)
            continue
        choose = _choose_static_outcome if candidate.node_pool.is_static else _choose_outcome
        planning = unknown_types.with_placeholders(ctx, [candidate.node.name])
        chosen = choose(planning, spec, candidate)
        if isinstance(chosen, RemovalRejection):
            rejections[candidate.node.uid] = _block(ctx, spec, candidate, chosen)
            continue
        skipped = {candidate.node.uid, *waiting, *rejections}
        others = [c for c in allowed if c.node.uid not in skipped]
        batch: Sequence[Candidate] | RemovalRejection
        if spec.is_serial:
            batch = [candidate]
        elif gangs.list_linked_nodes(ctx, candidate):
            batch = gangs.select_group(
                ctx, scan, candidate, others, spec.budget_reason, spec.should_disrupt
            )
        else:
            others = [c for c in others if not gangs.list_linked_nodes(ctx, c)]
            # A leader's node may stay after all, so it shares its replacements with no other.
            joining = [] if leaders.has_leader(candidate) else others
            wave = [candidate, *filterfalse(leaders.has_leader, joining)]
            batch = _select_batch(ctx, spec, scan, wave, reasons)
        if isinstance(batch, RemovalRejection):
            rejections[candidate.node.uid] = _block(ctx, spec, candidate, batch)
            continue
        batch = local_data.filter_one_per_workload(ctx.view, batch)
        choice = _plan_batch(ctx, spec, batch, others)
        choice = choice or _repack(ctx, spec, [candidate], chosen, others)
        scan = scan.with_verdicts(waiting | rejections)
        return _to_proposal(ctx, scan, choice, reasons[candidate.node.uid])
    return build_proposal(scan.with_verdicts(waiting | rejections), (), "")


def _split_empty(
    ctx: DisruptionContext, ordered: Sequence[Candidate]
) -> tuple[Sequence[Candidate], Sequence[Candidate]]:
    """Return the nodes that can simply be deleted, and those that may need a replacement."""
    empties = [c for c in ordered if not (c.pods or c.node_pool.is_static)]
    needed = buffer_room.find_needed(ctx, empties)
    empties = [c for c in empties if c.node.uid not in needed]
    non_empty = [c for c in ordered if c.pods or c.node_pool.is_static or c.node.uid in needed]
    return local_data.filter_one_per_workload(ctx.view, empties), non_empty


def _propose_empty(
    spec: RollingMethod, scan: CandidateScan, empty: Sequence[Candidate], reasons: Mapping[str, str]
) -> Proposal:
    if spec.is_serial:
        return build_proposal(scan, empty[:1], format_reason(reasons[empty[0].node.uid], "empty"))
    return build_proposal(scan, empty, f"{spec.annotation_value} and empty")


def _block_without_types(spec: RollingMethod, candidate: Candidate) -> Verdict:
    unknown = RemovalRejection(Reason.TYPES_UNKNOWN, "instance types are not available yet")
    # Not published: it happens briefly after startup and is not specific to this node.
    return msgspec.structs.replace(block_candidate(candidate, spec.method, unknown), event="")


def _find_queued(
    ctx: DisruptionContext, spec: RollingMethod, allowed: Sequence[Candidate]
) -> dict[str, Verdict]:
    """Return the nodes that wait for the pods of earlier commands, by UID. A repair cannot wait."""
    if spec.is_serial or not allowed:
        return {}
    queues = WaveQueues(ctx, spec.method, spec.budget_reason)
    if not queues.has_earlier_commands:
        return {}
    holds = {candidate.node.name: queues.check_earlier_commands(candidate) for candidate in allowed}
    verdicts = {}
    for candidate in allowed:
        together = [candidate.node.name, *gangs.list_linked_nodes(ctx, candidate)]
        if hold := next(filter(None, map(holds.get, together)), None):
            verdicts[candidate.node.uid] = to_verdict(candidate, spec.method, hold)
    return verdicts


def _to_proposal(
    ctx: DisruptionContext, scan: CandidateScan, choice: _Choice, cause: str
) -> Proposal:
    batch, plan, is_repack = choice
    reason = format_reason(cause, _describe_work(batch, plan))
    proposal = build_proposal(scan, batch, reason, prefer_prepaid(ctx, batch, plan))
    command = proposal.command and msgspec.structs.replace(
        proposal.command, trigger=cause, is_repack=is_repack
    )
    return msgspec.structs.replace(proposal, command=command)


def _repack(
    ctx: DisruptionContext,
    spec: RollingMethod,
    batch: Sequence[Candidate],
    plain: SchedulingResult,
    waiting: Sequence[Candidate],
) -> _Choice:
    """Return cheaper replacements that nothing blocks, or else the plain ones.

    ``waiting`` are the nodes that could go next, in order. A repair is too urgent for evictions
    that wait for each other.
    """
    if not spec.is_serial and rollout_repack.is_allowed(ctx, batch, plain):
        nodes = [candidate.node.name for candidate in batch]
        outlook = rollout_repack.Outlook(
            avoided=_find_avoided_nodes(ctx, spec),
            next_nodes=rollout_repack.select_next(ctx, batch, waiting, spec.budget_reason),
            is_last=_is_last_command(ctx, spec, nodes, plain),
        )
        plan = rollout_repack.RolloutRepack(ctx, batch, plain, outlook).find()
        if plan and not (
            _check_blocked(ctx, spec, batch, plan, is_repack=True)
            or _has_outage(ctx, batch, plan)
            or single_replicas.find_misplaced(ctx, Drain(nodes, plan, is_repack=True))
        ):
            return _Choice(batch, plan, is_repack=True)
    return _Choice(batch, plain)


def prefer_prepaid(
    ctx: DisruptionContext,
    batch: Sequence[Candidate],
    plan: SchedulingResult,
    launched: Sequence[NodeClaim] = (),
) -> SchedulingResult:
    """Use reservations and commitments. ``launched`` are the command's earlier replacements."""
    if plan.has_unknown_types:
        return plan
    plan = capacity_reservations.list_reserved_types(ctx.required_simulation, plan)
    return committed_capacity.prefer_committed(ctx, batch, plan, launched)


def _block(
    ctx: DisruptionContext, spec: RollingMethod, candidate: Candidate, rejection: RemovalRejection
) -> Verdict:
    """Return the verdict for a rejection, with a deadline if it would not stop Karpenter."""
    view, verdict = ctx.view, block_candidate(candidate, spec.method, rejection)
    is_limited = (
        rejection.reason in table.list_reasons(Deadline.MAX_WAIT)
        or _PREDICTED in rejection.evidence
    )
    if rejection.reason is Reason.PODS_UNSCHEDULABLE and not is_limited:
        is_limited = unsimulated.find_first_gap(view, candidate.pods) is not None or (
            spec.method is not Method.DRIFT and bool(ctx.find_unschedulable(candidate.node.name))
        )
    if is_limited and not max_wait.is_over(view, candidate.node, ctx.moment.wall):
        hold = max_wait.add_deadline(
            view, candidate.node, rejection.to_hold(Ends.WITH_CAUSE), ctx.moment.wall
        )
        return to_verdict(candidate, spec.method, hold)
    return verdict


def _sort_candidates(
    ctx: DisruptionContext,
    spec: RollingMethod,
    scan: CandidateScan,
    order: DomainOrder,
    leaders: LeaderOrder,
) -> list[Candidate]:
    """Put the nodes of a template that halted a rollout first, then those of the current domain,
    then the most urgent ones, unless they would wait for each other's pods.

    A node whose pods block its drain comes after the others, since it may hold the budget for its
    whole ``terminationGracePeriod``. So do the nodes of a gang or of a failed surge, which make a
    poor canary. A node that has waited for its work comes early, since its capacity is idle.
    The node of a leader comes after those of its standbys, if it can wait.
    """
    unsorted = scan.candidates
    held = {
        r.verdict.subject.name for r in scan.results if eligibility.OVERRIDES in r.verdict.evidence
    }
    pools = {candidate.node_pool.name: candidate.node_pool for candidate in unsorted}
    bad_since = {name: rollout.get_bad_template_time(ctx.view, p) for name, p in pools.items()}

    def is_bad(candidate: Candidate) -> bool:
        since = bad_since[candidate.node_pool.name]
        created_at = candidate.node_claim.metadata.creation_timestamp
        return bool(since and created_at and created_at >= since)

    tiers = {
        c.node.name: (
            not is_bad(c),
            order.is_elsewhere(c),
            len(ctx.view.failures(FailureCause.SURGE, c.node.uid)),
            len(ctx.view.failures(FailureCause.SWITCHOVER, c.node.uid)),
            c.node.name in held,
            leaders.get_rank(c.node.name) if _can_wait(ctx, spec, c) else (False, 0.0),
            not c.node.is_waiting,
            bool(gangs.list_linked_nodes(ctx, c)),
            _is_canary(ctx, spec, c) and any(pod.grace_s > SLOW_STOP_S for pod in c.pods),
        )
        for c in unsorted
    }
    ordered = sorted(_sort_by_urgency(ctx, spec, unsorted), key=lambda c: tiers[c.node.name])
    if spec.is_serial or _has_deadlines(ctx, spec):
        return ordered
    groups = groupby(ordered, key=lambda c: tiers[c.node.name])
    return [candidate for _, tier in groups for candidate in wave_order.spread(ctx, tier)]


def _sort_by_urgency(
    ctx: DisruptionContext, spec: RollingMethod, candidates: Sequence[Candidate]
) -> list[Candidate]:
    """A rollout takes a fast node as its canary, and then the nodes of its slowest workloads."""
    drifted = candidates if spec.method is Method.DRIFT else ()
    moves_s = wave_order.estimate_slow_moves_s(ctx.view, drifted)

    def get_key(c: Candidate) -> tuple[float, tuple[float, float, str]]:
        move_s = moves_s.get(c.node.name, 0.0)
        rank = move_s if _is_canary(ctx, spec, c) else -move_s
        return rank, get_sort_key(c.node, c.node_claim, spec)

    return sorted(candidates, key=get_key)


def _is_canary(ctx: DisruptionContext, spec: RollingMethod, candidate: Candidate) -> bool:
    """The whole pool waits for the canary, whose bake time begins when its pods have moved."""
    state = ctx.rollouts.get(candidate.node_pool.name) if spec.method is Method.DRIFT else None
    return state is not None and state.stage is rollout.Stage.CANARY


def _has_deadlines(ctx: DisruptionContext, spec: RollingMethod) -> bool:
    """Karpenter deletes an expired node itself, so none may lose its turn."""
    return spec.is_oldest_first and get_mode(ctx.view.identity).expires_before_karpenter


def _can_wait(ctx: DisruptionContext, spec: RollingMethod, candidate: Candidate) -> bool:
    if spec.method is Method.REPAIR:
        return _is_only_requested(ctx, spec, [candidate])
    return not _has_deadlines(ctx, spec)


def _choose_outcome(
    ctx: DisruptionContext, spec: RollingMethod, candidate: Candidate
) -> SchedulingResult | RemovalRejection:
    """Return the best outcome that nothing blocks, or why the default one is blocked.

    Another outcome can only get around a deadlock. If none does, a forced drain accepts it.
    An outcome that takes a workload down is the last resort, since the node must go.
    """
    default = ctx.required_simulation.simulate_removal([candidate.node.name])
    if not default.is_feasible:
        unschedulable = reject_infeasible(ctx, [candidate], default)
        return causes.add_cause(ctx, candidate.node.name, unschedulable)
    rejection = _check_blocked(ctx, spec, [candidate], default)
    if rejection is not None and HELD_NODE not in rejection.evidence:
        return rejection
    last_resort = None
    for option in rank_outcomes(ctx, spec, [candidate.node.name], default):
        if rejection if option is default else _check_blocked(ctx, spec, [candidate], option):
            continue
        if not _has_outage(ctx, [candidate], option):
            return option
        last_resort = last_resort or option
    chosen = last_resort or rejection or default
    if chosen is rejection and forced_drain.is_forced(
        ctx.view, candidate.node, spec.method, ctx.moment.wall
    ):
        return _check_blocked(ctx, spec, [candidate], default, is_forced=True) or default
    return chosen


def list_static_outcomes(
    ctx: DisruptionContext, spec: RollingMethod, candidate: Candidate
) -> Iterator[SchedulingResult]:
    """Yield the outcomes of replacing a node of a static pool, best first."""
    due = _find_avoided_nodes(ctx, spec).keys() - {candidate.node.name}
    return static_replacement.simulate(ctx, candidate, due)


def _choose_static_outcome(
    ctx: DisruptionContext, spec: RollingMethod, candidate: Candidate
) -> SchedulingResult | RemovalRejection:
    if rejection := static_replacement.check_size(ctx, candidate):
        return rejection
    is_forced = forced_drain.is_forced(ctx.view, candidate.node, spec.method, ctx.moment.wall)
    for outcome in list_static_outcomes(ctx, spec, candidate):
        if not outcome.is_feasible:
            rejection = reject_unschedulable(ctx.explain_unschedulable(outcome))
        elif (
            rejection := _check_blocked(ctx, spec, [candidate], outcome, is_forced=is_forced)
        ) is None:
            return outcome
    return rejection or static_replacement.explain_no_replacement(ctx, candidate)


def _select_batch(
    ctx: DisruptionContext,
    spec: RollingMethod,
    scan: CandidateScan,
    ordered: Sequence[Candidate],
    reasons: Mapping[str, str],
) -> Sequence[Candidate]:
    """Return the first node, and the later ones of its pool that may be replaced with it.

    They must have the same cause, since a command records only one. Without a budget nothing
    says how many nodes may be down at once, so the first node stays alone. So does a canary.
    """
    first = ordered[0]
    if ctx.simulation is None or not allows_concurrency(ctx.view, first.node_pool):
        return [first]
    if first.node_pool.is_static:
        return [first]  # Each node needs a replacement of its own.
    if (state := ctx.rollouts.get(first.node_pool.name)) and state.stage is rollout.Stage.CANARY:
        return [first]
    allowed = budget_accounting.get_allowed_disruptions(ctx, [first], lambda _: spec.budget_reason)

    def get_cause(candidate: Candidate) -> tuple[str, str]:
        own_names = (candidate.node.name, candidate.node_claim.name)
        return candidate.node_pool.name, strip_names(reasons[candidate.node.uid], own_names)

    cause = get_cause(first)
    elsewhere = find_in_other_domains(ordered, spec.method)
    similar = (c for c in ordered if c.node.uid not in elsewhere and get_cause(c) == cause)
    # A node that is free to remove is allowed even if the budget is overspent.
    size = min(max(allowed.get(first.node_pool.name, 1), 1), MAX_BATCH_NODES)
    queues = WaveQueues(ctx, spec.method, spec.budget_reason)
    wave: list[Candidate] = []
    for candidate in similar:
        if queues.admits(candidate) and _fits_known_types(ctx, candidate):
            queues.add(candidate)
            wave.append(candidate)
        if len(wave) == size:
            break
    batch = pdb_deadlock.filter_drainable(wave, ctx.candidate_cache.get_pdbs)
    _, selected = batches.select_within_budgets(ctx, scan, batch, spec.budget_reason)
    return selected if selected and selected[0] is first else [first]


def _fits_known_types(ctx: DisruptionContext, candidate: Candidate) -> bool:
    """A batch is planned with known types, so it would omit an overdue pod that needs another."""
    nodes = [candidate.node.name]
    is_feasible = ctx.required_simulation.simulate_removal(nodes).is_feasible
    return is_feasible and unknown_types.with_placeholders(ctx, nodes) is ctx


def _plan_batch(
    ctx: DisruptionContext,
    spec: RollingMethod,
    batch: Sequence[Candidate],
    waiting: Sequence[Candidate],
) -> _Choice | None:
    """Halve the batch until it can be drained without moving a pod to a node that is due too.

    It must also take no workload down, and not cost much more than replacing its nodes one by one.
    A gang is not split for any of these reasons. Return None if only one node is left.
    """
    due = set(_find_avoided_nodes(ctx, spec) if len(batch) > 1 else ())
    is_gang = len(batch) > 1 and bool(gangs.list_linked_nodes(ctx, batch[0]))
    while len(batch) > 1:
        nodes = [candidate.node.name for candidate in batch]
        planning = unknown_types.with_placeholders(ctx, nodes) if is_gang else ctx
        default = planning.required_simulation.simulate_removal(nodes)
        for option in rank_outcomes(planning, spec, nodes, default):
            is_final = due.isdisjoint(option.placements.values())
            is_usable = is_gang or (is_final and not _has_outage(ctx, batch, option))
            if not is_usable or _check_blocked(planning, spec, batch, option):
                continue
            choice = _repack(ctx, spec, batch, option, waiting)
            # A repack may cost more than the plain plan, if it has room for the next nodes.
            cheaper = min(option, choice.plan, key=lambda plan: plan.price_usd_per_h or 0.0)
            if is_gang or not sizing.costs_more_together(ctx, batch, cheaper):
                return choice
        batch = batch[: len(batch) // 2]
    return None


def _has_outage(ctx: DisruptionContext, batch: Sequence[Candidate], plan: SchedulingResult) -> bool:
    return predict_drain(ctx, Drain([c.node.name for c in batch], plan)).outage is not None


def _check_blocked(
    ctx: DisruptionContext,
    spec: RollingMethod,
    batch: Sequence[Candidate],
    outcome: SchedulingResult,
    *,
    is_forced: bool = False,
    is_repack: bool = False,
) -> RemovalRejection | None:
    if violation := pool_limits.check_launch_limits(ctx, batch, outcome.node_claims):
        return violation
    removal = Removal(tuple(batch), outcome, None, None)
    node_names = [candidate.node.name for candidate in batch]
    request = Drain(node_names, outcome, is_forced=is_forced, is_repack=is_repack)
    if backoff := check_backoff(ctx, removal, spec.method):
        return backoff
    if _is_only_requested(ctx, spec, batch):
        deadlock = predict_drain(ctx, request).deadlock
        if deadlock and "budget" in deadlock.evidence:
            return deadlock  # Such a drain has no deadline that would override the PDB.
    if ctx.overdue_nodes.issuperset(request.node_names):
        return None
    risk = predict_drain(ctx, request).rejection
    return risk and msgspec.structs.replace(risk, evidence=risk.evidence | {_PREDICTED: "true"})


def _is_only_requested(
    ctx: DisruptionContext, spec: RollingMethod, batch: Sequence[Candidate]
) -> bool:
    """Return whether the nodes are healthy, and go only because of ``unmoor replace``."""
    broken = (node_health.is_repair_of_broken(ctx.view, c.node, spec.method) for c in batch)
    return spec.method is Method.REPAIR and not any(broken)


def find_unremovable(
    ctx: DisruptionContext, spec: RollingMethod, allowed: Sequence[Candidate]
) -> dict[str, Verdict]:
    """Return the nodes that certainly cannot be emptied, by UID, from a quick check."""
    allowed = [candidate for candidate in allowed if not candidate.node_pool.is_static]
    if not allowed or ctx.simulation is None:
        return {}
    reasons = ctx.simulation.find_unremovable([c.node.name for c in allowed], ctx.work)
    pairs = ((candidate, reasons.get(candidate.node.name)) for candidate in allowed)
    return {
        candidate.node.uid: _block(
            ctx, spec, candidate, causes.reject_blocking_pod(ctx, candidate.node.name, blocking)
        )
        for candidate, blocking in pairs
        if blocking is not None
        and not unknown_types.may_fit(ctx, candidate.node.name, blocking.pod)
    }


def get_condition_age_s(candidate: Candidate, condition: str, moment: Moment) -> int | None:
    """Return how long the NodeClaim has had a condition, or None if it does not have it."""
    since = candidate.node_claim.since(condition)
    return None if since is None else round(moment.since_s(since))


def get_sort_key(
    node: Node, node_claim: NodeClaim | None, spec: RollingMethod
) -> tuple[float, float, str]:
    """Return a sort key that puts the node with the oldest condition first."""
    since = None if node_claim is None else node_claim.since(spec.condition)
    created_at = (node_claim or node).metadata.creation_timestamp if spec.is_oldest_first else None
    since_s, created_s = (
        float("inf") if time is None else time.timestamp() for time in (since, created_at)
    )
    return since_s, created_s, node.name


def _describe_work(batch: Sequence[Candidate], plan: SchedulingResult) -> str:
    moved = pluralize(sum(len(candidate.pods) for candidate in batch), "pod")
    if not plan.node_claims:
        return f"evicting {moved} to existing nodes"
    launched = pluralize(len(plan.node_claims), "replacement")
    if plan.has_unknown_types:
        launched += " whose instance type Karpenter chooses, since no known type fits"
    return f"launching {launched}, then evicting {moved}"
