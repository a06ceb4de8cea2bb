"""The NodeOverlay type, which changes the prices and extended resources of instance types."""

import re

import msgspec
from msgspec import field

from unmoor.model import resources
from unmoor.model.core.meta import Condition, Object, Struct, find_condition
from unmoor.model.karpenter.node_claim import READY
from unmoor.model.quantity import QuantityError
from unmoor.model.requirement import (
    NodeSelectorRequirement,
    Requirement,
    RequirementError,
    Requirements,
)
from unmoor.model.validation import truncate_text

_AMOUNT = r"[0-9]{1,9}(\.[0-9]{1,30})?"
_STANDARD_RESOURCES = (resources.CPU, resources.MEMORY, resources.EPHEMERAL_STORAGE, resources.PODS)


class NodeOverlaySpec(Struct):
    """Prices are per hour. ``price_adjustment`` is signed: an amount, or a percentage."""

    requirements: tuple[NodeSelectorRequirement, ...] = ()
    price: str | None = None
    price_adjustment: str | None = None
    capacity: dict[str, str | int | float] = field(default_factory=dict)
    weight: int = 0


class NodeOverlayStatus(Struct):
    """Karpenter sets Ready to False if the overlay is invalid or conflicts with another."""

    conditions: tuple[Condition, ...] = ()


class NodeOverlay(Object):
    """A NodeOverlay of ``karpenter.sh/v1alpha1``."""

    spec: NodeOverlaySpec = NodeOverlaySpec()
    status: NodeOverlayStatus = NodeOverlayStatus()
    unknown_fields: tuple[str, ...] = ()


class Overlay(msgspec.Struct, frozen=True):
    """A parsed overlay. If ``factor`` is set, a price becomes ``price * factor + amount``."""

    requirements: tuple[Requirement, ...]
    capacity: tuple[tuple[str, int], ...] = ()
    factor: float | None = None
    amount: float = 0.0


def parse_overlay(overlay: NodeOverlay) -> Overlay | str:
    """Return the parsed overlay, or why it cannot be applied."""
    spec, ready = overlay.spec, find_condition(overlay.status.conditions, READY)
    if ready is not None and ready.status == "False":
        return f"it is not ready ({truncate_text(ready.reason)}); see its conditions"
    try:
        requirements = tuple(Requirements.from_api(spec.requirements))
    except RequirementError as error:
        return f"spec.requirements: {error}"
    try:
        capacity = tuple(sorted(resources.parse_resources(spec.capacity).items()))
    except QuantityError as error:
        return f"spec.capacity: {error}"
    for name in filter(spec.capacity.__contains__, _STANDARD_RESOURCES):
        return f"spec.capacity has {name}; list only extended resources"
    price = _parse_price(spec)
    return price if isinstance(price, str) else Overlay(requirements, capacity, *price)


def _parse_price(spec: NodeOverlaySpec) -> tuple[float | None, float] | str:
    """Return the factor and the amount, or what is wrong with the price fields."""
    price, change = spec.price, spec.price_adjustment
    if price is not None:
        if change is not None:
            return "it has both spec.price and spec.priceAdjustment; remove one"
        if not re.fullmatch(_AMOUNT, price):
            return f"spec.price is {truncate_text(price)!r}; use an amount such as 0.25"
        return 0.0, float(price)
    if change is None:
        return None, 0.0
    if not re.fullmatch(f"[+-]{_AMOUNT}%?", change):
        return f"spec.priceAdjustment is {truncate_text(change)!r}; use a form like -10% or +0.05"
    return (1 + float(change[:-1]) / 100, 0.0) if change.endswith("%") else (1.0, float(change))
