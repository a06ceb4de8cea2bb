"""Suggests the best of the engine's trials, which may repack nodes and make room."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from math import inf

from msgspec.structs import replace

from unmoor.drain.facts.batches import get_batch_size
from unmoor.drain.facts.movable_pods import is_single_replica
from unmoor.engine.results import placeholder_name
from unmoor.engine.trials.packing import Trial
from unmoor.engine.trials.problem import Move, Removable, TrialProblem
from unmoor.engine.trials.search import TrialSearch
from unmoor.engine.trials.values import TINY
from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.policy.budgets import budgets
from unmoor.policy.consolidation import partial_drains, repack
from unmoor.policy.consolidation.bounds import Bounds
from unmoor.policy.consolidation.node_sets import (
    filter_drainable,
    filter_within_budgets,
    get_wave_limit,
)
from unmoor.policy.consolidation.search import Search
from unmoor.policy.consolidation.suggestion import Suggestion, Tier
from unmoor.policy.consolidation.trial_history import MoveLimits, TrialHistory
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import is_reschedulable
from unmoor.policy.cost import cooldown
from unmoor.policy.cost.objective import OVERLAP_H, Objective, allows_partial_drains
from unmoor.policy.cost.removal import get_billed_price
from unmoor.policy.rescheduling.eviction_order import order_workloads
from unmoor.policy.types import Candidate

MAX_NODES = 150
"""In a larger cluster, the trials use the candidates that waste the most money."""
MAX_VERIFIED = 10
MAX_FAILURES_PER_NODE = 6


def suggest(
    ctx: DisruptionContext,
    search: Search,
    candidates: Sequence[Candidate],
    closed: Sequence[str],
    history: TrialHistory,
) -> Iterator[Tier]:
    """Yield a tier for each trial, the best first. No pod moves to a ``closed`` node."""
    if not (nodes := _select_nodes(ctx, candidates)):
        return
    simulation = ctx.get_simulation(frozenset(closed))
    node_cost = ctx.get_cached(Objective).get_node_cost(nodes, is_repack=True)
    described = [*_describe(ctx, nodes, history)]
    problem = simulation.build_trial_problem(described, ctx.unready_zones, node_cost)
    affordable = ctx.work.max_set_pods * len(nodes) // sum(len(c.pods) for c in nodes)
    # A set that fails while some nodes are closed may succeed without that restriction.
    failed = None if closed else history.failed_sets
    engine = TrialSearch(problem, min(get_wave_limit(ctx), affordable), failed)
    trials = _defer_failing(trial for trial in engine.run() if _is_possible(ctx, nodes, trial))
    smaller: Trial | None = None
    for _ in range(MAX_VERIFIED):
        if not ctx.work.can_search or (trial := smaller or next(trials, None)) is None:
            return
        yield _to_tier(nodes, problem, trial, closed)
        # A few nodes that cannot be drained now must not keep the rest of a large wave.
        rest = [i for i in trial.removed if nodes[i].node.name not in search.undrainable]
        smaller = engine.shrink(trial, rest) if 0 < len(rest) < len(trial.removed) else None


def _defer_failing(trials: Iterable[Trial]) -> Iterator[Trial]:
    """Yield the trials in order, but put off those with a node that keeps failing verification.

    A costly node that cannot go is in all the best trials, and must not use up the attempts.
    The caller asks for the next trial only if the last one has failed.
    """
    failures, deferred = Counter[int](), list[Trial]()
    for trial in trials:
        if any(failures[index] >= MAX_FAILURES_PER_NODE for index in trial.removed):
            deferred.append(trial)
        else:
            yield trial
            failures.update(trial.removed)
    yield from deferred


def _select_nodes(ctx: DisruptionContext, candidates: Sequence[Candidate]) -> list[Candidate]:
    estimate = ctx.required_simulation.estimate_pod_cost
    nodes = cooldown.filter_deletable(
        ctx, (c for c in candidates if any(map(is_reschedulable, c.pods)))
    )
    if len(nodes) > MAX_NODES:
        nodes.sort(key=lambda c: estimate(c.node.name) - (get_billed_price(ctx, [c]) or 0.0))
    return sorted(nodes[:MAX_NODES], key=lambda candidate: candidate.tie_breaker)


def _describe(
    ctx: DisruptionContext, nodes: Sequence[Candidate], history: TrialHistory
) -> Iterator[Removable]:
    objective = ctx.get_cached(Objective)
    order = order_workloads(ctx.required_simulation, [candidate.node.name for candidate in nodes])
    batches = {owner.uid: owner.batch for owner in order}
    pools: dict[str, list[Candidate]] = {}
    for candidate in nodes:
        pools.setdefault(candidate.node_pool.name, []).append(candidate)
    allowed = {
        n: filter_within_budgets(ctx, own, budgets.UNDERUTILIZED) for n, own in pools.items()
    }
    for candidate in nodes:
        must_stay = candidate.node.name in ctx.get_cached(Bounds).unremovable
        hours, may_repack = (
            objective.get_horizon_h([candidate]),
            not repack.check_allowed(ctx, [candidate]),
        )
        yield Removable(
            name=candidate.node.name,
            pool=candidate.node_pool.name,
            budget=len(allowed[candidate.node_pool.name]),
            price=0.0 if must_stay else get_billed_price(ctx, [candidate]) or 0.0,
            overlap=OVERLAP_H / hours,
            is_replaceable=bool(cooldown.filter_replaceable(ctx, [candidate])),
            may_repack=may_repack,
            outage_cost=objective.get_outage_cost(candidate, is_repack=may_repack) / hours,
            may_displace=allows_partial_drains(ctx.view, candidate.node_pool)
            and partial_drains.may_make_room_for(ctx, candidate),
            moves=[*_list_moves(ctx, candidate, batches, history)],
        )


def _list_moves(
    ctx: DisruptionContext, candidate: Candidate, batches: Mapping[str, int], history: TrialHistory
) -> Iterator[Move]:
    objective = ctx.get_cached(Objective)
    hours = objective.get_horizon_h([candidate])
    for pod in filter(is_reschedulable, candidate.pods):
        limits = history.move_limits.get(pod.uid)
        if limits is None or limits.pod is not pod:
            limits = history.move_limits[pod.uid] = _find_move_limits(ctx, candidate, pod)
        yield Move(
            pod,
            cost=objective.get_pod_move_cost(candidate, pod) / hours,
            batch=batches.get((pod.metadata.controller or pod).uid, inf),
            may_make_room=limits.may_make_room,
            is_single_replica=limits.is_single_replica,
            pdb_share=limits.pdb_share,
        )
    # The room of a CapacityBuffer has to be found again, but moving it costs nothing.
    for pod in ctx.required_simulation.virtual_pods.get(candidate.node.name, ()):
        yield Move(pod, cost=0.0, batch=inf, may_make_room=False)


def _find_move_limits(ctx: DisruptionContext, candidate: Candidate, pod: Pod) -> MoveLimits:
    is_movable = bool(partial_drains.list_movable(ctx, replace(candidate, pods=(pod,))))
    allowed = [pdb.status.disruptions_allowed for pdb in ctx.candidate_cache.get_pdbs(pod)]
    batch_size = max(min([*allowed, get_batch_size(ctx.view, pod) or inf]), 1)
    is_single = not is_movable and is_single_replica(ctx.view, pod)
    return MoveLimits(pod, is_movable, is_single, 1 / batch_size)


def _get_candidates(
    nodes: Sequence[Candidate], trial: Trial
) -> tuple[list[Candidate], list[Candidate]]:
    """Return the nodes that go, and the partly drained ones with only the pods that leave."""
    displaced: dict[int, list[Pod]] = {}
    for pod in trial.displaced:
        displaced.setdefault(pod.node, []).append(pod.move.pod)
    drained = [replace(nodes[index], pods=tuple(pods)) for index, pods in displaced.items()]
    return [nodes[index] for index in trial.removed], drained


def _is_possible(ctx: DisruptionContext, nodes: Sequence[Candidate], trial: Trial) -> bool:
    """Check the rules for a set of nodes that need no simulation."""
    removed, drained = _get_candidates(nodes, trial)
    if ctx.work.is_too_large(sum(len(candidate.pods) for candidate in removed)):
        return False
    if ctx.bill is not None:  # Nodes save money only until commitments cover the rest.
        assumed = sum(get_billed_price(ctx, [candidate]) or 0.0 for candidate in removed)
        if (get_billed_price(ctx, removed) or 0.0) < assumed - TINY:
            return False
    return len(filter_drainable(ctx, removed + drained)) == len(removed + drained)


def _to_tier(
    nodes: Sequence[Candidate], problem: TrialProblem, trial: Trial, closed: Sequence[str]
) -> Tier:
    """Return the trial as an ordinary removal and as a repack.

    The first has fewer rules, for example when it merges spot nodes, and can use prepaid capacity.
    """
    removed, drained = _get_candidates(nodes, trial)
    node_claims = [
        replace(problem.node_claims[offering], name=placeholder_name(number))
        for number, offering in enumerate(trial.launched)
    ]
    types = {candidate.node.metadata.labels.get(names.INSTANCE_TYPE) for candidate in removed}
    repeats = any(claim.instance_types[0] in types for claim in node_claims)
    both = Suggestion(removed, bool(node_claims), closed, "trials", replacements=node_claims)
    ordinary = replace(both, may_repeat_type=repeats)
    return [ordinary, replace(both, is_repack=True, partly_drained=drained)]
