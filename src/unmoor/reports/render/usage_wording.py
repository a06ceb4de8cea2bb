"""The sentences and tables of ``unmoor report``. ``history`` and the live page show them too."""

from collections.abc import Iterator
from math import floor, log10

from unmoor.analysis.usage_comparison import (
    DAY_H,
    GIB_PER_UNIT,
    MIN_DAYS,
    Change,
    Confounder,
    Judgement,
    covers_days,
)
from unmoor.analysis.usage_report import Figures, PoolReport, UsageReport
from unmoor.model.formatting import format_names, pluralize
from unmoor.model.moment import HOUR, rfc3339

TITLE = "Cost, evictions and downtime by pool"
NO_RECORD = (
    "There is no daily record yet. A controller that observes or acts first writes it after "
    "running for timing.recordInterval (5m by default). Webhook mode writes none, but `unmoor "
    "history --pods` lists its moves, and its dashboard has the outages that it has prevented."
)
MEASURE_NAMES = {
    "cost": "The cost per requested unit",
    "evictions": "The number of evictions per pod",
    "downtime": "The downtime per pod",
}
CONFOUNDERS = {
    Confounder.COVERAGE: "too many days are only partly recorded; keep the controller running",
    Confounder.CONTROL: "most of the difference is a change in the other pools",
    Confounder.POD_SIZE: "the average size of the pods has changed",
    Confounder.MEMORY_PER_CPU: "the requested memory per CPU has changed",
    Confounder.ACCELERATORS: "the share of GPUs in the requests has changed",
}
MIN_PRICE_CHANGE = 0.005
MIN_GAP_HOURS = 10 / HOUR
ROWS = (
    ("USD a day", "spend_per_day", ""),
    ("Nodes", "nodes", ""),
    ("Pods", "pods", ""),
    ("Requested CPUs", "requested_cpu", ""),
    ("Requested GiB", "requested_memory_gib", ""),
    ("Requested GPUs", "requested_accelerators", ""),
    ("USD per CPU hour", "cost_per_cpu_hour", ""),
    ("USD per unit hour", "cost_per_unit_hour", "cost"),
    ("Evictions a day", "evictions_per_day", ""),
    ("  per pod", "evictions_per_pod_day", "evictions"),
    ("Seconds down a day", "downtime_seconds_per_day", ""),
    ("  per pod", "downtime_seconds_per_pod_day", "downtime"),
)
"""The label of each row, its field of Figures, and its key in ``changes`` if it is judged."""
SIGNIFICANT_DIGITS = 3


def format_number(value: float | None) -> str:
    if value is None:
        return "-"
    decimals = SIGNIFICANT_DIGITS - 1 - floor(log10(abs(value))) if value else 0
    return f"{value:,.{min(max(decimals, 0), 6)}f}"


def describe_pool(pool: PoolReport) -> Iterator[str]:
    """Yield the sentences that sum up a pool."""
    confounders = {change.confounder for change in pool.changes.values()}
    if not pool.changes:
        state = "only been observed" if pool.is_standalone else "not been adopted"
        yield f"Pool {pool.pool} has {state} in the time on record."
        yield from _describe_figures(pool.before)
    elif not pool.is_compared:
        yield f"unmoor manages pool {pool.pool} in standalone mode."
        yield from _describe_figures(pool.after or pool.cleanup)
    elif len(confounders) == 1 and (confounder := confounders.pop()):
        yield f"Pool {pool.pool} cannot be judged, because {CONFOUNDERS[confounder]}."
        yield "To compare only the days that are alike, pass --since or --until."
    elif all(change.judgement is Judgement.TOO_FEW_DAYS for change in pool.changes.values()):
        yield (
            f"Pool {pool.pool} cannot be judged: that needs {MIN_DAYS} whole days with pods before "
            f"{_name_start(pool)} and {MIN_DAYS} like days of the week after the first day, and "
            f"the record has {_describe_record(pool)}."
        )
        yield from _describe_figures(pool.after or pool.cleanup)
    else:
        yield _describe_saving(pool)
        yield from (_describe_change(key, change) for key, change in pool.changes.items())
        yield from _describe_prices(pool)
    yield from _describe_coverage(pool)


def _describe_coverage(pool: PoolReport) -> Iterator[str]:
    if pool.missing_hours >= MIN_GAP_HOURS:
        yield (
            f"The record lacks {_format_hours(pool.missing_hours)} since {_name_start(pool)}, so "
            "the costs and evictions of that time are not counted."
        )
    if pool.unpriced_days:
        yield (
            f"The costs leave out {pluralize(pool.unpriced_days, 'day')} on which nodes had no "
            "price; give the controller their prices with --prices."
        )
    if not pool.exists:
        yield f"The pool no longer exists. If it has a new name, pass --renamed {pool.pool}=NAME."
    elif pool.is_standalone:
        return
    elif pool.changes and pool.adopted_at is None:
        yield "The pool has been released, so later days count as days before the adoption."
    elif pool.changes and pool.adopted_at:
        yield f"The pool was adopted on {pool.adopted_at:%Y-%m-%d}."


def _name_start(pool: PoolReport) -> str:
    return "unmoor took it over" if pool.is_standalone else "its adoption"


def _describe_record(pool: PoolReport) -> str:
    if not (pool.before or pool.after):
        return "neither yet"
    return f"{_format_span(pool.before)} before and {_format_span(pool.after)} after"


def _describe_figures(figures: Figures | None) -> Iterator[str]:
    if figures is not None:
        # Less than a day is given as it was counted, since one drain would inflate a daily rate.
        share, unit = (1.0, " a day") if covers_days(figures.hours) else (figures.hours / DAY_H, "")
        spend = figures.spend_per_day
        cost = (
            "an unknown cost" if spend is None else f"a cost of {format_number(spend * share)} USD"
        )
        evictions = figures.evictions_per_day
        counted = (
            f"{format_number(evictions)} evictions"
            if unit
            else pluralize(round(evictions * share), "eviction")
        )
        yield (
            f"Over the last {_format_span(figures)} on record, it had {cost}, "
            f"{counted} and "
            f"{format_number(figures.downtime_seconds_per_day * share)} seconds of downtime{unit}."
        )


def _describe_saving(pool: PoolReport) -> str:
    cost = pool.changes["cost"]
    judgement, start = cost.judgement, _name_start(pool)
    if pool.saving_per_day is None:
        return f"The saving in pool {pool.pool} is unknown."
    if judgement is Judgement.UNCERTAIN:
        return f"It is too early to tell whether pool {pool.pool} costs less since {start}."
    basis = "for the same requests at the same prices"
    if cost.price_change is None:
        basis = "for the same requests, but prices may have changed too"
    amount = "about the same"
    if judgement is not Judgement.SAME:
        direction = "less" if judgement is Judgement.LOWER else "more"
        amount = f"{format_number(abs(pool.saving_per_day))} USD a day {direction}"
    return f"Pool {pool.pool} costs {amount} since {start}, {basis}."


def _describe_change(key: str, change: Change) -> str:
    name, net, control = MEASURE_NAMES[key], change.net_change, ""
    if change.confounder:
        return f"{name} cannot be judged, because {CONFOUNDERS[change.confounder]}."
    if change.judgement is Judgement.TOO_FEW_DAYS:
        return f"{name} is known for too few days."
    if change.judgement is Judgement.UNCERTAIN:
        return f"{name} varies so much from day to day that it is too early to tell."
    if change.control_change is not None:
        control = f", allowing for {_format_change(change.control_change)} in the other pools"
    size = "" if net is None or change.judgement is Judgement.SAME else f"{abs(net):.1%} "
    return f"{name} is {size}{change.judgement}{control}."


def _describe_prices(pool: PoolReport) -> Iterator[str]:
    cost = pool.changes["cost"]
    older = len({day.date for day in pool.days if day.has_offerings is False})
    cause = f"an earlier version recorded {pluralize(older, 'day')} without offerings and GPUs"
    if cost.price_change is not None:
        if abs(cost.price_change) >= MIN_PRICE_CHANGE:
            yield f"Prices changed by {_format_change(cost.price_change)}, which is not counted."
        if older:
            yield f"The cost is judged on the newer days only, because {cause}."
    elif cost.judgement is not Judgement.TOO_FEW_DAYS:
        cause = cause if older else "the days before and after have no offering in common"
        yield f"Prices are not held constant, because {cause}."


def _format_change(change: float) -> str:
    return f"{change:+z,.1%}"


def _format_judgement(change: Change | None) -> str:
    """Return the figure that the measure's sentence has, or a word if that has none."""
    if change is None or change.judgement is Judgement.TOO_FEW_DAYS:
        return ""
    if change.judgement is Judgement.SAME:
        return "same"
    if change.judgement is Judgement.UNCERTAIN or change.net_change is None:
        return str(change.judgement)
    return _format_change(change.net_change)


def _format_span(figures: Figures | None) -> str:
    return "nothing" if figures is None else _format_hours(figures.hours)


def _format_hours(hours: float) -> str:
    if 60 * hours < 1:
        return pluralize(round(3600 * hours), "second")
    if covers_days(hours):
        return f"{round(hours / DAY_H, 1):g} {'day' if round(hours / DAY_H, 1) == 1 else 'days'}"
    return pluralize(round(hours), "hour") if hours >= 1 else pluralize(round(60 * hours), "minute")


def _format_cell(figures: Figures | None, field: str) -> str:
    """Less than a day of evictions or downtime is given as it was counted, and not as a rate."""
    value: float | None = getattr(figures, field, None)
    if figures is None or value is None or covers_days(figures.hours):
        return format_number(value)
    if field in {"evictions_per_day", "downtime_seconds_per_day"}:
        return f"{value * figures.hours / DAY_H:,.0f} total"
    return "-" if field.endswith("_per_pod_day") else format_number(value)


def build_table(pool: PoolReport) -> list[tuple[str, ...]]:
    """Return the header and the rows. A pool that was never adopted has one column of figures."""
    stages = {"Before": pool.before, "First day": pool.cleanup, "After": pool.after}
    if not pool.changes:
        stages = {"Observed" if pool.is_standalone else "Not adopted": pool.before}
    elif not pool.is_compared:
        stages = {"First day": pool.cleanup, "Later": pool.after}
    rows = [
        ("", *stages, "Change"),
        ("Recorded", *(_format_span(f) if f else "-" for f in stages.values()), ""),
    ]
    for label, field, key in ROWS:
        if field == "requested_accelerators" and not any(
            getattr(f, field, 0) for f in stages.values()
        ):
            continue
        values = (_format_cell(f, field) for f in stages.values())
        rows.append((label, *values, _format_judgement(pool.changes.get(key))))
    used = [index for index, column in enumerate(zip(*rows[1:], strict=True)) if any(column)]
    return [tuple(row[index] for index in used) for row in rows]


def describe_end(report: UsageReport) -> Iterator[str]:
    """Yield a warning if the record is missing or no longer written."""
    if not report.pools:
        yield NO_RECORD
    elif report.until is not None and not report.is_current:
        yield f"The record ends at {rfc3339(report.until)}. Check that the controller is running."


def list_notes(report: UsageReport) -> Iterator[str]:
    if not report.pools:
        return
    yield (
        f"A unit is one requested CPU or {GIB_PER_UNIT} GiB of requested memory, without DaemonSet "
        "pods. Costs are at the controller's prices when they were recorded, without commitments. "
        "Hours without a controller are left out."
    )
    if any(pool.is_compared for pool in report.pools):
        control = (
            f"It allows for the change in the other pools ({format_names(report.control)}), where "
            "they are comparable."
        )
        yield (
            "The first day under unmoor is a cleanup, and is not compared. The change is not the "
            "ratio of the columns: it compares whole days with like days of the week, at constant "
            "prices where the record allows it. "
            + (control if report.control else "There is no other pool to serve as a control.")
        )
