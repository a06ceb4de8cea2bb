"""Moment and time arithmetic."""

from datetime import UTC, datetime, timedelta, timezone

import pytest

from unmoor.model.moment import (
    MAX_TIME,
    MIN_TIME,
    Moment,
    add_seconds,
    earliest,
    exponential_delay_s,
    rfc3339,
    rfc3339_micro,
    to_utc,
)

WALL = datetime(2024, 5, 1, 12, 0, tzinfo=UTC)
NOW = Moment(WALL, 1000.0)
LATER = timedelta(seconds=30)


def test_waits_are_never_in_the_past() -> None:
    assert NOW.after(30) == 1030.0
    assert NOW.after(-30) == 1000.0
    assert NOW.at(WALL + LATER) == 1030.0
    assert NOW.at(WALL - LATER) == 1000.0


@pytest.mark.parametrize(
    ("since", "seconds"), [(WALL - LATER, 30.0), (WALL, 0.0), (WALL + LATER, 0.0), (None, 0.0)]
)
def test_since_is_never_negative(since: datetime | None, seconds: float) -> None:
    assert NOW.since_s(since) == seconds


@pytest.mark.parametrize(
    ("times", "seconds"), [(-1, 10.0), (0, 10.0), (1, 20.0), (4, 160.0), (5, 300.0), (10**6, 300.0)]
)
def test_exponential_delay_is_capped(times: int, seconds: float) -> None:
    assert exponential_delay_s(10.0, times, 300.0) == seconds


def test_a_deadline_is_a_wall_time() -> None:
    assert NOW.plus(30) == WALL + LATER


def test_times_are_formatted_as_rfc3339() -> None:
    in_utc = datetime(2024, 5, 1, 14, 0, 0, 123456, tzinfo=timezone(timedelta(hours=2)))

    assert rfc3339(in_utc) == "2024-05-01T12:00:00Z"
    assert rfc3339_micro(in_utc) == "2024-05-01T12:00:00.123456Z"


@pytest.mark.parametrize(
    ("times", "first"), [((), None), ((None, None), None), ((3.0, None, 2.0), 2.0), ((0.0,), 0.0)]
)
def test_earliest_ignores_none(times: tuple[float | None, ...], first: float) -> None:
    assert earliest(*times) == first


@pytest.mark.parametrize("delay_s", [1e12, 2**63 - 1, 1e300, float("inf")])
def test_add_seconds_clamps_to_the_datetime_range(delay_s: float) -> None:
    assert add_seconds(WALL, delay_s) == MAX_TIME
    assert add_seconds(WALL, -delay_s) == MIN_TIME
    assert add_seconds(MAX_TIME, 2) == MAX_TIME
    assert add_seconds(MIN_TIME, -2) == MIN_TIME


@pytest.mark.parametrize(
    ("ago_s", "is_recent"),
    [(0, True), (59.9, True), (60, False), (-59.9, True), (-60, False), (-1e11, False)],
)
def test_is_recent_covers_near_past_and_near_future(ago_s: float, *, is_recent: bool) -> None:
    moment = Moment(WALL, 1.0)

    assert moment.is_recent(add_seconds(WALL, -ago_s), 60) is is_recent
    assert not moment.is_recent(None, 60)


EAST, WEST = timezone(timedelta(hours=14)), timezone(timedelta(hours=-14))


@pytest.mark.parametrize(
    ("wall", "in_utc"),
    [
        (datetime(9999, 12, 31, 22, tzinfo=WEST), MAX_TIME),
        (datetime(1, 1, 1, 2, tzinfo=EAST), MIN_TIME),
        (datetime(2024, 5, 1, 2, tzinfo=EAST), datetime(2024, 4, 30, 12, tzinfo=UTC)),
    ],
)
def test_to_utc_clamps_to_the_datetime_range(wall: datetime, in_utc: datetime) -> None:
    """A custom resource preserves the UTC offset that the user wrote."""
    assert to_utc(wall) == in_utc
    assert rfc3339(wall) == rfc3339(in_utc)


def test_a_year_has_four_digits() -> None:
    assert rfc3339(MIN_TIME) == "0001-01-01T00:00:00Z"
    assert rfc3339_micro(MAX_TIME) == "9999-12-31T23:59:59.999999Z"


@pytest.mark.parametrize(
    ("past_s", "min_s", "wait_s"), [(0, 0, 10), (3, 0, 7), (3, -1, 7), (3, 7, 7), (3, 7.5, 17)]
)
def test_ticks_are_multiples_of_the_period_on_the_wall_clock(
    past_s: float, min_s: float, wait_s: float
) -> None:
    assert Moment(NOW.plus(past_s), 1234.5).until_tick_s(10, min_s) == wait_s


@pytest.mark.parametrize("period_s", [0.001, 0.1, 0.2, 0.3])
def test_the_next_tick_is_never_now(period_s: float) -> None:
    assert NOW.until_tick_s(period_s) == period_s
