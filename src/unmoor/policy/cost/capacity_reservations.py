"""Plans replacements into capacity reservations, and keeps them within what is free there.

A reservation is billed whether or not a node uses it. A reserved node is therefore consolidated
only when it is empty, and after all others. A repack launches into no reservation. If a node drifts
while its reservation is full, its pods move to other capacity and later back, which a plan shows as
the risk ``idle-reservation``.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress

from msgspec.structs import replace

from unmoor.engine import node_classes
from unmoor.engine.results import NewNodeClaim, SchedulingResult
from unmoor.engine.scheduling.instance_selection import OfferingChoice
from unmoor.engine.scheduling.nodes import available_offerings
from unmoor.model import names
from unmoor.model.cloudprovider import capacity_reservations
from unmoor.model.requirement import IN, Requirement, RequirementError, Requirements
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import SchedulingSimulation


def require_capacity_types(requirements: Requirements, *capacity_types: str) -> Requirements:
    required = Requirement.parse(names.CAPACITY_TYPE, IN, capacity_types)
    return requirements.intersection(Requirements.all_of([required]))


def pin(simulation: SchedulingSimulation, planned: NewNodeClaim) -> NewNodeClaim | None:
    """Return the claim restricted to the free reservations that it can use, or None."""
    types = simulation.get_instance_types(planned.node_pool)
    if not any(capacity_reservations.list_reserved(types[n] for n in planned.instance_types)):
        return None
    requirements = require_capacity_types(planned.requirements, names.RESERVED)
    free = tuple(n for n in planned.instance_types if available_offerings(types[n], requirements))
    if not free:
        return None
    return replace(
        planned,
        requirements=requirements,
        instance_types=free,
        overflow_types=(),
        price_usd_per_h=0.0,
    )


def list_reserved_types(
    simulation: SchedulingSimulation, plan: SchedulingResult
) -> SchedulingResult:
    """Add to each claim the types that have a reservation, even one that seems to be full.

    Only the cloud knows whether a reservation has room, and it uses one that does.
    """

    def extend(planned: NewNodeClaim) -> NewNodeClaim:
        types = simulation.get_instance_types(planned.node_pool)
        if not planned.requirements.get(names.CAPACITY_TYPE).allows(names.RESERVED):
            return planned
        reserved = (
            n
            for n in planned.overflow_types
            if any(capacity_reservations.list_reserved([types[n]]))
        )
        price = 0.0 if pin(simulation, planned) else planned.price_usd_per_h
        type_names = (*planned.instance_types, *reserved)
        return replace(planned, instance_types=type_names, price_usd_per_h=price)

    return replace(plan, node_claims=tuple(map(extend, plan.node_claims)))


def find_shortage(ctx: DisruptionContext, planned: Sequence[NewNodeClaim]) -> NewNodeClaim | None:
    """Return a claim that needs a reservation which earlier claims will have filled."""
    pools = filter(
        None, (ctx.view.node_pool(name) for name in {claim.node_pool for claim in planned})
    )
    if not any(
        node_classes.for_node_pool(ctx.view, pool).node_class.imported.reservations
        for pool in pools
    ):
        return None
    used = node_classes.count_reserved(ctx.view)
    for pool, type_names, requirements in _list_unlaunched(ctx):
        _take(ctx, pool, type_names, requirements, used)
    for claim in planned:
        if not _take(ctx, claim.node_pool, claim.instance_types, claim.requirements, used):
            return claim
    return None


def _list_unlaunched(ctx: DisruptionContext) -> Iterator[tuple[str, Sequence[str], Requirements]]:
    for command in ctx.other_commands:
        for spec in command.replacements:
            claim = ctx.view.node_claim(spec.name)
            if claim is None or not claim.is_launched:
                with suppress(RequirementError):  # That command fails, and launches nothing.
                    requirements = Requirements.from_api(spec.requirements)
                    yield spec.node_pool, spec.instance_types, requirements


def _take(
    ctx: DisruptionContext,
    pool_name: str,
    type_names: Iterable[str],
    requirements: Requirements,
    used: Counter[str],
) -> bool:
    """Count a claim in the reservation that it would use. Return whether it can launch at all."""
    types = node_classes.resolve_for_pool(ctx.view, pool_name)
    choices = [
        OfferingChoice(types[name], offering)
        for name in type_names
        if name in types
        for offering in available_offerings(types[name], requirements)
    ]
    for choice in sorted(choices, key=lambda choice: choice.launch_order):
        if choice.offering.capacity_type != names.RESERVED:
            return True
        if used[str(choice.name)] < choice.offering.size:
            used[str(choice.name)] += 1
            return True
    return not choices
