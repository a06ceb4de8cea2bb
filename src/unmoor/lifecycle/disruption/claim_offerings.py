"""Chooses the offerings as which Karpenter may launch a replacement NodeClaim.

Karpenter does not know what a claim is meant to save. So the claim names one capacity type besides
"reserved", and only the instance types and zones whose prices are acceptable.
"""

from collections.abc import Iterable, Mapping, Sequence
from math import inf
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.engine import node_classes
from unmoor.engine.node_prices import find_overlays
from unmoor.engine.results import NewNodeClaim
from unmoor.engine.scheduling.instance_selection import OfferingChoice
from unmoor.engine.scheduling.min_values import MinValues, check_min_values
from unmoor.engine.scheduling.nodes import (
    available_offerings,
    offering_filter,
    offering_values,
)
from unmoor.model import names
from unmoor.model.cloudprovider import capacity_reservations
from unmoor.model.cloudprovider.overlays import find_matching
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.disruption import Disruption
from unmoor.model.failures import FailureCause
from unmoor.model.karpenter.node_pool import NodePool, node_requirements
from unmoor.model.moment import Moment
from unmoor.model.requirement import IN, Requirement, Requirements
from unmoor.model.state.snapshot import View
from unmoor.policy.cost.savings import NodePricer
from unmoor.policy.expiration.ending_blocks import EndingBlocks
from unmoor.policy.methods.registry import is_cost_driven
from unmoor.policy.provisioning import offerings

CAPACITY_TYPE_ORDER = (names.SPOT, names.ON_DEMAND)
"""Karpenter's own order of preference, when no reservation has room."""
MAX_PRICE_MARKUP = 2.0
"""A type that replaces a drifted or expired node may cost this multiple of the cheapest."""


class _Preferences(NamedTuple):
    """The capacity types, best first, and the price up to which no type is too expensive."""

    capacity_types: Sequence[str] = CAPACITY_TYPE_ORDER
    affordable_usd_per_h: float = inf


def choose(
    view: View, command: Disruption, pool: NodePool, planned: NewNodeClaim, moment: Moment
) -> NewNodeClaim | None:
    """Return the claim restricted to acceptable offerings, or None if its pool allows none."""
    preferences = _Preferences(
        _list_capacity_types(view, command), _get_affordable_price(view, command)
    )
    requirements = EndingBlocks(view, moment.wall).exclude(pool, planned.requirements)
    planned = replace(planned, requirements=requirements)
    types = node_classes.resolve_for_pool(view, pool.name)
    unavailable = offerings.get_unavailable_offerings(view, moment)
    marked = offerings.mark_unavailable(tuple(types.values()), unavailable)
    narrowed = _narrow(planned, pool, {it.name: it for it in marked}, preferences)
    if narrowed is None:
        # All offerings have become unavailable since the command was planned, so try them anyway.
        narrowed = _narrow(planned, pool, types, preferences)
    return _follow_overlays(view, pool, narrowed, types) if narrowed else None


def has_offering(planned: NewNodeClaim, pool: NodePool, types: Mapping[str, InstanceType]) -> bool:
    """Return whether the pool allows any offering of the claim's types."""
    return _narrow(planned, pool, types, _Preferences()) is not None


def _list_capacity_types(view: View, command: Disruption) -> Sequence[str]:
    """Prefer on-demand after a failed replacement, since Karpenter cannot fall back to it.

    The capacity type with the latest capacity error goes last, so that a shortage of both does not
    leave every attempt to on-demand.
    """
    has_failed = any(
        earlier.spec.method == command.spec.method
        for node in command.nodes
        for earlier in view.failures(FailureCause.REPLACEMENT, node.uid)
    )
    if not has_failed or is_cost_driven(command):
        return CAPACITY_TYPE_ORDER
    return offerings.sort_by_last_capacity_error(view, CAPACITY_TYPE_ORDER[::-1])


def _get_affordable_price(view: View, command: Disruption) -> float:
    """Return the highest price of an old node, or infinity if consolidation has set a limit."""
    if is_cost_driven(command):
        return inf
    pricer = NodePricer(view)
    nodes = (view.node(node.name) for node in command.nodes)
    return max((pricer.get_price(node) or 0.0 for node in nodes if node), default=0.0)


def _narrow(
    planned: NewNodeClaim,
    pool: NodePool,
    types: Mapping[str, InstanceType],
    preferences: _Preferences,
) -> NewNodeClaim | None:
    """Restrict the claim to reservations and to the best capacity type that is offered."""
    allowed = planned.requirements.intersection(node_requirements(pool))
    if any(req.is_unsatisfiable for req in allowed):
        return None
    is_allowed = allowed.get(names.INSTANCE_TYPE).allows
    listed = [types[name] for name in planned.instance_types if name in types and is_allowed(name)]
    offered = [OfferingChoice(it, o) for it in listed for o in available_offerings(it, allowed)]
    if not offered:
        return None
    preferred = _keep_first_capacity_type(offered, preferences.capacity_types)
    chosen = _drop_expensive(preferred, pool, preferences.affordable_usd_per_h)
    capacity_types = {choice.offering.capacity_type for choice in chosen}
    if capacity_reservations.may_use(allowed, listed):
        # Even a reservation that seems to be full is allowed, since only the cloud knows.
        capacity_types.add(names.RESERVED)
        chosen += _list_reservations(listed, allowed)
    if not chosen:
        return None
    type_names = {choice.type.name for choice in chosen}
    values = {
        names.CAPACITY_TYPE: capacity_types,
        names.INSTANCE_TYPE: type_names,
        names.ZONE: {choice.offering.zone for choice in chosen},
    }
    only = Requirements.all_of(Requirement.parse(key, IN, v) for key, v in values.items())
    ordered = tuple(it.name for it in listed if it.name in type_names)
    return replace(planned, requirements=allowed.intersection(only), instance_types=ordered)


def _keep_first_capacity_type(
    offered: Sequence[OfferingChoice], capacity_types: Sequence[str]
) -> list[OfferingChoice]:
    for capacity_type in capacity_types:
        if matching := [c for c in offered if c.offering.capacity_type == capacity_type]:
            return matching
    return []


def _list_reservations(
    types: Iterable[InstanceType], requirements: Requirements
) -> list[OfferingChoice]:
    allows = offering_filter(requirements)
    return [
        OfferingChoice(it, offering)
        for it in types
        for _, offering in capacity_reservations.list_reserved([it])
        if allows(*offering_values(offering))
    ]


def _drop_expensive(
    offered: list[OfferingChoice], pool: NodePool, affordable_usd_per_h: float
) -> list[OfferingChoice]:
    """Drop the types that cost far more than the cheapest, except those that minValues needs.

    A type stays if it costs no more than the highest of three prices: twice that of the cheapest
    type, the affordable one, and the lowest on-demand price. With spot types at $0.03, $0.08 and
    $0.12, an old node at $0.05 and on-demand from $0.10, that is the highest of $0.06, $0.05 and
    $0.10, so the third type is dropped.

    If the others have no capacity, a later command is planned with the next cheapest.
    """
    prices = _get_highest_prices(offered)
    if not prices:
        return offered
    types = {choice.type.name: choice.type for choice in offered}
    max_price = max(
        MAX_PRICE_MARKUP * min(prices.values()),
        affordable_usd_per_h,
        # Spot is interrupted less often with many types, so those cheaper than on-demand are kept.
        _get_lowest_on_demand_price(types.values()),
    )
    cheapest_first = sorted(types.values(), key=lambda it: (prices.get(it.name, inf), it.name))
    count = sum(prices.get(it.name, inf) <= max_price for it in cheapest_first)
    min_values = get_min_values(pool)
    while count < len(cheapest_first) and check_min_values(min_values, cheapest_first[:count]):
        count += 1
    kept = {it.name for it in cheapest_first[:count]}
    return [choice for choice in offered if choice.type.name in kept]


def _get_highest_prices(offered: Iterable[OfferingChoice]) -> dict[str, float]:
    """Return the price of each type in its most expensive zone, for those that have a price."""
    prices: dict[str, float] = {}
    for choice in offered:
        if price := choice.offering.price_usd_per_h:
            prices[choice.type.name] = max(price, prices.get(choice.type.name, 0.0))
    return prices


def _get_lowest_on_demand_price(types: Iterable[InstanceType]) -> float:
    """Return 0 if none of the types has an on-demand price."""
    on_demand = (o for it in types for o in it.offerings if o.capacity_type == names.ON_DEMAND)
    return min((o.price_usd_per_h for o in on_demand if o.price_usd_per_h), default=0.0)


def get_min_values(pool: NodePool) -> MinValues:
    requirements = pool.spec.template.spec.requirements
    return tuple((names.normalize_label(r.key), r.min_values) for r in requirements if r.min_values)


def _follow_overlays(
    view: View, pool: NodePool, planned: NewNodeClaim, types: Mapping[str, InstanceType]
) -> NewNodeClaim:
    """Make a provider that chooses by list price launch the type that NodeOverlays favour."""
    if pool.is_aws or not has_price_overlay(view, pool, planned, types):
        return planned
    kept = _select_by_overlay_price(view, planned, types)
    if check_min_values(get_min_values(pool), [types[name] for name in kept]):
        return planned
    only = Requirements.all_of([Requirement.parse(names.INSTANCE_TYPE, IN, kept)])
    return replace(
        planned, requirements=planned.requirements.intersection(only), instance_types=kept
    )


def has_price_overlay(
    view: View, pool: NodePool, planned: NewNodeClaim, types: Mapping[str, InstanceType]
) -> bool:
    """Return whether a NodeOverlay changes the price of one of the claim's types.

    The AWS provider ranks the types by those prices only if the claim has an annotation, which
    Karpenter writes on its own claims. Another provider may always choose by list price.
    """
    overlays = find_overlays(view, pool)
    return bool(overlays) and any(
        overlay.factor is not None
        for name in planned.instance_types
        for offering in types[name].offerings
        for overlay in find_matching(types[name], offering, overlays)
    )


def _select_by_overlay_price(
    view: View, planned: NewNodeClaim, types: Mapping[str, InstanceType]
) -> tuple[str, ...]:
    """Leave out the types that would be launched first only because of their list price.

    If type A lists at $0.15, and an overlay lowers B from $0.20 to $0.12, then A is left out. Type
    C at $0.30 stays as a fallback, since the provider tries it after B anyway.
    """

    def get_price(instance_type: InstanceType) -> float:
        offered = available_offerings(instance_type, planned.requirements)
        return min((offering.price_usd_per_h or inf for offering in offered), default=inf)

    listed = offerings.get_types_by_name(view)
    prices = {name: get_price(types[name]) for name in planned.instance_types}
    list_prices = {name: get_price(listed.get(name, types[name])) for name in prices}
    best = min(prices, key=lambda name: prices[name])
    return tuple(
        name
        for name, price in prices.items()
        if price <= prices[best] or list_prices[name] > list_prices[best]
    )
