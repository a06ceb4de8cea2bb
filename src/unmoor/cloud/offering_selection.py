"""Selects the offering to launch: the cheapest available one that satisfies the request.

The choice is deterministic: ties are broken by type, zone and capacity type. An offering with an
unknown price is chosen only if no priced one matches.
"""

from collections.abc import Callable, Iterable, Iterator
from fnmatch import fnmatchcase

import msgspec

from unmoor.engine.scheduling.instance_selection import OfferingChoice
from unmoor.engine.scheduling.nodes import OFFERING_KEYS, offering_filter, offering_values
from unmoor.model import names, resources
from unmoor.model.cloudprovider.overlays import apply_overlays
from unmoor.model.cloudprovider.types import InstanceType, LaunchRequest, Offering, OfferingName
from unmoor.model.formatting import format_names
from unmoor.model.requirement import IN, Requirement, RequirementError, Requirements

UNAVAILABLE_FIELDS = 3
"""The fields of a pattern: ``type zone capacity-type``."""


class UnavailablePattern(msgspec.Struct, frozen=True):
    """A pattern that matches offerings without capacity, such as ``m5.* us-east-1a spot``."""

    instance_type: str = "*"
    zone: str = "*"
    capacity_type: str = "*"

    def matches(self, instance_type: str, offering: Offering) -> bool:
        return (
            fnmatchcase(instance_type, self.instance_type)
            and fnmatchcase(offering.zone, self.zone)
            and fnmatchcase(offering.capacity_type, self.capacity_type)
        )


def parse_unavailable(text: str) -> tuple[UnavailablePattern, ...]:
    """Parse one pattern per line; ``#`` starts a comment. Missing fields mean ``*``."""
    patterns = []
    for line in text.splitlines():
        fields = line.partition("#")[0].split()[:UNAVAILABLE_FIELDS]
        if fields:
            patterns.append(UnavailablePattern(*fields))
    return tuple(patterns)


class NoMatchingOffering(msgspec.Struct, frozen=True):
    """No offering satisfies the request, regardless of availability."""

    message: str


class NoAvailableOffering(msgspec.Struct, frozen=True):
    """Offerings satisfy the request, but none has capacity."""

    matching: tuple[OfferingChoice, ...]

    @property
    def offerings(self) -> tuple[OfferingName, ...]:
        return tuple(choice.name for choice in self.matching)

    @property
    def message(self) -> str:
        return f"no capacity for {format_names(sorted(map(str, self.offerings)))}"


def choose_offering(
    types: Iterable[InstanceType],
    request: LaunchRequest,
    unavailable: Iterable[UnavailablePattern] = (),
    zone_order: Callable[[str], str] = str,
) -> OfferingChoice | NoMatchingOffering | NoAvailableOffering:
    """Return the cheapest offering that satisfies ``request``, or the reason there is none.

    Bare metal, GPU and accelerator types rank after all others, and offerings that the request
    avoids rank last. ``zone_order`` is the sort key of zones in which a type has the same price.
    Raises RequirementError for an invalid requirement.
    """
    patterns = tuple(unavailable)
    avoided = frozenset(request.avoid)

    def rank(choice: OfferingChoice) -> tuple[object, ...]:
        *by_price, zone, capacity_type = choice.launch_order
        return (choice.name in avoided, by_price, zone_order(zone), capacity_type)

    ranked = sorted(find_matching_offerings(types, request), key=rank)
    if not ranked:
        requests = resources.render(request.requests)
        return NoMatchingOffering(
            f"no instance type satisfies {_parse_requirements(request)} with {requests}"
        )
    for choice in ranked:
        is_unavailable = any(p.matches(choice.type.name, choice.offering) for p in patterns)
        if choice.offering.is_available and not is_unavailable:
            return choice
    return NoAvailableOffering(tuple(ranked))


def build_labels(
    instance_type: InstanceType, *, zone: str, capacity_type: str, extra: dict[str, str]
) -> dict[str, str]:
    """Return a new node's labels; those of the type and offering override ``extra``."""
    offerings = instance_type.offerings
    zone_id = next((offering.zone_id for offering in offerings if offering.zone == zone), "")
    return {
        **extra,
        **instance_type.labels,
        **({names.ZONE_ID: zone_id} if zone_id else {}),
        names.ZONE: zone,
        names.CAPACITY_TYPE: capacity_type,
    }


def with_tenancy_label(request: LaunchRequest) -> LaunchRequest:
    """Label a request with the tenancy that it requires, preferring shared hardware."""
    key = names.INSTANCE_TENANCY
    if key in request.labels or all(term[0] != key for term in request.requirements):
        return request
    try:
        required = _parse_requirements(request).get(key)
    except RequirementError:
        return request  # The selection of an offering reports the error.
    tenancy = next(filter(required.allows, names.TENANCIES), None)
    labels = request.labels | ({key: tenancy} if tenancy else {})
    return msgspec.structs.replace(request, labels=labels)


def filter_requested_types(
    types: Iterable[InstanceType], request: LaunchRequest
) -> tuple[InstanceType, ...]:
    """Return the types that the request lists by name, or all of them if it lists none."""
    key = (names.INSTANCE_TYPE, IN)
    lists = [set(term[2]) for term in request.requirements if term[:2] == key]
    return tuple(it for it in types if all(it.name in listed for listed in lists))


def find_matching_offerings(
    types: Iterable[InstanceType], request: LaunchRequest
) -> Iterator[OfferingChoice]:
    """Yield the offerings that meet a request, available or not. Raises RequirementError."""
    requirements = _parse_requirements(request)
    type_requirements = Requirements.all_of(
        term for term in requirements if term.key not in OFFERING_KEYS
    )
    allows = offering_filter(requirements)
    name_req = requirements.get(names.INSTANCE_TYPE)
    for instance_type in apply_overlays(types, request.overlays):
        name = instance_type.labels.get(names.INSTANCE_TYPE)
        if name is not None and not name_req.allows(name):
            continue
        if not resources.fits(request.requests, instance_type.allocatable):
            continue
        if not type_requirements.allows({**request.labels, **instance_type.labels}):
            continue
        for offering in instance_type.offerings:
            if allows(*offering_values(offering)):
                yield OfferingChoice(instance_type, offering)


def _parse_requirements(request: LaunchRequest) -> Requirements:
    return Requirements.all_of(
        Requirement.parse(key, operator, values) for key, operator, values in request.requirements
    )
