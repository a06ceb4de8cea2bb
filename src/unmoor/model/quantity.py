"""Parses and formats Kubernetes quantities (resource.Quantity) exactly.

A quantity is an integer number of nano units ("1500m" is 1_500_000_000), so there is no
floating-point error. As in the API, finer values are rounded away from zero, and values above
2^63-1 whole units are capped.
"""

import re
from functools import lru_cache

NANO = 10**9
"""Nano units in one whole unit."""
MILLI = 10**6
"""Nano units in one thousandth of a unit."""

MAX_QUANTITY = (2**63 - 1) * NANO
"""The largest quantity, in nano units; larger ones are capped."""
MAX_TEXT_CHARS = 256
"""Longer text is rejected, so that parsing cannot take long."""
MAX_CACHE_ENTRIES = 8192
"""The size of the parse cache. A cluster typically uses a few hundred distinct quantities."""

_DECIMAL = {"n": -9, "u": -6, "m": -3, "": 0, "k": 3, "M": 6, "G": 9, "T": 12, "P": 15, "E": 18}
_BINARY = {"Ki": 10, "Mi": 20, "Gi": 30, "Ti": 40, "Pi": 50, "Ei": 60}
_SYNTAX = re.compile(
    r"(?P<sign>[+-]?)"
    r"(?:(?P<whole>[0-9]+)(?:\.(?P<part>[0-9]*))?|\.(?P<only_part>[0-9]+))"
    r"(?:[eE](?P<exponent>[+-]?[0-9]+)|(?P<suffix>[KMGTPE]i|[numkMGTPE]?))"
)
_MAX_EXPONENT = 2 * MAX_TEXT_CHARS
"""Exponents are clamped to this. Larger ones would give the same capped or smallest quantity."""

_HINT = (
    "use a number with an optional suffix (n, u, m, k, M, G, T, P, E or Ki to Ei), e.g. 500m or 2Gi"
)


class QuantityError(ValueError):
    """An invalid quantity. ``value`` is the input; ``hint`` describes the expected format."""

    def __init__(self, value: object, hint: str = _HINT) -> None:
        self.value = str(value)
        self.hint = hint
        super().__init__(f"{self.value!r} is not a quantity: {hint}")


def parse(value: str | float) -> int:
    """Return the quantity in nano units, exactly. Raises QuantityError naming the value.

    Bare JSON numbers are accepted, as in the API.
    """
    if isinstance(value, str):
        return _parse(value)
    if isinstance(value, bool):
        raise QuantityError(value)
    if isinstance(value, int):
        return _clamp(value * NANO)
    return _parse(repr(value))


@lru_cache(maxsize=MAX_CACHE_ENTRIES)
def _parse(text: str) -> int:
    if len(text) > MAX_TEXT_CHARS:
        raise QuantityError(text[:20] + "...", f"it is longer than {MAX_TEXT_CHARS} characters")
    match = _SYNTAX.fullmatch(text.strip(" "))
    if match is None:
        raise QuantityError(text)
    part = match["part"] or match["only_part"] or ""
    digits = int((match["whole"] or "") + part)
    exp10, exp2 = -len(part) + 9, 0
    if match["exponent"]:
        exp10 += _parse_exponent(match["exponent"])
    elif match["suffix"] in _BINARY:
        exp2 = _BINARY[match["suffix"]]
    else:
        exp10 += _DECIMAL[match["suffix"]]
    amount = _scale(digits << exp2, exp10)
    return _clamp(-amount if match["sign"] == "-" else amount)


def _parse_exponent(text: str) -> int:
    return max(min(int(text), _MAX_EXPONENT), -_MAX_EXPONENT)


def _scale(digits: int, exp10: int) -> int:
    """Return ``digits * 10**exp10``, rounded up; ``digits`` is not negative."""
    if exp10 >= 0:
        factor: int = 10**exp10
        return digits * factor
    return _divide_up(digits, 10**-exp10)


def _divide_up(amount: int, unit: int) -> int:
    """``amount / unit``, rounded away from zero."""
    return -(-amount // unit) if amount >= 0 else amount // unit


def _clamp(nano: int) -> int:
    return max(min(nano, MAX_QUANTITY), -MAX_QUANTITY)


def to_milli(nano: int) -> int:
    """Convert nano units to thousandths, rounded away from zero as the API does for cpu."""
    return _divide_up(nano, MILLI)


def to_whole(nano: int) -> int:
    """Convert nano units to whole units, rounded away from zero as the API does for memory."""
    return _divide_up(nano, NANO)


def is_quantity(value: str | float) -> bool:
    try:
        parse(value)
    except QuantityError:
        return False
    return True


def format_decimal(nano: int) -> str:
    """Print nano units with the largest decimal suffix that leaves no fraction: 1500m, 2, 3k."""
    if nano == 0:
        return "0"
    # The nano suffix always matches.
    suffix, unit = next(
        (suffix, 10 ** (exp10 + 9))
        for suffix, exp10 in reversed(_DECIMAL.items())
        if nano % 10 ** (exp10 + 9) == 0
    )
    return f"{nano // unit}{suffix}"


def format_binary(nano: int) -> str:
    """Print nano units with the largest of Ki to Ei that leaves no fraction: 1536Mi, 2Gi, 1000.

    A quantity below one unit, or one that is not whole, is printed in decimal.
    """
    if nano == 0 or nano % NANO:
        return format_decimal(nano)
    units = nano // NANO
    for suffix, exp2 in reversed(_BINARY.items()):
        if units % (1 << exp2) == 0:
            return f"{units >> exp2}{suffix}"
    return str(units)


def format_binary_rounded(units: int, *, up: bool = False, like: int = 0) -> str:
    """Format whole units with the largest binary suffix that leaves at least 1.

    Two decimals are kept, rounded down or ``up``. The suffix is that of ``like``, if given.
    """
    suffix, exp2 = next(
        ((suffix, exp2) for suffix, exp2 in reversed(_BINARY.items()) if (like or units) >> exp2),
        ("", 0),
    )
    hundredths = units * 100
    rounded = -(-hundredths >> exp2) if up else hundredths >> exp2
    whole_part, part = divmod(rounded, 100)
    decimals = f".{part:02}".rstrip("0").rstrip(".")
    return f"{whole_part}{decimals}{suffix}"
