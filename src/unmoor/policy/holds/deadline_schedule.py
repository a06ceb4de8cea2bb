"""Decides when the protections on each node give way, so that its pool meets its deadline.

The remaining nodes are put into rounds, backwards from the deadline. Blocked nodes come last, since
the others go at once. Each round starts as late as the later ones, the pool's budgets, windows and
pace, and a canary that has yet to bake allow. So the nodes give way one round after another, and a
round that ends early leaves the next one's pods their time.

A round has ``MARGIN`` times its estimated length, and the grace periods that it waits for. The next
round waits until the moved pods are back, while the deadline only needs the nodes to be gone. Pools
share one sequence of rounds if they have a topology key in common, or a limit of the cluster keeps
them from going at once. The rounds of a pool end and bake before those of the pools that roll after
it, unless their deadline is earlier than its own: one pool's deadline never shortens another's.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
from enum import IntEnum, auto
from math import inf
from statistics import mean
from typing import NamedTuple

from unmoor.drain import pods
from unmoor.drain.deadlines import rollout_deadline
from unmoor.drain.deadlines.forced_drain import MAX_GRACE_SHARE
from unmoor.drain.durations import drain_length
from unmoor.drain.durations.drain_length import Assumptions, DrainLength
from unmoor.drain.durations.pod_times import Bound
from unmoor.drain.surges.surge_eligibility import surges_at_deadline, will_surge
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_POOLS
from unmoor.model.memo import memoize
from unmoor.model.moment import MINUTE, Moment
from unmoor.model.state import ownership
from unmoor.model.state.snapshot import View
from unmoor.policy.budgets import budgets
from unmoor.policy.drift import order, rollout
from unmoor.policy.expiration.expiry_schedule import list_gangs
from unmoor.policy.holds import deadline_overrides
from unmoor.policy.jobs.running_work import RunningWork
from unmoor.policy.schedules import domains, durations, rounds, windows
from unmoor.policy.schedules.round_assignment import Calendar, PoolTiming, shorten_periods

MARGIN = 1.5
TOGETHER_S = 10 * MINUTE
"""Nodes whose deadlines are this close count as having drifted together."""
HORIZON_DAYS = 62
"""The openings of a pool are listed for this long before a deadline."""
_MAX_TIMESTAMP = datetime(9000, 1, 1, tzinfo=UTC).timestamp()


def get_give_way_time(view: View, node: Node, moment: Moment) -> datetime | None:
    """Return when the protections on the node give way. That is now if they are due or have."""
    if rollout_deadline.get_deadline(view, node) is None:
        return None
    if rollout_deadline.is_enforced(view, node):
        return moment.wall
    return get_times(view, moment).get(node.name)


@memoize()
def get_times(view: View, moment: Moment) -> Mapping[str, datetime]:
    """Return that time for each node with a deadline, by name."""
    with_deadline = (pool for pool in view.sorted(NODE_POOLS) if rollout_deadline.read(pool))
    backlogs = [b for pool in with_deadline if (b := _Backlog(view, pool, moment)).nodes]
    starts: dict[str, float] = {}
    for group in sorted(_group(view, backlogs), key=lambda g: -max(b.rank for b in g)):
        starts |= _find_starts(group, backlogs)
    now = moment.wall
    return {
        name: now if start < now.timestamp() + 1 else datetime.fromtimestamp(int(start), UTC)
        for name, start in _align_gangs(view, starts).items()
    }


def _align_gangs(view: View, starts: Mapping[str, float]) -> dict[str, float]:
    """Give all nodes of a gang its earliest start, since one command replaces them."""
    gangs = {name: set(list_gangs(view, name)) for name in starts}
    latest_first = sorted(starts, key=starts.__getitem__, reverse=True)
    earliest = {gang: starts[name] for name in latest_first for gang in gangs[name]}
    return {n: min([start, *(earliest[g] for g in gangs[n])]) for n, start in starts.items()}


@memoize()
def estimate_round_s(view: View, pool_name: str, moment: Moment, at_once: int) -> float:
    """Return the mean length of the rounds of a pool with a deadline, without the margin."""
    backlog = _Backlog(view, view.all(NODE_POOLS)["", pool_name], moment)
    nodes = [node for _, node in _sort_by_turn([backlog])]
    starts = range(0, len(nodes), at_once)
    *earlier, last = (backlog.estimate(nodes[index : index + at_once], 1.0) for index in starts)
    return mean([*(length.settled_s for length in earlier), last.drained_s])


class _Turn(IntEnum):
    """The order in which nodes with the same deadline go."""

    RUNNING = auto()
    FREE = auto()
    """Nothing protects its pods any more."""
    BLOCKED = auto()


class _DueNode(NamedTuple):
    """``deadline`` is in seconds since the epoch. ``max_stop_s`` caps a pod's grace period."""

    name: str
    deadline: float
    turn: _Turn
    domain: str
    pods: Sequence[Pod]
    max_stop_s: float


class _Backlog:
    """The nodes of one pool that have a deadline, and what limits their rounds."""

    def __init__(self, view: View, pool: NodePool, moment: Moment) -> None:
        self.view, self.pool, self.moment = view, pool, moment
        self.earlier = {other.name for other in order.list_earlier(view, pool)}
        self.rank = len(self.earlier)
        self.first_start = inf
        """The start of the earliest round that ``_find_starts`` has placed so far."""
        self._work = RunningWork(view, moment)
        claims = view.present_node_claims(pool.name)
        found = (n for c in claims for n in view.nodes_by_provider_id(c.provider_id))
        self.nodes = [*filter(None, map(self._read_node, found))]
        self.limits = rounds.read_limits(view, pool, max(len(claims), 1), budgets.DRIFTED)
        if not self.nodes:
            return
        last_days = {int(node.deadline // rounds.DAY_S) for node in self.nodes}
        today = int(moment.wall.timestamp() // rounds.DAY_S)
        days = {d for last in last_days for d in range(max(today, last - HORIZON_DAYS), last + 1)}
        self._periods = rounds.list_periods(self.limits, (windows.get_text(pool),), days)
        self._launch_s = durations.measure_launch_s(view, pool.name)
        self._measured_s = durations.measure_replacements(view)[0] or 0.0
        state = rollout.get_rollout(view, pool, moment)
        is_running = any(node.turn is _Turn.RUNNING for node in self.nodes)
        self.needs_canary = bool(state and state.stage is rollout.Stage.CANARY and not is_running)

    def _read_node(self, node: Node) -> _DueNode | None:
        view, moment = self.view, self.moment
        deadline, claim = rollout_deadline.get_deadline(view, node), view.node_claim_for_node(node)
        if deadline is None or claim is None:
            return None
        live = pods.filter_counted(view.pods_on(node.name), moment, pods.get_stuck_timeouts(view))
        if ownership.is_being_removed(view, node) and not (live and node.disruption):
            return None
        length_s = (deadline - (claim.since(CLAIM_DRIFTED) or deadline)).total_seconds()
        domain = domains.get_domain(self.pool, node)
        return _DueNode(
            node.name,
            min(deadline.timestamp(), _MAX_TIMESTAMP),
            self._get_turn(node),
            domain.value if domain else "",
            live,
            max(length_s * MAX_GRACE_SHARE, rollout_deadline.MIN_GRACE_S),
        )

    def _get_turn(self, node: Node) -> _Turn:
        view, moment = self.view, self.moment
        if node.disruption:
            return _Turn.RUNNING
        is_blocked = not rollout_deadline.is_enforced(view, node) and any(
            deadline_overrides.find_protection(view, node, pod, moment, self._work)
            for pod in view.pods_on(node.name)
            if not (pod.is_terminal or pod.is_deleting)
            if not pod.is_daemon_or_static or pod.metadata.annotations
        )
        return _Turn.BLOCKED if is_blocked else _Turn.FREE

    def find_last_start(self, members: Sequence[_DueNode], end: float) -> tuple[float, int]:
        """Return the last start of a round that ends in time, and how many nodes may go then."""
        drained_s, settled_s = self.estimate(members, MARGIN)
        timing = PoolTiming(self.pool.name, "", settled_s, self.limits.interval_s)
        calendar = Calendar(timing, shorten_periods(self._periods, settled_s))
        # A grace period that lasted any longer would be shortened.
        drained_by = min(node.deadline for node in members) - rollout_deadline.REMOVAL_S
        start = calendar.find_last_start(min(end - settled_s, drained_by - drained_s))
        return start, calendar.find_start(start)[1] if start > -inf else 1

    def estimate(self, members: Sequence[_DueNode], margin: float) -> DrainLength:
        """Return the length of a round, with what past rounds took beyond such an estimate."""
        unexplained_s = max(self._measured_s - self._add_up(members, 1.0).settled_s, 0.0)
        return DrainLength(*(s + margin * unexplained_s for s in self._add_up(members, margin)))

    def _add_up(self, members: Sequence[_DueNode], margin: float) -> DrainLength:
        """Grace periods and the interval between passes are upper bounds, and need no margin."""
        moved = [pod for node in members for pod in node.pods]
        max_stop_s = min(node.max_stop_s for node in members)
        assumed = Assumptions(Bound.LONGEST, max_stop_s, start_margin=margin, surges=_may_surge)
        before_s = self.view.settings.timing.disruption_interval_s + margin * self._launch_s
        return DrainLength(
            *(before_s + s for s in drain_length.estimate(self.view, moved, assumed))
        )


def _may_surge(view: View, pod: Pod) -> bool:
    return will_surge(view, pod) or surges_at_deadline(view, pod)


def _group(view: View, backlogs: Sequence[_Backlog]) -> list[list[_Backlog]]:
    """Group the pools whose rounds follow one another."""
    cluster = rounds.read_cluster_limits(view)
    at_once = sum(backlog.limits.count_largest_round() for backlog in backlogs)
    if at_once > cluster.max_nodes or len(backlogs) > cluster.max_rounds:
        return [[*backlogs]]
    groups = defaultdict[object, list[_Backlog]](list)
    for backlog in backlogs:
        groups[domains.get_key(backlog.pool) or (backlog.pool.name,)].append(backlog)
    return [*groups.values()]


def _find_starts(group: Sequence[_Backlog], backlogs: Sequence[_Backlog]) -> dict[str, float]:
    """Return the start of each node's round. It is minus infinity if none is early enough."""
    queue, starts, end = _sort_by_turn(group), dict[str, float](), inf
    blocked = [(backlog, node) for backlog, node in queue if node.turn is _Turn.BLOCKED]
    canaries = {backlog: node.name for backlog, node in blocked[::-1] if backlog.needs_canary}
    while queue:
        backlog, last = queue.pop()
        interval_s = backlog.limits.interval_s
        is_canary = canaries.get(backlog) == last.name
        gap_s = max(interval_s, backlog.view.settings.drift_bake_time_s if is_canary else 0.0)
        end = min(end, backlog.first_start - gap_s, _get_end_for_later(backlog, last, backlogs))
        members, (start, at_once) = [last], backlog.find_last_start([last], end)
        while queue and len(members) < at_once and not is_canary:
            owner, node = queue[-1]
            is_apart = owner is not backlog or node.domain != last.domain
            if is_apart or node.name == canaries.get(backlog) or node.deadline < start - interval_s:
                break
            members.append(queue.pop()[1])
        end = backlog.first_start = backlog.find_last_start(members, end)[0]
        # A free node that goes at once must leave the blocked ones of its round a whole interval.
        is_mixed = {node.turn for node in members} >= {_Turn.FREE, _Turn.BLOCKED}
        starts |= {node.name: end - (interval_s if is_mixed else 0.0) for node in members}
    return starts


def _get_end_for_later(backlog: _Backlog, node: _DueNode, backlogs: Sequence[_Backlog]) -> float:
    """Return when the node's round must end, so that the pools after it can start in time."""
    later = (other for other in backlogs if backlog.pool.name in other.earlier)
    starts = (b.first_start for b in later if node.deadline < b.nodes[0].deadline + TOGETHER_S)
    return min(starts, default=inf) - backlog.view.settings.drift_bake_time_s


def _sort_by_turn(group: Sequence[_Backlog]) -> list[tuple[_Backlog, _DueNode]]:
    ordered = sorted(((b, n) for b in group for n in b.nodes), key=lambda pair: pair[1].deadline)
    common = dict(_list_common_deadlines([node for _, node in ordered]))
    return sorted(
        ordered,
        key=lambda p: (
            common[p[1].name],
            p[0].rank,
            p[1].turn,
            p[1].domain,
            p[0].pool.name,
            p[1].name,
        ),
    )


def _list_common_deadlines(ordered: Sequence[_DueNode]) -> Iterator[tuple[str, float]]:
    common = -inf
    for node in ordered:
        common = common if node.deadline - common < TOGETHER_S else node.deadline
        yield node.name, common
