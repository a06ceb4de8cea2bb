"""Arithmetic on resource lists.

Amounts are integers: cpu in millicores, everything else in base units (bytes, pods, devices),
rounded up as in the API. They are clamped to :data:`MAX_AMOUNT`, so that an overflow in the
engine's 64-bit arrays cannot make a pod appear to fit. A request of ``MAX_AMOUNT`` fits
nowhere, since its real size is unknown.
"""

from collections.abc import Iterable, Mapping

from unmoor.model import quantity

type Resources = Mapping[str, int]
"""Amounts by resource name: cpu in milli-cores, the rest in whole units. Missing means 0."""
type Quantities = Mapping[str, str | float]
"""A ResourceList in API form: quantities by resource name."""

CPU = "cpu"
MEMORY = "memory"
EPHEMERAL_STORAGE = "ephemeral-storage"
PODS = "pods"

MAX_AMOUNT = 2**62 - 1
"""The largest absolute amount. The sum or difference of any two amounts still fits in 64 bits."""

MILLI_CORES = 1000
MAX_DISPLAY_DIGITS = 4
"""Byte amounts with more digits are rounded for display."""
_IN_BYTES = (MEMORY, EPHEMERAL_STORAGE, "storage")
_HUGE_PAGES = "hugepages-"


def parse_amount(name: str, value: str | float) -> int:
    """Return one amount in the unit of its resource. Raises QuantityError naming the value."""
    nano = quantity.parse(value)
    return _clamp_amount(quantity.to_milli(nano) if name == CPU else quantity.to_whole(nano))


def parse_resources(quantities: Quantities) -> dict[str, int]:
    """Return all amounts of a ResourceList. Raises QuantityError naming resource and value."""
    amounts = {}
    for name, value in quantities.items():
        try:
            amounts[name] = parse_amount(name, value)
        except quantity.QuantityError as error:
            raise quantity.QuantityError(value, f"resource {name}; {error.hint}") from error
    return amounts


def add(*parts: Resources) -> dict[str, int]:
    return total(parts)


def total(parts: Iterable[Resources]) -> dict[str, int]:
    """Return the sum of any number of parts, clamped only at the end."""
    return {name: _clamp_amount(amount) for name, amount in exact_total(parts).items()}


def exact_total(parts: Iterable[Resources]) -> dict[str, int]:
    """Return the unclamped sum, from which parts can be subtracted again."""
    amounts: dict[str, int] = {}
    for part in parts:
        for name, amount in part.items():
            amounts[name] = amounts.get(name, 0) + amount
    return amounts


def subtract(whole: Resources, part: Resources) -> dict[str, int]:
    """Return ``whole - part``, which is negative for an overcommitted node."""
    amounts = dict(whole)
    for name, amount in part.items():
        amounts[name] = amounts.get(name, 0) - amount
    return {name: _clamp_amount(amount) for name, amount in amounts.items()}


def clamp(amounts: Resources) -> Resources:
    """Clamp amounts to MAX_AMOUNT; return the same object if all are in range."""
    if max(map(abs, amounts.values()), default=0) <= MAX_AMOUNT:
        return amounts
    return {name: _clamp_amount(amount) for name, amount in amounts.items()}


def max_resources(*parts: Resources) -> dict[str, int]:
    amounts: dict[str, int] = {}
    for part in parts:
        for name, amount in part.items():
            amounts[name] = max(amounts.get(name, amount), amount)
    return amounts


def min_resources(*parts: Resources) -> dict[str, int]:
    """Return the lowest amount of each resource that all parts have."""
    if not parts:
        return {}
    common = [name for name in parts[0] if all(name in part for part in parts)]
    return {name: min(part[name] for part in parts) for name in common}


def shortfall(request: Resources, free: Resources) -> dict[str, int]:
    """Return the missing amount of each resource, {} if the request fits.

    A request of zero always fits. A negative free amount rejects every request, also for other
    resources, because the node is overcommitted.
    """
    short = {name: -amount for name, amount in free.items() if amount < 0}
    for name, amount in request.items():
        available = free.get(name, 0)
        if amount > 0 and (amount > available or amount >= MAX_AMOUNT):
            short[name] = max(amount - available, 1)
    return short


def fits(request: Resources, free: Resources) -> bool:
    return not shortfall(request, free)


def exceeds(used: Resources, limits: Resources) -> tuple[str, ...]:
    """Return the resources that are above their limit, sorted; no limit means unlimited."""
    return tuple(sorted(name for name, limit in limits.items() if used.get(name, 0) > limit))


def render(amounts: Resources) -> dict[str, str]:
    return {name: render_amount(name, amounts[name]) for name in sorted(amounts)}


def render_amount(name: str, amount: int) -> str:
    """Format one amount exactly: cores, bytes in Ki to Ei, otherwise a plain number."""
    if name == CPU:
        return str(amount // 1000) if amount % 1000 == 0 else f"{amount}m"
    if is_in_bytes(name):
        return quantity.format_binary(amount * quantity.NANO)
    return str(amount)


def humanize(name: str, amount: int, *, up: bool = False) -> str:
    """Format one amount for a message: ``382.97``, ``900m``, ``14.79Gi`` instead of 15155Mi.

    Byte amounts with more than MAX_DISPLAY_DIGITS digits are rounded. Round capacity down and usage
    or requests ``up``, so that nothing appears to fit when it does not.
    """
    exact = render_amount(name, amount)
    if name == CPU:
        cores, millis = divmod(amount, MILLI_CORES)
        return f"{cores}.{millis:03}".rstrip("0") if cores > 0 and millis else exact
    if amount < 0 or not is_in_bytes(name) or len(exact.rstrip("KMGTPEi")) <= MAX_DISPLAY_DIGITS:
        return exact
    return quantity.format_binary_rounded(amount, up=up)


def humanize_comparison(name: str, capacity: int, *amounts: int) -> list[str]:
    """Format a capacity, then the amounts that are compared with it, all in one unit."""
    values = (capacity, *amounts)
    texts = [humanize(name, value, up=index > 0) for index, value in enumerate(values)]
    units = {text.lstrip("0123456789.") for text in texts if text != "0"}
    if not is_in_bytes(name) or len(units) <= 1 or min(values) < 0:
        return texts
    return [
        quantity.format_binary_rounded(value, up=index > 0, like=max(values)) if value else "0"
        for index, value in enumerate(values)
    ]


def format_usage(name: str, used: int, capacity: int) -> str:
    """Format as ``memory 0.5Gi of 16Gi``."""
    capacity_text, used_text = humanize_comparison(name, capacity, used)
    return f"{name} {used_text} of {capacity_text}"


def is_in_bytes(name: str) -> bool:
    return name in _IN_BYTES or name.startswith(_HUGE_PAGES)


def _clamp_amount(amount: int) -> int:
    if abs(amount) <= MAX_AMOUNT:
        return amount
    return max(min(amount, MAX_AMOUNT), -MAX_AMOUNT)


def is_added_by_node(name: str) -> bool:
    """Check for a resource that comes from a device plugin or from the node's own configuration."""
    return "/" in name or name.startswith("hugepages-")
