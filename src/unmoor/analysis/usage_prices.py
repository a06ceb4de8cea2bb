"""Restates the spend of a pool's recorded days at constant prices.

Each capacity type gets a price index, by weighted least squares on the logarithm of each offering's
price on each day (a time-product dummy index). A move to cheaper offerings leaves it unchanged. It
also links two days that share no offering, as after a cleanup, through the days between them.
"""

from collections.abc import Sequence

import numpy as np

from unmoor.model.offering_usage import OTHER, OfferingUsage, list_rows
from unmoor.model.usage_record import Day, Stage

MIN_AMOUNT = 1e-9
"""A smaller divisor counts as zero."""
MAX_UNINDEXED = 0.05
"""A day is left out if the index is unknown for a larger share of its spend."""
MAX_LOG_LEVEL = 20
"""Keeps the absurd prices of an edited record from overflowing."""


def hold_prices(days: Sequence[Day]) -> list[Day]:
    """Return the days whose prices can be compared, at the average prices after the adoption."""
    capacity_types = sorted({name for day in days for name in day.offerings or ()})
    levels = {name: _compute_levels(days, name) for name in capacity_types}
    restated = []
    for index, day in enumerate(days):
        recorded = constant = unindexed = 0.0
        for capacity_type, _, (_, spend) in list_rows(day.offerings or {}):
            level = levels[capacity_type].get(index)
            recorded += spend
            constant += spend / (level or 1.0)
            unindexed += 0.0 if level else spend
        if day.offerings is not None and unindexed <= MAX_UNINDEXED * recorded:
            spend = day.usage.spend_usd * (constant / recorded if recorded else 1.0)
            restated.append(day._replace(usage=day.usage._replace(spend_usd=spend)))
    return restated


def _compute_levels(days: Sequence[Day], capacity_type: str) -> dict[int, float]:
    """Return the price level of each day that has one, by the day's position."""
    listed = [
        {
            name: usage
            for name, usage in (day.offerings or {}).get(capacity_type, {}).items()
            if name != OTHER and min(usage) > MIN_AMOUNT
        }
        for day in days
    ]
    indexes, names = _find_linked_days(listed)
    if not indexes:
        return {}
    columns = {name: column for column, name in enumerate(sorted(names))}
    shape = (len(indexes), len(columns))
    weights, prices = np.zeros(shape), np.ones(shape)
    for row, index in enumerate(indexes):
        for name, (hours, spend) in listed[index].items():
            weights[row, columns[name]], prices[row, columns[name]] = spend, spend / hours
    # These are the normal equations, with each offering's own average price eliminated.
    logs, shares = np.log(prices), weights / weights.sum(axis=0)
    deviations = (weights * (logs - (shares * logs).sum(axis=0))).sum(axis=1)
    matrix = np.diag(weights.sum(axis=1)) - weights @ shares.T
    solution = np.linalg.lstsq(matrix, deviations, rcond=1e-10)[0]
    levels = np.exp(np.clip(solution, -MAX_LOG_LEVEL, MAX_LOG_LEVEL))
    after = [row for row, index in enumerate(indexes) if days[index].stage is Stage.AFTER]
    reference = (levels[after] if after else levels).mean()
    return {index: float(levels[row] / reference) for row, index in enumerate(indexes)}


def _find_linked_days(listed: Sequence[dict[str, OfferingUsage]]) -> tuple[list[int], set[str]]:
    """Return the largest group of days that shared offerings connect, and its offerings."""
    groups: list[tuple[list[int], set[str]]] = []
    for index, offerings in enumerate(listed):
        indexes, names = [index], set(offerings)
        for group in [group for group in groups if not group[1].isdisjoint(offerings)]:
            groups.remove(group)
            indexes += group[0]
            names |= group[1]
        if names:
            groups.append((indexes, names))
    return max(groups, key=lambda group: len(group[0])) if groups else ([], set())
