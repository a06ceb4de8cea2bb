"""The daily record of each NodePool's spend, requests, evictions and downtime.

It is one JSON document in a ConfigMap beside the settings. Only sums are stored, together with the
hours that they cover, so time without a controller is missing from the record instead of zero.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import date, datetime
from enum import StrEnum
from typing import Annotated, Literal, NamedTuple

import msgspec
from msgspec.structs import replace

from unmoor.model import offering_usage
from unmoor.model.cluster import ConfigMap
from unmoor.model.moment import HOUR, add_seconds, to_utc
from unmoor.model.offering_usage import Amount, OfferingUsage, UsageByOffering
from unmoor.model.validation import truncate_text

CONFIG_MAP_NAME = "unmoor-record"
DATA_KEY = "record.json"
MAX_DAYS = 90
MAX_BYTES = 1_000_000
"""A ConfigMap holds at most 1 MiB."""
MAX_OFFERINGS = 24
"""A sample and the current day list this many offerings of each pool and capacity type."""
OFFERING_LIMITS = (12, 6, 3)
"""Earlier days list the first of these numbers of offerings with which the record fits."""
CLEANUP_S = 24 * HOUR
MAX_SKEW_S = HOUR
"""A record that ends further in the future than this was written with a wrong clock."""

_Time = Annotated[datetime, msgspec.Meta(tz=True)]


class RecordError(ValueError):
    """The stored record cannot be read. The message has the cause and the remedy."""


class Stage(StrEnum):
    """Whether unmoor disrupted a pool at the time."""

    BEFORE = "before"
    """The pool was not adopted, or had been released."""
    CLEANUP = "cleanup"
    """The first 24 hours after an adoption."""
    AFTER = "after"


class Usage(NamedTuple):
    """The sums of one pool over ``hours``. DaemonSet and static pods do not count."""

    hours: Amount = 0.0
    spend_usd: Amount = 0.0
    node_hours: Amount = 0.0
    unpriced_node_hours: Amount = 0.0
    cpu_hours: Amount = 0.0
    memory_gib_hours: Amount = 0.0
    pod_hours: Amount = 0.0
    evictions: Amount = 0.0
    downtime_s: Amount = 0.0
    accelerator_hours: Amount = 0.0


def sum_usage(parts: Iterable[Usage]) -> Usage:
    return Usage(*map(sum, zip(*parts, strict=True)))


class Day(NamedTuple):
    """One stage of a pool on one date in UTC. The date of an adoption has two stages."""

    date: date
    stage: Stage
    usage: Usage
    offerings: UsageByOffering | None = None
    """None if release 0.5.0 recorded any of the day. Its accelerators are then unknown too."""


class PoolRecord(msgspec.Struct, frozen=True, rename="camel", forbid_unknown_fields=True):
    """``adopted_at`` is when the pool was first seen as adopted, or None if it is not adopted."""

    days: tuple[Day, ...]
    adopted_at: _Time | None = None


class Record(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Everything up to ``until`` has been counted, or is lost."""

    version: Literal[1]
    until: _Time | None
    pools: dict[str, PoolRecord]


EMPTY = Record(1, None, {})


class Sample(msgspec.Struct, frozen=True):
    """What one process measured in a short time. ``adopted`` lacks the pools that are deleted."""

    start: datetime
    end: datetime
    pools: Mapping[str, Usage]
    adopted: Mapping[str, bool]
    offerings: Mapping[str, UsageByOffering] = {}

    @property
    def middle(self) -> datetime:
        return self.start + (self.end - self.start) / 2


def read(config: ConfigMap | None) -> Record:
    """Return the record, which is empty without the ConfigMap or its key. Raises RecordError."""
    if config is None or DATA_KEY not in config.data:
        return EMPTY
    try:
        return msgspec.json.decode(config.data[DATA_KEY], type=Record)
    except (msgspec.MsgspecError, UnicodeError) as error:
        raise RecordError(
            f"{DATA_KEY} in configmap {config.namespace}/{config.name} is damaged, or from a newer "
            f"version of unmoor ({truncate_text(str(error))}); repair it, or save a copy and "
            "delete the ConfigMap to start a new record"
        ) from None


def list_uncounted(record: Record, samples: Sequence[Sample], now: datetime) -> tuple[Sample, ...]:
    """Return the samples that the record does not cover yet.

    It may cover them through an earlier write whose response was lost, or through another process.
    """
    until = record.until
    if until is None or until > add_seconds(now, MAX_SKEW_S):
        return tuple(samples)
    return tuple(sample for sample in samples if sample.middle > until)


def add_samples(record: Record, samples: Sequence[Sample]) -> Record:
    """Return the record with these samples, which are sorted and not empty."""
    pools = dict(record.pools)
    for name in sorted({name for sample in samples for name in sample.pools}):
        pools[name] = _add_to_pool(pools.get(name) or PoolRecord(()), name, samples)
    return replace(record, until=samples[-1].end, pools=pools)


def _add_to_pool(pool: PoolRecord, name: str, samples: Sequence[Sample]) -> PoolRecord:
    adopted_at, added = pool.adopted_at, []
    for sample in (sample for sample in samples if name in sample.pools):
        is_adopted = sample.adopted.get(name, adopted_at is not None)
        adopted_at = (adopted_at or sample.start) if is_adopted else None
        if adopted_at is None:
            stage = Stage.BEFORE
        else:
            is_cleanup = sample.middle < add_seconds(adopted_at, CLEANUP_S)
            stage = Stage.CLEANUP if is_cleanup else Stage.AFTER
        offerings = sample.offerings.get(name, {})
        added.append(Day(to_utc(sample.middle).date(), stage, sample.pools[name], offerings))
    days = merge_days((*pool.days, *added), sum_usage)
    if pool.days and pool.days[-1].date != added[-1].date:
        # Rounding once a day keeps the record small, and its errors do not add up.
        days = tuple(day if day.date == added[-1].date else compact_day(day) for day in days)
    return PoolRecord(days, adopted_at)


def compact_day(day: Day, max_offerings: int = OFFERING_LIMITS[0]) -> Day:
    """Return the day with rounded amounts and fewer offerings."""
    usage = Usage(*(float(f"{amount:.7g}") for amount in day.usage))
    if day.offerings is None:
        return day._replace(usage=usage)
    rows = offering_usage.list_rows(offering_usage.truncate(day.offerings, max_offerings))
    offerings = offering_usage.sum_rows(
        (capacity_type, name, OfferingUsage(*(float(f"{amount:.5g}") for amount in amounts)))
        for capacity_type, name, amounts in rows
    )
    return day._replace(usage=usage, offerings=offerings)


def merge_days(days: Iterable[Day], merge: Callable[[Sequence[Usage]], Usage]) -> tuple[Day, ...]:
    """Return one entry for each date and stage, sorted by date."""
    groups: dict[tuple[date, Stage], list[Day]] = {}
    for day in days:
        groups.setdefault((day.date, day.stage), []).append(day)
    merged = (
        Day(*key, merge([part.usage for part in parts]), _merge_offerings(parts))
        if parts[1:]
        else parts[0]
        for key, parts in groups.items()
    )
    return tuple(sorted(merged, key=lambda day: day.date))


def _merge_offerings(parts: Sequence[Day]) -> UsageByOffering | None:
    if any(part.offerings is None for part in parts):
        return None
    rows = (row for part in parts for row in offering_usage.list_rows(part.offerings or {}))
    return offering_usage.truncate(offering_usage.sum_rows(rows), MAX_OFFERINGS)


def encode(record: Record) -> str:
    """Return the newest days that fit, as text. Fewer offerings are listed before a day is lost.

    Recorded dates are counted instead of comparing them with the time, so that a wrong clock cannot
    delete the whole record.
    """
    dates = sorted({day.date for pool in record.pools.values() for day in pool.days})[-MAX_DAYS:]
    limits = iter(OFFERING_LIMITS)
    while True:
        kept = set(dates)
        pools = {
            name: replace(pool, days=days)
            for name, pool in sorted(record.pools.items())
            if (days := tuple(day for day in pool.days if day.date in kept))
        }
        text = msgspec.json.encode(replace(record, pools=pools))
        if len(text) <= MAX_BYTES:
            return text.decode()
        if limit := next(limits, None):
            pools = {name: _limit_offerings(pool, limit) for name, pool in pools.items()}
            record = replace(record, pools=pools)
        else:
            dates = dates[max(len(dates) - len(dates) * MAX_BYTES // len(text), 1) :]


def _limit_offerings(pool: PoolRecord, limit: int) -> PoolRecord:
    days = (
        compact_day(day, limit)
        if day.offerings and max(map(len, day.offerings.values())) > limit + 1
        else day
        for day in pool.days
    )
    return replace(pool, days=tuple(days))
