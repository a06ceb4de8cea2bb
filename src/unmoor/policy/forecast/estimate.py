"""Estimates when a rollout ends, and which control accounts for most of that time.

``round_assignment`` puts the nodes into rounds, as the budgets, windows, paces, topology keys and
canaries of their pools allow. The estimate does not simulate scheduling, and assumes that every
replacement succeeds.

The table of holds says what keeps the nodes now. A hold with a known end delays them, and one that
may last stops the pool or leaves its node out. ``round_length`` estimates a round of drift.
With a pace, and for expiration, a round takes as long as a command in a plan.
A pool with ``unmoor.dev/rollout-after`` starts once the earlier pools have ended and baked.

In a pool with a deadline, the order of the nodes and the length of a round are those of the
controller's ``deadline_schedule``. The rounds ignore the protections that give way to the deadline,
so they show how early each node could go. Only the end of the rollout includes their wait.
"""

from collections import defaultdict
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from enum import StrEnum
from math import ceil, inf
from typing import NamedTuple

from unmoor.drain.clients import waits
from unmoor.drain.deadlines import rollout_deadline
from unmoor.drain.durations import batch_limits
from unmoor.model.core.node import Node
from unmoor.model.disruption import Stall, StallReason
from unmoor.model.duration import format_duration, format_rounded
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_POOLS
from unmoor.model.moment import HOUR, MAX_TIME, add_seconds, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy import max_wait
from unmoor.policy.budgets import budgets
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.drift import order, rollout
from unmoor.policy.forecast import round_length
from unmoor.policy.forecast.node_holds import gives_way, index_holds, list_node_holds, may_last
from unmoor.policy.holds import deadline_schedule
from unmoor.policy.holds.budget_accounting import get_budget_counts
from unmoor.policy.schedules import domains, pace, pod_windows, windows
from unmoor.policy.schedules.durations import estimate_round_s, measure_replacements
from unmoor.policy.schedules.round_assignment import (
    CurrentDomain,
    PoolTiming,
    Request,
    Round,
    assign_earliest,
)
from unmoor.policy.schedules.rounds import ClusterLimits, RoundLimits, read_limits
from unmoor.policy.schedules.workload_queues import WorkloadQueue, list_long_queues
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import Hold, Method, Reason, Scope

MAX_LENGTH_S = 20 * 365 * 24 * HOUR
"""A longer rollout counts as one that does not end."""


class Control(StrEnum):
    """What a rollout spends its time on."""

    BUDGET = "budget"
    """Replacing as many nodes at once as the budget allows, or waiting for a scheduled one."""
    CONCURRENCY = "concurrency"
    """Replacing nodes one at a time, or as many as a setting allows."""
    WORKLOAD = "workload"
    """Moving the pods of one workload in turns, which a larger budget does not speed up."""
    CANARY = "canary"
    PACE = "pace"
    WINDOWS = "windows"
    POD_WINDOWS = "pod-windows"
    TOPOLOGY_KEY = "topology-key"
    ORDER = "order"
    """Waiting for the rollouts of earlier pools."""
    HALT = "halt"
    DEADLINE = "deadline"
    """Waiting for protections that give way only as the deadline nears."""
    BLOCKED = "blocked"
    """Another hold keeps the whole pool, or every remaining node."""


_CONTROLS = {
    Reason.BUDGET_EXHAUSTED: Control.BUDGET,
    Reason.OUTSIDE_WINDOW: Control.WINDOWS,
    Reason.POD_WINDOW: Control.POD_WINDOWS,
    Reason.PACE: Control.PACE,
    Reason.ROLLOUT_WAITING: Control.CANARY,
    Reason.ROLLOUT_HALTED: Control.HALT,
    Reason.ROLLOUT_ORDER: Control.ORDER,
}
"""The holds that the rounds also meet later. Any other counts as ``Control.BLOCKED``."""


class Turn(NamedTuple):
    """When the replacement of a node can begin and end, in seconds from now."""

    start_s: float
    end_s: float


class RolloutEstimate(NamedTuple):
    """The end of a pool's rollout, or None if ``control`` never lets it end.

    ``nodes`` counts those that the estimate covers. ``blocked`` names the other drifted nodes.
    ``cause`` describes the control, and ``basis`` the time per command. ``turns`` has those of
    the covered nodes, with None for a node whose turn never comes.
    """

    nodes: int
    ends_at: datetime | None
    control: Control
    cause: str
    basis: str
    blocked: tuple[str, ...] = ()
    turns: Mapping[str, Turn | None] = {}

    def describe(self, now: datetime) -> str:
        """Return a clause such as "takes about 3h, until ..., mostly because of its pace of 1h"."""
        if self.ends_at is None:
            return f"does not end, because of {self.cause}"
        length = format_rounded((self.ends_at - now).total_seconds())
        end = rfc3339(self.ends_at.replace(microsecond=0))
        return f"takes about {length}, until {end}, mostly because of {self.cause}"


def count_at_once(limits: RoundLimits, at: datetime) -> tuple[int, Control]:
    """Return how many nodes a round replaces at this time, and what limits that."""
    budget = budgets.get_most_restrictive(
        limits.pool_budgets, limits.reason, limits.size, at
    ).max_nodes
    at_once = limits.count_at_once(budget)
    return at_once, Control.BUDGET if at_once == budget else Control.CONCURRENCY


def list_linked_pools(view: View, pool: NodePool) -> set[str]:
    """Return the names of the pools that roll before this one, or share its topology key."""
    key = domains.get_key(pool)
    sharing = {p.name for p in view.sorted(NODE_POOLS) if key and domains.get_key(p) == key}
    return sharing | {earlier.name for earlier in order.list_earlier(view, pool)}


def estimate_drift(
    ctx: DisruptionContext,
    stuck: Container[str] = (),
    *,
    held: Mapping[str, Sequence[Hold]] | None = None,
    edited: NodePool | None = None,
) -> dict[str, RolloutEstimate]:
    """Return an estimate for each pool that has drifted nodes, by name.

    ``stuck`` names further blocked nodes, such as those whose pods fit nowhere else. ``held``
    has the holds of each drifted node, if they are known. ``edited`` replaces a pool of the view.
    """
    view, cache = ctx.view, ctx.candidate_cache
    held = index_holds(list_node_holds(ctx, Method.DRIFT)) if held is None else held
    due, blocked = list[Candidate](), defaultdict[str, list[str]](list)
    for node in cache.nodes:
        claim, pool = cache.get_node_claim(node), view.node_pool(node.node_pool_name)
        if not (claim and pool and claim.has(CLAIM_DRIFTED)) or claim.is_gone:
            continue
        pool = edited if edited and edited.name == pool.name else pool
        member = Candidate(node, claim, pool, cache.get_counted_pods(node.name))
        deadline = rollout_deadline.get_deadline(view, node)
        may_go = node.name in held and not any(_blocks_node(h, deadline) for h in held[node.name])
        is_stuck = node.name in stuck or (deadline and find_lasting_stall(view, node))
        if not is_stuck and (_is_leaving(member) or may_go):
            due.append(member)
        else:
            blocked[pool.name].append(node.name)
    estimates = estimate_rounds(ctx, due, budgets.DRIFTED, held)
    nothing = RolloutEstimate(0, None, Control.BLOCKED, "what blocks its nodes", "")
    return {
        name: estimates.get(name, nothing)._replace(blocked=tuple(blocked[name]))
        for name in sorted({*estimates, *blocked})
    }


def find_lasting_stall(view: View, node: Node) -> Stall | None:
    """Return why the node's drain is stalled, unless a grace period or the deadline ends that."""
    command = view.disruption(node.disruption)
    if command is None or (stall := command.stall) is None:
        return None
    is_protected = stall.reason in {StallReason.PDB, StallReason.POD}
    may_give_way = is_protected and not rollout_deadline.is_enforced(view, node)
    return None if may_give_way or stall.reason is StallReason.TERMINATING_POD else stall


def _blocks_node(hold: Hold, deadline: datetime | None) -> bool:
    """The rounds know when the windows of pods open, and the deadline if they never do."""
    if deadline and hold.until and hold.until < deadline:
        return False
    return hold.scope is Scope.NODE and may_last(hold) and hold.reason is not Reason.POD_WINDOW


def estimate_rounds(
    ctx: DisruptionContext,
    due: Iterable[Candidate],
    reason: str,
    held: Mapping[str, Sequence[Hold]] | None = None,
) -> dict[str, RolloutEstimate]:
    """Return, by pool, when these nodes have been replaced for a reason such as ``Drifted``.

    ``held`` has the present holds of each node.
    """
    measured_s, basis = measure_replacements(ctx.view)
    by_pool = defaultdict[str, list[Candidate]](list)
    groups = defaultdict[tuple[int, object], list[_Backlog]](list)
    for candidate in due:
        by_pool[candidate.node_pool.name].append(candidate)
    for name, members in by_pool.items():
        backlog = _read_backlog(ctx, members, reason, measured_s, held or {})
        rank = order.get_rank(ctx.view, backlog.pool) if reason == budgets.DRIFTED else 0
        groups[rank, backlog.timing.topology_key or (name,)].append(backlog)
    estimates: dict[str, RolloutEstimate] = {}
    for (rank, _), unordered in sorted(groups.items(), key=lambda item: item[0][0]):
        group = [_wait_for_earlier(ctx, b, estimates) for b in unordered] if rank else unordered
        assigned = _assign(ctx, group)
        for backlog in group:
            name = backlog.pool.name
            own = [round_ for round_ in assigned if round_.pool == name]
            ends_at, control, cause = _summarize(ctx, backlog, own)
            turns = _list_turns(backlog, by_pool[name], own)
            estimates[name] = RolloutEstimate(len(turns), ends_at, control, cause, basis, (), turns)
    return estimates


class _Wait(NamedTuple):
    """A control that takes up the time until ``until``. All times are in seconds from now."""

    until: float
    control: Control
    cause: str = ""


class _Backlog(NamedTuple):
    """The nodes of a pool that need a round, each with the last of its own holds."""

    pool: NodePool
    limits: RoundLimits
    timing: PoolTiming
    nodes: Sequence[tuple[Node, _Wait]]
    busy_until: float
    """When its running commands end."""
    holds: Sequence[_Wait]
    longest_queue: WorkloadQueue | None
    protected_until: float
    """When all nodes whose protections give way to a deadline are gone."""


def _read_backlog(
    ctx: DisruptionContext,
    members: Sequence[Candidate],
    reason: str,
    measured_s: float | None,
    held: Mapping[str, Sequence[Hold]],
) -> _Backlog:
    view, now, pool = ctx.view, ctx.moment.wall, members[0].node_pool
    limits = read_limits(view, pool, max(get_budget_counts(ctx, pool.name)[0], 1), reason)
    interval_s, bake_s = limits.interval_s, view.settings.drift_bake_time_s
    times = deadline_schedule.get_times(view, ctx.moment) if reason == budgets.DRIFTED else {}
    members = sorted(members, key=lambda member: times.get(member.node.name, MAX_TIME))
    has_deadline = members[0].node.name in times
    is_paced = pace.get_interval_s(pool, reason) is not None
    is_continuous = reason == budgets.DRIFTED and not (has_deadline or is_paced)

    def estimate_s(at_once: int) -> float:
        if has_deadline:
            return deadline_schedule.estimate_round_s(view, pool.name, ctx.moment, at_once)
        if is_continuous:
            return round_length.estimate_s(view, members, at_once, measured_s)
        return estimate_round_s(view, ctx.moment, members, at_once, measured_s)

    round_s = estimate_s(count_at_once(limits, now)[0])
    state, canary = ctx.rollouts.get(pool.name) if reason == budgets.DRIFTED else None, None
    if state and state.stage is rollout.Stage.CANARY:
        canary = estimate_s(1), max(interval_s, bake_s)

    waiting, busy_until = [member for member in members if not _is_leaving(member)], 0.0
    if len(waiting) < len(members):
        running = filter(None, (view.disruption(member.node.disruption) for member in members))
        since = max((command.created_at for command in running), default=now)
        # A command that takes longer than usual still needs some time.
        length_s = estimate_s(len(members) - len(waiting)) if is_continuous else round_s
        busy_until = max(length_s - (now - since).total_seconds(), length_s / 4)

    ends = {Control.CANARY: busy_until + bake_s, Control.PACE: busy_until + interval_s}
    ends[Control.ORDER] = bake_s / 2  # An earlier pool with nodes left adds its own estimate.
    shared = (h for m in waiting for h in held.get(m.node.name, ()) if h.scope is not Scope.NODE)
    holds = [*_list_waits({hold.full_cause: hold for hold in shared}.values(), now, ends)]
    held_until = max([busy_until, *(wait.until for wait in holds)])
    timing = PoolTiming(pool.name, domains.get_key(pool), round_s, interval_s, held_until, canary)

    nodes = []
    # Empty nodes go together, in no time, unless a pace makes each command count.
    for member in [m for m in waiting if m.pods or is_paced or pool.is_static] or waiting[:1]:
        own = (hold for hold in held.get(member.node.name, ()) if hold.scope is Scope.NODE)
        last = max(_list_waits(own, now, {}), default=_Wait(0, Control.BLOCKED))
        nodes.append((member.node, last))
    find_limit = round_length.find_limit if is_continuous else batch_limits.find_limit
    queues = list_long_queues(view, [member.node.name for member in members], find_limit)
    protected_until = max(_list_protected_ends(ctx, waiting, held, round_s), default=0.0)
    longest = next(iter(queues), None)
    return _Backlog(pool, limits, timing, nodes, busy_until, holds, longest, protected_until)


def _wait_for_earlier(
    ctx: DisruptionContext, backlog: _Backlog, estimates: Mapping[str, RolloutEstimate]
) -> _Backlog:
    """Delay a pool until the pools before it have baked, which have their estimates by now."""
    view, waits = ctx.view, [*backlog.holds]
    is_held = any(wait.control is Control.ORDER for wait in waits)
    for other in order.list_earlier(view, backlog.pool):
        state = ctx.rollouts.get(other.name)
        if found := estimates.get(other.name):
            end_s = max(turn.end_s if turn else inf for turn in found.turns.values())
            waits.append(_Wait(end_s + view.settings.drift_bake_time_s, Control.ORDER))
        elif is_held and state and state.stage is rollout.Stage.CANARY:
            waits.append(
                _Wait(inf, Control.ORDER)
            )  # All nodes that could be its canary are blocked.
    held_until = max([backlog.timing.held_until, *(wait.until for wait in waits)])
    return backlog._replace(holds=waits, timing=backlog.timing._replace(held_until=held_until))


def _list_protected_ends(
    ctx: DisruptionContext,
    members: Iterable[Candidate],
    held: Mapping[str, Sequence[Hold]],
    round_s: float,
) -> Iterator[float]:
    """The schedule fits each round before its deadline, also if it is shorter than the mean."""
    for member in members:
        ends = [h.until for h in held.get(member.node.name, ()) if h.until and gives_way(h)]
        if ends and (deadline := rollout_deadline.get_deadline(ctx.view, member.node)):
            yield (min(add_seconds(max(ends), round_s), deadline) - ctx.moment.wall).total_seconds()


def _list_waits(
    holds: Iterable[Hold], now: datetime, ends: Mapping[Control, float]
) -> Iterator[_Wait]:
    """Yield the holds that no calendar covers. ``ends`` is for those that wait for a command."""
    for hold in (hold for hold in holds if not gives_way(hold)):
        control, cause = _CONTROLS.get(hold.reason, Control.BLOCKED), hold.cause
        if may_last(hold) and hold.scope is not Scope.NODE:
            yield _Wait(inf, control, cause)
        elif control is Control.BLOCKED or control in ends:
            until = (hold.until - now).total_seconds() if hold.until else ends.get(control, 0)
            yield _Wait(until, control, cause)


def _list_windows(
    ctx: DisruptionContext, backlog: _Backlog, node: Node
) -> tuple[pod_windows.Source, ...]:
    """Return the windows of the node's pods, unless they give way to a deadline."""
    reason = backlog.limits.reason
    has_deadline = reason == budgets.DRIFTED and rollout_deadline.get_deadline(ctx.view, node)
    return () if has_deadline else pod_windows.list_sources(ctx.view, node.name, reason)


class _OpenTimes:
    """The openings of a node. A rollout may take years, so they are looked up and not listed."""

    def __init__(self, ctx: DisruptionContext, backlog: _Backlog, node: Node) -> None:
        self.pool, self._backlog, self._now = backlog.timing, backlog, ctx.moment.wall
        self._sources = _list_windows(ctx, backlog, node)
        waits_since = waits.get_valid_start(node, self._now) or self._now
        self._deadline = max_wait.get_deadline(ctx.view, node, waits_since)
        self._starts: dict[float, tuple[float, int]] = {}

    def find_start(self, since: float) -> tuple[float, int]:
        if since <= MAX_LENGTH_S and since not in self._starts:
            pool, limits = self._backlog.pool, self._backlog.limits
            at = add_seconds(self._now, since)
            start = pod_windows.get_next_open_time(pool, self._sources, limits.reason, at)
            if start is None and self._sources and self._deadline:
                start = pod_windows.get_next_open_time(
                    pool, (), limits.reason, max(at, self._deadline)
                )
            self._starts[since] = (inf, 0)
            if start:
                at_once, _ = count_at_once(limits, start)
                self._starts[since] = since + (start - at).total_seconds(), at_once
        return self._starts.get(since, (inf, 0))


def _assign(ctx: DisruptionContext, group: Sequence[_Backlog]) -> list[Round]:
    """Put the nodes into rounds, domain by domain, starting with the current one."""
    requests, current = list[Request[_OpenTimes]](), dict[str, CurrentDomain]()
    for backlog in sorted(group, key=lambda backlog: backlog.busy_until):
        if key := backlog.timing.topology_key:
            value = domains.get_current_domain(
                ctx.view, backlog.pool, Method.DRIFT, ctx.moment.wall
            )
            current[key] = CurrentDomain(value, 0, backlog.busy_until)
        calendars: dict[tuple[str, ...], _OpenTimes] = {}
        for node, hold in backlog.nodes:
            sources = _list_windows(ctx, backlog, node)
            if (texts := tuple(source.text for source in sources)) not in calendars:
                calendars[texts] = _OpenTimes(ctx, backlog, node)
            domain = domains.get_domain(backlog.pool, node)
            value = domain.value if domain else ""
            requests.append(Request(node.name, hold.until, MAX_LENGTH_S, value, calendars[texts]))
    values = dict.fromkeys([*(d.value for d in current.values()), *(r.domain for r in requests)])
    ranks = {value: rank for rank, value in enumerate(values)}
    requests.sort(key=lambda request: ranks[request.domain])
    return assign_earliest(requests, ClusterLimits(inf, inf), current)


def _list_turns(
    backlog: _Backlog, members: Iterable[Candidate], assigned: Sequence[Round]
) -> dict[str, Turn | None]:
    """Return the turn of each node. An empty node has no round, and goes before the first."""
    first = Turn(assigned[0].start, assigned[0].start) if assigned else None
    turns = {
        m.node.name: Turn(0.0, backlog.busy_until) if _is_leaving(m) else first for m in members
    }
    turns |= {node.name: None for node, _ in backlog.nodes}
    turns |= {name: Turn(r.start, r.end) for r in assigned for name in r.nodes}
    if backlog.longest_queue is None:
        return turns
    queued_s = 0.0
    for name, turn_s in backlog.longest_queue.turns_s:
        queued_s += turn_s
        if turn := turns[name]:
            turns[name] = turn._replace(end_s=max(turn.end_s, queued_s))
    return turns


def _list_timeline(backlog: _Backlog, assigned: Sequence[Round], now: datetime) -> Iterator[_Wait]:
    """Yield what the pool spends its time on, in order. It ends at infinity if nodes remain."""
    timing, remaining = backlog.timing, {node.name: hold for node, hold in backlog.nodes}
    yield _Wait(backlog.busy_until, count_at_once(backlog.limits, now)[1])
    yield from backlog.holds
    for round_ in assigned:
        yield _Wait(round_.turn_at, Control.TOPOLOGY_KEY)
        yield _find_opening(backlog, round_.turn_at, now)
        yield max(remaining.pop(name) for name in round_.nodes)
        yield _Wait(round_.start, Control.POD_WINDOWS)
        canary = timing.canary if round_ is assigned[0] else None
        at_once, control = count_at_once(backlog.limits, add_seconds(now, round_.start))
        if timing.topology_key and remaining and len(round_.nodes) < at_once:
            control = Control.TOPOLOGY_KEY
        yield _Wait(round_.end, Control.CANARY if canary else control)
        if remaining:
            yield _Wait(round_.end + timing.interval_s, Control.PACE)
            yield _Wait(round_.end + canary[1] if canary else 0, Control.CANARY)
    if remaining:
        yield _find_opening(backlog, assigned[-1].end + timing.interval_s if assigned else 0, now)
        yield max(remaining.values())
        yield _Wait(inf, Control.POD_WINDOWS)
    if backlog.longest_queue:
        yield _Wait(backlog.longest_queue.length_s, Control.WORKLOAD)
    yield _Wait(backlog.protected_until, Control.DEADLINE)


def _find_opening(backlog: _Backlog, since: float, now: datetime) -> _Wait:
    """Return the wait for the windows and budgets of the pool itself."""
    pool, reason, at = backlog.pool, backlog.limits.reason, add_seconds(now, since)
    opens_at = pod_windows.get_next_open_time(pool, (), reason, at)
    control = Control.WINDOWS if windows.explain_closed(pool, reason, at) else Control.BUDGET
    return _Wait((opens_at - now).total_seconds() if opens_at else inf, control)


def _summarize(
    ctx: DisruptionContext, backlog: _Backlog, assigned: Sequence[Round]
) -> tuple[datetime | None, Control, str]:
    """Return the end of a pool's rollout, the control that takes longest, and its description."""
    spent_s, end, hold = dict.fromkeys(Control, 0.0), 0.0, ""
    for wait in _list_timeline(backlog, assigned, ctx.moment.wall):
        if wait.until > end:
            spent_s[wait.control] += round(wait.until - end, 0)
            end, hold = wait.until, wait.cause if wait.control is Control.BLOCKED else hold
        if end > MAX_LENGTH_S:
            break
    ends_at = add_seconds(ctx.moment.wall, end) if end <= MAX_LENGTH_S else None
    last_start = add_seconds(ctx.moment.wall, assigned[-1].start if assigned else 0)
    at_once = f"{pluralize(count_at_once(backlog.limits, last_start)[0], 'node')} at a time"
    # Small domains or the windows of pods may keep every round below what the budget allows.
    largest = pluralize(max((len(round_.nodes) for round_ in assigned), default=1), "node")
    timing, budget = backlog.timing, f"its budget, which allows {at_once if ends_at else 'no node'}"
    working_s = ceil(backlog.busy_until) + len(backlog.nodes) * ceil(timing.round_s)
    if ends_at and spent_s[Control.BUDGET] > working_s:
        budget = "the times at which its budgets allow no node"
    paced = f"its pace of {format_duration(timing.interval_s)}, with {largest} at a time"
    causes = {
        Control.BUDGET: budget,
        Control.CONCURRENCY: f"replacing {at_once}",
        Control.CANARY: "its canary and the bake time",
        Control.PACE: paced if timing.interval_s else "its invalid pace",
        Control.WINDOWS: "its maintenance windows",
        Control.POD_WINDOWS: "the windows of its pods",
        Control.TOPOLOGY_KEY: f"draining one {timing.topology_key} at a time",
        Control.ORDER: f"the pools that roll before it ({', '.join(order.read(backlog.pool))})",
        Control.HALT: "its halt",
        Control.DEADLINE: "protections that give way only as its deadline nears",
        Control.BLOCKED: f"a hold ({hold})",
    }
    if queue := backlog.longest_queue:
        causes[Control.WORKLOAD] = queue.description
        # The size of the rounds accounts only for the time that the queue would not take anyway.
        for limit in (Control.BUDGET, Control.CONCURRENCY, Control.TOPOLOGY_KEY):
            queued_s = min(spent_s[limit], queue.length_s - spent_s[Control.WORKLOAD])
            spent_s[limit] -= queued_s
            spent_s[Control.WORKLOAD] += queued_s
    control = max(Control, key=spent_s.__getitem__)
    return ends_at, control, causes[control]


def _is_leaving(member: Candidate) -> bool:
    return bool(member.node.disruption) or member.node.is_deleting or member.node_claim.is_deleting
