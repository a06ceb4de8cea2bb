"""Tests parsing and evaluation of disruption budgets (V405, V407)."""

from datetime import UTC, datetime, timedelta, timezone
from typing import Any

import msgspec
import pytest

from tests.support.builders import node_pool, provisioner, with_budgets
from unmoor.model import names
from unmoor.policy.budgets import budgets
from unmoor.policy.budgets.budgets import DRIFTED, EMPTY, UNDERUTILIZED

MONDAY = datetime(2026, 11, 30, 12, 0, tzinfo=UTC)


def allowed_nodes(*entries: dict[str, Any], reason: str = EMPTY, nodes: int = 100) -> int | None:
    pool = with_budgets(node_pool(), *entries)
    return budgets.get_allowed(pool, reason, nodes, MONDAY).max_nodes


def window(schedule: str, duration: str, nodes: str = "5") -> dict[str, Any]:
    return {"nodes": nodes, "schedule": schedule, "duration": duration}


def test_no_budget_is_unlimited() -> None:
    assert budgets.get_allowed(node_pool(), EMPTY, 100, MONDAY).max_nodes is None


@pytest.mark.parametrize(
    ("entries", "reason", "expected"),
    [
        ([{"nodes": "0"}], EMPTY, 0),
        ([{"nodes": 7}], EMPTY, 7),
        ([{"nodes": "10%"}], EMPTY, 10),
        ([{"nodes": "100%"}], EMPTY, 100),
        ([{}], EMPTY, 10),
        ([{"nodes": "3", "reasons": ["Drifted"]}], EMPTY, None),
        ([{"nodes": "3", "reasons": ["Drifted"]}], DRIFTED, 3),
        ([{"nodes": "3", "reasons": ["Drifted", "Empty"]}], EMPTY, 3),
        ([{"nodes": "9"}, {"nodes": "3", "reasons": ["Empty"]}], EMPTY, 3),
        ([{"nodes": "9"}, {"nodes": "3", "reasons": ["Empty"]}], UNDERUTILIZED, 9),
        ([{"nodes": "9"}, {"nodes": "20"}], EMPTY, 9),
        ([], EMPTY, None),
    ],
)
def test_most_restrictive_applicable_budget_wins(
    entries: list[dict[str, Any]], reason: str, expected: int | None
) -> None:
    """Covers V405."""
    assert allowed_nodes(*entries, reason=reason) == expected


@pytest.mark.parametrize(("nodes", "expected"), [(0, 0), (1, 1), (9, 1), (10, 1), (11, 2)])
def test_percentage_is_rounded_up(nodes: int, expected: int) -> None:
    """Covers V405."""
    assert allowed_nodes({"nodes": "10%"}, nodes=nodes) == expected


@pytest.mark.parametrize(
    ("schedule", "duration", "is_open"),
    [
        ("0 12 * * *", "1h", True),  # it opens now
        ("0 9 * * *", "8h", True),
        ("0 9 * * mon-fri", "8h", True),
        ("0 9 * * sat,sun", "8h", False),
        ("0 9 * * *", "3h", False),  # it closes now
        ("0 9 * * *", "3h1m", True),
        ("0 9 ? * mon-fri", "8h", True),
        ("0 13 * * ?", "1h", False),
        ("? ? ? ? ?", "1m", True),
        ("0 9 * * *", "2h59m", False),
        ("0 13 * * *", "1h", False),  # not yet
        ("@hourly", "90m", True),  # longer than between two hits
        ("@daily", "11h", False),
        ("@daily", "12h1m", True),
        ("@yearly", "24h", False),
        ("@daily", "2500000h", True),  # 285 years
    ],
)
def test_scheduled_window(schedule: str, duration: str, *, is_open: bool) -> None:
    """A budget applies from the scheduled time until its duration has passed. Covers V405."""
    assert allowed_nodes(window(schedule, duration)) == (5 if is_open else None)


def test_window_is_in_utc() -> None:
    """The caller's time zone is irrelevant (W03)."""
    elsewhere = MONDAY.astimezone(timezone(timedelta(hours=5)))
    budget = budgets.Budget(nodes="5", schedule="0 12 * * *", duration="1m")

    assert budgets.is_active(budget, elsewhere)
    assert not budgets.is_active(budget, MONDAY + timedelta(minutes=2))


@pytest.mark.parametrize(
    ("broken", "field"),
    [
        ({"nodes": "-1"}, "nodes"),
        ({"nodes": "101%"}, "nodes"),
        ({"nodes": "1000%"}, "nodes"),
        ({"nodes": "-10%"}, "nodes"),
        ({"nodes": "many"}, "nodes"),
        ({"nodes": "1", "schedule": "@daily"}, "duration"),
        ({"nodes": "1", "duration": "1h"}, "schedule"),
        (window("* * * *", "1h"), "schedule"),
        (window("* * * * * *", "1h"), "schedule"),
        (window("61 * * * *", "1h"), "schedule"),
        (window("@fortnightly", "1h"), "schedule"),
        (window("@daily", "-1h"), "duration"),
        (window("@daily", "30s"), "duration"),
        (window("@daily", ""), "duration"),
        (window("@daily", "999999999h"), "duration"),
        ({"nodes": "1", "reasons": ["Ugly"]}, "reasons"),
    ],
)
def test_invalid_budget_allows_zero_disruptions(broken: dict[str, Any], field: str) -> None:
    """Covers V407."""
    text = msgspec.json.encode([{"nodes": "50%"}, broken]).decode()
    pool = provisioner(annotations={names.BUDGETS: text})

    allowed = budgets.get_allowed(pool, EMPTY, 100, MONDAY)
    _, [error] = budgets.parse_budgets(pool)

    assert allowed.max_nodes == 0
    assert f"[1].{field}" in allowed.message
    assert error.remedy


@pytest.mark.parametrize(
    "text", ["", "10%", "{}", '[{"node": 1}]', '[{"nodes": 1.5}]', "[1]", '[{"nodes": null}]']
)
def test_malformed_budget_annotation_allows_zero_disruptions(text: str) -> None:
    allowed = budgets.get_allowed(
        provisioner(annotations={names.BUDGETS: text}), EMPTY, 100, MONDAY
    )

    assert allowed.max_nodes == 0
    assert "unmoor.dev/budgets" in allowed.message


def test_more_than_50_budgets_block_all_disruption() -> None:
    assert allowed_nodes(*({"nodes": "1"} for _ in range(50))) == 1
    assert allowed_nodes(*({"nodes": "1"} for _ in range(51))) == 0


@pytest.mark.parametrize("duration", ["1h", "90m", "1h30m", "1h30m0s"])
def test_duration_accepts_hours_and_minutes(duration: str) -> None:
    """Covers V407."""
    assert allowed_nodes(window("0 12 * * *", duration)) == 5


def test_window_start_before_year_one_does_not_overflow() -> None:
    budget = budgets.Budget(nodes="5", schedule="0 12 * * *", duration="2500000h")

    assert budgets.is_active(budget, datetime(2, 1, 1, tzinfo=UTC))


@pytest.mark.parametrize(
    ("schedule", "length", "fix"),
    [
        ("0 0 * * sat-sun", "24h", "sat,sun"),
        ("0 0 * * fri-mon", "24h", "sat,sun"),
        ("0 0 * * 6-0", "24h", "sat,sun"),
        ("0 22-6 * * *", "1h", "a list"),
        ("0 0 * nov-feb *", "1h", "a list"),
        ("0 0 30 2 *", "1h", "five cron fields"),
        ("0 0 * * 8", "1h", "five cron fields"),
    ],
)
def test_invalid_schedule_is_reported_with_remedy(schedule: str, length: str, fix: str) -> None:
    """It also blocks all disruption, for this provisioner only (W01)."""
    text = msgspec.json.encode([{"nodes": "10%"}, window(schedule, length)]).decode()
    pool = provisioner(annotations={names.BUDGETS: text})

    _, [error] = budgets.parse_budgets(pool)

    assert (error.field, error.value) == (
        f"metadata.annotations[{names.BUDGETS}][1].schedule",
        schedule,
    )
    assert fix in error.remedy
    assert budgets.get_allowed(pool, EMPTY, 100, MONDAY).max_nodes == 0


def test_sunday_can_be_written_as_seven() -> None:
    """Covers W01."""
    assert allowed_nodes(window("30 10 * * 1-7", "22h")) == 5
    assert allowed_nodes(window("0 12 * * 1-7", "1m")) == 5


@pytest.mark.parametrize(
    ("days", "length", "opens"),
    [
        ("sun-fri", "16h30m", "tue"),
        ("sun-fri", "16h30m", "sun"),
        ("sun-fri", "24h", "fri"),
        ("sat", "48h", "sun"),  # on into the next week
        ("fri", "96h", "mon"),
    ],
)
def test_window_extends_past_end_of_week(days: str, length: str, opens: str) -> None:
    """Covers W05."""
    week = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"]
    noon = MONDAY + timedelta(days=week.index(opens))
    budget = budgets.Budget(nodes="5", schedule=f"0 6 * * {days}", duration=length)

    assert budgets.is_active(budget, noon)
    is_open = [budgets.is_active(budget, MONDAY + timedelta(days=day)) for day in range(7)]
    assert not all(is_open)


@pytest.mark.parametrize("length", ["0s", "0m", "0h", "0h0m", "0h0m0s"])
def test_zero_duration_window_is_rejected(length: str) -> None:
    """Covers W06."""
    text = msgspec.json.encode([window("0 3 * * sat,sun", length)]).decode()
    pool = provisioner(annotations={names.BUDGETS: text})

    _, [error] = budgets.parse_budgets(pool)

    assert error.field.endswith("[0].duration")
    assert "never open" in str(error)
    assert "24h" in error.remedy
    assert budgets.get_allowed(pool, EMPTY, 100, MONDAY).max_nodes == 0


@pytest.mark.parametrize("length", ["30s", "1h30m5s", "1hz", "-1s", "Never", "FooNever", ""])
def test_duration_must_be_whole_hours_and_minutes(length: str) -> None:
    """Covers W12."""
    text = msgspec.json.encode([window("0 3 * * *", length)]).decode()

    _, [error] = budgets.parse_budgets(provisioner(annotations={names.BUDGETS: text}))

    assert error.field.endswith("[0].duration")


DEFAULTED = {"reasons": ["Empty", "Drifted", "Underutilized"]}
"""What the CRD of Karpenter 1.16 adds to a budget without reasons."""


@pytest.mark.parametrize(
    ("entries", "expected"),
    [
        ([{"nodes": "0"} | DEFAULTED], 0),
        ([{"nodes": "30"} | DEFAULTED], 30),
        ([{"nodes": "30", "reasons": ["Unhealthy", "Underutilized", "Drifted", "Empty"]}], 30),
        ([{"nodes": "30"} | DEFAULTED, window("0 9 * * *", "8h") | DEFAULTED], 5),
        ([{"nodes": "30"}, {"nodes": "0", "reasons": ["Drifted"]}], 30),
        ([{"nodes": "0", "reasons": ["Empty", "Drifted"]}], 10),
        ([], None),
    ],
)
def test_expiration_uses_budgets_with_all_three_reasons_or_else_ten_percent(entries, expected):
    assert allowed_nodes(*entries, reason=budgets.EXPIRED) == expected


def test_defaulted_reasons_do_not_limit_repair():
    assert allowed_nodes({"nodes": "0"} | DEFAULTED, reason=budgets.UNHEALTHY) is None


def test_a_provisioner_can_leave_expiration_out_of_its_budgets():
    pool = with_budgets(provisioner(), {"nodes": "0"} | DEFAULTED)

    assert budgets.get_allowed(pool, budgets.EXPIRED, 100, MONDAY).max_nodes is None
