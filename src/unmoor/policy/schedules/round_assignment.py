"""Puts nodes into rounds, either as early or as late as possible.

The rounds of a pool follow one another. Those of pools with the same topology key overlap only
within one domain, and all overlap only as far as the limits of the cluster allow.

Times are in seconds. The latest rounds are the earliest ones on a reversed time axis, so one
algorithm serves both directions.
"""

from bisect import bisect_left
from collections import Counter, defaultdict, deque
from collections.abc import Mapping, Sequence
from math import inf
from typing import Generic, NamedTuple, Protocol, TypeVar

from unmoor.policy.schedules.rounds import ClusterLimits, Period


class PoolTiming(NamedTuple):
    """A pool's round takes ``round_s``, and the next starts at least ``interval_s`` after that."""

    name: str
    topology_key: str
    round_s: float
    interval_s: float
    held_until: float = -inf
    canary: tuple[float, float] | None = None
    """The same two lengths for the first round, if that may take only one node."""


class Openings(Protocol):
    """When the rounds of some nodes of a pool may start."""

    pool: PoolTiming

    def find_start(self, since: float) -> tuple[float, int]:
        """Return the first start from this time, or infinity, and the size of that round."""


class Calendar:
    """Openings that are listed, so that they can be reversed. The periods include their ends."""

    def __init__(self, pool: PoolTiming, periods: Sequence[Period]) -> None:
        self.pool = pool
        self._periods = periods
        self._ends = [period.end for period in periods]

    def find_start(self, since: float) -> tuple[float, int]:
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


# mypy infers no covariance for the type parameter of a NamedTuple.
_Openings_co = TypeVar("_Openings_co", bound=Openings, covariant=True)


class Request(NamedTuple, Generic[_Openings_co]):  # noqa: UP046
    """A node whose round must start between two times. A round stays in one domain."""

    name: str
    earliest: float
    latest: float
    domain: str
    calendar: _Openings_co


class Round(NamedTuple):
    """At most ``size`` nodes that go together. Other rounds were in the way until ``turn_at``."""

    pool: str
    turn_at: float
    start: float
    end: float
    size: int
    nodes: list[str]


class CurrentDomain(NamedTuple):
    """The domain of a topology key in which the last rounds run."""

    value: str = ""
    since: float = -inf
    until: float = -inf


def shorten_periods(periods: Sequence[Period], reserve_s: float) -> list[Period]:
    """Let no round start just before a limit tightens, which would cancel its command."""
    sizes = {period.start: period.at_once for period in periods}
    return [
        Period(start, max(start, end - (reserve_s if sizes.get(end, 0) < at_once else 1)), at_once)
        for start, end, at_once in periods
    ]


def assign_earliest(
    requests: Sequence[Request[Openings]],
    limits: ClusterLimits,
    rollouts: Mapping[str, CurrentDomain] | None = None,
) -> list[Round]:
    """Return the rounds in order, without the nodes for which none is early enough.

    Under the topology keys in ``rollouts``, each domain is finished before the next one begins.
    """
    # Each calendar has its own queue, so that a closed window or a pace holds up no other node.
    queues = defaultdict[Openings, deque[Request[Openings]]](deque)
    for request in sorted(requests, key=lambda request: request.earliest):
        queues[request.calendar].append(request)
    assignment = _Assignment(requests, limits, rollouts or {})
    while queues:
        first = assignment.select([queue[0] for queue in queues.values()])
        assignment.add(queues[first.calendar].popleft())
        if not queues[first.calendar]:
            del queues[first.calendar]
    return assignment.rounds


def assign_latest(requests: Sequence[Request[Calendar]], limits: ClusterLimits) -> dict[str, float]:
    """Return the start of each node's round, if each starts as late as the later ones allow."""
    calendars = {c: c.reverse() for c in dict.fromkeys(r.calendar for r in requests)}
    mirrored = [
        Request(name, -latest, -earliest, domain, calendars[calendar])
        for name, earliest, latest, domain, calendar in requests[::-1]
    ]
    return {
        name: -round_.start for round_ in assign_earliest(mirrored, limits) for name in round_.nodes
    }


class _Assignment:
    """The rounds so far. A node joins the last one of its pool and domain if that has room."""

    def __init__(
        self,
        requests: Sequence[Request[Openings]],
        limits: ClusterLimits,
        rollouts: Mapping[str, CurrentDomain],
    ) -> None:
        self.rounds: list[Round] = []
        self._rollouts = rollouts
        self._domains = defaultdict(CurrentDomain, rollouts)
        self._last: dict[tuple[str, str], Round] = {}
        self._paced_until: dict[str, float] = {}
        self._waiting = Counter((r.calendar.pool.name, r.domain) for r in requests)
        self._limits, self._cluster_full_until = limits, -inf
        self._running: list[Round] = []

    def select(self, requests: Sequence[Request[Openings]]) -> Request[Openings]:
        """Return the node that goes next."""
        unfinished = {r.calendar.pool.topology_key for r in requests if self._keeps_domain(r)}
        allowed = (
            request
            for request in requests
            if (key := request.calendar.pool.topology_key) not in unfinished
            or request.domain == self._domains[key].value
        )
        return min(allowed, key=self._get_sort_key)

    def add(self, request: Request[Openings]) -> None:
        start, size = self._find_start(request)
        if start <= request.latest:
            round_ = self._find_open_round(request) or self._start_round(request, start, size)
            round_.nodes.append(request.name)
        self._waiting[request.calendar.pool.name, request.domain] -= 1

    def _keeps_domain(self, request: Request[Openings]) -> bool:
        """A rollout waits for a node of its domain, unless a window or a hold keeps that node."""
        key = request.calendar.pool.topology_key
        is_current = key in self._rollouts and request.domain == self._domains[key].value
        return is_current and self._find_start(request)[0] <= self._find_turn(request)

    def _get_sort_key(self, request: Request[Openings]) -> tuple[float, float]:
        start, _ = self._find_start(request)
        return start if start <= request.latest else -inf, request.earliest

    def _find_start(self, request: Request[Openings]) -> tuple[float, int]:
        if last := self._find_open_round(request):
            return last.start, last.size
        return request.calendar.find_start(max(request.earliest, self._find_turn(request)))

    def _find_open_round(self, request: Request[Openings]) -> Round | None:
        last = self._last.get((request.calendar.pool.name, request.domain))
        if last is None or len(last.nodes) == last.size or last.start < request.earliest:
            return None
        return last if request.calendar.find_start(last.start)[0] == last.start else None

    def _find_turn(self, request: Request[Openings]) -> float:
        """Return when the rounds so far allow a new one for the node."""
        pool = request.calendar.pool
        domain, since, until = self._domains[pool.topology_key]
        paced_until = self._paced_until.get(pool.name, pool.held_until)
        return max(
            paced_until, self._cluster_full_until, since if request.domain == domain else until
        )

    def _start_round(self, request: Request[Openings], start: float, size: int) -> Round:
        pool = request.calendar.pool
        round_s, interval_s = pool.round_s, pool.interval_s
        if pool.canary and pool.name not in self._paced_until:
            size, (round_s, interval_s) = 1, pool.canary
        self._running = [round_ for round_ in self._running if round_.end > start]
        free = self._limits.max_nodes - sum(round_.size for round_ in self._running)
        size = int(min(size, free, self._waiting[pool.name, request.domain]))
        new = Round(pool.name, self._find_turn(request), start, start + round_s, size, [])
        self.rounds.append(new)
        self._running.append(new)
        if size == free or len(self._running) == self._limits.max_rounds:
            self._cluster_full_until = min(round_.end for round_ in self._running)
        self._last[pool.name, request.domain] = new
        self._paced_until[pool.name] = new.end + interval_s
        if key := pool.topology_key:
            domain, since, until = self._domains[key]
            since = since if request.domain == domain else until
            self._domains[key] = CurrentDomain(request.domain, since, max(until, new.end))
        return new
