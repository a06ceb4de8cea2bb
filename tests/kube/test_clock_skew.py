"""Clock skew is reported once, and latency is not mistaken for skew."""

from datetime import UTC, datetime, timedelta

import pytest

from tests.support.kube.fake_server import FakeServer, ManualClock, respond
from unmoor.kube.clock_skew import ClockSkewDetector, ServerClock, estimate_min_skew_s
from unmoor.model.kinds import NODES
from unmoor.runtime.ports import PortError

NOON = datetime(2026, 1, 5, 12, 0, 0, tzinfo=UTC)
DATE = "Mon, 05 Jan 2026 12:00:00 GMT"


def after(seconds: float) -> datetime:
    return NOON + timedelta(seconds=seconds)


@pytest.mark.parametrize(
    ("sent_s", "arrived_s", "ahead_s"),
    [
        (0, 0.1, 0),
        (0.9, 1.0, 0),
        (-30, 0.1, 0),  # a slow response
        (-0.5, 60, 0),
        (1.5, 1.6, 0.5),
        (61, 62, 60),
        (-62, -60, -60),
        (-0.4, -0.2, -0.2),
    ],
)
def test_estimate_is_a_lower_bound(sent_s: float, arrived_s: float, ahead_s: float) -> None:
    estimate = estimate_min_skew_s(after(sent_s), after(arrived_s), NOON)

    assert estimate == pytest.approx(ahead_s)


def test_skew_is_reported_each_time_it_starts() -> None:
    detector, messages = ClockSkewDetector(), list[str]()
    detector.on_skew = messages.append
    for ahead_s in (0, 5.9, 6, 90, 3600, 0, -4, -20, -21):
        detector.observe(after(ahead_s), after(ahead_s), DATE)

    ahead, behind = messages
    assert ahead.startswith("local clock is at least 5 s ahead of the API server:")
    assert "will fire early" in ahead
    assert behind.startswith("local clock is at least 20 s behind the API server")
    assert "will fire late" in behind


@pytest.mark.parametrize("date", ["", "yesterday", "Mon, 99 Jan 2026 12:00:00 GMT", "0", "\x00"])
def test_invalid_date_header_is_ignored(date: str) -> None:
    detector, messages = ClockSkewDetector(), list[str]()
    detector.on_skew = messages.append
    detector.observe(after(3600), after(3600), date)

    assert messages == []


async def test_client_checks_date_of_error_responses() -> None:
    """The client's clock is frozen at the start of 2026."""
    messages = list[str]()
    async with FakeServer() as server:
        server.default_handler = respond(403, headers={"Date": "Thu, 01 Jan 2026 00:01:00 GMT"})
        async with server.api(clock=ManualClock()) as api:
            api.clock_skew.on_skew = messages.append
            for _ in range(3):
                with pytest.raises(PortError):
                    await api.get(NODES.ref("a"))

    assert [text.partition(":")[0] for text in messages] == [
        "local clock is at least 60 s behind the API server"
    ]


def test_date_without_zone_is_utc() -> None:
    detector, messages = ClockSkewDetector(), list[str]()
    detector.on_skew = messages.append
    detector.observe(after(0), after(0), "Mon, 05 Jan 2026 12:00:00 -0000")
    assert messages == []

    detector.observe(after(0), after(0), "Mon, 05 Jan 2026 11:00:00 -0000")
    assert len(messages) == 1


@pytest.mark.parametrize(("second", "shift_s"), [(4, 0), (30, 30)])
def test_the_server_clock_ignores_a_small_difference(second: int, shift_s: int) -> None:
    clock, detector = ManualClock(), ClockSkewDetector()
    now = clock.now()

    detector.observe(now.wall, now.wall, f"Thu, 01 Jan 2026 00:00:{second:02} GMT")

    assert ServerClock(clock, detector).now().wall == now.plus(shift_s)
