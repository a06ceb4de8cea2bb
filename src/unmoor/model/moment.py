"""A single reading of the wall and monotonic clocks, and time arithmetic.

Pure packages receive a Moment, never a clock. ``wall`` is for API timestamps and may jump; ``mono``
is for waits and never goes back. Each decision uses one reading, so it cannot see a pod both before
and after its deadline.
"""

from datetime import UTC, datetime, timedelta

import msgspec

SECOND = 1.0
MINUTE = 60 * SECOND
HOUR = 60 * MINUTE
MICROSECOND = timedelta(microseconds=1)
MAX_DOUBLINGS = 30
"""A backoff doubles at most this many times."""
MIN_TIME = datetime.min.replace(tzinfo=UTC)
MAX_TIME = datetime.max.replace(tzinfo=UTC)


class Moment(msgspec.Struct, frozen=True):
    """One reading of both clocks. ``wall`` is aware UTC time and ``mono`` is monotonic seconds."""

    wall: datetime
    mono: float

    def after(self, delay_s: float) -> float:
        """The monotonic time ``delay_s`` seconds from now: what a step returns as ``wake_at``."""
        return self.mono + max(delay_s, 0.0)

    def at(self, wall: datetime) -> float:
        """The monotonic time at which the wall clock should read ``wall``, now if it has passed."""
        return self.after((wall - self.wall).total_seconds())

    def until_tick_s(self, period_s: float, min_s: float = 0.0) -> float:
        """Return the seconds until the next wall-clock multiple of ``period_s``.

        Multiples that are less than ``min_s`` away are skipped.
        """
        now, period = (self.wall - MIN_TIME) // MICROSECOND, max(round(period_s * 1e6), 1)
        ticks = max(now // period + 1, -(-(now + round(min_s * 1e6)) // period))
        return (ticks * period - now) / 1e6

    def since_s(self, wall: datetime | None) -> float:
        """Seconds from ``wall`` until now, or 0 when ``wall`` is unknown or in the future."""
        if wall is None:
            return 0.0
        return max((self.wall - wall).total_seconds(), 0.0)

    def is_recent(self, wall: datetime | None, within_s: float) -> bool:
        """Return whether less than ``within_s`` seconds have passed since ``wall``.

        A future time, which a skewed clock may have written, also counts as recent unless it is
        ``within_s`` or more ahead.
        """
        return wall is not None and abs((self.wall - wall).total_seconds()) < within_s

    def plus(self, delay_s: float) -> datetime:
        return add_seconds(self.wall, delay_s)


def add_seconds(wall: datetime, delay_s: float) -> datetime:
    """Add seconds to a time, clamped to the datetime range, since both may be user input."""
    try:
        return wall + timedelta(seconds=delay_s)
    except OverflowError:
        return MAX_TIME if delay_s > 0 else MIN_TIME


def to_utc(wall: datetime) -> datetime:
    """Convert to UTC, clamped to the datetime range."""
    try:
        return wall.astimezone(UTC)
    except OverflowError:
        return MAX_TIME if wall.year > MIN_TIME.year else MIN_TIME


def rfc3339(wall: datetime) -> str:
    """Format an aware time as the API does for metav1.Time: UTC, whole seconds, ``Z``."""
    return _format_time(wall, "seconds")


def rfc3339_micro(wall: datetime) -> str:
    """Format an aware time as the API does for metav1.MicroTime (Lease, events.k8s.io)."""
    return _format_time(wall, "microseconds")


def _format_time(wall: datetime, timespec: str) -> str:
    return to_utc(wall).replace(tzinfo=None).isoformat(timespec=timespec) + "Z"


def exponential_delay_s(base_s: float, doublings: int, max_s: float) -> float:
    delay_s: float = base_s * 2 ** min(max(doublings, 0), MAX_DOUBLINGS)
    return min(delay_s, max_s)


def earliest(*times: float | None) -> float | None:
    set_times = [time for time in times if time is not None]
    return min(set_times) if set_times else None
