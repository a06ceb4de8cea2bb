"""Cloud provider types: instances, instance types, offerings and launch requests.

These are not API objects. ``provider_id`` is a Node's ``spec.providerID``: ``scheme://...``.
"""

from collections.abc import Container, Mapping
from datetime import datetime
from enum import StrEnum

import msgspec

from unmoor.model import resources
from unmoor.model.cloudprovider.ec2_capacity import DataSheet
from unmoor.model.config.settings import AWSSettings
from unmoor.model.core.taint import Taint
from unmoor.model.karpenter.launch_config import LaunchConfig
from unmoor.model.karpenter.node_overlay import Overlay
from unmoor.model.names import INSTANCE_TYPE, SPOT, ZONE, get_capacity_type
from unmoor.model.resources import Resources

MIN_PRICE, MAX_PRICE = 1e-9, 1e9
"""USD per hour. Every valid price book stays in this range, including its adjustment."""


class InstanceState(StrEnum):
    """The provider-neutral state of an instance."""

    PENDING = "pending"
    RUNNING = "running"
    STOPPING = "stopping"
    """The instance may still write to its volumes."""
    STOPPED = "stopped"
    """Powered off, but not gone: it may be started again (PENDING), or terminated."""
    SHUTTING_DOWN = "shutting-down"
    TERMINATED = "terminated"

    @property
    def is_terminating(self) -> bool:
        """Termination has begun or finished, so garbage collection skips it."""
        return self in {self.SHUTTING_DOWN, self.TERMINATED}

    @property
    def is_powered_off(self) -> bool:
        return self in {self.STOPPED, self.TERMINATED}


class CloudInstance(msgspec.Struct, frozen=True, kw_only=True):
    """A cloud instance. ``token`` identifies its launch attempt, ``cluster`` its owner.

    ``image``, ``subnet`` and ``security_groups`` are IDs, empty if the cloud does not report them.
    ``price_book`` names the source of ``price_usd_per_h``.
    """

    provider_id: str
    state: InstanceState
    instance_type: str
    zone: str
    capacity_type: str
    cluster: str
    token: str = ""
    node_claim: str = msgspec.field(default="", name="machine")
    image: str = ""
    subnet: str = ""
    security_groups: tuple[str, ...] = ()
    launched_at: datetime | None = None
    labels: dict[str, str] = {}
    capacity: dict[str, int] = {}
    allocatable: dict[str, int] = {}
    price_usd_per_h: float | None = None
    price_book: str = ""
    unavailable_offerings: tuple[OfferingName, ...] = ()
    """In a launch result: the offerings that had no capacity before the launch succeeded."""
    state_reason: str = ""
    """The cloud's explanation of why the instance stopped or terminated."""

    def __post_init__(self) -> None:
        _drop_invalid_price(self)


class OfferingName(msgspec.Struct, frozen=True):
    """Identifies an offering: instance type, zone and capacity type."""

    instance_type: str
    zone: str
    capacity_type: str

    def __str__(self) -> str:
        return f"{self.instance_type} {self.zone} {self.capacity_type}"


class Offering(msgspec.Struct, frozen=True, kw_only=True):
    """An instance type in one zone at one capacity type.

    A ``price_usd_per_h`` of None is unknown, never free. Negative, out-of-range and NaN prices
    become None.
    """

    zone: str
    capacity_type: str
    price_usd_per_h: float | None = None
    is_available: bool = True
    zone_id: str = ""
    """The account-independent name of the zone, "" when it is unknown."""
    size: int = 0
    """How many instances a capacity reservation is known to hold, or 0 for other capacity types."""
    is_estimate: bool = False
    """Whether the price is a guess: an assumed share of the on-demand price."""

    def __post_init__(self) -> None:
        _drop_invalid_price(self)


def _drop_invalid_price(priced: CloudInstance | Offering) -> None:
    price = priced.price_usd_per_h
    if price is not None and not (price == 0 or MIN_PRICE <= price <= MAX_PRICE):
        msgspec.structs.force_setattr(priced, "price_usd_per_h", None)


class InstanceType(msgspec.Struct, frozen=True, kw_only=True):
    """An instance type. ``capacity`` has cpu in millicores, all else in whole units.

    Amounts are clamped to MAX_AMOUNT. ``price_book`` names the source of its prices,
    ``spot_price_book`` that of its spot prices if it differs.
    """

    name: str
    arch: str
    capacity: Resources
    allocatable: Resources
    offerings: tuple[Offering, ...] = ()
    labels: dict[str, str] = {}
    price_book: str = ""
    spot_price_book: str = ""
    data_sheet: DataSheet | None = None
    """The hardware specification, from which capacity is computed for each node class.

    If it is None, ``capacity`` and ``allocatable`` are fixed.
    """

    def __post_init__(self) -> None:
        for field in ("capacity", "allocatable"):
            reported = getattr(self, field)
            if (clamped := resources.clamp(reported)) is not reported:
                msgspec.structs.force_setattr(self, field, clamped)

    def price_book_for(self, capacity_type: str) -> str:
        """Return the name of the price book for this capacity type."""
        return (capacity_type == SPOT and self.spot_price_book) or self.price_book

    def without(self, names: Container[str]) -> InstanceType:
        """Return this type with the named offerings marked as unavailable.

        ``names`` holds ``str(OfferingName)`` values. If none matches, ``self`` is returned.
        """
        matches = [
            str(OfferingName(self.name, o.zone, o.capacity_type)) in names for o in self.offerings
        ]
        if not any(matches):
            return self
        offerings = tuple(
            msgspec.structs.replace(offering, is_available=False) if is_match else offering
            for offering, is_match in zip(self.offerings, matches, strict=True)
        )
        return msgspec.structs.replace(self, offerings=offerings)


def price_for_labels(types: Mapping[str, InstanceType], labels: Mapping[str, str]) -> float | None:
    """Return the hourly price of the offering that these labels name, available or not."""
    offering = _find_offering(types, labels)
    return None if offering is None else offering.price_usd_per_h


def has_estimated_price(types: Mapping[str, InstanceType], labels: Mapping[str, str]) -> bool:
    offering = _find_offering(types, labels)
    return offering is not None and offering.is_estimate


def _find_offering(types: Mapping[str, InstanceType], labels: Mapping[str, str]) -> Offering | None:
    instance_type = types.get(labels.get(INSTANCE_TYPE, ""))
    key = (labels.get(ZONE), get_capacity_type(labels))
    if instance_type is not None:
        for offering in instance_type.offerings:
            if (offering.zone, offering.capacity_type) == key:
                return offering
    return None


class LaunchRequest(msgspec.Struct, frozen=True, kw_only=True):
    """What to launch. Requests with the same ``token`` always return the same instance."""

    token: str
    cluster: str
    node_claim: str = msgspec.field(name="machine")
    requirements: tuple[tuple[str, str, tuple[str, ...]], ...] = ()
    """(key, operator, values), as in a node selector term."""
    requests: Resources = {}
    labels: dict[str, str] = {}
    tags: dict[str, str] = {}
    avoid: tuple[OfferingName, ...] = ()
    """Offerings to use only as a last resort."""
    node_class: LaunchConfig = LaunchConfig()
    settings: AWSSettings = AWSSettings()
    """The settings that the node was planned with."""
    taints: tuple[Taint, ...] = ()
    """Taints and startup taints that the node registers with."""
    overlays: tuple[Overlay, ...] = ()
    """The NodeOverlays that the node was planned with."""
