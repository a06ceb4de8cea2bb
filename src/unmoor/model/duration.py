"""Parses and formats Go durations ("1h30m", "300ms")."""

import re

MAX_TEXT_CHARS = 128
"""Longer text is rejected, so that parsing cannot take long."""
MAX_DURATION_NS = 2**63 - 1
"""The longest Go duration, about 292 years."""

_NANOSECONDS = {
    "ns": 1,
    "us": 10**3,
    "\u00b5s": 10**3,  # the micro sign
    "\u03bcs": 10**3,  # the Greek letter mu, which looks the same
    "ms": 10**6,
    "s": 10**9,
    "m": 60 * 10**9,
    "h": 3600 * 10**9,
}
_NUMBER = r"(?:([0-9]+)(?:\.([0-9]*))?|\.([0-9]+))"
_PART = re.compile(rf"{_NUMBER}(ns|us|\u00b5s|\u03bcs|ms|s|m|h)")
_UNIT_WORDS = {
    word: nanoseconds
    for words, nanoseconds in (
        ("msec millisecond milliseconds", _NANOSECONDS["ms"]),
        ("sec secs second seconds", _NANOSECONDS["s"]),
        ("min mins minute minutes", _NANOSECONDS["m"]),
        ("hr hrs hour hours", _NANOSECONDS["h"]),
        ("d day days", 24 * _NANOSECONDS["h"]),
        ("w week weeks", 7 * 24 * _NANOSECONDS["h"]),
    )
    for word in words.split()
} | _NANOSECONDS
_LENIENT_PART = re.compile(
    rf"{_NUMBER}\s*({'|'.join(_UNIT_WORDS)})(?![a-z])\s*", re.IGNORECASE | re.ASCII
)
_MAYBE_MONTHS = re.compile(r"[+-]?[0-9.]+\s*M\s*($|[0-9.]+\s*[dDwW])")
MONTH_HINT = "use m for minutes, or 30d for a month, since M could mean either"
TOO_LONG_HINT = "it is longer than 292 years"
_MAX_DAYS_WITH_HOURS = 100
_LARGE_UNITS = (("h", 3600 * 10**9), ("m", 60 * 10**9))


class DurationError(ValueError):
    """An invalid duration. ``value`` is the input; ``hint`` describes the expected format."""

    def __init__(
        self, value: str, hint: str = "use numbers with units, e.g. 1h30m or 300ms"
    ) -> None:
        self.value, self.hint = value, hint
        super().__init__(f"{value!r} is not a duration: {hint}")


def parse(text: str) -> float:
    """Return the duration in seconds, which may be negative. Raises DurationError.

    Go syntax: one or more decimal numbers, each with a unit (ns, us, ms, s, m, h), in any order, or
    a plain "0". There is no unit for days.
    """
    return _parse_ns(text) / 10**9


def parse_lenient(text: str) -> float:
    """Like :func:`parse`, but also accept days, weeks, words and any case: 1d12h, 30 Min.

    It is for the values that only unmoor reads. A lone capital M is refused, since it may mean a
    month.
    """
    if _MAYBE_MONTHS.match(text.strip()):
        raise DurationError(text, MONTH_HINT)
    return _parse_ns(text.strip(), _LENIENT_PART) / 10**9


def _parse_ns(text: str, pattern: re.Pattern[str] = _PART) -> int:
    if len(text) > MAX_TEXT_CHARS:
        raise DurationError(text[:20] + "...", f"it is longer than {MAX_TEXT_CHARS} characters")
    sign = -1 if text.startswith("-") else 1
    unsigned = text[1:] if text[:1] in {"-", "+"} else text
    if unsigned == "0":
        return 0
    total, position = 0, 0
    while position < len(unsigned) or not unsigned:
        match = pattern.match(unsigned, position)
        if match is None:
            raise DurationError(text)
        whole, part, only_part, unit = match.groups()
        fraction = part or only_part or ""
        digits = int((whole or "") + fraction)
        total += digits * _UNIT_WORDS[unit.lower()] // 10 ** len(fraction)
        position = match.end()
    if total > MAX_DURATION_NS:
        raise DurationError(text, TOO_LONG_HINT)
    return sign * total


def format_duration(seconds: float) -> str:
    """Format seconds without zero parts, to the microsecond: 1h30m, 10s, 1.5s, 300ms, 0s."""
    remaining_ns = round(seconds * 10**6) * 10**3
    sign = "-" if remaining_ns < 0 else ""
    remaining_ns = abs(remaining_ns)
    if 0 < remaining_ns < _NANOSECONDS["s"]:
        return f"{sign}{_format_decimal(remaining_ns, _NANOSECONDS['ms'])}ms"
    text = ""
    for unit, nanoseconds in _LARGE_UNITS:
        count, remaining_ns = divmod(remaining_ns, nanoseconds)
        if count:
            text += f"{count}{unit}"
    if remaining_ns or not text:
        text += f"{_format_decimal(remaining_ns, _NANOSECONDS['s'])}s"
    return sign + text


def format_hours(hours: float) -> str:
    """Format hours to the minute: 1h30m."""
    return format_duration(round(hours * 60) * 60)


def format_rounded(seconds: float) -> str:
    """Format seconds for a reader, with at most two units: 45s, 1h30m, 87d14h, 400d."""
    if not seconds // 60:
        return format_duration(round(seconds))
    days, hours = divmod(round(seconds / 3600), 24)
    if days <= 1:
        return format_hours(seconds / 3600)
    return f"{days:,}d" + (f"{hours}h" if hours > 0 and days < _MAX_DAYS_WITH_HOURS else "")


def format_go(seconds: float) -> str:
    """Format seconds as Go does, to match the kubelet's messages: 1h0m0s, 1m0s, 1ms, 0s."""
    remaining_ns = abs(round(seconds * 10**9))
    sign = "-" if seconds < 0 else ""
    if 0 < remaining_ns < _NANOSECONDS["s"]:
        unit = next(unit for unit in ("ms", "\u00b5s", "ns") if remaining_ns >= _NANOSECONDS[unit])
        return f"{sign}{_format_decimal(remaining_ns, _NANOSECONDS[unit])}{unit}"
    text = ""
    for unit, nanoseconds in _LARGE_UNITS:
        count, remaining_ns = divmod(remaining_ns, nanoseconds)
        if count or text:
            text += f"{count}{unit}"
    return f"{sign}{text}{_format_decimal(remaining_ns, _NANOSECONDS['s'])}s"


def _format_decimal(amount: int, unit: int) -> str:
    """``amount / unit`` in decimal, without trailing zeros; ``unit`` is a power of ten."""
    whole, part = divmod(amount, unit)
    digits = str(part + unit)[1:].rstrip("0")
    return f"{whole}.{digits}" if digits else str(whole)
