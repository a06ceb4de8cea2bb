"""The rules that ``verify`` applies to a repack, whose pods are evicted in a set order.

Its NodeClaims are taken as ready nodes, over which kube-scheduler's scoring spreads the pods. A new
repack drops those that get no pod. A chosen one must still work whatever they launch as.
"""

from collections.abc import Sequence
from math import inf

from msgspec.structs import replace

from unmoor.engine.cluster_state import StateNode
from unmoor.engine.results import REPACK_HEADROOM, NewNodeClaim, SchedulingResult
from unmoor.model import resources
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import format_usd_per_h
from unmoor.model.kinds import PODS
from unmoor.policy.consolidation import partial_drains, repack_types
from unmoor.policy.consolidation.suggestion import Suggestion
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import SchedulingSimulation
from unmoor.policy.cost import cooldown, estimated_prices, objective, pool_limits
from unmoor.policy.cost.removal import (
    Removal,
    check_limits_and_balance,
    get_billed_price,
)
from unmoor.policy.rescheduling.prediction import build_expected_node, get_expected_name
from unmoor.policy.types import Candidate, RemovalRejection
from unmoor.steps.verdict import Reason


def check_allowed(
    ctx: DisruptionContext, nodes: Sequence[Candidate], *, is_deletion: bool = False
) -> RemovalRejection | None:
    """Return why the rules forbid a repack of these nodes. A deletion launches nothing."""
    for candidate in nodes:
        if not objective.allows_repack(ctx.view, candidate.node_pool):
            return _reject(f"unmoor.repack is off for {candidate.node_pool.display_name}")
        if cooldown.is_spot(candidate) and not (
            is_deletion or ctx.view.settings.allows_spot_to_spot
        ):
            return _reject(
                f"node {candidate.node.name} is a spot node, and unmoor.spotToSpot is off"
            )
    if not is_deletion:
        for rejection in cooldown.get_instance_type_cooldowns(ctx, nodes).values():
            return rejection
    return cooldown.check_workload_cooldown(ctx, nodes, is_deletion=is_deletion)


def check_rules(ctx: DisruptionContext, suggestion: Suggestion) -> RemovalRejection | None:
    """Return what forbids a repack that has not launched yet, wherever its pods would go."""
    nodes, claims, drained = suggestion.nodes, suggestion.replacements, suggestion.partly_drained
    if not suggestion.is_repack or suggestion.is_launched:
        return None
    if not suggestion.is_cost_driven:
        if not suggestion.pod_count:
            return _reject("its nodes no longer have pods that need its replacements")
        return _check_launch(ctx, suggestion) if suggestion.is_chosen else None
    if rejection := check_allowed(ctx, nodes, is_deletion=not claims):
        return rejection
    if not suggestion.is_chosen:
        return partial_drains.check_evictions(ctx, nodes, drained) if drained else None
    return (
        pool_limits.check_min_size(ctx, nodes, claims)
        or estimated_prices.check_replacement(ctx, nodes, claims)
        or _check_launch(ctx, suggestion)
    )


def _check_launch(ctx: DisruptionContext, suggestion: Suggestion) -> RemovalRejection | None:
    selector = repack_types.TypeSelector(ctx, suggestion.nodes, suggestion.moved_first)
    for claim in suggestion.replacements:
        suitable = selector.list_substitutes(claim)
        for name in (name for name in claim.instance_types or ("",) if name not in suitable):
            return _reject(f'replacement {claim.name} can no longer use instance type "{name}"')
    return pool_limits.check_launch_limits(ctx, suggestion.nodes, suggestion.replacements)


def simulate_launch(ctx: DisruptionContext, suggestion: Suggestion) -> SchedulingSimulation:
    """Return the simulation in which the replacements are ready nodes."""
    base = ctx.get_simulation(frozenset(suggestion.closed))
    expected = [build_expected_node(base, claim) for claim in suggestion.replacements]
    if suggestion.is_cost_driven and not suggestion.is_chosen:
        expected = [*map(_with_headroom, expected)]
    return base.with_nodes((*base.state.nodes, *expected)) if expected else base


def build_removal(
    ctx: DisruptionContext, suggestion: Suggestion, plan: SchedulingResult
) -> Removal | RemovalRejection:
    """Return the repack whose pods are placed as in ``plan``, unless it saves too little."""
    nodes, drained = tuple(suggestion.nodes), tuple(suggestion.partly_drained)
    claims = suggestion.replacements
    plan = assign_pods(plan, claims if suggestion.is_chosen else _list_used(ctx, plan, claims))
    price = get_billed_price(ctx, nodes)
    removal = Removal(nodes, plan, price, None, is_repack=True, partly_drained=drained)
    if not suggestion.is_cost_driven:
        return removal
    if suggestion.is_chosen:
        return _check_worst_price(ctx, removal)
    return _select_types(ctx, removal, suggestion.moved_first)


def _select_types(
    ctx: DisruptionContext, removal: Removal, moved_first: Sequence[Pod]
) -> Removal | RemovalRejection:
    """Give the replacements the instance types with which the saving repays the evictions."""
    nodes, used, price = removal.nodes, removal.plan.node_claims, removal.price_usd_per_h or 0.0
    worth = ctx.get_cached(objective.Objective)
    room_cost = worth.get_room_cost(removal.partly_drained)
    limit = worth.get_max_repack_price(nodes, price, len(used), room_cost)
    if sum(node_claim.price_usd_per_h or 0.0 for node_claim in used) > limit:
        message = f"the saving would not repay the evictions ({objective.SETTING})"
        remedy = f"lower {objective.SETTING}"
        return RemovalRejection(Reason.LOW_SAVINGS_OR_COOLDOWN, message, report_remedy=remedy)
    listed = repack_types.TypeSelector(ctx, nodes, moved_first).select(used, limit) if used else []
    if listed is None:
        message = "no cheaper instance types satisfy the limits, minValues and the spot rule"
        return RemovalRejection(Reason.NOT_CHEAPER, message)
    plan = replace(removal.plan, node_claims=tuple(listed))
    saving = price - ((plan.price_usd_per_h or inf) if listed else 0.0)
    # A plain deletion has the usual cost of evictions, whatever a user has set for repacks.
    if not (listed or moved_first) and (rejection := worth.check(nodes, price, saving, 0)):
        return rejection
    removal = replace(removal, plan=plan, saving_usd_per_h=saving)
    return check_limits_and_balance(ctx, removal) or removal


def _check_worst_price(ctx: DisruptionContext, removal: Removal) -> Removal | RemovalRejection:
    price, node_claims = removal.price_usd_per_h, removal.plan.node_claims
    if not (node_claims or price):
        return _reject("removing its nodes is no longer known to save anything")
    worst = repack_types.get_worst_price(ctx.required_simulation, node_claims)
    min_ratio = objective.get_min_savings_ratio(ctx.view, removal.nodes) if node_claims else 0.0
    if price is None or worst >= price * (1 - min_ratio):
        return _reject(
            f"its replacements may now cost {format_usd_per_h(worst)}, which saves too little of "
            f"the {format_usd_per_h(price)} that its nodes cost"
        )
    return replace(removal, saving_usd_per_h=price - worst)


def _reject(message: str) -> RemovalRejection:
    return RemovalRejection(Reason.VALIDATION_FAILED, message)


def assign_pods(plan: SchedulingResult, node_claims: Sequence[NewNodeClaim]) -> SchedulingResult:
    """Return the plan with these NodeClaims in place of the nodes that stood for them."""
    renamed = {get_expected_name(node_claim): node_claim.name for node_claim in node_claims}
    placements = {key: renamed.get(to, to) for key, to in plan.placements.items()}
    incoming: dict[str, list[Key]] = {}
    for key, to in placements.items():
        incoming.setdefault(to, []).append(key)
    filled = tuple(replace(m, pods=tuple(incoming.get(m.name, ()))) for m in node_claims)
    return replace(plan, placements=placements, node_claims=filled, unschedulable={})


def _list_used(
    ctx: DisruptionContext, plan: SchedulingResult, node_claims: Sequence[NewNodeClaim]
) -> list[NewNodeClaim]:
    """Return the NodeClaims whose nodes get pods in the plan, with their requests."""
    simulation, pods, used = ctx.required_simulation, ctx.view.all(PODS), []
    for node_claim in assign_pods(plan, node_claims).node_claims:
        node = build_expected_node(simulation, node_claim)
        requests = [simulation.get_requests(pods[key]) for key in node_claim.pods]
        requests += simulation.list_virtual_requests(plan, node.name)
        if requests:
            total = resources.total((node.daemon_reserved, *requests))
            used.append(replace(node_claim, requests=total))
    return used


def _with_headroom(node: StateNode) -> StateNode:
    reserved = {
        name: int(REPACK_HEADROOM * node.allocatable.get(name, 0))
        for name in (resources.CPU, resources.MEMORY)
    }
    return replace(node, allocatable=resources.subtract(node.allocatable, reserved))
