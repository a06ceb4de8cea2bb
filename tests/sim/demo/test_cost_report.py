"""Cost tracking for simulations. An unknown price is never treated as free."""

import pytest

from unmoor.sim.demo.cost_report import MAX_UNPRICED_NAMES, CostSum, CostTracker

HOUR = 3600.0


@pytest.mark.parametrize(
    ("total", "expected", "known_usd"),
    [
        (CostSum(), "0 USD/h", 0.0),
        (CostSum(0.25), "0.25 USD/h", 0.25),
        (CostSum(0.00156), "0.00156 USD/h", 0.00156),
        (CostSum(0.25, 2), "at least 0.25 USD/h (2 nodes without a price)", 0.25),
        (CostSum(0.0, 1), "an unknown amount (1 node without a price)", None),
    ],
)
def test_cost_sum_description(total: CostSum, expected: str, known_usd: float | None) -> None:
    assert total.describe("USD/h") == expected
    assert total.known_usd == known_usd


def test_report_has_hourly_cost_and_total_spent() -> None:
    tracker = CostTracker()
    tracker.start("a", 0.0, 0.5)
    tracker.start("b", 0.0, 0.25)
    tracker.start("b", HOUR, 9.0)
    before = tracker.hourly_cost()
    tracker.stop("a", HOUR)
    tracker.stop("never-seen", HOUR)

    cost = tracker.report("mine.json", before, 2 * HOUR)

    assert (cost.usd_per_h_before, cost.usd_per_h_after, cost.spent_usd) == (0.75, 0.25, 1.0)
    assert cost.format_lines("at startup", "spent:") == (
        "cost now: 0.25 USD/h; at startup: 0.75 USD/h",
        "spent: 1 USD (prices: mine.json)",
    )


def test_unpriced_node_claims_are_counted_and_named() -> None:
    tracker = CostTracker()
    tracker.start("a", 0.0, None)
    before = tracker.hourly_cost()
    tracker.start("b", 0.0, 0.5)
    tracker.start("c", 0.0, None)
    tracker.stop("a", HOUR)
    cost = tracker.report("mine.json", before, HOUR)

    assert (cost.usd_per_h_before, cost.unpriced_before) == (None, 1)
    assert (cost.usd_per_h_after, cost.unpriced_after) == (0.5, 1)
    assert (cost.spent_usd, cost.unpriced_spent, cost.unpriced) == (0.5, 2, ("a", "c"))
    hourly, spent, names = cost.format_lines("at startup", "spent:")
    assert hourly == (
        "cost now: at least 0.5 USD/h (1 node without a price); "
        "at startup: an unknown amount (1 node without a price)"
    )
    assert spent == "spent: at least 0.5 USD (2 nodes without a price) (prices: mine.json)"
    assert names == "without a price: a, c"


def test_reset_discards_earlier_cost() -> None:
    tracker = CostTracker()
    tracker.start("gone", 0.0, None)
    tracker.start("a", 0.0, 0.5)
    tracker.start("b", 0.0, None)
    tracker.stop("gone", HOUR)
    tracker.reset(HOUR)
    cost = tracker.report("mine.json", tracker.hourly_cost(), 3 * HOUR)

    assert (cost.spent_usd, cost.unpriced_spent, cost.unpriced) == (1.0, 1, ("b",))


def test_unpriced_names_are_bounded() -> None:
    tracker = CostTracker()
    for number in range(MAX_UNPRICED_NAMES + 1):
        tracker.start(f"m-{number}", 0.0, None)
        tracker.stop(f"m-{number}", 0.0)
    cost = tracker.report("mine.json", CostSum(), HOUR)

    assert (cost.unpriced_spent, len(cost.unpriced)) == (MAX_UNPRICED_NAMES + 1, MAX_UNPRICED_NAMES)
    assert (
        cost.format_lines("at startup", "spent:")[2]
        == "without a price: m-0, m-1, m-2 and 998 more"
    )
