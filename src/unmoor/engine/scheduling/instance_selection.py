"""Selects and orders the instance types of a new NodeClaim, cheapest first.

A type is priced by its cheapest allowed, available offering. Types with an unknown price come last,
smallest first.
"""

from collections.abc import Iterable
from math import inf

import msgspec

from unmoor.engine.scheduling.nodes import available_offerings, filter_instance_types
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceType, Offering, OfferingName
from unmoor.model.requirement import Requirements
from unmoor.model.resources import CPU, MEMORY, Resources

MAX_INSTANCE_TYPES = 60
"""The most instance types in one launch request."""
NO_REQUESTS: Resources = frozendict()
type Size = tuple[int, int]
NO_SIZE: Size = (0, 0)
METAL = "metal"
"""The size prefix of bare metal types."""


class OfferingChoice(msgspec.Struct, frozen=True):
    """An instance type and one of its offerings."""

    type: InstanceType
    offering: Offering

    @property
    def name(self) -> OfferingName:
        return OfferingName(self.type.name, self.offering.zone, self.offering.capacity_type)

    @property
    def price_book(self) -> str:
        """The name of the price source."""
        return self.type.price_book_for(self.offering.capacity_type)

    @property
    def sort_key(self) -> tuple[float, Size, str, str, str]:
        """Cheapest first; unknown prices last, smallest first; ties by name."""
        price = self.offering.price_usd_per_h
        size = NO_SIZE if price is not None else get_size(self.type)
        location = (self.offering.zone, self.offering.capacity_type)
        return (inf if price is None else price, size, self.type.name, *location)

    @property
    def launch_order(self) -> tuple[bool, float, Size, str, str, str]:
        """The order in which a cloud tries offerings: ``sort_key``, with metal and accelerators
        last.
        """
        return (is_exotic(self.type), *self.sort_key)

    def node_labels(self, hostname: str) -> dict[str, str]:
        """Return the labels that a node of this name gets from its type and offering."""
        return {
            **self.type.labels,
            names.INSTANCE_TYPE: self.type.name,
            names.ZONE: self.offering.zone,
            names.CAPACITY_TYPE: self.offering.capacity_type,
            names.HOSTNAME: hostname,
            **({names.ZONE_ID: self.offering.zone_id} if self.offering.zone_id else {}),
        }


def cheapest_first(
    types: Iterable[InstanceType],
    requirements: Requirements,
    requests: Resources = NO_REQUESTS,
    limit: int | None = MAX_INSTANCE_TYPES,
) -> tuple[OfferingChoice, ...]:
    """Return the types to request for a NodeClaim, each with its cheapest allowed offering.

    All fit ``requests`` (cpu in millicores, the rest in whole units). Bare metal, GPU and
    accelerator types are dropped if any other remains. At most ``limit`` are returned.
    """
    remaining = filter_instance_types(types, requirements, requests)
    remaining = tuple(it for it in remaining if not is_exotic(it)) or remaining
    ranked = [cheapest_offering(instance_type, requirements) for instance_type in remaining]
    return tuple(sorted(ranked, key=_sort_key)[:limit])


def cheapest_offering(instance_type: InstanceType, requirements: Requirements) -> OfferingChoice:
    """Return the type's cheapest allowed, available offering, which must exist."""
    return min(
        (
            OfferingChoice(instance_type, o)
            for o in available_offerings(instance_type, requirements)
        ),
        key=_sort_key,
    )


def predict_launch(types: Iterable[InstanceType], requirements: Requirements) -> OfferingChoice:
    """Return the offering that a cloud would launch. Raises ValueError if there is none."""
    offered = (
        OfferingChoice(instance_type, offering)
        for instance_type in types
        for offering in available_offerings(instance_type, requirements)
    )
    return min(offered, key=lambda choice: choice.launch_order)


def is_exotic(instance_type: InstanceType) -> bool:
    """Check for bare metal, GPUs or accelerators, which are kept for pods that need them."""
    size = instance_type.labels.get(names.INSTANCE_SIZE) or instance_type.name.partition(".")[2]
    has_devices = any(instance_type.capacity.get(name) for name in names.DEVICE_RESOURCES)
    return has_devices or size.startswith(METAL)


def get_size(instance_type: InstanceType) -> Size:
    """Return the type's (cpu, memory) capacity, for sorting."""
    return (instance_type.capacity.get(CPU, 0), instance_type.capacity.get(MEMORY, 0))


def _sort_key(choice: OfferingChoice) -> tuple[float, Size, str, str, str]:
    return choice.sort_key
