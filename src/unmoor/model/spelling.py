"""Converts the usual spellings of a value that users write for unmoor to the standard one.

Text that is not recognized is returned unchanged, so that its error quotes it as written. Fields
that Kubernetes or Karpenter read never pass through here, since both must see the same value.
"""

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from difflib import get_close_matches
from functools import cache
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError, available_timezones

from unmoor.model import duration, names

DAY_NAMES = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
MIN_SIMILARITY = 0.8

_DAYS = {day[:end]: index for index, day in enumerate(DAY_NAMES) for end in range(3, len(day) + 1)}
_DAY_RANGES = {"weekday": "mon-fri", "weekend": "sat-sun", "daily": "mon-sun", "*": "mon-sun"}
_RANGE_SEPARATOR = re.compile(r"-|\u2013|\.\.| to ")
_WITH_SECONDS = re.compile(r"([0-9]{1,2}:[0-9]{2}):00")
_SEPARATORS = re.compile(r"[\s_.-]+")
_ZONE = re.compile(r"[A-Z][A-Za-z0-9_+-]{0,30}(/[A-Za-z0-9_+-]{1,30}){0,2}")
"""This also excludes the files that depend on the host, such as ``localtime``."""


def fold(text: str) -> str:
    """Drop what never tells two words apart: letter case, spaces and separators."""
    return _SEPARATORS.sub("", text).lower()


def normalize_choice(choices: Iterable[str], text: str) -> str:
    folded = fold(text)
    return next((choice for choice in choices if fold(choice) == folded), text)


def suggest(text: str, choices: Mapping[str, str]) -> str:
    """Return the value of the key of ``choices`` that the text is probably meant to be, or ""."""
    folded = {fold(key): value for key, value in choices.items()}
    matches = get_close_matches(fold(text[: names.MAX_COMPARED_CHARS]), folded, 1, MIN_SIMILARITY)
    return folded[matches[0]] if matches else ""


def get_word(annotations: Mapping[str, str], key: str, default: str = "") -> str:
    """Return an annotation whose values are lower-case words, such as "true"."""
    return annotations.get(key, default).strip().lower()


def normalize_duration(text: str) -> str:
    """Return a duration in Go's syntax."""
    with suppress(duration.DurationError):
        duration.parse(text)
        return text
    with suppress(duration.DurationError):
        return duration.format_duration(duration.parse_lenient(text))
    return text


def normalize_time(text: str) -> str:
    """Return a time of day as hours and minutes."""
    match = _WITH_SECONDS.fullmatch("24:00:00" if text == "23:59:59" else text)
    return match[1] if match else text


def normalize_days(text: str) -> str:
    """Return a day or a range, which may wrap around the week, as comma-separated DAY_NAMES."""
    word = text.lower()
    ends = _RANGE_SEPARATOR.split(_DAY_RANGES.get(word.removesuffix("s"), word), maxsplit=1)
    first, last = _DAYS.get(ends[0].strip()), _DAYS.get(ends[-1].strip())
    if first is None or last is None:
        return text
    return ",".join((DAY_NAMES * 2)[first : first + (last - first) % len(DAY_NAMES) + 1])


def is_time_zone(name: str) -> bool:
    try:
        return bool(_ZONE.fullmatch(name) and ZoneInfo(name))
    except ZoneInfoNotFoundError, ValueError, OSError:
        return False


def normalize_time_zone(text: str) -> str:
    return text if is_time_zone(text) else _list_zones().get(text.lower().replace(" ", "_"), text)


@cache
def _list_zones() -> dict[str, str]:
    return {name.lower(): name for name in sorted(available_timezones())}
