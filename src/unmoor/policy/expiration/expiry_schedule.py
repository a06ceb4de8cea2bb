"""Schedules replacements backwards from the times at which Karpenter deletes the nodes.

The nodes of a pool are put into the latest rounds that its budgets, windows, pace and topology key
allow. Pools that take turns are scheduled together. The first rounds do not affect the later ones,
so the schedule stays as it is while it is carried out, and nothing needs to be stored.

Real commands take fewer nodes or more time than assumed. In the last quarter of a lifetime, every
round therefore gets twice its time. A node goes before that quarter only if the plain rounds need
it, and never before ``lifetime.get_max_lead_s``, so a pool that cannot keep up does not replace
its new nodes at once. The schedule only makes nodes due, and every limit still applies to them.

The pods of a workload move in turns, whatever the size of a round. Each node therefore also starts
early enough for its own turn and for those of the workload's later nodes.

Pools take turns if they have the same topology key, and otherwise only as far as
``unmoor.maxDisruptedNodes`` or ``unmoor.maxConcurrentCommands`` requires. A node that goes before
its last quarter is never in its first quarter or its first 30 minutes.
"""

from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
from functools import cached_property, lru_cache
from itertools import islice
from math import ceil, inf
from typing import NamedTuple

from unmoor.drain.deadlines import lifetime
from unmoor.drain.pods import filter_counted, get_stuck_timeouts
from unmoor.drain.workloads import pod_groups
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_POOLS
from unmoor.model.moment import HOUR, MINUTE, Moment
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.policy.budgets import budgets
from unmoor.policy.modes import preconditions
from unmoor.policy.schedules import domains, pod_windows, rounds, windows
from unmoor.policy.schedules.durations import estimate_round_s, measure_replacements
from unmoor.policy.schedules.round_assignment import (
    Calendar,
    PoolTiming,
    Request,
    assign_latest,
    shorten_periods,
)
from unmoor.policy.schedules.workload_queues import (
    WorkloadQueue,
    list_long_queues,
    sum_longest_turns_s,
)
from unmoor.policy.types import Candidate

ROUND_STEP_S = 5 * MINUTE
"""A round's length is rounded up to a multiple of this, so that few changes move the schedule."""
CLOSING_RESERVE_S = 1 * HOUR
"""With time to spare, the last round starts this long before a window or a budget closes."""
TOGETHER_S = 10 * MINUTE
"""Nodes that expire within this time count as launched together."""
MAX_SAMPLED_NODES = 3
_NO_WINDOWS = (windows.get_text(NodePool()),)
_MAX_TIMESTAMP = datetime(9000, 1, 1, tzinfo=UTC).timestamp()


class ExpiringNode(NamedTuple):
    """A node that no command has taken. ``expires_at`` is in seconds since the epoch."""

    expires_at: float
    name: str
    ttl_s: int
    lead_s: float
    domain: str
    """It includes the pool, so the schedule does not rely on pools sharing a turn in a domain."""
    window_texts: tuple[str, ...]
    """The windows of its pool, followed by those of its pods."""
    block_id: str = ""
    """The capacity block with which it expires, if it does."""


class ExpiringPool(NamedTuple):
    """All that the schedule reads of a pool. The nodes are in the order of their expiry."""

    name: str
    topology_key: str
    limits: rounds.RoundLimits
    round_s: float
    nodes: tuple[ExpiringNode, ...]
    queues: tuple[WorkloadQueue, ...]


class Schedule:
    """The nodes that must be due before their lead time, among pools that take turns."""

    def __init__(self, view: View, pools: Sequence[NodePool]) -> None:
        self.pools = tuple(_read_pool(view, pool) for pool in pools)
        self.limits = rounds.read_cluster_limits(view)
        self._aligned: dict[datetime, Mapping[str, datetime]] = {}

    @cached_property
    def starts(self) -> Mapping[str, datetime]:
        """When each of those nodes is due, by name."""
        steps = ((pool, ceil(pool.round_s / ROUND_STEP_S)) for pool in self.pools)
        rounded = tuple(pool._replace(round_s=n * ROUND_STEP_S) for pool, n in steps)
        return _find_starts(rounded, self.limits)

    @cached_property
    def not_due_until(self) -> Mapping[str, float]:
        """For each node, a time before which only jitter or ``starts`` can make it due."""
        return {
            name: end - (lead_s if texts == _NO_WINDOWS else ttl_s * lifetime.MAX_LEAD_FRACTION)
            for pool in self.pools
            for end, name, ttl_s, lead_s, _, texts, _ in pool.nodes
        }

    def align_gangs(self, view: View, now: datetime) -> Mapping[str, datetime]:
        """Return ``starts``, with all nodes of a gang due once one is, so that it restarts once."""
        if (aligned := self._aligned.get(now)) is None:
            due = sorted(((at, n) for n, at in self.starts.items() if at <= now), reverse=True)
            gangs = {gang: at for at, name in due for gang in list_gangs(view, name)}
            starts = dict(self.starts)
            for node in (node for pool in self.pools if gangs for node in pool.nodes):
                if times := [gangs[g] for g in list_gangs(view, node.name) if g in gangs]:
                    starts[node.name] = min(times)
            aligned, self._aligned = starts, {now: starts}
        return aligned


def list_gangs(view: View, node_name: str) -> Iterator[pod_groups.Gang]:
    pods = view.pods_on(node_name)
    live = (p for p in pods if not (p.is_daemon_or_static or p.is_terminal or p.is_deleting))
    return filter(None, (pod_groups.get_gang(view, pod) for pod in live))


class _Cache:
    """A pool's schedule, which is valid for one version of the view and its settings."""

    def __init__(self, _pool: NodePool) -> None:
        self.source: object = None
        self.schedule: Schedule | None = None


def get_schedule(view: View, pool: NodePool) -> Schedule | None:
    """Return the pool's schedule, or None if unmoor does not replace its nodes before Karpenter.

    It is read again after any change of the view, so ask for all nodes before writing to one.
    """
    cache, source = view.get_cache(pool, _Cache), _get_source(view)
    if cache.source != source:
        group = _list_group(view, pool) if _is_scheduled(view, pool) else []
        schedule = Schedule(view, group) if group else None
        for shared in (cache, *(view.get_cache(member, _Cache) for member in group)):
            shared.schedule, shared.source = schedule, source
    return cache.schedule


def may_be_due(view: View, pool: NodePool, node_name: str, now: datetime) -> bool:
    """Return False if a schedule that has already been read rules that out.

    This saves a pass the time that it has spent on reading the schedule.
    """
    cache, settings = view.get_cache(pool, _Cache), view.settings
    if (schedule := cache.schedule) is None or cache.source != _get_source(view):
        return True
    if now.timestamp() >= schedule.not_due_until.get(node_name, -inf) - 1:
        return True
    start = schedule.align_gangs(view, now).get(node_name)
    return bool(settings.expiration_jitter or (start and start <= now))


def _get_source(view: View) -> object:
    return view.version, view.settings, view.identity


def _is_scheduled(view: View, pool: NodePool) -> bool:
    mode, has_lead = get_mode(view.identity), view.settings.expiration_lead_time_s is not None
    return (
        mode.expires_before_karpenter
        and has_lead
        and not preconditions.check_disruption(view, pool)
    )


def _list_group(view: View, pool: NodePool) -> list[NodePool]:
    """Return the pools that share a topology key or a limit of the whole cluster with this one."""
    key, settings = domains.get_key(pool), view.settings
    shares_limit = settings.max_disrupted_nodes or settings.max_concurrent_commands
    if not (key or shares_limit):
        return [pool]
    pools = (other for other in view.sorted(NODE_POOLS) if _is_scheduled(view, other))
    return [other for other in pools if shares_limit or domains.get_key(other) == key]


def _read_pool(view: View, pool: NodePool) -> ExpiringPool:
    nodes, size, texts = list[ExpiringNode](), 0, (windows.get_text(pool),)
    has_key, has_pod_windows = bool(domains.get_key(pool)), view.has_pod_windows
    for claim in view.node_claims_launched_by(pool.name):
        found = view.nodes_by_provider_id(claim.provider_id)
        if (
            len(found) != 1
            or claim.is_deleting
            or (node := found[0]).disruption
            or node.is_deleting
        ):
            continue
        size += 1
        if (life := lifetime.get_lifetime(view, claim, pool)) is None:
            continue
        if not 0 < (ttl_s := life.ttl_s) < (end := life.ends_at.timestamp()) < _MAX_TIMESTAMP:
            continue
        domain, own = domains.get_domain(pool, node) if has_key else None, list[str]()
        if has_pod_windows:
            own = [s.text for s in pod_windows.list_sources(view, node.name, budgets.EXPIRED)]
        lead_s = lifetime.get_lead_s(view, ttl_s) or 0.0
        value = f"{pool.name}/{domain.value}" if domain else pool.name
        block_id = life.block.id if life.block else ""
        nodes.append(ExpiringNode(end, node.name, ttl_s, lead_s, value, (*texts, *own), block_id))
    nodes.sort()
    limits = rounds.read_limits(view, pool, max(size, 1), budgets.EXPIRED)
    round_s = _sample_round_s(view, pool, nodes, limits) if nodes else rounds.LAUNCH_S
    queues = list_long_queues(view, [expiring.name for expiring in nodes])
    if queues:  # The sample may have none of their pods.
        round_s = max(round_s, rounds.LAUNCH_S + sum_longest_turns_s(queues) / len(nodes))
    return ExpiringPool(pool.name, domains.get_key(pool), limits, round_s, tuple(nodes), queues)


def _sample_round_s(
    view: View, pool: NodePool, nodes: Sequence[ExpiringNode], limits: rounds.RoundLimits
) -> float:
    """Estimate a round from the oldest nodes with pods, since every pass reads the schedule."""
    # The schedule does not depend on the present time, so pods are judged as of the first expiry.
    moment = Moment(datetime.fromtimestamp(nodes[0].expires_at, UTC), 0.0)
    timeouts = get_stuck_timeouts(view)
    with_pods = (
        Candidate(node, claim, pool, pods)
        for node in filter(None, (view.node(expiring.name) for expiring in nodes))
        if (pods := filter_counted(view.pods_on(node.name), moment, timeouts))
        if (claim := view.node_claim_for_node(node))
    )
    measured_s, _ = measure_replacements(view)
    if not (sample := [*islice(with_pods, MAX_SAMPLED_NODES)]):
        return measured_s or rounds.LAUNCH_S
    at_once = limits.count_largest_round()
    return estimate_round_s(view, moment, sample, at_once, measured_s, sample_of=len(nodes))


@lru_cache(maxsize=64)  # Every pass has a new view, but nodes rarely come and go.
def _find_starts(
    pools: tuple[ExpiringPool, ...], limits: rounds.ClusterLimits
) -> Mapping[str, datetime]:
    starts: dict[str, float] = {}
    for has_margin in (False, True):
        requests = [r for pool in pools for r in _list_requests(pool, has_margin=has_margin)]
        assigned = assign_latest(requests, limits)
        for name, earliest, latest, _, calendar in requests:
            # A node without a round goes as soon as it may. Without any opening, that is no use.
            if (start := assigned.get(name) or calendar.find_start(earliest)[0]) <= latest:
                starts[name] = min(start, starts.get(name, inf))
    return {
        node.name: datetime.fromtimestamp(starts[node.name], UTC)
        for pool in pools
        for node in pool.nodes
        if starts.get(node.name, inf) < node.expires_at - node.lead_s
    }


def _list_requests(pool: ExpiringPool, *, has_margin: bool) -> Iterator[Request[Calendar]]:
    factor = 2 if has_margin else 1
    round_s, interval_s = factor * pool.round_s, factor * pool.limits.interval_s
    reserve_s = max(round_s, CLOSING_RESERVE_S) if has_margin else round_s
    timing = PoolTiming(pool.name, pool.topology_key, round_s, interval_s)
    days, calendars = _list_days(pool), dict[tuple[str, ...], Calendar]()
    turns = _find_latest_turns(pool, factor)
    pairs = zip(pool.nodes, _list_common_expiries(pool), strict=True)
    for (expires_at, name, ttl_s, lead_s, domain, texts, _), common in pairs:
        if texts not in calendars:
            periods = shorten_periods(rounds.list_periods(pool.limits, texts, days), reserve_s)
            calendars[texts] = Calendar(timing, periods)
        earliest = common - lifetime.get_max_lead_s(ttl_s)
        # Rounds may use half of the lead time, so a pool that needs no more keeps that time.
        latest = expires_at - min(lead_s, max(lead_s / 2, round_s))
        if has_margin:
            earliest = max(earliest, common - ttl_s * lifetime.MAX_LEAD_FRACTION)
        if name in turns:
            first_start, _ = calendars[texts].find_start(earliest)
            latest = min(latest, max(turns[name], first_start))
        if pool.limits.interval_s:
            latest = _leave_interval(calendars[texts], earliest, latest, pool.limits.interval_s)
        yield Request(name, earliest, latest, domain, calendars[texts])


def _find_latest_turns(pool: ExpiringPool, factor: int) -> dict[str, float]:
    """Return the latest start of each node in a queue, if turns take ``factor`` times as long."""
    ends = {node.name: node.expires_at - node.lead_s / 2 for node in pool.nodes}
    starts: dict[str, float] = {}
    for queue in pool.queues:
        start = inf
        for name, turn_s in reversed(queue.turns_s):
            start = min(start, ends[name]) - factor * turn_s
            starts[name] = min(start, starts.get(name, inf))
    return starts


def _leave_interval(calendar: Calendar, earliest: float, latest: float, interval_s: float) -> float:
    """Bring the latest start forward by one interval of the pace, as far as the calendar allows.

    Another method, or a round that was not full, may have started such an interval just before.
    """
    in_last_period, _ = calendar.find_start(calendar.find_last_start(latest) - interval_s)
    first, _ = calendar.find_start(earliest)
    return min(latest, max(first, min(in_last_period, latest - interval_s)))


def _list_common_expiries(pool: ExpiringPool) -> list[float]:
    """Return for each node the expiry from which its earliest start follows.

    Under a pace, a node that is due seconds before the others would use up a whole interval alone.
    """
    common, within_s = [inf], min(TOGETHER_S, pool.limits.interval_s)
    for node in reversed(pool.nodes):
        common.append(common[-1] if common[-1] - node.expires_at < within_s else node.expires_at)
    return common[:0:-1]


def _list_days(pool: ExpiringPool) -> set[int]:
    """Return the days on which any node may go, and one more, so that no period is cut short."""
    ends = {(int(node.expires_at // rounds.DAY_S), node.ttl_s) for node in pool.nodes}
    return {
        day
        for last, ttl_s in ends
        for day in range(last - ceil(lifetime.get_max_lead_s(ttl_s) / rounds.DAY_S), last + 2)
    }
