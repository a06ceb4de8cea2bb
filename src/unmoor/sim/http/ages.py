"""Table columns, age formatting, and printers for most built-in kinds.

Printers must tolerate any missing field. Pods and workloads have their own modules.
"""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import Any

UNKNOWN = "<unknown>"
INVALID = "<invalid>"
_MINUTE, _HOUR, _DAY, _YEAR = 60, 3600, 86_400, 365 * 86_400

_DURATION_FORMATS: tuple[tuple[int, int, str, int, str], ...] = (
    # Upper bound in seconds, major unit and suffix, minor unit and suffix.
    (2 * _MINUTE, 1, "s", 0, ""),
    (10 * _MINUTE, _MINUTE, "m", 1, "s"),
    (3 * _HOUR, _MINUTE, "m", 0, ""),
    (8 * _HOUR, _HOUR, "h", _MINUTE, "m"),
    (2 * _DAY, _HOUR, "h", 0, ""),
    (8 * _DAY, _DAY, "d", _HOUR, "h"),
    (2 * _YEAR, _DAY, "d", 0, ""),
    (8 * _YEAR, _YEAR, "y", _DAY, "d"),
)


def format_duration(elapsed: timedelta) -> str:
    """Format a duration with at most two units, like kubectl: ``5m12s``, ``3d``."""
    seconds = int(elapsed.total_seconds())
    if seconds < 0:
        return INVALID if seconds < -1 else "0s"
    for limit_s, unit, suffix, minor_unit, minor_suffix in _DURATION_FORMATS:
        if seconds < limit_s:
            text = f"{seconds // unit}{suffix}"
            remainder = seconds % unit // minor_unit if minor_unit else 0
            return f"{text}{remainder}{minor_suffix}" if remainder else text
    return f"{seconds // _YEAR}y"


def parse_time(text: Any) -> datetime | None:
    """Parse an API timestamp, or return None."""
    if not isinstance(text, str) or not text:
        return None
    try:
        parsed = datetime.fromisoformat(text)
    except ValueError:
        return None
    return parsed if parsed.tzinfo is not None else None


def format_since(text: Any, now: datetime) -> str:
    """Format the time elapsed since a timestamp."""
    timestamp = parse_time(text)
    return UNKNOWN if timestamp is None else format_duration(now - timestamp)


def format_age(obj: dict[str, Any], now: datetime) -> str:
    """Format the age of an object."""
    return format_since(obj["metadata"].get("creationTimestamp"), now)
