"""Estimates when a rollout ends, and which control accounts for most of that time.

The estimate replaces nodes in rounds, as the budgets, windows, paces, topology keys and canaries of
their pools allow. It does not simulate scheduling, and assumes that every replacement succeeds.
Pools that share a topology key are estimated together.

The table of holds says what keeps the nodes now. A hold with a known end delays them, and one that
may last stops the pool or leaves its node out. A round takes as long as a command in a plan.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Container, Iterable, Mapping, Sequence
from datetime import datetime
from enum import StrEnum
from typing import NamedTuple

from unmoor.analysis.node_holds import list_node_holds, may_last
from unmoor.model.duration import format_duration, format_rounded
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.moment import HOUR, MAX_TIME, add_seconds, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.health import rollout
from unmoor.policy.disruption.holds.budget_accounting import get_budget_counts
from unmoor.policy.disruption.schedules import (
    budgets,
    domains,
    max_wait,
    pace,
    pod_windows,
    windows,
)
from unmoor.policy.disruption.schedules.durations import estimate_round_s, measure_replacements
from unmoor.policy.disruption.schedules.rounds import read_limits
from unmoor.policy.disruption.types import Candidate
from unmoor.policy.verdict import Hold, Method, Reason, Scope

MAX_LENGTH_S = 20 * 365 * 24 * HOUR
"""A longer rollout counts as one that does not end."""


class Control(StrEnum):
    """What a rollout spends its time on."""

    BUDGET = "budget"
    """Replacing as many nodes at once as the budget allows, or waiting for a scheduled one."""
    CONCURRENCY = "concurrency"
    """Replacing nodes one at a time, or as many as a setting allows."""
    CANARY = "canary"
    PACE = "pace"
    WINDOWS = "windows"
    POD_WINDOWS = "pod-windows"
    TOPOLOGY_KEY = "topology-key"
    HALT = "halt"
    BLOCKED = "blocked"
    """Another hold keeps the whole pool, or every remaining node."""


_CONTROLS = {
    Reason.BUDGET_EXHAUSTED: Control.BUDGET,
    Reason.OUTSIDE_WINDOW: Control.WINDOWS,
    Reason.POD_WINDOW: Control.POD_WINDOWS,
    Reason.PACE: Control.PACE,
    Reason.ROLLOUT_WAITING: Control.CANARY,
    Reason.ROLLOUT_HALTED: Control.HALT,
}
"""The holds that the rounds also meet later. Any other counts as ``Control.BLOCKED``."""


class RolloutEstimate(NamedTuple):
    """The end of a pool's rollout, or None if ``control`` never lets it end.

    ``nodes`` counts those that the estimate covers. ``blocked`` names the other drifted nodes.
    ``cause`` describes the control, and ``basis`` the time per command.
    """

    nodes: int
    ends_at: datetime | None
    control: Control
    cause: str
    basis: str
    blocked: tuple[str, ...] = ()

    def describe(self, now: datetime) -> str:
        """Return a clause such as "takes about 3h, until ..., mostly because of its pace of 1h"."""
        if self.ends_at is None:
            return f"does not end, because of {self.cause}"
        length = format_rounded((self.ends_at - now).total_seconds())
        end = rfc3339(self.ends_at.replace(microsecond=0))
        return f"takes about {length}, until {end}, mostly because of {self.cause}"


def count_at_once(
    view: View, pool: NodePool, size: int, reason: str, at: datetime
) -> tuple[int, Control]:
    """Return how many of a pool's ``size`` nodes one round replaces, and what limits that."""
    budget = budgets.get_allowed(pool, reason, size, at).max_nodes
    at_once = read_limits(view, pool, size, reason).count_at_once(budget)
    return at_once, Control.BUDGET if at_once == budget else Control.CONCURRENCY


def estimate_drift(
    ctx: DisruptionContext, assumed: tuple[float, str] | None = None, stuck: Container[str] = ()
) -> dict[str, RolloutEstimate]:
    """Return an estimate for each pool that has drifted nodes, by name.

    ``assumed`` is the length of a command with its basis, for a cluster without a history.
    ``stuck`` names further blocked nodes, such as those whose pods fit nowhere else.
    """
    view, cache = ctx.view, ctx.candidate_cache
    held = {found.candidate.node.name: found.holds for found in list_node_holds(ctx, Method.DRIFT)}
    due, blocked = list[Candidate](), defaultdict[str, list[str]](list)
    for node in cache.nodes:
        claim, pool = cache.get_node_claim(node), view.node_pool(node.node_pool_name)
        if not (claim and pool and claim.has(CLAIM_DRIFTED)) or claim.is_gone:
            continue
        member = Candidate(node, claim, pool, cache.get_counted_pods(node.name))
        may_go = node.name in held and not any(map(_blocks_node, held[node.name]))
        if node.name not in stuck and (_is_leaving(member) or may_go):
            due.append(member)
        else:
            blocked[pool.name].append(node.name)
    estimates = estimate_rounds(ctx, due, budgets.DRIFTED, assumed, held)
    nothing = RolloutEstimate(0, None, Control.BLOCKED, "what blocks its nodes", "")
    return {
        name: estimates.get(name, nothing)._replace(blocked=tuple(blocked[name]))
        for name in sorted({*estimates, *blocked})
    }


def _blocks_node(hold: Hold) -> bool:
    """The rounds know when the windows of pods open, and the deadline if they never do."""
    return hold.scope is Scope.NODE and may_last(hold) and hold.reason is not Reason.POD_WINDOW


def estimate_rounds(
    ctx: DisruptionContext,
    due: Iterable[Candidate],
    reason: str,
    assumed: tuple[float, str] | None = None,
    held: Mapping[str, Sequence[Hold]] | None = None,
) -> dict[str, RolloutEstimate]:
    """Return, by pool, when these nodes have been replaced for a reason such as ``Drifted``.

    ``held`` has the present holds of each node.
    """
    measured_s, basis = measure_replacements(ctx.view)
    if measured_s is None and assumed:
        measured_s, basis = assumed
    groups = defaultdict[tuple[str, str], dict[str, list[Candidate]]](dict)
    for candidate in due:
        pool = candidate.node_pool
        key = domains.get_key(pool)
        groups[key, "" if key else pool.name].setdefault(pool.name, []).append(candidate)
    estimates: dict[str, RolloutEstimate] = {}
    for (key, _), by_pool in groups.items():
        pools = [
            _PoolRounds(ctx, members, reason, measured_s, held or {})
            for members in by_pool.values()
        ]
        _run(ctx, key, pools)
        estimates |= {rounds.pool.name: rounds.build_estimate(basis) for rounds in pools}
    return estimates


class _Queue(NamedTuple):
    """The nodes of a pool whose pods have the same windows, counted by domain."""

    sources: Sequence[pod_windows.Source]
    deadline: datetime | None
    """When the nodes go although these windows never overlap."""
    nodes: Counter[str]
    is_held: bool
    """The nodes have holds of their own, and are assumed to wait until the last of them ends."""


class _PoolRounds:
    """One pool's remaining nodes. Its time until ``free_at`` is in ``spent_s``, by control."""

    def __init__(
        self,
        ctx: DisruptionContext,
        members: Sequence[Candidate],
        reason: str,
        measured_s: float | None,
        held: Mapping[str, Sequence[Hold]],
    ) -> None:
        view, now = ctx.view, ctx.moment.wall
        self._view, self._reason, self._size = view, reason, len(members)
        self.pool = pool = members[0].node_pool
        self._pool_size = max(get_budget_counts(ctx, pool.name)[0], 1)
        at_once, control = count_at_once(view, pool, self._pool_size, reason, now)
        self._round_s = estimate_round_s(view, ctx.moment, members, at_once, measured_s)
        self._canary_s = estimate_round_s(view, ctx.moment, members, 1, measured_s)
        self._gives_up_at = add_seconds(now, MAX_LENGTH_S)
        self.free_at = self.ends_at = now
        self._spent_s = Counter[Control]()
        self._at_once = self._largest_round = 1
        self.stopped_by: Control | None = None
        self._other_hold: Hold | None = None
        self.queues: dict[tuple[object, ...], _Queue] = {}
        state = ctx.rollouts.get(pool.name) if reason == budgets.DRIFTED else None
        self._needs_canary = state is not None and state.stage is rollout.Stage.CANARY
        waiting = [member for member in members if not _is_leaving(member)]
        # Empty nodes go together, in no time, unless a pace makes each command count.
        is_paced = pace.get_interval_s(pool, reason) is not None
        with_pods = [member for member in waiting if member.pods or is_paced or pool.is_static]
        for member in with_pods or waiting[:1]:
            self._add(member, held.get(member.node.name, ()), now)
        if len(waiting) < len(members):
            running = filter(None, (view.disruption(member.node.disruption) for member in members))
            since = max((command.created_at for command in running), default=now)
            # A command that takes longer than usual still needs some time.
            end = max(add_seconds(since, self._round_s), add_seconds(now, self._round_s / 4))
            self.wait(end, control)
            self.ends_at = end
        holds = (hold for member in waiting for hold in held.get(member.node.name, ()))
        for hold in {h.cause: h for h in holds if h.scope is not Scope.NODE}.values():
            self._wait_for_hold(hold)

    def _add(self, member: Candidate, holds: Iterable[Hold], now: datetime) -> None:
        sources = pod_windows.list_sources(self._view, member.node.name, self._reason)
        start = max_wait.get_valid_start(member.node, now) or now
        deadline = max_wait.get_deadline(self._view, member.node, start) if sources else None
        key = tuple(source.text for source in sources)
        own = [h for h in holds if h.scope is Scope.NODE and h.reason not in _CONTROLS and h.until]
        for hold in own:
            self._note_hold(hold)
        queue = self.queues.setdefault(
            (*key, bool(own)), _Queue(sources, deadline, Counter(), bool(own))
        )
        domain = domains.get_domain(self.pool, member.node)
        queue.nodes[domain.value if domain else ""] += 1

    def _wait_for_hold(self, hold: Hold) -> None:
        """Allow for a hold of the whole pool."""
        if self.stopped_by:
            return
        control = _CONTROLS.get(hold.reason, Control.BLOCKED)
        if may_last(hold):
            self.stopped_by, self._other_hold = control, hold
        elif control is Control.CANARY:
            baked_at = add_seconds(self.ends_at, self._view.settings.drift_bake_time_s)
            self.wait(hold.until or baked_at, control)
        elif control is Control.PACE:
            interval_s = pace.get_interval_s(self.pool, self._reason) or 0.0
            self.wait(hold.until or add_seconds(self.ends_at, interval_s), control)
        elif control is Control.BLOCKED and hold.until:
            self._note_hold(hold)
            self.wait(hold.until, control)

    def _note_hold(self, hold: Hold) -> None:
        """Remember which of the holds without a control of their own ends last."""
        self._other_hold = max(hold, self._other_hold or hold, key=lambda h: h.until or MAX_TIME)

    def wait(self, until: datetime, control: Control) -> None:
        if until > self.free_at:
            self._spent_s[control] += round((until - self.free_at).total_seconds())
            self.free_at = until

    def find_start(self, queue: _Queue, since: datetime) -> datetime | None:
        """Return when the queue's next node may go, as far as windows and budgets say."""
        pool, reason, at = self.pool, self._reason, max(since, self.free_at)
        if queue.is_held and self._other_hold:
            at = max(at, self._other_hold.until or at)
        start = pod_windows.get_next_open_time(pool, queue.sources, reason, at)
        if start is None and queue.deadline:
            return pod_windows.get_next_open_time(pool, (), reason, max(at, queue.deadline))
        return start

    def run_round(self, domain: str, since: datetime, start: datetime) -> None:
        """Wait for another domain until ``since``, and for windows until ``start``."""
        self.wait(since, Control.TOPOLOGY_KEY)
        allowed_at = pod_windows.get_next_open_time(self.pool, (), self._reason, self.free_at)
        self.wait(min(allowed_at or start, start), self._find_pool_control())
        if self._other_hold and self._other_hold.until == start:
            self.wait(start, Control.BLOCKED)
        self.wait(start, Control.POD_WINDOWS)
        self._at_once, control = count_at_once(
            self._view, self.pool, self._pool_size, self._reason, start
        )
        room = allowed = 1 if self._needs_canary else self._at_once
        for key, queue in [*self.queues.items()]:
            if domain in queue.nodes and self.find_start(queue, start) == start:
                taken = min(room, queue.nodes[domain])
                room, queue.nodes[domain] = room - taken, queue.nodes[domain] - taken
                if not queue.nodes[domain]:
                    del queue.nodes[domain]
                if not queue.nodes:
                    del self.queues[key]
        self._largest_round = max(self._largest_round, allowed - room)
        if room and domain and self.queues:
            control = Control.TOPOLOGY_KEY
        self.ends_at = add_seconds(start, self._canary_s if self._needs_canary else self._round_s)
        self.wait(self.ends_at, Control.CANARY if self._needs_canary else control)
        if self.queues:
            bake_s = self._view.settings.drift_bake_time_s if self._needs_canary else 0.0
            interval_s = pace.get_interval_s(self.pool, self._reason) or 0.0
            self.wait(add_seconds(self.ends_at, interval_s), Control.PACE)
            self.wait(add_seconds(self.ends_at, bake_s), Control.CANARY)
        self._needs_canary = False
        if self.queues and self.free_at > self._gives_up_at:
            self.stopped_by = max(Control, key=self._spent_s.__getitem__)

    def _find_pool_control(self) -> Control:
        is_closed = windows.explain_closed(self.pool, self._reason, self.free_at)
        return Control.WINDOWS if is_closed else Control.BUDGET

    def build_estimate(self, basis: str) -> RolloutEstimate:
        if self.stopped_by is None and self.queues:
            is_open = pod_windows.get_next_open_time(self.pool, (), self._reason, self.free_at)
            self.stopped_by = Control.POD_WINDOWS if is_open else self._find_pool_control()
        control = self.stopped_by or max(Control, key=self._spent_s.__getitem__)
        ends_at = None if self.stopped_by else self.ends_at
        return RolloutEstimate(self._size, ends_at, control, self._describe(control), basis)

    def _describe(self, control: Control) -> str:
        interval_s = pace.get_interval_s(self.pool, self._reason)
        at_once = f"{pluralize(self._at_once, 'node')} at a time"
        # Small domains or the windows of pods may keep every round below what the budget allows.
        per_round = f"{pluralize(self._largest_round, 'node')} at a time"
        is_waiting = self.stopped_by or self._spent_s[Control.BUDGET] > self._size * self._round_s
        other = self._other_hold.cause.partition("; ")[0] if self._other_hold else ""
        causes: Mapping[Control, str] = {
            Control.BUDGET: "the times at which its budgets allow no node"
            if is_waiting and not self.stopped_by
            else f"its budget, which allows {'no node' if self.stopped_by else at_once}",
            Control.CONCURRENCY: f"replacing {at_once}",
            Control.CANARY: "its canary and the bake time",
            Control.PACE: "its invalid pace"
            if interval_s is None
            else f"its pace of {format_duration(interval_s)}, with {per_round}",
            Control.WINDOWS: "its maintenance windows",
            Control.POD_WINDOWS: "the windows of its pods",
            Control.TOPOLOGY_KEY: f"draining one {domains.get_key(self.pool)} at a time",
            Control.HALT: "its halt",
            Control.BLOCKED: f"a hold ({other})",
        }
        return causes[control]


def _is_leaving(member: Candidate) -> bool:
    return bool(member.node.disruption) or member.node.is_deleting or member.node_claim.is_deleting


def _run(ctx: DisruptionContext, key: str, pools: Sequence[_PoolRounds]) -> None:
    """Run the rounds of pools that share a topology key, or of one pool without a key."""
    now = ctx.moment.wall
    current = domains.get_current_domain(ctx.view, pools[0].pool, Method.DRIFT, now) if key else ""
    entered_at, busy_until = now, max(rounds.ends_at for rounds in pools)
    while True:
        options = []
        for rounds in (rounds for rounds in pools if rounds.stopped_by is None):
            for queue in rounds.queues.values():
                is_current = current in queue.nodes
                since = entered_at if is_current else busy_until
                if (start := rounds.find_start(queue, since)) is not None:
                    # The rollout stays in its domain, unless a window holds the nodes there.
                    stays = is_current and start == max(since, rounds.free_at)
                    domain = current if is_current else next(iter(queue.nodes))
                    options.append(((not stays, start, not is_current), rounds, domain, since))
        if not options:
            return
        (_, start, _), rounds, current, entered_at = min(options, key=lambda option: option[0])
        rounds.run_round(current, entered_at, start)
        busy_until = max(busy_until, rounds.ends_at)
