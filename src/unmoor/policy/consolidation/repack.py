"""Verifies a repack: any number of replacements, for pods that are evicted in a set order.

Its NodeClaims are taken as ready nodes, over which kube-scheduler's scoring spreads the pods. Every
pod must fit in each of several eviction orders, and NodeClaims that get no pod are dropped.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import inf

from msgspec.structs import replace

from unmoor.engine.cluster_state import StateNode
from unmoor.engine.results import REPACK_HEADROOM, NewNodeClaim, SchedulingResult
from unmoor.model import resources
from unmoor.model.core.meta import Key
from unmoor.model.formatting import format_names, format_usd_per_h
from unmoor.model.kinds import PODS
from unmoor.policy.consolidation import repack_types
from unmoor.policy.consolidation.fit import EVICTION_ORDERS, Fit, simulate_fit
from unmoor.policy.disruption.capacity.simulation import SchedulingSimulation
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.selection.causes import list_stranded_pods
from unmoor.policy.disruption.types import Candidate, RemovalRejection
from unmoor.policy.disruption.worth import (
    buffer_room,
    cooldown,
    estimated_prices,
    objective,
    pool_limits,
)
from unmoor.policy.disruption.worth.removal import (
    Removal,
    check_limits_and_balance,
    get_billed_price,
    reject_unschedulable,
)
from unmoor.policy.rescheduling.eviction_order import order_workloads
from unmoor.policy.rescheduling.making_room import RoomSimulation
from unmoor.policy.rescheduling.prediction import build_expected_node, get_expected_name
from unmoor.policy.verdict import Reason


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


class Repack:
    """Verifies replacements for some nodes, whose pods do not move to the ``closed`` ones."""

    def __init__(
        self,
        ctx: DisruptionContext,
        nodes: Sequence[Candidate],
        closed: frozenset[str],
        partly_drained: Sequence[Candidate] = (),
    ) -> None:
        self._ctx, self._nodes, self._partly_drained = ctx, nodes, tuple(partly_drained)
        self._moved_first = [pod for candidate in partly_drained for pod in candidate.pods]
        self._simulation = ctx.get_simulation(closed)
        self._names = [candidate.node.name for candidate in nodes]
        self._order = order_workloads(self._simulation, self._names)
        self._price = get_billed_price(ctx, nodes) or 0.0
        self._objective = ctx.get_cached(objective.Objective)
        room_cost = self._objective.get_room_cost(partly_drained)
        self._max_price = self._objective.get_max_repack_price(nodes, self._price, room_cost)

    def evaluate(self, node_claims: Sequence[NewNodeClaim]) -> Removal | RemovalRejection:
        """Return the repack with those of these replacements that get pods, which may be none."""
        base = self._simulation
        expected = [_with_headroom(build_expected_node(base, m)) for m in node_claims]
        plan = self._spread(base.with_nodes((*base.state.nodes, *expected)) if expected else base)
        if plan.fits_existing_nodes:
            return self._build_removal(node_claims, expected, plan)
        if buffers := Fit(plan, 0).stranded_buffers:
            return buffer_room.reject(buffers)
        return reject_unschedulable(format_names([*map("/".join, list_stranded_pods(plan))]))

    def _simulate(self, room: RoomSimulation, seed: int = 0) -> SchedulingResult:
        self._ctx.work.charge_placements(len(room.pods) + sum(len(c.pods) for c in self._nodes))
        return room.run(self._order, seed)

    def _spread(self, simulation: SchedulingSimulation) -> SchedulingResult:
        """Return the result of the first eviction order that leaves pods over, or of order 0."""
        room = RoomSimulation(simulation, self._names, self._moved_first)
        for seed in range(1, EVICTION_ORDERS):
            if not (plan := self._simulate(room, seed)).fits_existing_nodes:
                return plan
        return self._simulate(room)

    def _build_removal(
        self,
        node_claims: Sequence[NewNodeClaim],
        expected: Sequence[StateNode],
        plan: SchedulingResult,
    ) -> Removal | RemovalRejection:
        used = list_used(self._ctx, self._simulation, plan, node_claims, expected)
        if sum(node_claim.price_usd_per_h or 0.0 for node_claim in used) > self._max_price:
            message = f"the saving would not repay the evictions ({objective.SETTING})"
            return RemovalRejection(Reason.LOW_SAVINGS_OR_COOLDOWN, message)
        if (listed := self._select_types(used) if used else used) is None:
            message = "no cheaper instance types satisfy the limits, minValues and the spot rule"
            return RemovalRejection(Reason.NOT_CHEAPER, message)
        plan = assign_pods(plan, listed)
        saving = self._price - ((plan.price_usd_per_h or inf) if listed else 0.0)
        removal = Removal(
            tuple(self._nodes),
            plan,
            self._price,
            saving,
            is_repack=True,
            partly_drained=self._partly_drained,
        )
        # A plain deletion has the usual cost of evictions, whatever a user has set for repacks.
        if not (listed or self._partly_drained) and (
            rejection := self._objective.check(self._nodes, self._price, saving)
        ):
            return rejection
        return check_limits_and_balance(self._ctx, removal) or removal

    def _select_types(self, node_claims: Sequence[NewNodeClaim]) -> list[NewNodeClaim] | None:
        selector = repack_types.TypeSelector(self._ctx, self._nodes, self._moved_first)
        return selector.select(node_claims, self._max_price)


def check_planned(
    ctx: DisruptionContext,
    nodes: Sequence[Candidate],
    node_claims: Sequence[NewNodeClaim],
    partly_drained: Sequence[Candidate] = (),
) -> Removal | RemovalRejection:
    """Return the repack with these replacements, if it still works whatever they launch as."""
    simulation = ctx.required_simulation
    moved_first = [pod for candidate in partly_drained for pod in candidate.pods]
    if rejection := check_allowed(ctx, nodes, is_deletion=not node_claims):
        return rejection
    if rejection := pool_limits.check_min_size(ctx, nodes, node_claims):
        return rejection
    if rejection := estimated_prices.check_replacement(ctx, nodes, node_claims):
        return rejection
    if rejection := _check_types(repack_types.TypeSelector(ctx, nodes, moved_first), node_claims):
        return rejection
    price, worst = (
        get_billed_price(ctx, nodes),
        repack_types.get_worst_price(simulation, node_claims),
    )
    if not (node_claims or price):
        return _reject("removing its nodes is no longer known to save anything")
    min_ratio = objective.get_min_savings_ratio(ctx.view, nodes) if node_claims else 0.0
    if price is None or worst >= price * (1 - min_ratio):
        return _reject(
            f"its replacements may now cost {format_usd_per_h(worst)}, which saves too little of "
            f"the {format_usd_per_h(price)} that its nodes cost"
        )
    result = _check_fit(ctx, nodes, node_claims, partly_drained)
    if isinstance(result, RemovalRejection):
        return result
    return replace(result, price_usd_per_h=price, saving_usd_per_h=price - worst)


def check_at_any_price(
    ctx: DisruptionContext, nodes: Sequence[Candidate], node_claims: Sequence[NewNodeClaim]
) -> Removal | RemovalRejection:
    """Like ``check_planned``, for the nodes of a rollout, which need not save anything."""
    if not any(candidate.pods for candidate in nodes):
        return _reject("its nodes no longer have pods that need its replacements")
    rejection = _check_types(repack_types.TypeSelector(ctx, nodes), node_claims)
    return rejection or _check_fit(ctx, nodes, node_claims, ())


def _check_types(
    selector: repack_types.TypeSelector, node_claims: Sequence[NewNodeClaim]
) -> RemovalRejection | None:
    for node_claim in node_claims:
        suitable = selector.list_substitutes(node_claim)
        for name in (name for name in node_claim.instance_types or ("",) if name not in suitable):
            return _reject(
                f'replacement {node_claim.name} can no longer use instance type "{name}"'
            )
    return None


def _check_fit(
    ctx: DisruptionContext,
    nodes: Sequence[Candidate],
    node_claims: Sequence[NewNodeClaim],
    partly_drained: Sequence[Candidate],
) -> Removal | RemovalRejection:
    simulation = ctx.required_simulation
    moved_first = [pod for candidate in partly_drained for pod in candidate.pods]
    expected = (build_expected_node(simulation, node_claim) for node_claim in node_claims)
    launched = simulation.with_nodes((*simulation.state.nodes, *expected))
    node_names = [candidate.node.name for candidate in nodes]
    fit = simulate_fit(launched, node_names, is_repack=True, moved_first=moved_first)
    rejection = pool_limits.check_launch_limits(ctx, nodes, node_claims) or _explain_misfit(fit)
    plan = assign_pods(fit.plan, node_claims)
    return rejection or Removal(
        tuple(nodes),
        plan,
        None,
        None,
        is_repack=True,
        partly_drained=tuple(partly_drained),
    )


def _explain_misfit(fit: Fit) -> RemovalRejection | None:
    for key in list_stranded_pods(fit.plan):
        pod = "/".join(key)
        return _reject(f"pod {pod} would no longer fit on the other nodes or its replacements")
    stranded = fit.stranded_buffers
    return buffer_room.reject(stranded) if stranded else None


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


def list_used(
    ctx: DisruptionContext,
    simulation: SchedulingSimulation,
    plan: SchedulingResult,
    node_claims: Sequence[NewNodeClaim],
    expected: Sequence[StateNode],
) -> list[NewNodeClaim]:
    """Return the NodeClaims whose ``expected`` nodes get pods in the plan, with their requests."""
    pods, used = ctx.view.all(PODS), []
    for node_claim, node in zip(assign_pods(plan, node_claims).node_claims, expected, strict=True):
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
