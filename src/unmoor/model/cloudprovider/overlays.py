"""Applies NodeOverlays to instance types.

Overlays are ordered by precedence. Of those that match, the first with a price sets the price, and
the first with a resource sets that resource.
"""

from collections.abc import Iterable, Iterator
from functools import lru_cache

from msgspec.structs import replace

from unmoor.model import names, resources
from unmoor.model.cloudprovider.types import MIN_PRICE, InstanceType, Offering
from unmoor.model.karpenter.node_overlay import Overlay

KARPENTER_BOOK = "Karpenter's metrics"
"""The price book whose prices already include the overlays."""
MAX_CACHED_TYPES = 4_096


def apply_overlays(
    types: Iterable[InstanceType], overlays: tuple[Overlay, ...]
) -> tuple[InstanceType, ...]:
    """Return the adjusted types. Equal arguments give identical types, which keeps caches valid."""
    if not overlays:
        return tuple(types)
    cache, adjusted = _get_cache(overlays), []
    if len(cache) > MAX_CACHED_TYPES:
        cache.clear()
    for it in types:
        entry = cache.get(id(it)) or cache.setdefault(id(it), (it, _adjust(it, overlays)))
        adjusted.append(entry[1])
    return tuple(adjusted)


@lru_cache(64)
def _get_cache(_overlays: tuple[Overlay, ...]) -> dict[int, tuple[InstanceType, InstanceType]]:
    """Return the adjusted types by the ID of the original, which the entry keeps alive."""
    return {}


def find_matching(
    instance_type: InstanceType, offering: Offering, overlays: Iterable[Overlay]
) -> Iterator[Overlay]:
    labels = instance_type.labels | {
        names.INSTANCE_TYPE: instance_type.name,
        names.ZONE: offering.zone,
        names.CAPACITY_TYPE: offering.capacity_type,
        **({names.ZONE_ID: offering.zone_id} if offering.zone_id else {}),
    }
    return (o for o in overlays if all(req.allows(labels.get(req.key)) for req in o.requirements))


def _adjust(instance_type: InstanceType, overlays: tuple[Overlay, ...]) -> InstanceType:
    offerings, matched = [], set[Overlay]()
    for offering in instance_type.offerings:
        matching = list(find_matching(instance_type, offering, overlays))
        matched.update(matching)
        is_final = (
            instance_type.price_book == KARPENTER_BOOK or offering.capacity_type == names.RESERVED
        )
        offerings.append(offering if is_final else _reprice(offering, matching))
    if not matched:
        return instance_type
    added = dict(item for o in reversed(overlays) if o in matched for item in o.capacity)
    allocatable = {**instance_type.allocatable, **added}
    # The kubelet takes huge pages out of the allocatable memory.
    if huge := sum(
        max(amount - instance_type.allocatable.get(name, 0), 0)
        for name, amount in added.items()
        if name.startswith("hugepages-")
    ):
        allocatable[resources.MEMORY] = max(allocatable.get(resources.MEMORY, 0) - huge, 0)
    return replace(
        instance_type,
        offerings=tuple(offerings),
        capacity={**instance_type.capacity, **added},
        allocatable=allocatable,
    )


def _reprice(offering: Offering, matching: Iterable[Overlay]) -> Offering:
    for overlay in matching:
        if overlay.factor is None:
            continue
        if overlay.factor and not offering.price_usd_per_h:
            break  # An adjustment leaves an unknown price unknown.
        price = (offering.price_usd_per_h or 0.0) * overlay.factor + overlay.amount
        return replace(offering, price_usd_per_h=max(price, MIN_PRICE))  # Zero would be unknown.
    return offering
