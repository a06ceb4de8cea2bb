"""Detects clock skew against the API server from the Date header (RFC 9110).

A response is generated between sending the request and receiving it, so one response gives a lower
bound on the skew regardless of latency. From 5 s on, reports correct it with ``ServerClock``, and
the controller only logs it.

A controller clock that is behind only delays things. One that is ahead has these effects:

- A drain deadline comes earlier, but ``timing.minDrainDeadline`` or its full length still passes on
  the monotonic clock. So does the grace period of a pod that seems to be stuck terminating.
- An empty node may be deleted early, but the live list of its pods still applies.
- The timeouts for registration, lost nodes and replacements may delete a NodeClaim early. Its node
  is still drained.
- After a restart, a NodeClaim without a live node may be released before the cloud shows its
  instance. Garbage collection terminates that instance later.
- Cooldowns and the wait for moved workloads end earlier, but budgets still hold.
- The Lease of a node that has not registered may be collected early, and its kubelet recreates it.

Leader election, the heartbeats of nodes and the age of orphaned instances are not affected. Neither
is the check that Karpenter runs, once the controller has seen it renew its Lease.
"""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from email.utils import parsedate_to_datetime

from unmoor.model.moment import Moment
from unmoor.runtime.ports import Clock

SKEW_THRESHOLD_S = 5.0
"""Smaller differences are ignored."""
_ONE_SECOND = timedelta(seconds=1)


class ClockSkewDetector:
    """Calls ``on_skew`` with a message each time the skew rises above the threshold."""

    def __init__(self) -> None:
        self.on_skew: Callable[[str], None] = lambda _: None
        self.ahead_s = 0.0
        """How far the local clock was ahead at the last response, or 0 below the threshold."""

    def observe(self, sent_at: datetime, received_at: datetime, date: str) -> None:
        try:
            server_time = parsedate_to_datetime(date)
        except TypeError, ValueError:
            return  # Proxies and broken servers may omit or garble the header.
        ahead_s = estimate_min_skew_s(sent_at, received_at, server_time)
        was_skewed = bool(self.ahead_s)
        self.ahead_s = ahead_s if abs(ahead_s) >= SKEW_THRESHOLD_S else 0.0
        if self.ahead_s and not was_skewed:
            direction, effect = ("ahead of", "early") if ahead_s > 0 else ("behind", "late")
            self.on_skew(
                f"local clock is at least {abs(ahead_s):.0f} s {direction} the API server: "
                f"deadlines and schedules will fire {effect}; check time synchronization on both "
                "hosts"
            )


class ServerClock:
    """A ``Clock`` with the API server's wall time. It can jump, so it is only for reports."""

    def __init__(self, local: Clock, skew: ClockSkewDetector) -> None:
        self._local, self._skew = local, skew

    def now(self) -> Moment:
        local = self._local.now()
        return Moment(wall=local.plus(-self._skew.ahead_s), mono=local.mono)

    async def sleep(self, delay_s: float) -> None:
        await self._local.sleep(delay_s)


def estimate_min_skew_s(sent_at: datetime, received_at: datetime, server_time: datetime) -> float:
    """Return a lower bound on how far the local clock is ahead; negative if behind.

    The result is 0 if the clocks may agree. ``server_time`` is truncated to whole seconds.
    """
    if server_time.tzinfo is None:
        server_time = server_time.replace(tzinfo=UTC)
    if sent_at > server_time + _ONE_SECOND:
        return (sent_at - server_time - _ONE_SECOND).total_seconds()
    return min((received_at - server_time).total_seconds(), 0.0)
