"""Exponential backoff for commands that failed validation or whose replacements failed.

Failures are read from the Disruption history, so they survive a restart. Old failures expire.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime

from unmoor.model.cadence import Timing
from unmoor.model.moment import Moment, add_seconds, exponential_delay_s


def is_recent_failure(finished_at: datetime | None, timing: Timing, moment: Moment) -> bool:
    """Return whether a failure is recent enough to count towards the backoff."""
    return moment.is_recent(finished_at, 2 * timing.replacement_backoff_most_s)


def get_retry_time(failures: Iterable[datetime], timing: Timing, moment: Moment) -> datetime | None:
    """Return when to retry after these failures, or None if a retry is allowed now."""
    times = sorted(failures)
    if not times:
        return None
    max_delay_s = timing.replacement_backoff_most_s
    delay_s = exponential_delay_s(timing.replacement_backoff_s, len(times) - 1, max_delay_s)
    return add_seconds(times[-1], delay_s) if moment.is_recent(times[-1], delay_s) else None
