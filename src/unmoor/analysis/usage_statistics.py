"""Estimates how a daily rate changed between two sets of dates, comparing like days of the week."""

from collections.abc import Mapping, Sequence
from datetime import date
from math import exp, inf, log, sqrt
from statistics import NormalDist, fmean
from typing import NamedTuple

MIN_RATE_SHARE = 0.05
"""Zero has no logarithm, so a day's rate counts as at least this share of the average."""
MIN_DEGREES_OF_FREEDOM = 3
WORKDAYS_AND_WEEKEND = ((0, 1, 2, 3, 4), (5, 6))
EACH_WEEKDAY = tuple((weekday,) for weekday in range(7))


class Rate(NamedTuple):
    """An amount, such as the spend, and what it is divided by."""

    amount: float
    base: float


class Group(NamedTuple):
    """Dates that are alike, apart from the adoption."""

    before: Sequence[date]
    after: Sequence[date]


class Estimate(NamedTuple):
    """A difference of logarithms, and half the width of its confidence interval."""

    difference: float
    margin: float


Series = Mapping[date, Rate]


def group_dates(dates: Group, weekdays: Sequence[Sequence[int]]) -> list[Group]:
    """Return a group for each set of weekdays that occurs on both sides."""
    groups = (
        Group(*([day for day in side if day.weekday() in alike] for side in dates))
        for alike in weekdays
    )
    return [group for group in groups if all(group)]


def sum_rates(series: Series, dates: Sequence[date]) -> Rate:
    return Rate(sum(series[day].amount for day in dates), sum(series[day].base for day in dates))


def compute_ratio(series: Series, groups: Sequence[Group]) -> float:
    """Return the amount after, divided by what the rates before predict. It may be infinite."""
    actual = expected = 0.0
    for group in groups:
        before, after = (sum_rates(series, side) for side in group)
        if before.base:
            actual += after.amount
            expected += before.amount / before.base * after.base
    if not expected:
        return inf if actual else 1.0
    return actual / expected


def compute_logs(series: Series) -> dict[date, float]:
    """Return the logarithm of the rate of each day that has one."""
    rates = {day: amount / base for day, (amount, base) in series.items() if base}
    least = MIN_RATE_SHARE * fmean(rates.values() or [0.0]) or 1.0
    return {day: log(max(rate, least)) for day, rate in rates.items()}


def estimate(logs: Mapping[date, float], groups: Sequence[Group], significance: float) -> Estimate:
    """Fit a level for each group and one difference between the sides, by least squares."""
    points = list[tuple[float, float]]()
    degrees = -1
    for group in groups:
        before, after = ([logs[day] for day in side if day in logs] for side in group)
        if before and after:
            level, share = fmean(before + after), len(after) / len(before + after)
            points += ((-share, value - level) for value in before)
            points += ((1 - share, value - level) for value in after)
            degrees += len(before + after) - 1
    if degrees < MIN_DEGREES_OF_FREEDOM:
        return Estimate(0.0, inf)
    spread = sum(x * x for x, _ in points)
    difference = sum(x * y for x, y in points) / spread
    variance = sum((y - difference * x) ** 2 for x, y in points) / degrees
    return Estimate(difference, compute_critical_t(significance, degrees) * sqrt(variance / spread))


def compute_critical_t(significance: float, degrees: int) -> float:
    """Approximate the two-sided critical value of Student's t, which only SciPy would provide."""
    z = NormalDist().inv_cdf(1 - significance / 2)
    return sqrt(degrees * (exp(z * z * (degrees - 1.5) / (degrees - 1) ** 2) - 1))
