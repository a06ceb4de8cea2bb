"""Capacity reservations, which are offerings of the capacity type "reserved" with a fixed size.

A reservation is billed whether or not it is used, so a node in it costs nothing more. Reservations
of one instance type and zone count as one, under the name of that offering.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping

from msgspec.structs import replace

from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceType, Offering, OfferingName
from unmoor.model.requirement import Requirements


def get_name(instance_type: str, zone: str) -> str:
    return str(OfferingName(instance_type, zone, names.RESERVED))


def get_node_reservation(labels: Mapping[str, str]) -> str:
    """Return the name of the reservation that a node with these labels runs in, or ""."""
    if not names.is_reserved(labels):
        return ""
    return get_name(labels.get(names.INSTANCE_TYPE, ""), labels.get(names.ZONE, ""))


def count_used(labelled: Iterable[Mapping[str, str]]) -> Counter[str]:
    """Count the instances in each reservation, given the labels of each instance."""
    return Counter(filter(None, map(get_node_reservation, labelled)))


def list_reserved(types: Iterable[InstanceType]) -> Iterator[tuple[str, Offering]]:
    """Yield each reserved offering of these types with its name, available or not."""
    for it in types:
        for offering in it.offerings:
            if offering.capacity_type == names.RESERVED:
                yield get_name(it.name, offering.zone), offering


def may_use(requirements: Requirements, types: Iterable[InstanceType]) -> bool:
    """Check that the requirements name reserved capacity, or allow it and some is known."""
    allowed = requirements.get(names.CAPACITY_TYPE)
    return allowed.allows(names.RESERVED) and (
        not allowed.is_complement or any(list_reserved(types))
    )


def limit(
    types: tuple[InstanceType, ...], sizes: Mapping[str, int], used: Mapping[str, int]
) -> tuple[InstanceType, ...]:
    """Remove the reservations whose size is 0, and mark the full ones as unavailable."""
    if not sizes:
        return types
    affected = {name.rsplit(" ", 2)[0] for name in sizes}
    full = {name for name, size in sizes.items() if used.get(name, 0) >= size}

    def limit_one(it: InstanceType) -> InstanceType:
        kept = (
            o
            for o in it.offerings
            if o.capacity_type != names.RESERVED or sizes.get(get_name(it.name, o.zone))
        )
        return replace(it, offerings=tuple(kept)).without(full)

    return tuple(limit_one(it) if it.name in affected else it for it in types)
