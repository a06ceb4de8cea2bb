"""Builds the report of each pool's cost, evictions and downtime before and after its adoption."""

from collections.abc import Sequence
from datetime import UTC, date, datetime, time, timedelta

from msgspec.structs import replace

from unmoor.analysis.plan.schema import ReportStruct
from unmoor.analysis.usage_comparison import (
    COST,
    DAY_H,
    DIGITS,
    DOWNTIME,
    EVICTIONS,
    MEASURES,
    Change,
    Measure,
    PoolDays,
    compare,
    is_priced,
)
from unmoor.analysis.usage_prices import MIN_AMOUNT
from unmoor.model import usage_record
from unmoor.model.formatting import format_names
from unmoor.model.kinds import CONFIG_MAPS, NODE_POOLS
from unmoor.model.moment import HOUR, MINUTE, to_utc
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.model.usage_record import Day, PoolRecord, Record, Stage, Usage, sum_usage

MAX_SPAN_DAYS = 366
"""Days without a record are listed only this far back."""


class Figures(ReportStruct, kw_only=True):
    """The figures of the recorded ``hours``. Whatever is unknown or undefined is None.

    A unit is one requested CPU, or GIB_PER_UNIT of requested memory. Days on which nodes had no
    price are left out of the costs.
    """

    hours: float
    spend_per_day: float | None
    nodes: float
    requested_cpu: float
    requested_memory_gib: float
    requested_accelerators: float | None
    pods: float
    evictions_per_day: float
    downtime_seconds_per_day: float
    cost_per_cpu_hour: float | None
    cost_per_unit_hour: float | None
    evictions_per_pod_day: float | None
    downtime_seconds_per_pod_day: float | None


class ReportDay(ReportStruct, kw_only=True):
    """The sums of one stage on one date. A date without a record has only None and no hours."""

    date: date
    stage: Stage | None = None
    hours: float = 0.0
    spend_usd: float | None = None
    node_hours: float | None = None
    unpriced_node_hours: float | None = None
    requested_cpu_hours: float | None = None
    requested_memory_gib_hours: float | None = None
    pod_hours: float | None = None
    evictions: float | None = None
    downtime_seconds: float | None = None
    cost_per_unit_hour: float | None = None
    evictions_per_pod_day: float | None = None
    downtime_seconds_per_pod_day: float | None = None
    requested_accelerator_hours: float | None = None
    has_offerings: bool | None = None


class PoolReport(ReportStruct, kw_only=True):
    """One pool. ``changes`` has the keys of MEASURES, and is empty if it was never adopted.

    ``saving_per_day`` is what the days after the adoption would have cost in addition without the
    net change of the cost. ``unpriced_days`` are left out of the costs. ``missing_hours`` have
    passed since ``adopted_at`` without being recorded. With ``is_standalone``, there was no
    adoption, and that time is when unmoor began to act on the pool.
    """

    pool: str
    exists: bool
    adopted_at: datetime | None
    before: Figures | None
    cleanup: Figures | None
    after: Figures | None
    changes: dict[str, Change]
    saving_per_day: float | None
    unpriced_days: int
    days: tuple[ReportDay, ...]
    missing_hours: float = 0.0
    is_standalone: bool = False

    @property
    def is_compared(self) -> bool:
        """A pool that standalone mode has managed from the start has no days to compare with."""
        return bool(self.changes) and not (self.is_standalone and self.before is None)


class UsageReport(ReportStruct):
    """``control`` names the pools that were never adopted. The record ends at ``until``."""

    until: datetime | None
    is_current: bool
    pools: tuple[PoolReport, ...]
    control: tuple[str, ...]


def _sum_pools(parts: Sequence[Usage]) -> Usage:
    """Add up pools that were recorded during the same hours."""
    return sum_usage(parts)._replace(hours=max(part.hours for part in parts))


def read_record(view: View) -> Record:
    """Return the record beside the settings, or else the only other one. Raises RecordError."""
    configs = view.all(CONFIG_MAPS).values()
    found = {c.namespace: c for c in configs if c.name == usage_record.CONFIG_MAP_NAME}
    if len(found) > 1 and view.identity.namespace not in found:
        raise usage_record.RecordError(
            f"the namespaces {format_names(sorted(found))} each have a daily record; select one "
            "with --namespace"
        )
    return usage_record.read(found.get(view.identity.namespace) or next(iter(found.values()), None))


def rename_pool(record: Record, old: str, new: str) -> Record:
    """Return the record with the days of two pools under the name of the second."""
    pools = dict(record.pools)
    earlier = pools.pop(old)
    later = pools.get(new, PoolRecord(()))
    pools[new] = replace(
        later, days=usage_record.merge_days((*earlier.days, *later.days), _sum_pools)
    )
    return replace(record, pools=pools)


def build_report(
    record: Record, view: View, now: datetime, since: date = date.min, until: date = date.max
) -> UsageReport:
    recorded = {name: pool for name, pool in sorted(record.pools.items()) if pool.days}
    control = {
        name: PoolDays(pool.days)
        for name, pool in recorded.items()
        if all(day.stage is Stage.BEFORE for day in pool.days)
    }
    existing = {pool.name for pool in view.all(NODE_POOLS).values()}
    pools = (
        _build_pool(
            name,
            replace(pool, days=days),
            {} if name in control else _compare_pool(pool, days, [*control.values()]),
            exists=name in existing,
            missing_hours=_count_missing_hours(pool, record.until) if name in existing else 0.0,
            is_standalone=not get_mode(view.identity).karpenter_launches,
        )
        for name, pool in recorded.items()
        if (days := _select_days(pool.days, since, until))
    )
    max_age_s = 3 * view.settings.timing.record_interval_s + 5 * MINUTE
    is_current = record.until is not None and (now - record.until).total_seconds() <= max_age_s
    return UsageReport(record.until, is_current, tuple(pools), tuple(control))


def _count_missing_hours(pool: PoolRecord, until: datetime | None) -> float:
    """Only an adoption has a recorded time, so earlier gaps show only in the hours of each day."""
    if pool.adopted_at is None or until is None:
        return 0.0
    start = to_utc(max(pool.adopted_at, datetime.combine(pool.days[0].date, time.min, UTC)))
    days = (d for d in pool.days if d.stage is not Stage.BEFORE and d.date >= start.date())
    missing = (until - start).total_seconds() / HOUR - sum(day.usage.hours for day in days)
    return round(max(missing, 0.0), 3)


def _select_days(days: Sequence[Day], since: date, until: date) -> tuple[Day, ...]:
    """A range that starts after the adoption is still compared with the days before it."""
    if not any(since <= day.date <= until for day in days):
        return ()
    was_adopted = any(day.stage is not Stage.BEFORE and day.date <= since for day in days)
    return tuple(
        day
        for day in days
        if day.date <= until and (day.date >= since or (was_adopted and day.stage is Stage.BEFORE))
    )


def _compare_pool(
    pool: PoolRecord, selected: Sequence[Day], control: Sequence[PoolDays]
) -> dict[str, Change]:
    days = PoolDays(pool.days, selected)
    return {key: compare(measure, days, control) for key, measure in MEASURES.items()}


def _compute_saving(cost: Change | None, after: Figures | None) -> float | None:
    if cost is None or cost.confounder or cost.net_change is None or cost.net_change <= -1:
        return None
    spend = after.spend_per_day if after else None
    return None if spend is None else _round(spend / (1 + cost.net_change) - spend)


def _build_pool(
    name: str,
    pool: PoolRecord,
    changes: dict[str, Change],
    *,
    exists: bool,
    missing_hours: float,
    is_standalone: bool,
) -> PoolReport:
    figures = {s: _build_figures([day for day in pool.days if day.stage is s]) for s in Stage}
    return PoolReport(
        pool=name,
        exists=exists,
        adopted_at=pool.adopted_at,
        before=figures[Stage.BEFORE],
        cleanup=figures[Stage.CLEANUP],
        after=figures[Stage.AFTER],
        changes=changes,
        saving_per_day=_compute_saving(changes.get("cost"), figures[Stage.AFTER]),
        unpriced_days=len({day.date for day in pool.days if not is_priced(day.usage)}),
        days=_list_days(pool.days),
        missing_hours=missing_hours,
        is_standalone=is_standalone,
    )


def _build_figures(recorded: Sequence[Day]) -> Figures | None:
    days = [day.usage for day in recorded]
    accelerators = Measure(
        lambda usage: usage.accelerator_hours, lambda usage: usage.hours
    ).compute(day.usage for day in recorded if day.offerings is not None)
    total = sum_usage(days)
    if total.hours <= MIN_AMOUNT:
        return None
    return Figures(
        hours=round(total.hours, DIGITS),
        spend_per_day=_round(COST._replace(base=lambda usage: usage.hours / DAY_H).compute(days)),
        nodes=round(total.node_hours / total.hours, DIGITS),
        requested_cpu=round(total.cpu_hours / total.hours, DIGITS),
        requested_memory_gib=round(total.memory_gib_hours / total.hours, DIGITS),
        requested_accelerators=_round(accelerators),
        pods=round(total.pod_hours / total.hours, DIGITS),
        evictions_per_day=round(total.evictions / total.hours * DAY_H, DIGITS),
        downtime_seconds_per_day=round(total.downtime_s / total.hours * DAY_H, DIGITS),
        cost_per_cpu_hour=_round(COST._replace(base=lambda usage: usage.cpu_hours).compute(days)),
        cost_per_unit_hour=_round(COST.compute(days)),
        evictions_per_pod_day=_round(EVICTIONS.compute(days)),
        downtime_seconds_per_pod_day=_round(DOWNTIME.compute(days)),
    )


def _list_days(days: Sequence[Day]) -> tuple[ReportDay, ...]:
    recorded = {day.date for day in days}
    last = max(recorded)
    span = min((last - min(recorded)).days, MAX_SPAN_DAYS)
    gaps = {last - timedelta(days=back) for back in range(span)} - recorded
    rows = (*map(_build_day, days), *(ReportDay(date=gap) for gap in gaps))
    return tuple(sorted(rows, key=lambda row: row.date))


def _build_day(day: Day) -> ReportDay:
    usage = day.usage
    return ReportDay(
        date=day.date,
        stage=day.stage,
        hours=round(usage.hours, 3),
        spend_usd=usage.spend_usd if is_priced(usage) else None,
        node_hours=usage.node_hours,
        unpriced_node_hours=usage.unpriced_node_hours,
        requested_cpu_hours=usage.cpu_hours,
        requested_memory_gib_hours=usage.memory_gib_hours,
        pod_hours=usage.pod_hours,
        evictions=usage.evictions,
        downtime_seconds=usage.downtime_s,
        cost_per_unit_hour=_round(COST.compute([usage])),
        evictions_per_pod_day=_round(EVICTIONS.compute([usage])),
        downtime_seconds_per_pod_day=_round(DOWNTIME.compute([usage])),
        requested_accelerator_hours=None if day.offerings is None else usage.accelerator_hours,
        has_offerings=day.offerings is not None,
    )


def _round(value: float | None) -> float | None:
    return None if value is None else float(f"{value:.{DIGITS}g}")
