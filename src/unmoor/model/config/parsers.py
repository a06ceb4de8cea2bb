"""Parsers for setting values.

Each takes the text and returns the value, or raises a ValueError that says what to use instead.
"""

import math
import re
from collections.abc import Callable

import msgspec

from unmoor.model import duration, names
from unmoor.model.spelling import fold, normalize_choice

ALL = "all"
"""Selects every choice of a list setting."""
AUTO = "auto"
OFF = "off"
"""Disables an optional limit."""
NEVER = "Never"
"""Disables a deadline, as in Karpenter's durations."""

_TRUE = frozenset({"1", "t", "true"})
_FALSE = frozenset({"0", "f", "false"})
_ABSOLUTE_URL = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*://[^\s/?#]+\S*")
_WHOLE_NUMBER = re.compile(r"[0-9]{1,9}")
_PERCENTAGE = re.compile(r"(100|[0-9]{1,2})%")
_DECIMAL_NUMBER = re.compile(r"[0-9]{1,9}(?:\.[0-9]{0,9})?|\.[0-9]{1,9}")


def parse_text(raw: str) -> str:
    return raw


def parse_names(raw: str) -> tuple[str, ...]:
    return tuple(raw.replace(",", " ").split())


def parse_bool(raw: str) -> bool:
    """Parse a boolean as Go's strconv.ParseBool does, but in any letter case."""
    if (word := raw.strip().lower()) in _TRUE | _FALSE:
        return word in _TRUE
    raise ValueError("use true or false")


def or_auto[T](parse: Callable[[str], T]) -> Callable[[str], T | None]:
    """Return a parser that also accepts ``auto``, as None."""

    def parse_or_auto(raw: str) -> T | None:
        try:
            return None if fold(raw) == AUTO else parse(raw)
        except ValueError as error:
            raise ValueError(f"{error}, or {AUTO}") from None

    return parse_or_auto


def duration_parser(min_s: float) -> Callable[[str], float]:

    def parse_duration(raw: str) -> float:
        try:
            seconds = duration.parse_lenient(raw)
        except duration.DurationError as error:
            is_month = error.hint == duration.MONTH_HINT
            remedy = error.hint if is_month else "use a duration, e.g. 1h30m or 300ms"
            raise ValueError(remedy) from None
        if seconds < min_s:
            raise ValueError(f"use at least {duration.format_duration(min_s)}")
        return seconds

    return parse_duration


def optional_duration_parser(min_s: float, none: str = OFF) -> Callable[[str], float | None]:
    parse_duration = duration_parser(min_s)

    def parse_optional(raw: str) -> float | None:
        try:
            return None if fold(raw) == fold(none) else parse_duration(raw)
        except ValueError as error:
            raise ValueError(f"{error}, or {none}") from None

    return parse_optional


def limit_parser(min_s: float) -> Callable[[str], float]:
    """Return a parser for a duration that also accepts ``Never``, as infinity."""
    parse_optional = optional_duration_parser(min_s, NEVER)

    def parse_limit(raw: str) -> float:
        return math.inf if (limit_s := parse_optional(raw)) is None else limit_s

    return parse_limit


def int_parser(minimum: int) -> Callable[[str], int]:

    def parse_int(raw: str) -> int:
        if not _WHOLE_NUMBER.fullmatch(raw.strip()) or int(raw) < minimum:
            raise ValueError(f"use an integer of at least {minimum}")
        return int(raw)

    return parse_int


def optional_int_parser(minimum: int) -> Callable[[str], int | None]:

    def parse_optional(raw: str) -> int | None:
        try:
            return None if fold(raw) == OFF else int_parser(minimum)(raw)
        except ValueError as error:
            raise ValueError(f"{error}, or {OFF}") from None

    return parse_optional


def parse_node_limit(raw: str) -> int | str | None:
    """Parse a number of nodes or a percentage, as in a NodePool's budget. ``0%`` becomes 0."""
    if percentage := _PERCENTAGE.fullmatch(raw.strip()):
        percent = int(percentage[1])
        return f"{percent}%" if percent else 0
    try:
        return optional_int_parser(0)(raw)
    except ValueError:
        raise ValueError(f"use a number of nodes, a percentage up to 100%, or {OFF}") from None


def parse_decimal(raw: str) -> float:
    if not _DECIMAL_NUMBER.fullmatch(raw.strip()):
        raise ValueError("use a non-negative decimal number, e.g. 0.075")
    return float(raw)


def parse_ratio(raw: str) -> float:
    """Parse a ratio from 0 to 1. A larger value is rejected, as it is probably a percentage."""
    if not _DECIMAL_NUMBER.fullmatch(raw.strip()) or float(raw) > 1:
        raise ValueError("use a ratio from 0 to 1, e.g. 0.3 for 30%")
    return float(raw)


def ratio_parser(maximum: float) -> Callable[[str], float]:

    def parse_bounded(raw: str) -> float:
        if not _DECIMAL_NUMBER.fullmatch(raw.strip()) or float(raw) > maximum:
            raise ValueError(f"use a ratio from 0 to {maximum:g}, e.g. 0.1 for 10%")
        return float(raw)

    return parse_bounded


def parse_factor(raw: str) -> float | None:
    if fold(raw) == OFF:
        return None
    if not _DECIMAL_NUMBER.fullmatch(raw.strip()) or float(raw) <= 0:
        raise ValueError(f"use a positive decimal number, e.g. 2, or {OFF}")
    return float(raw)


def choice_parser(allowed: tuple[str, ...]) -> Callable[[str], str]:

    def parse_choice(raw: str) -> str:
        if (choice := normalize_choice(allowed, raw)) not in allowed:
            raise ValueError(f"use {' or '.join(allowed)}")
        return choice

    return parse_choice


def choices_parser(allowed: tuple[str, ...]) -> Callable[[str], tuple[str, ...]]:
    """Return a parser for ALL or a comma-separated subset, in the order of ``allowed``."""

    def parse_choices(raw: str) -> tuple[str, ...]:
        chosen = {choice.strip().lower() for choice in raw.split(",")} - {""}
        if chosen == {ALL}:
            return allowed
        if not chosen <= set(allowed):
            options = f"{', '.join(allowed)}, or {ALL}, or leave it empty"
            raise ValueError(f"use a comma-separated list of {options}")
        return tuple(choice for choice in allowed if choice in chosen)

    return parse_choices


def parse_url(raw: str) -> str:
    if raw and not _ABSOLUTE_URL.fullmatch(raw):
        raise ValueError("use an absolute URL, e.g. https://example.org, or leave it empty")
    return raw


def parse_tags(raw: str) -> dict[str, str]:
    try:
        tags = msgspec.json.decode(raw, type=dict[str, str])
    except msgspec.MsgspecError:
        raise ValueError('use a JSON object of strings, e.g. {"team": "shop"}') from None
    for key in tags:
        if names.is_restricted_tag(key):
            raise ValueError(f"remove the tag {key}, which is reserved for identifying instances")
    return tags
