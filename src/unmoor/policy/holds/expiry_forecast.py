"""Predicts which nodes Karpenter deletes in the next two weeks before unmoor has replaced them.

It runs the rounds of the schedule forwards, from the time at which each node is due. It assumes
that every replacement succeeds.

The table of holds says what keeps each pool now, and which nodes are paused. A hold lasts until its
known end, or forever if only the user can end it. Any other is assumed to end in time, so that a
short incident does not raise a warning about next week.
"""

from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime
from functools import cache
from math import ceil, inf
from typing import NamedTuple

from unmoor.drain.deadlines import lifetime
from unmoor.model import names
from unmoor.model.duration import format_duration
from unmoor.model.formatting import join_with_and, pluralize
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_POOLS
from unmoor.model.message import join_clauses
from unmoor.model.moment import Moment, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy import max_wait
from unmoor.policy.budgets import budgets
from unmoor.policy.expiration.expiry import get_expiry
from unmoor.policy.expiration.expiry_schedule import (
    ExpiringNode,
    ExpiringPool,
    get_schedule,
)
from unmoor.policy.holds import table
from unmoor.policy.holds.find import find_holds
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.schedules import domains, pace, rounds, windows
from unmoor.policy.schedules.round_assignment import (
    Calendar,
    PoolTiming,
    Request,
    assign_earliest,
    shorten_periods,
)
from unmoor.policy.types import MAX_BATCH_NODES
from unmoor.steps.verdict import Ends, Hold, Method, Reason

_IN_ROUNDS = frozenset({Reason.BUDGET_EXHAUSTED, Reason.OUTSIDE_WINDOW, Reason.PACE})
"""The holds that the rounds already allow for."""
_NODE_RULES = table.select("pause")


class MissedExpiry(NamedTuple):
    """The nodes of a pool that expire before their round ends, in the order of their expiry."""

    pool: NodePool
    nodes: tuple[str, ...]
    cause: str
    remedy: str


def find_missed(view: View, moment: Moment) -> Iterator[MissedExpiry]:
    pools, now = {pool.name: pool for pool in view.sorted(NODE_POOLS)}, moment.wall
    ctx = HoldContext(view, moment, Method.EXPIRATION)
    for schedule in filter(None, dict.fromkeys(get_schedule(view, p) for p in pools.values())):
        requests, held = list[Request[Calendar]](), dict[str, Hold]()
        for expiring in schedule.pools:
            held.update(_list_last_holds(ctx, pools[expiring.name], expiring.nodes))
            requests += _list_requests(view, pools[expiring.name], expiring, held, now)
        ends = {request.name: inf for request in requests}
        for round_ in assign_earliest(requests, schedule.limits):
            ends |= dict.fromkeys(round_.nodes, round_.end)
        delayed = {r.name for r in requests if r.earliest == _get_end(held.get(r.name))}
        for expiring in schedule.pools:
            name = expiring.name
            round_s = expiring.round_s
            nodes = [n for n in expiring.nodes if ends.get(n.name, -inf) > n.expires_at]
            if nodes and nodes[0].name in delayed:
                hold = held[nodes[0].name]
                remedy = hold.remedy or f"see unmoor explain node/{nodes[0].name}"
                yield _build_missed(
                    pools[name], nodes, join_clauses(hold.cause, hold.detail), remedy
                )
            elif queued := _find_late_queue(pools[name], expiring, nodes, now):
                yield queued
            elif not nodes:
                continue
            elif all(ends[node.name] < inf and node.lead_s < round_s for node in nodes):
                yield _describe_short_lead(view, pools[name], nodes, round_s)
            else:
                yield _describe_limits(view, pools[name], nodes)


def _find_late_queue(
    pool: NodePool, expiring: ExpiringPool, missed: Iterable[ExpiringNode], now: datetime
) -> MissedExpiry | None:
    """Report a queue that cannot end in time under any budget, along with the ``missed`` nodes."""
    remaining = {node.name: node for node in expiring.nodes if node.expires_at > now.timestamp()}
    for queue in expiring.queues:
        end = now.timestamp()
        late = []
        for name, turn_s in queue.turns_s:
            end += turn_s
            if name in remaining and end > remaining[name].expires_at:
                late.append(remaining[name])
        if late:
            why = f"{queue.description}, needs {format_duration(ceil(queue.length_s))}"
            remedy = "raise the maxUnavailable of that workload or of its PDB"
            return _build_missed(pool, sorted({*late, *missed}), why, remedy)
    return None


def _list_last_holds(
    ctx: HoldContext, pool: NodePool, nodes: Iterable[ExpiringNode]
) -> Iterator[tuple[str, Hold]]:
    """Yield the name of each node that is held, with the hold that ends last."""
    shared = [hold for hold in find_holds(ctx, pool) if hold.reason not in _IN_ROUNDS]
    for node in filter(None, (ctx.view.node(expiring.name) for expiring in nodes)):
        if holds := shared + find_holds(ctx, ctx.to_candidate(node), _NODE_RULES):
            yield node.name, max(holds, key=_get_end)


def _get_end(hold: Hold | None) -> float:
    if hold and hold.until:
        return hold.until.timestamp()
    return inf if hold and hold.ends is Ends.BY_USER else -inf


def _list_requests(
    view: View, pool: NodePool, expiring: ExpiringPool, held: Mapping[str, Hold], now: datetime
) -> Iterator[Request[Calendar]]:
    limits, now_s = expiring.limits, now.timestamp()
    today, free_at = int(now_s // rounds.DAY_S), now_s
    if wait := pace.find_wait(view, pool, budgets.EXPIRED, now):
        free_at = wait.until.timestamp() if wait.until else now_s + wait.pace.interval_s
    timing = PoolTiming(pool.name, expiring.topology_key, expiring.round_s, limits.interval_s)

    @cache
    def build_calendar(texts: tuple[str, ...]) -> Calendar:
        periods = rounds.list_periods(limits, texts, range(today, today + windows.HORIZON_DAYS + 2))
        return Calendar(timing, shorten_periods(periods, rounds.LAUNCH_S))

    for expires_at, name, _, _, domain, texts, _ in expiring.nodes:
        node = view.node(name) if now_s < expires_at <= now_s + windows.HORIZON_S else None
        claim = view.node_claim_for_node(node) if node else None
        if claim is None or (due := get_expiry(view, claim, pool)) is None:
            continue
        earliest = max(free_at, due.due_at.timestamp(), _get_end(held.get(name)))
        calendar = build_calendar(texts)
        if calendar.find_start(earliest)[0] >= expires_at:
            # The windows of pods give way shortly before the expiry, but those of the pool do not.
            earliest = max(earliest, expires_at - max_wait.EXPIRY_MARGIN_S)
            calendar = build_calendar(texts[:1])
        yield Request(name, earliest, expires_at - 1, domain, calendar)


def _describe_short_lead(
    view: View, pool: NodePool, nodes: list[ExpiringNode], round_s: float
) -> MissedExpiry:
    needed, remedies = format_duration(ceil(round_s)), list[str]()
    if (view.settings.expiration_lead_time_s or 0.0) < round_s:
        remedies.append(f"unmoor.expirationLeadTime above {needed}")
    if nodes[0].ttl_s < (min_ttl_s := ceil(round_s / lifetime.MAX_LEAD_FRACTION)):
        limit = "the length of the capacity block" if nodes[0].block_id else pool.terms.expiry
        remedies.append(f"{limit} above {format_duration(min_ttl_s)}")
    lead = format_duration(int(nodes[0].lead_s))
    why = f"a replacement may take {needed}, but the lead time is only {lead}"
    return _build_missed(pool, nodes, why, f"raise {' and '.join(remedies)}")


def _describe_limits(view: View, pool: NodePool, nodes: list[ExpiringNode]) -> MissedExpiry:
    limits, remedies = ["its budgets"], [f"raise {pool.terms.budgets}"]
    if errors := pace.parse_paces(pool)[1]:
        limits.append("its invalid pace")
        remedies = [f"correct {names.PACE}: {errors[0].remedy}"]
    if interval_s := pace.get_interval_s(pool, budgets.EXPIRED):
        limits.append(f"its pace of {format_duration(interval_s)}")
        remedies.append(f"shorten {names.PACE}")
    if windows.has_windows(pool) or any(node.window_texts[1:] for node in nodes):
        limits.append("the maintenance windows")
        remedies.append(f"add windows to {names.MAINTENANCE_WINDOWS}")
    if domains.get_key(pool):
        limits.append("its topology key")
    if rounds.read_limits(view, pool, 1, budgets.EXPIRED).max_nodes < MAX_BATCH_NODES:
        limits.append("the settings that limit concurrent disruptions")
        remedies.append("raise those settings")
    why = f"{join_with_and(limits)} leave too little time for a replacement"
    return _build_missed(pool, nodes, why, ", or ".join(remedies))


def _build_missed(pool: NodePool, nodes: list[ExpiringNode], why: str, remedy: str) -> MissedExpiry:
    first_at = rfc3339(datetime.fromtimestamp(nodes[0].expires_at, UTC))
    block_id = nodes[0].block_id
    end = f"the end of capacity block {block_id}" if block_id else pool.terms.expiry
    cause = (
        f"Karpenter will delete {pluralize(len(nodes), 'node')} of {pool.display_name} at "
        f"{end}, first {nodes[0].name} at {first_at}, because {why}"
    )
    return MissedExpiry(pool, tuple(node.name for node in nodes), cause, remedy)
