"""Parses maintenance windows, the annotation ``unmoor.dev/windows``, and evaluates a pool's.

The windows are an allow list: a reason that any of them names acts only inside those that name it.
Budgets apply as well. An invalid annotation blocks every reason that a window could name, which
leaves only repair.

A window belongs to the day on which it starts, and excludes its end. A time that a clock change
skips moves to the end of the gap, and a time that it repeats means its first occurrence.
"""

import re
from collections.abc import Iterable, Iterator
from datetime import UTC, date, datetime, time, timedelta
from functools import lru_cache
from typing import NamedTuple
from zoneinfo import ZoneInfo

import msgspec

from unmoor.model import names, spelling
from unmoor.model.annotation_lists import ListFormat
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.message import Message
from unmoor.model.moment import add_seconds, rfc3339
from unmoor.model.spelling import DAY_NAMES
from unmoor.model.validation import FieldError, FieldProblem, truncate_text

REASONS = ("Underutilized", "Empty", "Drifted", "Expired")
"""The reasons of budgets."""
FIELD = f"metadata.annotations[{names.MAINTENANCE_WINDOWS}]"
HORIZON_DAYS = 14
HORIZON_S = HORIZON_DAYS * 24 * 3600.0
"""Every window opens within this time, even if a clock change skips it once."""

_DAY = timedelta(days=1)
_TIME = re.compile(r"([01]?[0-9]|2[0-3]):[0-5][0-9]")
_END_OF_DAY = "24:00"
_EXAMPLE = (
    '[{"reasons": ["Drifted"], "days": ["sat"], "start": "22:00", "end": "04:00", '
    '"timeZone": "Europe/Berlin"}]'
)


_METHOD_REASONS = {"drift": "Drifted", "expiration": "Expired", "emptiness": "Empty"}


def normalize_reason(text: str) -> str:
    """Accept any letter case, and the name of a method that has exactly one reason."""
    return _METHOD_REASONS.get(spelling.fold(text)) or spelling.normalize_choice(REASONS, text)


class _WindowSpec(msgspec.Struct, frozen=True, rename="camel"):
    start: str
    end: str
    reasons: tuple[str, ...] = REASONS
    days: tuple[str, ...] = DAY_NAMES
    time_zone: str = "UTC"


_FORMAT = ListFormat(
    _WindowSpec,
    _EXAMPLE,
    {
        "start": spelling.normalize_time,
        "end": spelling.normalize_time,
        "reasons": normalize_reason,
        "days": spelling.normalize_days,
        "timeZone": spelling.normalize_time_zone,
    },
)


class Window(NamedTuple):
    """A valid window. ``start`` and ``end`` count from the local midnight of one of ``days``."""

    reasons: tuple[str, ...]
    days: frozenset[int]
    start: timedelta
    end: timedelta
    zone: ZoneInfo


class Opening(NamedTuple):
    """A period in which a window is open, in UTC."""

    start: datetime
    end: datetime


def has_windows(pool: NodePool) -> bool:
    return names.MAINTENANCE_WINDOWS in pool.metadata.annotations


def parse_windows(pool: NodePool) -> tuple[tuple[Window, ...], tuple[FieldError, ...]]:
    """Return the pool's windows, or else the errors in them."""
    return parse_text(pool.display_ref, get_text(pool))


def get_text(pool: NodePool) -> str:
    return pool.metadata.annotations.get(names.MAINTENANCE_WINDOWS, "[]")


def parse_text(subject: str, text: str) -> tuple[tuple[Window, ...], tuple[FieldError, ...]]:
    """Return the windows in the annotation of any object, or else the errors in them."""
    windows, problems = _parse(text)
    return windows, tuple(
        FieldError(subject, FIELD + path, truncate_text(value), problem, remedy)
        for path, value, problem, remedy in problems
    )


def select_windows(pool: NodePool, reason: str) -> list[Window]:
    return [window for window in parse_windows(pool)[0] if reason in window.reasons]


def get_next_open_time(pool: NodePool, reason: str, now: datetime) -> datetime | None:
    """Return the first time from ``now`` at which the reason may act, or None if there is none."""
    if reason in REASONS and parse_windows(pool)[1]:
        return None
    if not (windows := select_windows(pool, reason)):
        return now
    until = add_seconds(now, HORIZON_S)
    firsts = filter(None, (next(_iter_openings(window, now, until), None) for window in windows))
    return min((max(opening.start, now) for opening in firsts), default=None)


def explain_closed(pool: NodePool, reason: str, now: datetime) -> Message | None:
    """Return why the windows do not allow the reason now, or None if they do."""
    if (opens_at := get_next_open_time(pool, reason, now)) == now:
        return None
    if errors := parse_windows(pool)[1]:
        return errors[0].explain("disruption is blocked by an invalid maintenance window")
    cause = f"no maintenance window of {pool.display_name} is open for {reason}"
    return Message(f"{cause} until {rfc3339(opens_at)}" if opens_at else cause)


def list_openings(windows: Iterable[Window], since: datetime, until: datetime) -> list[Opening]:
    """Return the openings that end after ``since`` and start by ``until``, in order."""
    return sorted(opening for window in windows for opening in _iter_openings(window, since, until))


def find_next_period(windows: Iterable[Window], now: datetime) -> Opening | None:
    """Return the rest of the current opening, or else the next, with those that continue it."""
    if not (openings := list_openings(windows, now, add_seconds(now, HORIZON_S))):
        return None
    start, end = merge(openings)[0]
    return Opening(max(start, now), end)


def list_common_openings(texts: Iterable[str], reason: str, since: datetime) -> list[Opening]:
    """Return when all these annotations allow the reason, for two weeks from ``since``.

    The first opening may have started earlier. An invalid annotation leaves none.
    """
    openings = _intersect(frozenset(texts), reason, since.astimezone(UTC).date())
    return [opening for opening in openings if since < opening.end]


def is_open(text: str, reason: str, now: datetime) -> bool:
    openings = _intersect(frozenset({text}), reason, now.astimezone(UTC).date())
    return next((opening.start <= now for opening in openings if now < opening.end), False)


@lru_cache(maxsize=1024)
def _intersect(texts: frozenset[str], reason: str, day: date) -> tuple[Opening, ...]:
    midnight = datetime.combine(day, time(), UTC)
    margin_s = _DAY.total_seconds()
    since, until = add_seconds(midnight, -margin_s), add_seconds(midnight, HORIZON_S + margin_s)
    common = [Opening(since, until)]
    for parsed, problems in map(_parse, texts):
        if problems:
            return ()
        if windows := [window for window in parsed if reason in window.reasons]:
            own = merge(list_openings(windows, since, until))
            pairs = ((a, b) for a in common for b in own if a.start < b.end and b.start < a.end)
            common = [Opening(max(a.start, b.start), min(a.end, b.end)) for a, b in pairs]
    return tuple(common)


def merge(ordered: Iterable[Opening]) -> list[Opening]:
    merged: list[Opening] = []
    for opening in ordered:
        if merged and opening.start <= merged[-1].end:
            merged[-1] = Opening(merged[-1].start, max(merged[-1].end, opening.end))
        else:
            merged.append(opening)
    return merged


def find_last_open_time(
    pool: NodePool, reason: str, since: datetime, until: datetime
) -> datetime | None:
    """Return the start of the reason's last opening within the range, but at least ``since``."""
    text = pool.metadata.annotations.get(names.MAINTENANCE_WINDOWS)
    return _find_last_open_time(text, reason, since, until) if text else None


@lru_cache(maxsize=16_384)  # Every pass needs this for each node, always with the same range.
def _find_last_open_time(
    text: str, reason: str, since: datetime, until: datetime
) -> datetime | None:
    windows = (window for window in _parse(text)[0] if reason in window.reasons)
    openings = list_openings(windows, max(since, add_seconds(until, -HORIZON_S)), until)
    return max(since, openings[-1].start) if openings else None


def _iter_openings(window: Window, since: datetime, until: datetime) -> Iterator[Opening]:
    # A local date is within a day of the date in UTC, and a window may have started the day before.
    first = max(since.toordinal() - 2, date.min.toordinal() + 1)
    last = min(until.toordinal() + 1, date.max.toordinal() - 3)
    for day in map(date.fromordinal, range(first, last + 1)):
        if day.weekday() in window.days:
            start, end = _get_opening(window, day)
            if start < end and since < end and start <= until:
                yield Opening(start, end)


@lru_cache(maxsize=4096)
def _get_opening(window: Window, day: date) -> Opening:
    midnight = datetime.combine(day, time(), window.zone)
    return Opening(_resolve(midnight + window.start), _resolve(midnight + window.end))


def _resolve(local: datetime) -> datetime:
    """Convert a local time to UTC. A time that does not exist becomes the next one that does."""
    while local.astimezone(UTC).astimezone(local.tzinfo) != local:
        local += timedelta(minutes=1)
    return local.astimezone(UTC)


@lru_cache(maxsize=1024)
def _parse(text: str) -> tuple[tuple[Window, ...], tuple[FieldProblem, ...]]:
    specs, problems = _FORMAT.parse(text, _validate)
    return tuple(map(_build_window, specs)), problems


def _build_window(spec: _WindowSpec) -> Window:
    start, end = _parse_time(spec.start), _parse_time(spec.end)
    return Window(
        tuple(reason for reason in REASONS if reason in spec.reasons),
        frozenset(map(DAY_NAMES.index, spec.days)),
        start,
        end if end > start else end + _DAY,
        ZoneInfo(spec.time_zone),
    )


def _parse_time(text: str) -> timedelta:
    hours, _, minutes = text.partition(":")
    return timedelta(hours=int(hours), minutes=int(minutes))


def validate_reasons(reasons: tuple[str, ...]) -> Iterator[FieldProblem]:
    if not reasons:
        yield "reasons", "[]", "the list is empty", "leave it out to mean all reasons"
    if unknown := [reason for reason in reasons if reason not in REASONS]:
        yield "reasons", unknown[0], "unknown reason", f"use {', '.join(REASONS)}"


def _validate(spec: _WindowSpec) -> Iterator[FieldProblem]:
    yield from validate_reasons(spec.reasons)
    if not spec.days:
        yield "days", "[]", "the list is empty", "leave it out to mean all days"
    if unknown := [day for day in spec.days if day not in DAY_NAMES]:
        remedy = f"use {', '.join(day[:3] for day in DAY_NAMES)}, or a range such as mon-fri"
        yield "days", unknown[0], "unknown day", remedy
    times = {"start": spec.start} | ({} if spec.end == _END_OF_DAY else {"end": spec.end})
    invalid = {field: text for field, text in times.items() if not _TIME.fullmatch(text)}
    for field, text in invalid.items():
        yield field, text, "it is not a time of day", 'use the 24-hour clock, such as "22:00"'
    if not invalid and _parse_time(spec.start) == _parse_time(spec.end):
        remedy = f'choose another end; for a whole day, use "00:00" to "{_END_OF_DAY}"'
        yield "end", spec.end, "it equals the start", remedy
    if not spelling.is_time_zone(spec.time_zone):
        remedy = 'use an IANA name such as "Europe/Berlin", or leave it out for UTC'
        yield "timeZone", spec.time_zone, "unknown time zone", remedy
