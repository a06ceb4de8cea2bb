"""Validates a repack against fresh state, before its launches and again before its drain."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from unmoor.engine.results import NewNodeClaim, SchedulingResult, placeholder_name
from unmoor.model.disruption import Disruption, ReplacementSpec
from unmoor.model.formatting import format_usd_per_h
from unmoor.model.requirement import RequirementError, Requirements
from unmoor.policy.consolidation import repack_types
from unmoor.policy.consolidation.repack import EVICTION_ORDERS
from unmoor.policy.disruption import buffer_room, cooldown, objective, pool_limits
from unmoor.policy.disruption.buffer_placement import list_stranded_buffers
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.removal import get_billed_price
from unmoor.policy.disruption.simulation import SchedulingSimulation
from unmoor.policy.disruption.types import Candidate
from unmoor.policy.rescheduling.eviction_order import order_workloads
from unmoor.policy.rescheduling.prediction import build_expected_node, get_expected_name


def simulate_drain(simulation: SchedulingSimulation, node_names: Sequence[str]) -> SchedulingResult:
    """Spread the pods of these nodes over the others, in the order in which a repack evicts.

    Equal pods are evicted in no fixed order, so one that fails by chance is not held against them.
    """
    first = order_workloads(simulation, node_names)
    for seed in range(1, EVICTION_ORDERS):
        outcome = simulation.simulate_ordered_removal(node_names, first, seed)
        if outcome.fits_existing_nodes:
            return outcome
    return simulation.simulate_ordered_removal(node_names, first)


def simulate_with_replacements(
    simulation: SchedulingSimulation, node_names: Sequence[str], claims: Sequence[NewNodeClaim]
) -> SchedulingResult:
    """Like ``simulate_drain``, with replacements that are not launched yet."""
    expected = (build_expected_node(simulation, claim) for claim in claims)
    outcome = simulate_drain(
        simulation.with_nodes((*simulation.state.nodes, *expected)), node_names
    )
    renamed = {get_expected_name(claim): claim.name for claim in claims}
    placements = {key: renamed.get(to, to) for key, to in outcome.placements.items()}
    return replace(outcome, placements=placements)


def check_before_launch(
    ctx: DisruptionContext, command: Disruption, nodes: Sequence[Candidate]
) -> str:
    """Return why the replacements must not be launched, or "".

    Every type of every replacement must still suit the pods, and the command must save enough at
    the highest price that they may launch at.
    """
    simulation = ctx.required_simulation
    try:
        node_claims = [_to_node_claim(i, spec) for i, spec in enumerate(command.replacements)]
    except RequirementError as error:
        return f"a replacement has invalid requirements: {error}"
    if message := _check_rules(ctx, nodes, node_claims):
        return message
    selector = repack_types.TypeSelector(ctx, nodes)
    for spec, node_claim in zip(command.replacements, node_claims, strict=True):
        suitable = selector.list_substitutes(node_claim)
        for name in (name for name in spec.instance_types or ("",) if name not in suitable):
            return f'replacement {spec.name} can no longer use instance type "{name}"'
    price = get_billed_price(ctx, nodes)
    worst = repack_types.get_worst_price(simulation, node_claims)
    if price is None or worst >= price * (1 - objective.get_min_savings_ratio(ctx.view, nodes)):
        return (
            f"its replacements may now cost {format_usd_per_h(worst)}, which saves too little of "
            f"the {format_usd_per_h(price)} that its nodes cost"
        )
    if violation := pool_limits.check_launch_limits(ctx, nodes, node_claims):
        return violation.message
    outcome = simulate_with_replacements(simulation, [c.node.name for c in nodes], node_claims)
    for key in (*outcome.unschedulable, *(key for m in outcome.node_claims for key in m.pods)):
        return f"pod {'/'.join(key)} would no longer fit on the other nodes or its replacements"
    stranded = list_stranded_buffers(outcome)
    return buffer_room.reject(stranded).message if stranded else ""


def _check_rules(
    ctx: DisruptionContext, nodes: Sequence[Candidate], node_claims: Sequence[NewNodeClaim]
) -> str:
    for candidate in nodes:
        if not objective.allows_repack(ctx.view, candidate.node_pool):
            return f"unmoor.repack is off for {candidate.node_pool.display_name}"
        if cooldown.is_spot(candidate) and not ctx.view.settings.spot_to_spot:
            return f"node {candidate.node.name} is a spot node, and unmoor.spotToSpot is off"
    rejection = cooldown.check_workload_cooldown(ctx, nodes, is_deletion=False)
    violation = rejection or pool_limits.check_min_size(ctx, nodes, node_claims)
    return violation.message if violation else ""


def _to_node_claim(number: int, spec: ReplacementSpec) -> NewNodeClaim:
    return NewNodeClaim(
        name=placeholder_name(number),
        node_pool=spec.node_pool,
        requirements=Requirements.from_api(spec.requirements),
        instance_types=spec.instance_types,
        requests={},
        pods=(),
    )
