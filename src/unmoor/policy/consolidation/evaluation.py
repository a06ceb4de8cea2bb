"""Verifies a suggested removal with every scheduling constraint and every rule on prices.

The search, a rollout's repack, the validation of a command, ``apply`` and ``explain`` all call
``verify``. The search also calls ``check_drain``, but only for the removal that it would choose.

``verify`` also verifies partial drains, the repack of a rollout, and a command that is already
running.
"""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from unmoor.drain.facts import last_replica
from unmoor.drain.pdbs import pdb_deadlock
from unmoor.drain.pods import tolerates_cordon
from unmoor.drain.surges import surge_eligibility
from unmoor.drain.workloads.pod_constraints import list_selectors
from unmoor.engine.results import NewNodeClaim, SchedulingResult, subtract_outages
from unmoor.model.core.meta import Key
from unmoor.model.formatting import format_names
from unmoor.model.message import Message
from unmoor.policy.consolidation import drifted_targets, partial_drains, repack
from unmoor.policy.consolidation.fit import EVICTION_ORDERS, Fit, simulate_fit
from unmoor.policy.consolidation.suggestion import Suggestion
from unmoor.policy.consolidation.target import find_soon_deleted
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost import buffer_room
from unmoor.policy.cost.objective import MIN_WORTH_USD, Objective, applies_to
from unmoor.policy.cost.removal import (
    Removal,
    evaluate_outcome,
    get_billed_price,
    reject_unschedulable,
)
from unmoor.policy.rescheduling.prediction import Drain, predict_drain
from unmoor.policy.selection import availability
from unmoor.policy.selection.backoff import check_backoff
from unmoor.policy.selection.causes import list_stranded_pods
from unmoor.policy.types import Candidate, RemovalRejection
from unmoor.steps.verdict import Method, Reason


class MissingRoom(RemovalRejection, frozen=True):
    """The rejection of a repack whose pods would fit if it also launched ``node_claims``."""

    node_claims: Sequence[NewNodeClaim] = ()


def verify(ctx: DisruptionContext, suggestion: Suggestion) -> Removal | RemovalRejection:
    """Return the removal with a place for each pod, or why there is none.

    The caller checks the budgets.
    """
    if rejection := repack.check_rules(ctx, suggestion):
        return rejection
    fit = _place_pods(ctx, suggestion)
    if rejection := _check_fit(suggestion, fit):
        return rejection
    if suggestion.is_launched:
        return Removal(tuple(suggestion.nodes), fit.plan, None, None, suggestion.is_repack)
    if not suggestion.is_repack:
        return _build_ordinary(ctx, suggestion, fit)
    result = repack.build_removal(ctx, suggestion, fit.plan)
    # No pod is evicted for room that would stay unused.
    used = [c for c in suggestion.partly_drained if c.node.name in fit.plan.placements.values()]
    if isinstance(result, Removal) and len(used) < len(suggestion.partly_drained):
        smaller = verify(ctx, replace(suggestion, partly_drained=used))
        return smaller if isinstance(smaller, Removal) else result
    return result


def _place_pods(ctx: DisruptionContext, suggestion: Suggestion) -> Fit:
    if not suggestion.is_repack:
        ctx.work.charge_placements(suggestion.pod_count)
        return simulate_fit(ctx.required_simulation, suggestion.names, int(suggestion.may_launch))
    is_new = not suggestion.is_chosen
    fit = simulate_fit(
        repack.simulate_launch(ctx, suggestion),
        suggestion.names,
        is_repack=True,
        moved_first=suggestion.moved_first,
        in_every_order=is_new,
    )
    orders = EVICTION_ORDERS if is_new and fit.holds else 1
    ctx.work.charge_placements(orders * suggestion.pod_count)
    return fit


def _check_fit(suggestion: Suggestion, fit: Fit) -> RemovalRejection | None:
    if (suggestion.is_chosen or suggestion.is_repack) and fit.stranded_buffers:
        return buffer_room.reject(fit.stranded_buffers)
    # If one node may be launched, the need for more is reported with the rules on prices.
    if not (pods := [*fit.plan.unschedulable, *(() if fit.launches else fit.surplus_pods)]):
        return None
    if suggestion.is_launched or not suggestion.is_repack:
        return _reject_pods(suggestion.nodes, pods)
    message = f"pod {'/'.join(pods[0])} would no longer fit on the other nodes or its replacements"
    missing = fit.plan.node_claims if fit.plan.is_feasible else ()
    return MissingRoom(Reason.PODS_UNSCHEDULABLE, message, node_claims=missing)


def _build_ordinary(
    ctx: DisruptionContext, suggestion: Suggestion, fit: Fit
) -> Removal | RemovalRejection:
    nodes, surplus = tuple(suggestion.nodes), fit.surplus_pods
    packed = _find_room_for_surges(ctx, suggestion, fit.plan) or fit.plan
    if types := suggestion.instance_types:
        claims = (replace(c, instance_types=types, overflow_types=()) for c in packed.node_claims)
        packed = replace(packed, node_claims=tuple(claims))
    result = evaluate_outcome(
        ctx, ctx.required_simulation, nodes, packed, may_repeat_type=suggestion.may_repeat_type
    )
    if isinstance(result, RemovalRejection):
        is_limited_to_one = surplus and repack.check_allowed(ctx, nodes)
        return replace(result, nodes=_select_to_keep(nodes, surplus if is_limited_to_one else ()))
    if result.is_replacement or suggestion.is_chosen or not suggestion.pod_count:
        misplaced = [key for key, to in packed.placements.items() if to in suggestion.closed]
        return _reject_pods((), misplaced) if misplaced else result
    # Bin packing proves that a placement exists, but kube-scheduler spreads pods and may miss it.
    ctx.work.charge_placements(suggestion.pod_count)
    simulation = ctx.get_simulation(frozenset(suggestion.closed))
    spread = simulation.simulate_spread_removal(suggestion.names)
    if spread.fits_existing_nodes:
        return replace(result, plan=spread)
    if suggestion.is_single:
        return result  # The prediction of its drain tries further orders of eviction.
    return _reject_pods(() if suggestion.may_launch else nodes, list_stranded_pods(spread))


def _find_room_for_surges(
    ctx: DisruptionContext, suggestion: Suggestion, plan: SchedulingResult
) -> SchedulingResult | None:
    """Return a plan whose replacement is in another domain, if a surge needs that.

    Bin packing leaves out the old pods, so it may choose the zone from which one of them keeps its
    own successor.
    """
    view = ctx.view
    pods = (pod for candidate in suggestion.nodes for pod in candidate.pods)
    if len(suggestion.nodes) > 1 or len(plan.node_claims) != 1:
        return None
    if not any(list_selectors(view, p) and surge_eligibility.must_surge(view, p) for p in pods):
        return None
    ctx.work.charge_placements(suggestion.pod_count)
    moved = predict_drain(ctx, Drain(suggestion.names, plan)).without_deadlock
    return moved if moved and len(moved.node_claims) == 1 else None


def _reject_pods(nodes: Sequence[Candidate], pods: Sequence[Key]) -> RemovalRejection:
    rejection = reject_unschedulable(Message(format_names(["/".join(key) for key in pods])))
    return replace(rejection, nodes=_select_to_keep(nodes, pods))


def _select_to_keep(nodes: Sequence[Candidate], left_over: Iterable[Key]) -> frozenset[str]:
    """Return half of the nodes with such pods. Their room may be enough for the other half."""
    keys = set(left_over)
    stuck = [c.node.name for c in nodes if any(pod.key in keys for pod in c.pods)]
    return frozenset(stuck[len(stuck) // 2 :])


def check_drain(ctx: DisruptionContext, removal: Removal) -> RemovalRejection | None:
    """Return why a removal must not begin now. This is too slow to run for every set."""
    if rejection := (
        _check_returning(ctx, removal)
        or check_backoff(ctx, removal, Method.CONSOLIDATION)
        or _check_targets(ctx, removal)
        or drifted_targets.check(ctx, removal)
        or _check_terminating(ctx, removal)
        or availability.check_saving(ctx, removal)
    ):
        return rejection
    node_names = [candidate.node.name for candidate in removal.nodes]
    drain = Drain(
        node_names,
        removal.plan,
        is_cost_driven=True,
        is_repack=removal.is_repack,
        partial_drains=partial_drains.to_records(removal),
    )
    prediction = predict_drain(ctx, drain)
    if (rejection := prediction.rejection) is None:
        return None
    ctx.work.charge_rejected_drain()
    return replace(rejection, nodes=frozenset(prediction.nodes_to_omit))


def _check_returning(ctx: DisruptionContext, removal: Removal) -> RemovalRejection | None:
    """Pods that tolerate the cordon may keep returning, and must then be evicted all at once."""
    tolerating = [pod for c in removal.nodes for pod in c.pods if tolerates_cordon(pod)]
    # A drain that never ends blocks every later command, which no saving justifies.
    too_strict = pdb_deadlock.find_too_strict_pdbs(tolerating, ctx.candidate_cache.get_pdbs)
    for pdb_key, needed in too_strict.items():
        returning = pdb_deadlock.explain_returning_pods(pdb_key, needed)
        return RemovalRejection.from_message(
            Reason.PDB_BLOCKED,
            returning.after("the drain might never finish: "),
            {"budget": "/".join(pdb_key)},
        )
    node_names = [candidate.node.name for candidate in removal.nodes]
    last = last_replica.predict_kept_pods(ctx.view, node_names, tolerating, ctx.moment)
    for pod in (pod for pod in tolerating if pod.uid in last):
        workload = str(last_replica.get_protected_workload(ctx.view, pod))
        message = (
            f"all serving replicas of {workload} tolerate the cordon, so they could return and be "
            "evicted together"
        )
        remedy = "narrow their tolerations, or spread them over more nodes"
        return RemovalRejection(Reason.RETURNING_PODS, message, {"owner": workload}, remedy=remedy)
    return None


def _check_targets(ctx: DisruptionContext, removal: Removal) -> RemovalRejection | None:
    """An empty node that would soon be deleted costs as much as a replacement if it gets pods."""
    targets = sorted(set(removal.plan.placements.values()))
    empty = [candidate for name in targets if (candidate := find_soon_deleted(ctx, name))]
    if not (price := get_billed_price(ctx, empty)) or removal.saving_usd_per_h is None:
        return None
    with_targets = replace(removal, saving_usd_per_h=removal.saving_usd_per_h - price)
    if get_worth(ctx, with_targets, launches=len(removal.plan.node_claims) + len(empty)) > 0:
        return None
    message = f"its pods would move to the empty node {empty[0].node.name}, which should go first"
    return RemovalRejection(Reason.NOT_CHEAPER, message)


def _check_terminating(ctx: DisruptionContext, removal: Removal) -> RemovalRejection | None:
    """During a scale-in, a node that is about to have room must not be replaced by an equal one."""
    if len(removal.plan.node_claims) != 1:
        return None
    for node in (candidate.node for candidate in removal.nodes):
        price = ctx.required_simulation.get_price(node.metadata.labels)
        ends = (pod.gone_by for pod in ctx.view.pods_on(node.name) if pod.gone_by)
        if price == removal.plan.price_usd_per_h and any(end > ctx.moment.wall for end in ends):
            message = f"node {node.name} may have room once its terminating pods are gone"
            return RemovalRejection(Reason.NOT_CHEAPER, message)
    return None


def get_worth(ctx: DisruptionContext, removal: Removal, *, launches: int | None = None) -> float:
    """Return the worth in USD. ``launches`` overrides the number of replacements in the plan."""
    nodes, price, saving = removal.nodes, removal.price_usd_per_h, removal.saving_usd_per_h
    if price is None or saving is None:
        return MIN_WORTH_USD * len(nodes)  # Fewer nodes are the only saving that can be seen.
    if not any(c.pods and applies_to(ctx.view, c.node_pool) for c in nodes):
        # A deletion wins a tie.
        return saving - MIN_WORTH_USD if removal.is_replacement else saving
    objective = ctx.get_cached(Objective)
    launches = len(removal.plan.node_claims) if launches is None else launches
    worth = objective.get_worth(nodes, price, price - saving, launches, is_repack=removal.is_repack)
    worth -= objective.get_room_cost(removal.partly_drained)
    worth = subtract_outages(worth, sum(map(objective.get_outage_cost, nodes)))
    return worth * availability.get_worth_factor(ctx, removal)
