"""Adds NodeClaims to a rolling replacement beyond those that bin packing needs.

If kube-scheduler is expected to leave a pod Pending in every eviction order, provisioning would
launch a NodeClaim for it after the eviction. That NodeClaim is launched beforehand instead. So are
NodeClaims without which the drain would deadlock on a PDB, or on the wait for a ready replica.
"""

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from unmoor.drain.pdbs.pdb_deadlock import PdbLookup
from unmoor.engine.cluster_state import StateNode
from unmoor.engine.pods.replacement import predict_replacement
from unmoor.engine.results import NewNodeClaim, SchedulingResult, placeholder_name
from unmoor.engine.scheduling.nodes import ZONE_AND_CAPACITY_TYPE, available_offerings
from unmoor.model import resources
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import PODS
from unmoor.model.requirement import Requirements
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.provisioning import reservations
from unmoor.policy.rescheduling import deadlock_check, drain_simulation
from unmoor.policy.rescheduling.drain_simulation import Drain, SimulationResult

MAX_ROUNDS = 2
"""How many times NodeClaims may be added. Once may not suffice, since an empty NodeClaim attracts
pods and changes where others fit.
"""
MAX_DEADLOCK_NODE_CLAIMS = 8
"""The most NodeClaims that are added to prevent a deadlock."""
_EVICTED_NODE = "evicted pods"
"""A name that no real node can have."""


def add_for_deadlock(
    ctx: DisruptionContext,
    request: Drain,
    at_risk: Sequence[Pod],
    get_pdbs: PdbLookup | None = None,
) -> SchedulingResult | None:
    """Return the plan with NodeClaims in the domains where its pods would wait for good.

    Return None if none is needed, none helps or limits allow none.
    """
    plan = request.plan
    added: dict[Key, NewNodeClaim] = {}
    while found := deadlock_check.find_deadlock(
        ctx, replace(request, plan=plan), at_risk, get_pdbs
    ):
        if (key := found.pod.key) in added or len(added) == MAX_DEADLOCK_NODE_CLAIMS:
            return None
        evicted = StateNode(name=_EVICTED_NODE, labels={}, allocatable={}, pods=(found.pod,))
        simulation = ctx.required_simulation.with_nodes([*found.nodes, evicted])
        outcome = simulation.simulate_removal([_EVICTED_NODE])
        if not outcome.node_claims:
            return None
        node_claim = replace(outcome.node_claims[0], name=placeholder_name(len(added)))
        added[key] = _pin_node_claim(ctx, node_claim, (key,))
        plan = _pack_others(ctx, request.node_names, added)
        if plan.unschedulable or reservations.find_over_limits(
            ctx.view, request.node_names, plan.node_claims
        ):
            return None
    return plan if added else None


def _pack_others(
    ctx: DisruptionContext, node_names: Sequence[str], added: Mapping[Key, NewNodeClaim]
) -> SchedulingResult:
    """Return a plan in which each of these pods is on its NodeClaim.

    Other pods may join it if its instance type is certain.
    """
    simulation, pods = ctx.required_simulation, ctx.view.all(PODS)
    nodes = [
        replace(node, pods=tuple(pod for pod in node.pods if pod.key not in added))
        if node.name in node_names
        else node
        for node in simulation.state.nodes
    ]
    renamed = {}
    for key, node_claim in added.items():
        node = drain_simulation.build_expected_node(simulation, node_claim)
        is_closed = len(node_claim.instance_types) > 1
        nodes.append(
            replace(
                node,
                pods=(predict_replacement(ctx.view, pods[key]),),
                is_marked_for_deletion=is_closed,
            )
        )
        renamed[node.name] = node_claim.name
    rest = simulation.with_nodes(nodes).simulate_removal(node_names)
    renamed |= {m.name: placeholder_name(i) for i, m in enumerate(rest.node_claims, len(added))}
    placements = {key: node_claim.name for key, node_claim in added.items()}
    placements |= {key: renamed.get(to, to) for key, to in rest.placements.items()}
    node_claims = [
        _pin_node_claim(
            ctx, node_claim, tuple(k for k, to in placements.items() if to == node_claim.name)
        )
        for node_claim in added.values()
    ]
    node_claims += [
        replace(node_claim, name=renamed[node_claim.name]) for node_claim in rest.node_claims
    ]
    return replace(rest, node_claims=tuple(node_claims), placements=placements)


def add_for_pending_pods(ctx: DisruptionContext, request: Drain) -> SchedulingResult | None:
    """Return the plan with a NodeClaim for each pod that would otherwise stay Pending.

    Return None if none is needed, none helps or limits allow none.
    """
    result = drain_simulation.simulate_best_order(ctx, request, check_all_types=True)
    for _ in range(MAX_ROUNDS):
        if not (
            result and result.unschedulable and (plan := _add_node_claims(ctx, request, result))
        ):
            break
        request = replace(request, plan=plan)
        result = drain_simulation.simulate_best_order(ctx, request, check_all_types=True)
        if result is not None and not result.unschedulable:
            return _apply_placements(ctx, plan, result)
    return None


def _add_node_claims(
    ctx: DisruptionContext, request: Drain, result: SimulationResult
) -> SchedulingResult | None:
    """Add the NodeClaims that provisioning would launch once the other pods are bound."""
    simulation, node_names, plan = ctx.required_simulation, request.node_names, request.plan
    remainder = drain_simulation.simulate_remainder(simulation, request, result.binder)
    extra = (
        replace(node_claim, name=placeholder_name(index))
        for index, node_claim in enumerate(remainder.node_claims, len(plan.node_claims))
    )
    node_claims = (*plan.node_claims, *extra)
    if not (remainder.is_feasible and remainder.node_claims) or reservations.find_over_limits(
        ctx.view, node_names, node_claims
    ):
        return None
    return replace(plan, node_claims=node_claims)


def _apply_placements(
    ctx: DisruptionContext, plan: SchedulingResult, result: SimulationResult
) -> SchedulingResult:
    """Use the simulated placements, and drop NodeClaims that have no pod, real or virtual."""
    planned = {drain_simulation.get_expected_name(m): m.name for m in plan.node_claims}
    placements = {pod: planned.get(to, to) for pod, to in result.binder.placements.items()}
    node_claims = (
        _pin_node_claim(ctx, node_claim, pods)
        for node_claim in plan.node_claims
        if (pods := tuple(pod for pod, to in placements.items() if to == node_claim.name))
        or node_claim.name in plan.virtual_placements.values()
    )
    return SchedulingResult(
        placements=placements, node_claims=tuple(node_claims), relaxed=result.binder.relaxed
    )


def _pin_node_claim(
    ctx: DisruptionContext, node_claim: NewNodeClaim, pods: tuple[Key, ...]
) -> NewNodeClaim:
    """Pin the zone and capacity type, since the drain simulation assumed them."""
    simulation = ctx.required_simulation
    labels = drain_simulation.build_expected_node(simulation, node_claim).labels
    pinned = Requirements.from_labels({key: labels[key] for key in ZONE_AND_CAPACITY_TYPE})
    requirements = node_claim.requirements.intersection(pinned)
    old, new = (
        resources.total(simulation.get_requests(ctx.view.all(PODS)[key]) for key in keys)
        for keys in (node_claim.pods, pods)
    )
    types = simulation.get_instance_types(node_claim.node_pool)
    by_type = {n: available_offerings(types[n], requirements) for n in node_claim.instance_types}
    prices = [offering.price_usd_per_h for group in by_type.values() for offering in group]
    return replace(
        node_claim,
        pods=pods,
        requirements=requirements,
        instance_types=tuple(name for name in by_type if by_type[name]),
        price_usd_per_h=min(filter(None, prices), default=None),
        requests=resources.add(resources.subtract(node_claim.requests, old), new),
    )
