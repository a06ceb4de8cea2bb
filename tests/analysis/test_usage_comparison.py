"""On generated records, the report finds the changes that an adoption caused, and no others."""

from datetime import date, timedelta

import pytest

from tests.support import builders
from tests.support.app.fortnights import Scenario, generate
from unmoor.analysis.usage_prices import hold_prices
from unmoor.analysis.usage_report import build_report
from unmoor.analysis.usage_statistics import compute_critical_t
from unmoor.model.offering_usage import OfferingUsage
from unmoor.model.state.snapshot import View
from unmoor.model.usage_record import Day, Stage, Usage, compact_day

RECORDS = 500
KINDS = {
    "all prices fall": (Scenario(prices=0.85), {}),
    "spot prices fall": (Scenario(spot_prices=0.85), {}),
    "prices fall without a control": (Scenario(prices=0.85, has_control=False), {}),
    "every pool packs better": (Scenario(cost_everywhere=0.9), {}),
    "two GPU nodes leave": (Scenario(departed_gpus=2), {}),
    "small pods double the count": (Scenario(pods=2), {}),
    "only nights are recorded": (Scenario(hours=8), {}),
    "the cost rises": (Scenario(cost=1.07), {"cost": "higher"}),
    "the cost falls while prices rise": (Scenario(cost=0.93, prices=1.15), {"cost": "lower"}),
    "a second week is better": (
        Scenario(evictions=1.5, second_week_evictions=0.5),
        {"evictions": "lower", "downtime": "lower"},
    ),
}
"""Each scenario with its true changes, of which the report must find the first."""


def measure_rates(scenario, truth, seeds):
    """Return the shares of reports with a false claim in any measure, and with the true one."""
    view, false, found = View(), 0, 0
    for seed in seeds:
        record = generate(seed, scenario)
        last_week = record.pools["default"].days[-1].date - timedelta(6)
        since = last_week if scenario.second_week_evictions else date.min
        changes = build_report(record, view, builders.at(0), since).pools[-1].changes
        claims = {
            (k, c.judgement) for k, c in changes.items() if c.judgement in {"lower", "higher"}
        }
        false += bool(claims - truth.items())
        found += next(iter(truth.items()), None) in claims
    return false / len(seeds), found / len(seeds)


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_few_claims_are_false_and_most_changes_are_found(kind):
    scenario, truth = KINDS[kind]

    false, found = measure_rates(scenario, truth, [f"{kind}/{n}" for n in range(RECORDS)])

    print(f"{kind}: {false:.1%} false, {found:.1%} found")  # noqa: T201 - shown by -s
    assert false <= 0.05
    assert found >= 0.8 or not truth


def build_day(stage, **prices):
    """Return a day with one node hour of each offering, from the prices by capacity type."""
    offerings = {
        capacity_type: {name: OfferingUsage(1, price) for name, price in by_name.items()}
        for capacity_type, by_name in prices.items()
    }
    spend = sum(sum(by_name.values()) for by_name in prices.values())
    return compact_day(Day(date.min, stage, Usage(24, spend), offerings))


def test_a_move_to_a_cheaper_offering_counts_but_a_lower_price_does_not():
    before, after = build_day(Stage.BEFORE, spot={"a": 10}), build_day(Stage.AFTER, spot={"b": 4})
    cleanup = build_day(Stage.CLEANUP, spot={"a": 5, "b": 4})

    days = hold_prices([before, cleanup, after])

    assert [day.usage.spend_usd for day in days] == pytest.approx([5, 9, 4])
    assert len(hold_prices([before, after])) == 1


def test_the_listed_offerings_stand_for_the_rest_of_their_capacity_type():
    days = [
        build_day(stage, spot={f"t{first + n}": price for n in range(500)}, reserved={"a": 500})
        for stage, first, price in ((Stage.BEFORE, 0, 2), (Stage.AFTER, 200, 1))
    ]

    assert [day.usage.spend_usd for day in hold_prices(days)] == pytest.approx([1000, 1000])


@pytest.mark.parametrize(("degrees", "expected"), [(3, 5.841), (4, 4.604), (9, 3.25), (60, 2.66)])
def test_critical_values_match_the_t_distribution(degrees, expected):
    assert compute_critical_t(0.01, degrees) == pytest.approx(expected, rel=0.02)
