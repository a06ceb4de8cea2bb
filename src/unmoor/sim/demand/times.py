"""Parses a column of times, as exports and spreadsheets write them. The default zone is UTC."""

import re
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, datetime, timedelta

from unmoor.inputs.files import InputError
from unmoor.model import spreadsheets
from unmoor.model.validation import truncate_text

REMEDY = "use times such as 2027-06-30T14:05:00Z"
MAX_SERIAL_DAYS, MAX_UNIX_S = 1e6, 1e11
"""A number is a spreadsheet's date, then seconds, and above these milliseconds."""
_NUMBER = re.compile(r"\d+([.,]\d+)?", re.ASCII)
_SWAPPABLE = re.compile(r"%([dm])[/-]%[dm]")
_PATTERNS = [
    date + time
    for date in ("%Y-%m-%d", *spreadsheets.DATE_FORMATS)
    for time in spreadsheets.TIME_FORMATS
]


def parse_times(rows: Mapping[str, int]) -> dict[str, float]:
    """Return the Unix time of each text. ``rows`` has the row in which each one first occurs.

    Whether the day or the month comes first is decided for the whole column. Raises InputError.
    """
    readings, failures = [], []
    for first in "dm":
        patterns = [p for p in _PATTERNS if not (m := _SWAPPABLE.match(p)) or m[1] == first]
        times = {}
        for text, row in rows.items():
            if (time := _parse_time(text, patterns)) is None:
                failures.append((row, text))
                break
            times[text] = time
        else:
            readings.append(times)
    if not readings:
        row, text = max(failures)
        raise InputError(f"the time is {truncate_text(text)!r}; {REMEDY}", f"row {row}")
    # Only the distances matter to a replay, so the times of a single day are never ambiguous.
    if len({readings[0][text] - readings[-1][text] for text in rows}) > 1:
        text = next(text for text in rows if readings[0][text] != readings[-1][text])
        problem = f"the day and the month of {truncate_text(text)!r} can be swapped; {REMEDY}"
        raise InputError(problem, f"row {rows[text]}")
    return readings[0]


def _parse_time(text: str, patterns: list[str]) -> float | None:
    with suppress(ValueError, OverflowError):
        time = _to_datetime(" ".join(text.split()).removesuffix(" UTC"), patterns)
        if time.year in spreadsheets.YEARS:
            return round((time if time.tzinfo else time.replace(tzinfo=UTC)).timestamp())
    return None


def _to_datetime(text: str, patterns: list[str]) -> datetime:
    """Raises ValueError. A pattern that fits moves to the front, to be tried first next time."""
    with suppress(ValueError):
        if not (text.isdigit() and len(text) > len("YYYYMMDD")):
            return datetime.fromisoformat(text)
    if _NUMBER.fullmatch(text):
        number = float(text.replace(",", "."))
        if number < MAX_SERIAL_DAYS:
            return spreadsheets.EPOCH + timedelta(days=number)
        seconds = number if number < MAX_UNIX_S else number / 1000
        return datetime(1970, 1, 1, tzinfo=UTC) + timedelta(seconds=seconds)
    for index, pattern in enumerate(patterns):
        with suppress(ValueError):
            time = datetime.strptime(text, pattern).replace(tzinfo=UTC)
            patterns.insert(0, patterns.pop(index))
            return time
    raise ValueError(text)
