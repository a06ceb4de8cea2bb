"""Generates daily records with a known truth. As a program, it prints the sample's record.

    python -m tests.support.app.fortnights > examples/sample-record.json

The pool ``default`` is adopted during the eighth of 14 days, which leaves five whole days after the
cleanup. The pool ``batch`` is a control of half its size, on demand only. Weekends are quiet and
less well packed. The noise is assumed, not measured on a real cluster.
"""

import sys
from datetime import UTC, date, datetime, time, timedelta
from math import exp, sqrt
from random import Random
from typing import NamedTuple

from unmoor.model import usage_record
from unmoor.model.offering_usage import OfferingUsage, sum_rows
from unmoor.model.usage_record import Day, PoolRecord, Record, Stage, Usage

ADOPTION_DAY = 7
CORRELATION = 0.3
"""Between the noise of one day and that of the next."""
TYPES = ("m5.2xlarge", "m6i.2xlarge", "m6a.2xlarge")


class Scenario(NamedTuple):
    """What is different after the adoption, mostly as factors."""

    cost: float = 1
    evictions: float = 1
    prices: float = 1
    spot_prices: float = 1
    cost_everywhere: float = 1
    control_cost: float = 1
    pods: float = 1
    hours: float = 24
    departed_gpus: int = 0
    second_week_evictions: float | None = None
    """Adds a second week after the adoption."""
    has_control: bool = True
    cost_noise: float = 0.015
    """The standard deviation of each pool's own daily cost per unit. All pools share another 1%."""


def draw_noise(random, deviation):
    value = random.gauss(0, deviation)
    while True:
        yield exp(value)
        value = CORRELATION * value + random.gauss(0, deviation * sqrt(1 - CORRELATION**2))


def generate(seed, scenario):
    random = Random(seed)
    first = date(2026, 3, 2) + timedelta(random.randrange(7))
    dates = [first + timedelta(n) for n in range(23 if scenario.second_week_evictions else 14)]
    noise = [draw_noise(random, deviation) for deviation in (0.01, 0.1, 0.02)]
    shared = {day: tuple(map(next, noise)) for day in dates}
    hour = random.randrange(8, 18)
    adopted_at = datetime.combine(dates[ADOPTION_DAY], time(hour), UTC)
    pools = {
        "default": PoolRecord(tuple(_generate_days(random, scenario, shared, hour)), adopted_at)
    }
    if scenario.has_control:
        control = scenario._replace(
            cost=scenario.control_cost,
            evictions=1,
            pods=1,
            departed_gpus=0,
            second_week_evictions=1,
        )
        pools["batch"] = PoolRecord(tuple(_generate_days(random, control, shared, None)))
    return Record(1, None, pools)


def _list_stages(index, hour):
    if hour is None or index < ADOPTION_DAY:
        return [(Stage.BEFORE, 24)]
    return {
        ADOPTION_DAY: [(Stage.BEFORE, hour), (Stage.CLEANUP, 24 - hour)],
        ADOPTION_DAY + 1: [(Stage.CLEANUP, hour), (Stage.AFTER, 24 - hour)],
    }.get(index, [(Stage.AFTER, 24)])


def _generate_days(random, scenario, shared, hour):
    noise = [draw_noise(random, size) for size in (0.05, scenario.cost_noise, 0.15, 0.02, 0.015)]
    for index, (day, (shared_cost, shared_churn, spot_level)) in enumerate(shared.items()):
        demand, packing, churn, pod_size, memory = map(next, noise)
        is_weekend = day.weekday() >= 5
        cpus = (120 if hour else 60) * demand * 1.005**index * (0.6 if is_weekend else 1)
        for stage, length in _list_stages(index, hour):
            is_changed = stage is not Stage.BEFORE or index > ADOPTION_DAY
            now = scenario if is_changed else Scenario()
            hours = min(length, now.hours)
            is_quiet = is_weekend or now.hours < 24
            cpu_hours, gib_hours = cpus * hours, 3 * cpus * hours * memory
            nodes = (cpu_hours + gib_hours / 8) / 8 * packing * shared_cost
            nodes *= now.cost * now.cost_everywhere * (1.15 if is_quiet else 1)
            rows = list(_list_offerings(random, now, nodes, spot_level if hour else None))
            if gpus := 0 if is_changed else scenario.departed_gpus * hours:
                rows.append(("on-demand", "g5.xlarge/us-east-1a", OfferingUsage(gpus, gpus)))
            mean = cpu_hours / 9 * churn * shared_churn * (0.4 if is_quiet else 1)
            factor = now.second_week_evictions if index >= 16 else now.evictions
            mean *= 1.5 if stage is Stage.CLEANUP else factor
            evictions = max(round(random.gauss(mean, sqrt(mean))), 0)
            usage = Usage(
                hours=hours,
                spend_usd=sum(used.spend_usd for _, _, used in rows),
                node_hours=nodes + gpus,
                cpu_hours=cpu_hours,
                memory_gib_hours=gib_hours,
                pod_hours=3 * cpu_hours * now.pods / pod_size,
                evictions=evictions,
                downtime_s=round(random.gammavariate(mean / 30, 30)),
                accelerator_hours=gpus,
            )
            yield Day(day, stage, usage, sum_rows(rows))


def _list_offerings(random, scenario, node_hours, spot_level):
    capacity_types = ("on-demand", "spot") if spot_level else ("on-demand",)
    for capacity_type in capacity_types:
        weights = [random.uniform(0.5, 1.5) for _ in TYPES]
        for name, weight, list_price in zip(TYPES, weights, (0.384, 0.384, 0.3456), strict=True):
            price = list_price * scenario.prices
            if capacity_type == "spot":
                price *= 0.4 * spot_level * scenario.spot_prices * random.gauss(1, 0.02)
            hours = node_hours * weight / sum(weights) / len(capacity_types)
            yield capacity_type, f"{name}/us-east-1a", OfferingUsage(hours, hours * price)


def encode_sample():
    pools = generate(1, Scenario(cost=0.93, evictions=0.9, spot_prices=0.85)).pools
    for name, pool in pools.items():
        pools[name] = PoolRecord(tuple(map(usage_record.compact_day, pool.days)), pool.adopted_at)
    return usage_record.encode(Record(1, None, pools)) + "\n"


if __name__ == "__main__":
    sys.stdout.write(encode_sample())
