"""Judges whether an adoption changed a pool's cost, evictions or downtime.

Every measure is a ratio to what was requested, so growth alone changes none of them. Whole days are
compared with like days of the week, at constant prices. A change counts only if neither chance, nor
the change of the other pools, nor a different mix of workloads can explain it.

- The column "Change" compares like days of the week at constant prices. Cheaper instance types
  count as a saving, and falling spot prices do not. If the record lacks the offerings for that, the
  report says so.
- It also allows for the change of the pools that were never adopted, unless they are too erratic or
  their workloads changed.
- There is no verdict if the size of the pods, their memory per CPU or their share of GPUs changed
  enough to explain the result, or if too many days are only partly recorded.
- A change within the variation from day to day is "too early to tell", and has no figure. "About
  the same" means at most 3%, on steady days. Evictions vary far more than the cost, so a small
  change in them takes weeks to show.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import date
from enum import StrEnum
from math import inf, isfinite, log, log1p
from typing import NamedTuple

from unmoor.analysis import usage_statistics as stats
from unmoor.analysis.plan.schema import ReportStruct
from unmoor.analysis.usage_prices import MIN_AMOUNT, hold_prices
from unmoor.analysis.usage_statistics import Estimate, Group, Rate, Series
from unmoor.model.usage_record import Day, Stage, Usage, sum_usage

DAY_H = 24
MIN_DAYS = 3
"""Each side of a comparison needs this many whole days."""
GIB_PER_UNIT = 8
"""Clouds charge about as much for this much memory as for one CPU."""
UNITS_PER_ACCELERATOR = 200
"""Roughly the price of a large GPU. It only bounds what a change of the mix can explain."""
MAX_UNPRICED = 0.02
"""The spend of a day is unknown if a larger share of its node hours had no price."""
MIN_CHANGE = log1p(0.01)
MAX_SAME_CHANGE = log1p(0.03)
MAX_SAME_BOUND = log1p(0.07)
"""About the same means a change up to MAX_SAME_CHANGE, and certainly none as large as this."""
MAX_MIX_CHANGE = log1p(0.15)
MAX_CONTROL_NOISE = 3
"""A control that varies this many times as much as the pool counts only if it clearly changed."""
CONTROL_SIGNIFICANCE = 0.05
DIGITS = 6


class Judgement(StrEnum):
    """How a measure after the adoption compares with before. Lower is better in all of them."""

    LOWER = "lower"
    HIGHER = "higher"
    SAME = "about the same"
    UNCERTAIN = "uncertain"
    TOO_FEW_DAYS = "too few days"


class Confounder(StrEnum):
    """What else has changed, so that a judgement is withheld."""

    COVERAGE = "coverage"
    CONTROL = "control"
    POD_SIZE = "pod size"
    MEMORY_PER_CPU = "memory per CPU"
    ACCELERATORS = "accelerators"


class Change(ReportStruct):
    """The changes are fractions of the value before, and None if that is zero or unknown.

    ``control_change`` is that of the pools that were never adopted, between the same dates.
    ``net_change`` allows for it, and is what is judged. ``price_change`` has been taken out of the
    cost, and is None if prices could not be held constant.
    """

    judgement: Judgement
    change: float | None = None
    control_change: float | None = None
    net_change: float | None = None
    price_change: float | None = None
    confounder: Confounder | None = None


def covers_days(hours: float, days: int = 1) -> bool:
    """Days with a few restarts of the controller still count as whole days."""
    return hours >= days * DAY_H - 1


def is_priced(usage: Usage) -> bool:
    return usage.unpriced_node_hours <= MAX_UNPRICED * usage.node_hours


def _get_unit_hours(usage: Usage) -> float:
    return usage.cpu_hours + usage.memory_gib_hours / GIB_PER_UNIT


class Measure(NamedTuple):
    """The ratio of two sums, over the days that ``includes`` accepts.

    The significance levels add up to far less than 5%, because consecutive days are correlated.
    """

    amount: Callable[[Usage], float]
    base: Callable[[Usage], float]
    includes: Callable[[Usage], bool] = lambda _: True
    significance: float = 0.005
    confounders: tuple[Confounder, ...] = (Confounder.POD_SIZE,)

    def compute(self, days: Iterable[Usage]) -> float | None:
        total = sum_usage(filter(self.includes, days))
        return self.amount(total) / base if (base := self.base(total)) > MIN_AMOUNT else None

    def build_series(self, days: Iterable[Day]) -> Series:
        return {
            day.date: Rate(_or_zero(self.amount(day.usage)), _or_zero(self.base(day.usage)))
            for day in days
        }


COST = Measure(
    lambda usage: usage.spend_usd,
    _get_unit_hours,
    is_priced,
    significance=0.008,
    confounders=(Confounder.MEMORY_PER_CPU, Confounder.ACCELERATORS),
)
EVICTIONS = Measure(lambda usage: usage.evictions, lambda usage: usage.pod_hours / DAY_H)
DOWNTIME = Measure(lambda usage: usage.downtime_s, EVICTIONS.base, significance=0.001)
MEASURES = {"cost": COST, "evictions": EVICTIONS, "downtime": DOWNTIME}
_MIX = {
    Confounder.POD_SIZE: Measure(lambda usage: usage.pod_hours, _get_unit_hours),
    Confounder.MEMORY_PER_CPU: Measure(lambda u: u.memory_gib_hours, lambda u: u.cpu_hours),
    Confounder.ACCELERATORS: Measure(
        lambda usage: _get_unit_hours(usage) + UNITS_PER_ACCELERATOR * usage.accelerator_hours,
        _get_unit_hours,
    ),
}
"""A measure that depends on one of these ratios changes by at most about as much as it does."""


class PoolDays:
    """The days of one pool, prepared once for all comparisons."""

    def __init__(self, days: Sequence[Day], selected: Sequence[Day] = ()) -> None:
        """If only some days are ``selected``, the others still link their prices."""
        self.recorded = selected or days
        keys = {(day.date, day.stage) for day in self.recorded}
        self.at_constant_prices = [d for d in hold_prices(days) if (d.date, d.stage) in keys]
        whole = [day for day in days if covers_days(day.usage.hours)]
        self._mix = {name: ratio.build_series(whole) for name, ratio in _MIX.items()}
        self._mix[Confounder.ACCELERATORS] = _MIX[Confounder.ACCELERATORS].build_series(
            day for day in whole if day.offerings is not None
        )

    def select(self, measure: Measure, *, holds_prices: bool) -> list[Day]:
        """Return the whole days, since a night says nothing about a day."""
        days = self.at_constant_prices if holds_prices else self.recorded
        return [day for day in days if covers_days(day.usage.hours) and measure.includes(day.usage)]

    def measure_mix(self, groups: Sequence[Group]) -> dict[Confounder, float]:
        """Return by how much each ratio has changed, as the size of a logarithm."""
        changes = {}
        for name, series in self._mix.items():
            known = [Group(*([d for d in side if d in series] for side in g)) for g in groups]
            changes[name] = abs(_log(stats.compute_ratio(series, known)))
        return changes


def compare(measure: Measure, pool: PoolDays, control: Sequence[PoolDays]) -> Change:
    for holds_prices in (True, False) if measure is COST else (False,):
        days = pool.select(measure, holds_prices=holds_prices)
        series = measure.build_series(days)
        logs = stats.compute_logs(series)
        if groups := _group_days(measure, days, logs):
            break
    else:
        return Change(Judgement.TOO_FEW_DAYS, confounder=_check_coverage(pool.recorded))
    ratio = stats.compute_ratio(series, groups)
    control_ratio = None
    # Without a control, nothing reveals a drift of the whole cluster, so the test is stricter.
    estimate = stats.estimate(logs, groups, measure.significance / 3)
    others = _combine_control(measure, control, groups, holds_prices=holds_prices)
    other_logs = stats.compute_logs(others)
    if others and _is_informative(other_logs, logs, groups):
        control_ratio = stats.compute_ratio(others, groups)
        logs = {day: value - other_logs[day] for day, value in logs.items() if day in other_logs}
        estimate = stats.estimate(logs, groups, measure.significance)
    net = ratio if control_ratio is None else ratio / max(control_ratio, MIN_AMOUNT)
    judgement = _judge(_log(net), estimate)
    confounder = _find_confounder(measure, pool.measure_mix(groups), judgement, ratio, net)
    price_ratio = None
    if holds_prices:
        paid = measure.build_series(pool.select(measure, holds_prices=False))
        price_ratio = stats.compute_ratio(paid, groups) / ratio if 0 < ratio < inf else 1.0
    return Change(
        Judgement.UNCERTAIN if confounder else judgement,
        change=_to_change(ratio),
        control_change=_to_change(control_ratio),
        net_change=None if control_ratio == 0 else _to_change(net),
        price_change=_to_change(price_ratio),
        confounder=confounder,
    )


def _group_days(measure: Measure, days: Sequence[Day], logs: Mapping[date, float]) -> list[Group]:
    """Return the groups of like days, or none if there are too few."""
    dates = Group(*([d.date for d in days if d.stage is s] for s in (Stage.BEFORE, Stage.AFTER)))
    coarse = stats.group_dates(dates, stats.WORKDAYS_AND_WEEKEND)
    if any(sum(d in logs for group in coarse for d in group[side]) < MIN_DAYS for side in (0, 1)):
        return []
    # Pairs of weekdays leave few days to estimate the noise. They are used only where they fit far
    # better, as with a weekly batch run or a weekend on other days.
    fine = stats.group_dates(dates, stats.EACH_WEEKDAY)
    margins = [
        stats.estimate(logs, groups, measure.significance).margin for groups in (fine, coarse)
    ]
    return fine if margins[0] < margins[1] / 2 else coarse


def _check_coverage(days: Sequence[Day]) -> Confounder | None:
    """The first and the last day of a stage are always incomplete, but a third has a gap."""
    stages = [day.stage for day in days if not covers_days(day.usage.hours)]
    has_gaps = max(stages.count(Stage.BEFORE), stages.count(Stage.AFTER)) >= MIN_DAYS
    return Confounder.COVERAGE if has_gaps else None


def _combine_control(
    measure: Measure, control: Sequence[PoolDays], groups: Sequence[Group], *, holds_prices: bool
) -> Series:
    """Add up the pools that have all of these dates, and whose own workloads have not changed.

    The base is what each pool's past predicts, so that a costly pool that grows is no change.
    """
    before = [day for group in groups for day in group.before]
    dates = [*before, *(day for group in groups for day in group.after)]
    total: dict[date, Rate] = {}
    for pool in control:
        series = measure.build_series(pool.select(measure, holds_prices=holds_prices))
        if not all(day in series for day in dates):
            continue
        past = stats.sum_rates(series, before)
        if all(past) and max(pool.measure_mix(groups).values()) <= MAX_MIX_CHANGE:
            for day in dates:
                amount, base = total.get(day, (0.0, 0.0))
                expected = series[day].base * past.amount / past.base
                total[day] = Rate(amount + series[day].amount, base + expected)
    return total


def _is_informative(
    other_logs: Mapping[date, float], logs: Mapping[date, float], groups: Sequence[Group]
) -> bool:
    """A small or erratic control would hide any change of the pool."""
    control, own = (stats.estimate(s, groups, CONTROL_SIGNIFICANCE) for s in (other_logs, logs))
    return control.margin <= max(
        MAX_CONTROL_NOISE * own.margin, abs(control.difference), MIN_CHANGE
    )


def _judge(change: float, estimate: Estimate) -> Judgement:
    """``change`` is that of the sums, and the estimate that of a typical day. Both must agree."""
    least = max(estimate.margin, MIN_CHANGE)
    if max(change, estimate.difference) < -least:
        return Judgement.LOWER
    if min(change, estimate.difference) > least:
        return Judgement.HIGHER
    is_small = abs(change) <= min(MAX_SAME_CHANGE, MAX_SAME_BOUND - estimate.margin)
    return Judgement.SAME if is_small else Judgement.UNCERTAIN


def _find_confounder(
    measure: Measure, mix: Mapping[Confounder, float], judgement: Judgement, own: float, net: float
) -> Confounder | None:
    """``own`` and ``net`` are the pool's ratio without and with the control."""
    largest = max(mix, key=mix.__getitem__)
    if mix[largest] > MAX_MIX_CHANGE:
        return largest
    if judgement not in {Judgement.LOWER, Judgement.HIGHER}:
        return None
    # Whatever happened only to the other pools is not the adoption's doing.
    if own != net and _log(own) / _log(net) < 1 / 2:
        return Confounder.CONTROL
    return next((name for name in measure.confounders if mix[name] > abs(_log(net)) / 2), None)


def _or_zero(amount: float) -> float:
    return amount if amount > MIN_AMOUNT else 0.0


def _log(ratio: float) -> float:
    return log(ratio) if ratio else -inf


def _to_change(ratio: float | None) -> float | None:
    return round(ratio - 1, DIGITS) + 0.0 if ratio is not None and isfinite(ratio) else None
