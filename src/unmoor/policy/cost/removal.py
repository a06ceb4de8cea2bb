"""Applies the rules on prices, cooldowns and limits to a removal that has been simulated.

The nodes can be deleted if their pods fit elsewhere. They can be replaced if one new NodeClaim
suffices and is cheaper than they are together, whichever offering the cloud picks. A free
capacity reservation is cheaper than any node. An unknown or zero price prevents a replacement but
not a deletion.

With ``unmoor.spotToSpot``, a single spot node needs 15 cheaper spot types, and so does each
replacement of a repack. As in Karpenter, one is enough to merge several nodes. A spot node is
replaced by an on-demand one only if an unused commitment covers that.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from math import inf

import msgspec

from unmoor.engine.results import NewNodeClaim, SchedulingResult
from unmoor.engine.scheduling.instance_selection import MAX_INSTANCE_TYPES, cheapest_offering
from unmoor.engine.scheduling.nodes import available_offerings
from unmoor.model import names
from unmoor.model.cloudprovider.capacity_reservations import may_use
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.formatting import format_usd_per_h
from unmoor.model.message import Message
from unmoor.model.requirement import Requirements
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import SchedulingSimulation
from unmoor.policy.cost import (
    balanced,
    capacity_reservations,
    committed_capacity,
    cooldown,
    estimated_prices,
    objective,
    pool_limits,
)
from unmoor.policy.types import Candidate, RemovalRejection
from unmoor.steps.verdict import Reason

MIN_SAVINGS_SETTING = "unmoor.minSavingsRatio"
SPOT_TO_SPOT_SETTING = "unmoor.spotToSpot"
MIN_SPOT_TO_SPOT_TYPES = 15
"""A single spot node is replaced only if at least this many instance types are cheaper.

Otherwise it would move down to the cheapest type, which is interrupted most. Merging several nodes
cannot repeat itself in that way, so Karpenter exempts it.
"""


class Removal(msgspec.Struct, frozen=True):
    """Nodes that can be removed, and the plan for their pods.

    ``price_usd_per_h`` and ``saving_usd_per_h`` are None if a node's price is unknown. The saving
    assumes the most expensive offering of the replacement's type. With commitments, both are
    changes in the bill. ``is_repack`` and ``next_nodes`` are as in a Disruption's spec.
    """

    nodes: tuple[Candidate, ...]
    plan: SchedulingResult
    price_usd_per_h: float | None
    saving_usd_per_h: float | None
    is_repack: bool = False
    next_nodes: tuple[str, ...] = ()
    partly_drained: tuple[Candidate, ...] = ()
    """Nodes that stay, each with only those ``pods`` that are evicted to make room."""

    @property
    def is_replacement(self) -> bool:
        return bool(self.plan.node_claims)


def reject_unschedulable(pods: Message) -> RemovalRejection:
    """The cause of ``pods`` names a pod, and may say why it does not fit."""
    message = pods.after("not all pods would schedule, such as ")
    return RemovalRejection.from_message(Reason.PODS_UNSCHEDULABLE, message)


def reject_infeasible(
    ctx: DisruptionContext, nodes: Sequence[Candidate], outcome: SchedulingResult
) -> RemovalRejection:
    """Name the pool's rule without which all pods would schedule, or else the pods that do not."""
    if relaxed := ctx.simulation and ctx.simulation.without_pool_rules:
        other = relaxed.simulate_removal([candidate.node.name for candidate in nodes])
        needed = other.node_claims if other.is_feasible else ()
        if violation := pool_limits.check_launch_limits(ctx, nodes, needed):
            return violation
    return reject_unschedulable(ctx.explain_unschedulable(outcome))


def try_removal(ctx: DisruptionContext, nodes: Collection[Candidate]) -> Removal | None:
    """Return the removal of these nodes by first fit and with at most one replacement, if any."""
    simulation = ctx.simulation
    if simulation is None:
        return None
    outcome = simulation.simulate_removal([candidate.node.name for candidate in nodes])
    if not outcome.is_feasible:
        return None
    removal = evaluate_outcome(ctx, simulation, tuple(nodes), outcome)
    return removal if isinstance(removal, Removal) else None


def evaluate_outcome(
    ctx: DisruptionContext,
    simulation: SchedulingSimulation,
    nodes: tuple[Candidate, ...],
    outcome: SchedulingResult,
    *,
    may_repeat_type: bool = False,
) -> Removal | RemovalRejection:
    """Apply the rules on prices, cooldowns and limits to an outcome that places every pod.

    With ``may_repeat_type``, the replacement may have the instance type of one of the nodes.
    """
    price = get_billed_price(ctx, nodes)
    usual = _evaluate_feasible(
        ctx, simulation, nodes, outcome, price, () if may_repeat_type else nodes
    )
    if ctx.bill is None or price is None:
        return usual
    if len(outcome.node_claims) == 1:
        capacity = committed_capacity.CommittedCapacity(ctx, ctx.bill, nodes)
        to_beat = (usual.saving_usd_per_h or 0.0) if isinstance(usual, Removal) else 0.0
        cooling_down = cooldown.get_instance_type_cooldowns(ctx, nodes)
        if pinned := capacity.pin(outcome.node_claims[0], price - to_beat, cooling_down):
            plan = msgspec.structs.replace(outcome, node_claims=(pinned,))
            covered = _check_replacement(ctx, nodes, plan, price, price - capacity.get_cost(pinned))
            usual = covered if isinstance(covered, Removal) or not to_beat else usual
    return (
        usual if isinstance(usual, Removal) else committed_capacity.explain(ctx.bill, usual, nodes)
    )


def _evaluate_feasible(
    ctx: DisruptionContext,
    simulation: SchedulingSimulation,
    nodes: tuple[Candidate, ...],
    outcome: SchedulingResult,
    price: float | None,
    not_copied: tuple[Candidate, ...],
) -> Removal | RemovalRejection:
    """Evaluate a removal whose replacement, if it has one, is paid at its list price.

    The replacement must not have the type of a node in ``not_copied``.
    """
    if not outcome.node_claims:
        if rejection := cooldown.check_workload_cooldown(ctx, nodes, is_deletion=True):
            return rejection
        return _check_worth(ctx, Removal(nodes, outcome, price, price))
    if len(outcome.node_claims) > 1:
        message = f"can't remove without creating {len(outcome.node_claims)} nodes"
        return RemovalRejection(Reason.TOO_MANY_REPLACEMENTS, message)
    if price is None:
        message = "the node price is unknown, so no replacement can be compared with it"
        return RemovalRejection(Reason.PRICE_UNKNOWN, message)
    [planned] = outcome.node_claims
    reserved = capacity_reservations.pin(simulation, planned)
    cheaper = (
        reserved
        if reserved
        and (price or not ctx.bill)
        and not pool_limits.check_launch_limits(ctx, nodes, [reserved])
        else _filter_cheaper_types(simulation, nodes, planned, price, ctx, not_copied)
    )
    if isinstance(cheaper, RemovalRejection):
        return cheaper
    plan = msgspec.structs.replace(outcome, node_claims=(cheaper,))
    saving = price - get_replacement_price(
        simulation.get_instance_types(cheaper.node_pool), cheaper
    )
    return _check_replacement(ctx, nodes, plan, price, saving)


def _check_replacement(
    ctx: DisruptionContext,
    nodes: tuple[Candidate, ...],
    plan: SchedulingResult,
    price: float,
    saving: float,
) -> Removal | RemovalRejection:
    if saving < (ratio := objective.get_min_savings_ratio(ctx.view, nodes)) * price:
        message = (
            f"a replacement would save {format_usd_per_h(saving)} of {format_usd_per_h(price)}, "
            f"less than {MIN_SAVINGS_SETTING} ({ratio:g})"
        )
        return RemovalRejection(
            Reason.LOW_SAVINGS_OR_COOLDOWN, message, {"setting": MIN_SAVINGS_SETTING}
        )
    # Check the cooldown after the prices, because users expect the node to be removed when the
    # reported cooldown ends.
    if rejection := cooldown.check_workload_cooldown(ctx, nodes, is_deletion=False):
        return rejection
    return _check_worth(ctx, Removal(nodes, plan, price, saving))


def _check_worth(ctx: DisruptionContext, removal: Removal) -> Removal | RemovalRejection:
    price, saving = removal.price_usd_per_h, removal.saving_usd_per_h
    if rejection := check_limits_and_balance(ctx, removal):
        return rejection
    if price is None or saving is None or ctx.follows_karpenter:
        return removal
    worth, launches = ctx.get_cached(objective.Objective), len(removal.plan.node_claims)
    return worth.check(removal.nodes, price, saving, launches) or removal


def check_limits_and_balance(ctx: DisruptionContext, removal: Removal) -> RemovalRejection | None:
    for check in (
        estimated_prices.check_replacement,
        pool_limits.check_min_size,
        pool_limits.check_launch_limits,
    ):
        if violation := check(ctx, removal.nodes, removal.plan.node_claims):
            return violation
    return balanced.check_balance(
        ctx, removal.nodes, removal.saving_usd_per_h, removal.partly_drained
    )


def get_billed_price(ctx: DisruptionContext, nodes: Collection[Candidate]) -> float | None:
    """Return what deleting these nodes saves: their price, less what commitments pay anyway."""
    price = get_total_price(nodes, ctx.simulation) if ctx.simulation else None
    if price is None or ctx.bill is None:
        return price
    return ctx.bill.get_saving(candidate.node for candidate in nodes)


def get_total_price(nodes: Iterable[Candidate], simulation: SchedulingSimulation) -> float | None:
    """Return what these nodes cost together, in USD per hour; None when one's price is unknown."""
    prices = [simulation.get_price(candidate.node.metadata.labels) for candidate in nodes]
    known_prices = [price for price in prices if price is not None]
    return sum(known_prices) if len(known_prices) == len(prices) else None


def get_worst_launch_price(instance_type: InstanceType, requirements: Requirements) -> float:
    """Return the highest price at which this type may launch, or infinity if unknown."""
    offerings = available_offerings(instance_type, requirements)
    spot = [offering for offering in offerings if offering.capacity_type == names.SPOT]
    prices = [offering.price_usd_per_h for offering in spot or offerings]
    return max((price or inf for price in prices), default=inf)


def _filter_cheaper_types(
    simulation: SchedulingSimulation,
    nodes: tuple[Candidate, ...],
    planned: NewNodeClaim,
    price: float,
    ctx: DisruptionContext,
    not_copied: tuple[Candidate, ...],
) -> NewNodeClaim | RemovalRejection:
    """Restrict the planned NodeClaim to instance types that are cheaper than the nodes."""
    requirements, types = planned.requirements, simulation.get_instance_types(planned.node_pool)
    is_spot = (all if ctx.replaces_mixed_capacity else any)(map(cooldown.is_spot, nodes))
    if ctx.follows_karpenter and not requirements.get(names.CAPACITY_TYPE).allows(names.SPOT):
        is_spot = False  # Karpenter moves spot nodes to an on-demand pool whenever that is cheaper.
    # Types without a cheaper spot offering may fill the launch request, so all types are counted.
    is_spot_to_spot = is_spot and ctx.view.settings.allows_spot_to_spot
    options = planned.compatible_types if is_spot_to_spot else planned.instance_types
    prices = {name: get_worst_launch_price(types[name], requirements) for name in options}
    type_names = [name for name in options if prices[name] < price]
    if not type_names:
        return RemovalRejection(Reason.NOT_CHEAPER, "can't replace with a cheaper node")
    if is_spot and not is_spot_to_spot:
        message = f"spot nodes are only deleted, never replaced ({SPOT_TO_SPOT_SETTING} is off)"
        return RemovalRejection(Reason.SPOT_TO_SPOT, message, {"setting": SPOT_TO_SPOT_SETTING})
    # Require spot: failing to launch is better than a more expensive on-demand fallback.
    narrowed = capacity_reservations.require_capacity_types(requirements, names.SPOT)
    spot = [name for name in type_names if available_offerings(types[name], narrowed)]
    if spot or is_spot:
        free = (names.RESERVED,) if may_use(requirements, types.values()) else ()
        requirements = capacity_reservations.require_capacity_types(requirements, names.SPOT, *free)
        type_names = spot
    type_names = _filter_out_same_type(simulation, not_copied, type_names, prices)
    min_types = MIN_SPOT_TO_SPOT_TYPES if is_spot and len(nodes) == 1 else 1
    if min_types > 1 and len(type_names) < min_types:
        message = (
            f"spot-to-spot replacement requires {MIN_SPOT_TO_SPOT_TYPES} cheaper instance types "
            "with spot offerings to limit interruptions"
        )
        return RemovalRejection(Reason.SPOT_TO_SPOT, message, detail=f"found {len(type_names)}")
    if is_spot and not spot:
        return RemovalRejection(Reason.SPOT_TO_SPOT, "no cheaper instance type has a spot offering")
    if not type_names:
        message = (
            "can't replace with a cheaper node: the replacement would have the type of a removed "
            "node"
        )
        return RemovalRejection(Reason.NOT_CHEAPER, message)
    cooling_down = cooldown.get_instance_type_cooldowns(ctx, nodes)
    others = [name for name in type_names if name not in cooling_down]
    if len(others) < min_types:
        return next(cooling_down[name] for name in type_names if name in cooling_down)
    planned = msgspec.structs.replace(planned, requirements=requirements, overflow_types=())
    if is_spot:
        others.sort(key=lambda name: cheapest_offering(types[name], requirements).sort_key)
        others = _take_cheapest_spot_types(ctx, nodes, planned, others[:MAX_INSTANCE_TYPES])
    return msgspec.structs.replace(
        planned, instance_types=tuple(others), price_usd_per_h=min(prices[name] for name in others)
    )


def _take_cheapest_spot_types(
    ctx: DisruptionContext, nodes: tuple[Candidate, ...], planned: NewNodeClaim, ranked: list[str]
) -> list[str]:
    """Return the 15 cheapest types, or as many as minValues requires.

    The cloud may launch any listed type. A node of a type outside the cheapest 15 would have 15
    cheaper alternatives, and be replaced again.
    """
    for count in range(MIN_SPOT_TO_SPOT_TYPES, len(ranked)):
        node_claim = msgspec.structs.replace(planned, instance_types=tuple(ranked[:count]))
        if not pool_limits.check_launch_limits(ctx, nodes, [node_claim]):
            return ranked[:count]
    return ranked


def _filter_out_same_type(
    simulation: SchedulingSimulation,
    nodes: tuple[Candidate, ...],
    type_names: list[str],
    prices: dict[str, float],
) -> list[str]:
    """If a removed node's own type is among the options, keep only types cheaper than it.

    Replacing several nodes with a copy of one of them is pointless: that node should stay and the
    others be deleted.
    """
    removed: dict[str, float] = {}
    for candidate in nodes:
        name = candidate.node.metadata.labels.get(names.INSTANCE_TYPE, "")
        price = simulation.get_price(candidate.node.metadata.labels) or 0.0
        removed[name] = min(price, removed.get(name, inf))
    max_price = min((removed[name] for name in type_names if name in removed), default=inf)
    return [name for name in type_names if prices[name] < max_price]


def get_replacement_price(types: Mapping[str, InstanceType], new: NewNodeClaim) -> float:
    """Return the lowest worst-case launch price among the NodeClaim's instance types."""
    prices = (get_worst_launch_price(types[name], new.requirements) for name in new.instance_types)
    return min(prices, default=inf)
