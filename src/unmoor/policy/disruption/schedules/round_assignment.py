"""Puts nodes into rounds, either as early or as late as possible.

The rounds of a pool follow one another, as do those of pools with the same topology key. Others
overlap as far as the limits of the cluster allow.

Times are seconds since the epoch. The latest rounds are the earliest ones on a reversed time axis,
so one algorithm serves both directions.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter, defaultdict, deque
from collections.abc import Sequence
from math import inf
from typing import NamedTuple

from unmoor.policy.disruption.schedules.rounds import ClusterLimits, Period


class PoolTiming(NamedTuple):
    """A pool's round takes ``round_s``, and the next starts at least ``interval_s`` after that."""

    name: str
    topology_key: str
    round_s: float
    interval_s: float


class Calendar:
    """When the rounds of some nodes of a pool may start. Its periods include their ends."""

    def __init__(self, pool: PoolTiming, periods: Sequence[Period]) -> None:
        self.pool = pool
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
        return Calendar(self.pool, periods)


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


def assign_earliest(requests: Sequence[Request], limits: ClusterLimits) -> dict[str, float]:
    """Return the start of each node's round, without the nodes for which none is early enough."""
    # Each calendar has its own queue, so that a closed window or a pace holds up no other node.
    queues = defaultdict[Calendar, deque[Request]](deque)
    for request in sorted(requests, key=lambda request: request.earliest):
        queues[request.calendar].append(request)
    rounds = _Rounds(requests, limits)
    while queues:
        first = min((queue[0] for queue in queues.values()), key=rounds.get_sort_key)
        rounds.add(queues[first.calendar].popleft())
        if not queues[first.calendar]:
            del queues[first.calendar]
    return rounds.starts


def assign_latest(requests: Sequence[Request], limits: ClusterLimits) -> dict[str, float]:
    """Like ``assign_earliest``, but every round starts as late as the later ones allow."""
    calendars = {c: c.reverse() for c in dict.fromkeys(r.calendar for r in requests)}
    mirrored = [
        Request(name, -latest, -earliest, domain, calendars[calendar])
        for name, earliest, latest, domain, calendar in requests[::-1]
    ]
    return {name: -start for name, start in assign_earliest(mirrored, limits).items()}


class _Rounds:
    """The rounds so far. A node joins the last one of its pool and domain if that has room."""

    def __init__(self, requests: Sequence[Request], limits: ClusterLimits) -> None:
        self.starts: dict[str, float] = {}
        self._last: dict[tuple[str, str], tuple[float, int]] = {}
        self._paced_until: dict[str, float] = {}
        self._key_busy_until: dict[str, float] = {}
        self._waiting = Counter((r.calendar.pool.name, r.domain) for r in requests)
        self._limits, self._cluster_full_until = limits, -inf
        self._running: list[tuple[float, int]] = []
        """The end and the size of each round that was running when the last one started."""

    def get_sort_key(self, request: Request) -> tuple[float, float]:
        start, _ = self._find_open_round(request) or self._find_new_round(request)
        return start if start <= request.latest else -inf, request.earliest

    def add(self, request: Request) -> None:
        pool, joined = request.calendar.pool, self._find_open_round(request)
        start, room = joined or self._find_new_round(request)
        place = pool.name, request.domain
        if start <= request.latest:
            if not joined:
                room = self._start_round(pool, start, min(room, self._waiting[place]))
            self.starts[request.name] = start
            self._last[place] = start, room - 1
        self._waiting[place] -= 1

    def _find_open_round(self, request: Request) -> tuple[float, int] | None:
        """Return the start and the free places of a round that the node can join."""
        _, earliest, _, domain, calendar = request
        start, room = self._last.get((calendar.pool.name, domain), (-inf, 0))
        may_join = room and earliest <= start and calendar.find_start(start)[0] == start
        return (start, room) if may_join else None

    def _find_new_round(self, request: Request) -> tuple[float, int]:
        pool = request.calendar.pool
        paced_until = self._paced_until.get(pool.name, -inf)
        busy_until = self._key_busy_until.get(pool.topology_key, -inf)
        since = max(request.earliest, paced_until, busy_until, self._cluster_full_until)
        return request.calendar.find_start(since)

    def _start_round(self, pool: PoolTiming, start: float, size: int) -> int:
        """Record a round, and return as much of its size as the limits of the cluster leave."""
        end = start + pool.round_s
        self._paced_until[pool.name] = end + pool.interval_s
        if pool.topology_key:
            self._key_busy_until[pool.topology_key] = end
        self._running = [(until, nodes) for until, nodes in self._running if until > start]
        free = self._limits.max_nodes - sum(nodes for _, nodes in self._running)
        size = int(min(size, free))
        self._running.append((end, size))
        if size == free or len(self._running) == self._limits.max_rounds:
            self._cluster_full_until = min(until for until, _ in self._running)
        return size
