"""Finds a cluster's capacity reservations, and how many instances each is known to hold.

No source gives a reservation's size. It holds at least the most nodes that were seen in it at once,
one instance if a node class lists it, and one more than it has now if Karpenter's metrics show it
as available.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from msgspec.structs import replace

from unmoor.model import names
from unmoor.model.cloudprovider.capacity_reservations import count_used, get_name, list_reserved
from unmoor.model.cloudprovider.pricing import PriceBook
from unmoor.model.cloudprovider.types import MIN_PRICE, InstanceType, Offering
from unmoor.model.core.node import Node
from unmoor.model.karpenter.node_class import NodeClass
from unmoor.model.resources import CPU


class ReservationTracker:
    """Remembers the sizes, so that a reservation is known to be free once a node has left it."""

    def __init__(self) -> None:
        self._sizes: dict[str, int] = {}
        self._book: PriceBook | None = None

    def add_offerings(
        self,
        types: tuple[InstanceType, ...],
        nodes: Sequence[Node],
        classes: Iterable[NodeClass],
        book: PriceBook | None,
    ) -> tuple[InstanceType, ...]:
        """Return the types with an offering for each reservation. ``book`` is Karpenter's."""
        used = count_used(node.metadata.labels for node in nodes)
        by_id = {key: name for c in classes for key, name in _list_active(c).items()}
        reported = {name: o.is_available for name, o in list_reserved(types)}
        # An earlier reading does not show that there is room for more than the nodes since then.
        flags = _read_availability(book, types).items()
        reported |= {name: free for name, free in flags if book is not self._book or not free}
        sizes = dict(Counter(self._sizes) | used | Counter(by_id.values()))
        for name, is_free in reported.items():
            sizes[name] = max(sizes.get(name, 0), used[name] + 1) if is_free else used[name]
        self._sizes, self._book = sizes, book
        by_type: dict[str, dict[str, int]] = {}
        for name, size in sorted(sizes.items()):
            type_name, zone, _ = name.rsplit(" ", 2)
            by_type.setdefault(type_name, {})[zone] = size
        return tuple(
            _with_sizes(it, by_type[it.name]) if it.name in by_type else it for it in types
        )


def _list_active(node_class: NodeClass) -> dict[str, str]:
    """Return the name of each reservation in the status by its ID."""
    listed = node_class.status.capacity_reservations or ()
    return {r.id: get_name(r.instance_type, r.availability_zone) for r in listed if r.is_active}


def _read_availability(book: PriceBook | None, types: Iterable[InstanceType]) -> dict[str, bool]:
    if book is None or book.available is None:
        return {}
    spelled = {it.name.lower(): it.name for it in types}
    return {
        get_name(spelled[key[0]], key[1]): key in book.available
        for key in (*book.listed, *book.available)
        if key[2] == names.RESERVED and key[0] in spelled
    }


def _with_sizes(instance_type: InstanceType, sizes: Mapping[str, int]) -> InstanceType:
    # A price of 0 would count as unknown. This price also puts the smallest reservation first.
    price = MIN_PRICE * max(instance_type.capacity.get(CPU, 0) // 1000, 1)
    billed = (o for o in instance_type.offerings if o.capacity_type != names.RESERVED)
    reserved = (
        Offering(zone=zone, capacity_type=names.RESERVED, price_usd_per_h=price, size=size)
        for zone, size in sizes.items()
        if zone and size
    )
    return replace(instance_type, offerings=(*billed, *reserved))


def get_usable_sizes(node_class: NodeClass | None, types: Iterable[InstanceType]) -> dict[str, int]:
    """Return the size of each reservation, or 0 if the node class does not select it.

    If the class or its status was not read, it may select any.
    """
    sizes = {name: offering.size for name, offering in list_reserved(types)}
    if node_class is None:
        return sizes
    status = node_class.status
    is_resolved = status.capacity_reservations is not None or bool(status.conditions)
    if node_class.spec.capacity_reservation_selector_terms and not is_resolved:
        return sizes
    selected = set(_list_active(node_class).values())
    return {name: size if name in selected else 0 for name, size in sizes.items()}
