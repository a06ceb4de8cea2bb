"""The search that makes room: runs the engine's trials on the candidates, and verifies the best."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from math import inf

from msgspec.structs import replace

from unmoor.engine.results import placeholder_name
from unmoor.engine.trials.packing import Trial
from unmoor.engine.trials.problem import Move, Removable, TrialProblem
from unmoor.engine.trials.search import TrialSearch
from unmoor.model.core.pod import Pod
from unmoor.policy.consolidation import partial_drains, repack
from unmoor.policy.consolidation.bounds import Bounds
from unmoor.policy.consolidation.evaluation import NodeSet, check_drain, evaluate
from unmoor.policy.consolidation.node_sets import filter_drainable, filter_within_budgets
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.schedules import budgets
from unmoor.policy.disruption.types import Candidate
from unmoor.policy.disruption.worth import cooldown
from unmoor.policy.disruption.worth.objective import OVERLAP_H, Objective
from unmoor.policy.disruption.worth.removal import Removal, get_billed_price
from unmoor.policy.rescheduling.eviction_order import order_workloads

MAX_NODES = 150
"""In a larger cluster, the trials use the candidates that waste the most money."""
MAX_VERIFIED = 8


def find_removal(ctx: DisruptionContext, candidates: Sequence[Candidate]) -> Removal | None:
    """Return the best trial that holds with every constraint."""
    if not (nodes := _select_nodes(ctx, candidates)):
        return None
    problem = ctx.required_simulation.build_trial_problem(
        [*_describe(ctx, nodes)], ctx.unready_zones
    )
    for trial in TrialSearch(problem).run()[:MAX_VERIFIED]:
        if ctx.work.can_search and (removal := _verify(ctx, nodes, problem, trial)):
            return removal
    return None


def _select_nodes(ctx: DisruptionContext, candidates: Sequence[Candidate]) -> list[Candidate]:
    estimate = ctx.required_simulation.estimate_pod_cost
    nodes = cooldown.filter_deletable(ctx, (c for c in candidates if c.pods))
    if len(nodes) > MAX_NODES:
        nodes.sort(key=lambda c: estimate(c.node.name) - (get_billed_price(ctx, [c]) or 0.0))
    return sorted(nodes[:MAX_NODES], key=lambda candidate: candidate.tie_breaker)


def _describe(ctx: DisruptionContext, nodes: Sequence[Candidate]) -> Iterator[Removable]:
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
        hours = objective.get_horizon_h([candidate])
        movable = {pod.uid for pod in partial_drains.list_movable(ctx, candidate)}
        is_replaceable = bool(cooldown.filter_replaceable(ctx, [candidate]))
        must_stay = candidate.node.name in ctx.get_cached(Bounds).unremovable
        yield Removable(
            name=candidate.node.name,
            pool=candidate.node_pool.name,
            budget=len(allowed[candidate.node_pool.name]),
            price=0.0 if must_stay else get_billed_price(ctx, [candidate]) or 0.0,
            overlap=OVERLAP_H / hours,
            is_replaceable=is_replaceable and not repack.check_allowed(ctx, [candidate]),
            may_displace=partial_drains.may_make_room_for(ctx, candidate),
            moves=[
                Move(
                    pod,
                    cost=objective.get_pod_move_cost(candidate, pod) / hours,
                    batch=batches.get((pod.metadata.controller or pod).uid, inf),
                    may_make_room=pod.uid in movable,
                )
                for pod in candidate.pods
            ],
        )


def _verify(
    ctx: DisruptionContext, nodes: Sequence[Candidate], problem: TrialProblem, trial: Trial
) -> Removal | None:
    displaced: dict[int, list[Pod]] = {}
    for pod in trial.displaced:
        displaced.setdefault(pod.node, []).append(pod.move.pod)
    removed = [nodes[index] for index in trial.removed]
    drained = [replace(nodes[index], pods=tuple(pods)) for index, pods in displaced.items()]
    if len(filter_drainable(ctx, removed + drained)) < len(removed + drained):
        return None
    node_claims = [
        replace(problem.node_claims[offering], name=placeholder_name(number))
        for number, offering in enumerate(trial.launched)
    ]
    results = [partial_drains.verify(ctx, removed, drained, node_claims)]
    if not drained and len(node_claims) <= 1:
        # An ordinary removal has fewer rules, for example when it merges spot nodes. Its
        # replacement also leaves the cloud more zones and types, so it wins if it is as good.
        ordinary = evaluate(ctx, NodeSet(removed, bool(node_claims)), worth_to_beat=inf)
        claims = ordinary.plan.node_claims if isinstance(ordinary, Removal) else ()
        is_equal = any(repack.includes(claim, node_claims) for claim in claims)
        results.insert(0 if is_equal else 1, ordinary)
    return next((r for r in results if isinstance(r, Removal) and not check_drain(ctx, r)), None)
