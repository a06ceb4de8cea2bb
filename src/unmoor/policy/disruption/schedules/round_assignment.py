"""Puts nodes into rounds that follow one another, either as early or as late as possible.

Times are seconds since the epoch. The latest rounds are the earliest ones on a reversed time axis,
so one algorithm serves both directions.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict, deque
from collections.abc import Sequence
from math import inf
from typing import NamedTuple

from unmoor.policy.disruption.schedules.rounds import Period


class Calendar:
    """When the rounds of some nodes of a pool may start. Its periods include their ends.

    A round takes ``round_s``, and the pool's next one starts at least ``interval_s`` after that.
    """

    def __init__(
        self, pool: str, periods: Sequence[Period], round_s: float, interval_s: float
    ) -> None:
        self.pool, self.round_s, self.interval_s = pool, round_s, interval_s
        self._periods = periods
        self._ends = [period.end for period in periods]

    def find_start(self, since: float) -> tuple[float, int]:
        """Return the first start from this time, or infinity, and the size of that round."""
        if (index := bisect_left(self._ends, since)) == len(self._ends):
            return inf, 0
        period = self._periods[index]
        return max(since, period.start), period.at_once

    def find_last_start(self, until: float) -> float:
        """Return the last start up to this time, or minus infinity."""
        if self.find_start(until)[0] == until:
            return until
        return self._ends[index - 1] if (index := bisect_left(self._ends, until)) else -inf

    def reverse(self) -> Calendar:
        periods = [Period(-end, -start, at_once) for start, end, at_once in self._periods[::-1]]
        return Calendar(self.pool, periods, self.round_s, self.interval_s)


class Request(NamedTuple):
    """A node whose round must start between two times. A round stays in one domain."""

    name: str
    earliest: float
    latest: float
    domain: str
    calendar: Calendar


def shorten_periods(periods: Sequence[Period], reserve_s: float) -> list[Period]:
    """Let no round start just before a limit tightens, which would cancel its command."""
    sizes = {period.start: period.at_once for period in periods}
    return [
        Period(start, max(start, end - (reserve_s if sizes.get(end, 0) < at_once else 1)), at_once)
        for start, end, at_once in periods
    ]


def assign_earliest(requests: Sequence[Request]) -> dict[str, float]:
    """Return the start of each node's round, without the nodes for which none is early enough."""
    # Each calendar has its own queue, so that a closed window or a pace holds up no other node.
    queues = defaultdict[Calendar, deque[Request]](deque)
    for request in sorted(requests, key=lambda request: request.earliest):
        queues[request.calendar].append(request)
    rounds = _Rounds()
    while queues:
        first = min((queue[0] for queue in queues.values()), key=rounds.get_sort_key)
        rounds.add(queues[first.calendar].popleft())
        if not queues[first.calendar]:
            del queues[first.calendar]
    return rounds.starts


def assign_latest(requests: Sequence[Request]) -> dict[str, float]:
    """Like ``assign_earliest``, but every round starts as late as the later ones allow."""
    calendars = {c: c.reverse() for c in dict.fromkeys(r.calendar for r in requests)}
    mirrored = [
        Request(name, -latest, -earliest, domain, calendars[calendar])
        for name, earliest, latest, domain, calendar in requests[::-1]
    ]
    return {name: -start for name, start in assign_earliest(mirrored).items()}


class _Rounds:
    """The rounds so far. A node joins the last one of its pool and domain if that has room."""

    def __init__(self) -> None:
        self.starts: dict[str, float] = {}
        self._last: dict[tuple[str, str], tuple[float, int]] = {}
        self._paced_until: dict[str, float] = {}
        self._busy_until = -inf

    def get_sort_key(self, request: Request) -> tuple[float, float]:
        start, _ = self._find_round(request)
        return start if start <= request.latest else -inf, request.earliest

    def add(self, request: Request) -> None:
        (start, room), calendar = self._find_round(request), request.calendar
        if start > request.latest:
            return
        self.starts[request.name] = start
        self._last[calendar.pool, request.domain] = start, room - 1
        if start >= self._busy_until:
            self._busy_until = start + calendar.round_s
            self._paced_until[calendar.pool] = self._busy_until + calendar.interval_s

    def _find_round(self, request: Request) -> tuple[float, int]:
        """Return the start of the first round that could take the node, and its free places."""
        _, earliest, _, domain, calendar = request
        start, room = self._last.get((calendar.pool, domain), (-inf, 0))
        if room and earliest <= start and calendar.find_start(start)[0] == start:
            return start, room
        paced_until = self._paced_until.get(calendar.pool, -inf)
        return calendar.find_start(max(earliest, paced_until, self._busy_until))
