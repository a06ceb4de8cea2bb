"""Decides what each replacement of a repack may launch as.

The moved pods are simulated on one offering per NodeClaim, so its zone and capacity type are fixed.
Further instance types are listed only if they can take the place of that one. Consolidation lists
them only as far as it still saves money when every NodeClaim launches as its most expensive type.
A rollout has no such limit, and lets a spot replacement fall back to on-demand.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from itertools import chain
from math import inf

from msgspec.structs import replace

from unmoor.engine.pods.pod_info import build_required_pod_info
from unmoor.engine.results import NewNodeClaim, placeholder_name
from unmoor.engine.scheduling import filters
from unmoor.engine.scheduling.instance_selection import MAX_INSTANCE_TYPES, is_exotic
from unmoor.engine.scheduling.nodes import available_offerings, filter_instance_types, type_label
from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.model.requirement import IN, Requirement, Requirements
from unmoor.model.state.modes import get_mode
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import SchedulingSimulation
from unmoor.policy.cost import cooldown, pool_limits
from unmoor.policy.cost.removal import MIN_SPOT_TO_SPOT_TYPES, get_worst_launch_price
from unmoor.policy.provisioning import reservations
from unmoor.policy.selection.availability import MAX_ZONE_MARKUP, Availability
from unmoor.policy.types import Candidate

MAX_TYPE_MARKUP = 1.25
"""A further instance type may cost this much of the expected one."""


def add_pinned(
    simulation: SchedulingSimulation,
    pinned: Sequence[NewNodeClaim],
    planned: Iterable[NewNodeClaim],
    availability: Availability,
) -> list[NewNodeClaim] | None:
    """Append the ``planned`` claims, each with one offering. Return None if one has no price."""
    node_claims = list(pinned)
    labels = (node_claim.requirements.labels() for node_claim in node_claims)
    zones = Counter((own.get(names.ZONE), own.get(names.CAPACITY_TYPE)) for own in labels)
    for node_claim in planned:
        instance_type = simulation.get_instance_types(node_claim.node_pool)[
            node_claim.instance_types[0]
        ]
        offerings = available_offerings(instance_type, node_claim.requirements)
        # A reservation has room for few nodes, so it is left to single replacements.
        prices = {o: o.price_usd_per_h for o in offerings if o.price_usd_per_h and not o.size}
        if not prices:
            return None
        # A zone without a Ready node would otherwise win, since it has the fewest nodes.
        prices = {
            o: p for o, p in prices.items() if o.zone not in availability.unready_zones
        } or prices
        limit = MAX_ZONE_MARKUP * min(prices.values())
        exposed = availability.count_exposed(node_claim.pods, node_claims)
        counts = {
            o: availability.count_nodes(o.zone, o.capacity_type) + zones[o.zone, o.capacity_type]
            for o, price in prices.items()
            if price <= limit
        }
        # New pods prefer spot nodes, so their replicas would follow if one zone had most of them.
        half = sum(counts.values()) / 2
        offering = min(
            counts, key=lambda o: (exposed[o.zone], counts[o] > half, prices[o], counts[o], o.zone)
        )
        zones[offering.zone, offering.capacity_type] += 1
        pins = {names.ZONE: offering.zone, names.CAPACITY_TYPE: offering.capacity_type}
        required = Requirements.all_of(Requirement.parse(k, IN, [v]) for k, v in pins.items())
        node_claims.append(
            replace(
                node_claim,
                name=placeholder_name(len(node_claims)),
                requirements=node_claim.requirements.intersection(required),
                instance_types=(instance_type.name,),
                overflow_types=(),
                price_usd_per_h=prices[offering],
                price_book=instance_type.price_book_for(offering.capacity_type),
            )
        )
    return node_claims


def is_spot(node_claim: NewNodeClaim) -> bool:
    return node_claim.requirements.labels().get(names.CAPACITY_TYPE) == names.SPOT


def get_worst_price(simulation: SchedulingSimulation, node_claims: Iterable[NewNodeClaim]) -> float:
    """Return the most that these NodeClaims can cost together, or infinity if that is unknown."""
    return sum(
        max(
            (_get_price(simulation, node_claim, name) for name in node_claim.instance_types),
            default=inf,
        )
        for node_claim in node_claims
    )


def _get_price(simulation: SchedulingSimulation, node_claim: NewNodeClaim, name: str) -> float:
    instance_type = simulation.get_instance_types(node_claim.node_pool).get(name)
    return get_worst_launch_price(instance_type, node_claim.requirements) if instance_type else inf


def get_label_keys(ctx: DisruptionContext, pods: Iterable[Pod]) -> set[str]:
    """Return the node labels on which the placement of these pods depends."""
    keys: set[str] = set()
    for pod in pods:
        info = build_required_pod_info(pod, ctx.view)
        keys |= filters.filter_label_keys(info)
        keys |= {spread.key for spread in info.spreads}
        keys |= {term.key for term in chain(info.pod_anti_affinity, *info.pod_affinity)}
    return keys


def list_substitutes(
    ctx: DisruptionContext, node_claim: NewNodeClaim, label_keys: Collection[str]
) -> list[str]:
    """Return the NodeClaim's first type, then those that can take its place, cheapest first.

    They have at least its resources and attach limits, and the same values of these labels. The
    list is empty if the first type can no longer be launched.
    """
    template = ctx.required_simulation.get_template(node_claim.node_pool)
    types = template.types if template is not None else ()
    first = next((it for it in types if (it.name,) == node_claim.instance_types[:1]), None)
    if template is None or first is None:
        return []
    limits = template.volume_limits
    prices = {
        it.name: get_worst_launch_price(it, node_claim.requirements)
        for it in filter_instance_types(types, node_claim.requirements, first.allocatable)
        if is_exotic(it) == is_exotic(first)
        and all(type_label(it, key) == type_label(first, key) for key in label_keys)
        and all(n >= limits.for_type(first).get(d, inf) for d, n in limits.for_type(it).items())
    }
    ranked = sorted(prices, key=lambda name: (name != first.name, prices[name], name))
    return ranked[:MAX_INSTANCE_TYPES] if first.name in prices else []


def add_choices(
    ctx: DisruptionContext, nodes: Sequence[Candidate], claims: Sequence[NewNodeClaim]
) -> tuple[NewNodeClaim, ...] | None:
    """Let a rollout's replacements launch as their substitutes too, as far as the limits allow.

    Return None if the limits do not even allow the types that they have.
    """
    keys = get_label_keys(ctx, (pod for candidate in nodes for pod in candidate.pods))
    substitutes = [list_substitutes(ctx, claim, keys) for claim in claims]
    count = max(map(len, substitutes), default=0) if all(substitutes) else 0
    # Beside Karpenter, the launch itself drops the types that would exceed a limit.
    is_trimmed_later = get_mode(ctx.view.identity).limits_count_old_nodes
    node_names = [candidate.node.name for candidate in nodes]
    while count:
        listed = tuple(
            _append_types(claim, types[:count])
            for claim, types in zip(claims, substitutes, strict=True)
        )
        if is_trimmed_later or not reservations.find_over_limits(ctx.view, node_names, listed):
            return None if pool_limits.check_launch_limits(ctx, nodes, listed) else listed
        count //= 2
    return None


def _append_types(claim: NewNodeClaim, type_names: Sequence[str]) -> NewNodeClaim:
    listed = tuple(dict.fromkeys((*claim.instance_types, *type_names)))[:MAX_INSTANCE_TYPES]
    overflow = tuple(name for name in claim.overflow_types if name not in listed)
    return replace(claim, instance_types=listed, overflow_types=overflow)


class TypeSelector:
    """Lists the instance types of the replacements for some nodes."""

    def __init__(
        self, ctx: DisruptionContext, nodes: Sequence[Candidate], moved_first: Iterable[Pod] = ()
    ) -> None:
        self._ctx, self._simulation, self._nodes = ctx, ctx.required_simulation, nodes
        self._replaces_spot = any(map(cooldown.is_spot, nodes))
        self._label_keys = get_label_keys(ctx, chain(moved_first, *(c.pods for c in nodes)))

    def list_substitutes(self, node_claim: NewNodeClaim) -> list[str]:
        return list_substitutes(self._ctx, node_claim, self._label_keys)

    def select(
        self, node_claims: Sequence[NewNodeClaim], max_price: float
    ) -> list[NewNodeClaim] | None:
        """Return the NodeClaims with their type lists, if they can cost at most ``max_price``."""
        simulation = self._simulation
        options = [self.list_substitutes(node_claim) for node_claim in node_claims]
        narrow = [*filter(None, map(self._take_required, node_claims, options, strict=False))]
        if len(narrow) < len(node_claims) or get_worst_price(simulation, narrow) > max_price:
            return None
        markup = min(max_price / get_worst_price(simulation, narrow), MAX_TYPE_MARKUP)
        wide = []
        for node_claim, type_names in zip(narrow, options, strict=True):
            limit = markup * get_worst_price(simulation, [node_claim])
            affordable = (n for n in type_names if _get_price(simulation, node_claim, n) <= limit)
            wide.append(replace(node_claim, instance_types=tuple(affordable)))
        node_names = [candidate.node.name for candidate in self._nodes]
        # A spot node is only replaced by one of the 15 cheapest types.
        for choice in (narrow,) if self._replaces_spot else (wide, narrow):
            if not reservations.find_over_limits(self._ctx.view, node_names, choice):
                return choice
        return None

    def _take_required(self, node_claim: NewNodeClaim, options: list[str]) -> NewNodeClaim | None:
        """Return the NodeClaim with as few types as minValues and the spot rule allow."""
        if self._replaces_spot and not is_spot(node_claim):
            return None
        for count in range(MIN_SPOT_TO_SPOT_TYPES if self._replaces_spot else 1, len(options) + 1):
            listed = replace(node_claim, instance_types=tuple(options[:count]))
            if not pool_limits.check_launch_limits(self._ctx, self._nodes, [listed]):
                return listed
        return None
