"""Holds a node until its turn: for its pods' windows, its pool's windows and pace, and its domain.

Karpenter reads none of these controls, so they do not apply in a pass that follows its rules.
"""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.moment import rfc3339
from unmoor.policy import max_wait
from unmoor.policy.expiration import upcoming_windows
from unmoor.policy.holds import held_drains
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.schedules import domains, drain_timing, pace, pod_windows, windows
from unmoor.policy.types import Candidate, RemovalRejection
from unmoor.steps.verdict import EVENTUAL_METHODS, Ends, Hold, Reason, describe_until


def check_pool_windows(ctx: HoldContext, pool: NodePool, reason: str) -> Iterator[Hold]:
    now = ctx.moment.wall
    if _applies(ctx, reason) and (closed := windows.explain_closed(pool, reason, now)):
        opens_at = windows.get_next_open_time(pool, reason, now)
        ends = Ends.AT_TIME if opens_at else Ends.BY_USER
        rejection = RemovalRejection.from_message(Reason.OUTSIDE_WINDOW, closed)
        hold = rejection.to_hold(ends, f"wait, or edit {windows.FIELD}", has_event=False)
        yield replace(hold, until=opens_at)


def check_pace(ctx: HoldContext, pool: NodePool, reason: str) -> Iterator[Hold]:
    if not (_applies(ctx, reason) and pace.has_pace(pool)):
        return
    held = pace.check(ctx.view, pool, reason, ctx.moment.wall, ctx.command)
    if not (held or (ctx.command and ctx.command.name)):  # A command that has started may finish.
        held = upcoming_windows.check(ctx.view, pool, reason, ctx.moment.wall)
    if held and pace.parse_paces(pool)[1]:
        yield held.to_hold(Ends.BY_USER, has_event=False)
    elif held:
        ends = Ends.AT_TIME if "until" in held.evidence else Ends.SOON
        yield held.to_hold(ends, f"wait, or shorten {pace.FIELD}", has_event=False)


def check_domain(ctx: HoldContext, candidate: Candidate) -> Iterator[Hold]:
    view, now, remedy = ctx.view, ctx.moment.wall, "wait until that domain is done"
    if not (key := domains.get_key(candidate.node_pool)) or ctx.state.follows_karpenter:
        return
    yield from _check_down_zone(ctx, candidate)
    if ctx.command and ctx.is_draining:
        kept = tuple(pod.key for pod in candidate.pods)
        if kept and (
            cause := drain_timing.describe_domain_wait(view, ctx.command, candidate.node, now)
        ):
            yield Hold(Reason.OTHER_DOMAIN, cause, remedy, Ends.SOON, pods=kept, omits_remedy=True)
        return
    taken = ctx.get_cached(
        (check_domain, key), lambda: domains.find_holds(view, key, now, ctx.command)
    )
    if held := domains.check(view, candidate, taken):
        is_routine = held.reason is Reason.OTHER_DOMAIN
        yield (
            held.to_hold(Ends.SOON, remedy, has_event=False)
            if is_routine
            else held.to_hold(Ends.WITH_CAUSE)
        )


def _check_down_zone(ctx: HoldContext, candidate: Candidate) -> Iterator[Hold]:
    """Treat a zone that is down as the current domain, unless Karpenter soon expires the node."""
    outages, node = ctx.state.outages, candidate.node
    if node.is_deleting or not domains.waits_for_outage(candidate, outages):
        return
    outage = max(outages.values(), key=lambda found: found.until)
    is_due = ctx.method in EVENTUAL_METHODS
    latest = max_wait.get_deadline(ctx.view, node, None) if is_due else None
    if (until := min(outage.until, latest or outage.until)) > ctx.moment.wall:
        yield Hold(
            Reason.OTHER_DOMAIN,
            f"its pool drains one zone at a time, and {outage.cause}",
            outage.remedy,
            Ends.WITH_CAUSE,
            until,
            {"domain": outage.zone, **describe_until(until)},
            pods=tuple(pod.key for pod in candidate.pods),
            may_wait=ctx.is_draining,
        )


def check_pod_windows(ctx: HoldContext, candidate: Candidate) -> Iterable[Hold]:
    if not (ctx.view.has_pod_windows and _applies(ctx, reason := ctx.get_reason(candidate))):
        return ()
    if ctx.command and ctx.is_draining:
        return _check_evictions(ctx, ctx.command, candidate.node)
    return _check_opening(ctx, candidate, reason)


def _applies(ctx: HoldContext, reason: str) -> bool:
    return reason in windows.REASONS and not ctx.state.follows_karpenter


def _check_evictions(ctx: HoldContext, command: Disruption, node: Node) -> Iterator[Hold]:
    """Release the node if possible, or it would stay cordoned until the pod's next window."""
    for pod, closed in drain_timing.list_windowed_pods(ctx.view, command, node, ctx.moment.wall):
        if closed:
            may_wait = not held_drains.can_cancel(ctx.view, command, node, ctx.moment)
            yield Hold(
                Reason.POD_WINDOW,
                closed.cause,
                closed.remedy,
                Ends.WITH_CAUSE,
                pods=(pod.key,),
                may_wait=may_wait,
            )


def _check_opening(ctx: HoldContext, candidate: Candidate, reason: str) -> Iterator[Hold]:
    """Hold the node until the windows of all of its pods and of its pool are open together."""
    view, now, node, pool = ctx.view, ctx.moment.wall, candidate.node, candidate.node_pool
    if not (sources := pod_windows.list_sources(view, node.name, reason)):
        return
    key = (_check_opening, pool.name, reason, *(source.text for source in sources))
    opens_at = ctx.get_cached(
        key, lambda: pod_windows.get_next_open_time(pool, sources, reason, now)
    )
    closed = [source for source in sources if not source.is_open(reason, now)]
    # A node without any opening is reported all the time, so that its alert does not flap.
    if not closed and (opens_at or not windows.explain_closed(pool, reason, now)):
        return
    if opens_at is None and not pod_windows.get_next_open_time(pool, (), reason, now):
        return  # The pool never lets a node go, so the pods are not the cause.
    is_due = ctx.method in EVENTUAL_METHODS
    latest = max_wait.get_deadline(view, node, None) if is_due else None
    if latest and latest <= now:
        return
    wait = pod_windows.explain_wait(pool, sources, reason, now, opens_at)
    if latest and opens_at and latest < opens_at:
        exception = f", but goes at {rfc3339(latest)}, before Karpenter expires it"
        wait = replace(wait, detail=wait.detail + exception)
    until = opens_at and min(opens_at, latest or opens_at)
    owner = str(next((s for s in sources if s.errors), (closed or sources)[0]).ref)
    hold = Hold(
        Reason.POD_WINDOW,
        wait.cause,
        wait.remedy or (f"wait, or edit {windows.FIELD} of {owner}" if until else ""),
        Ends.AT_TIME if until else Ends.BY_USER,
        until,
        {
            **describe_until(until),
            drain_timing.WINDOWS_OF: owner,
            drain_timing.HAS_OPENING: bool(until),
        },
        detail=wait.detail,
        omits_remedy=not wait.remedy,
        is_routine=not is_due,
    )
    yield from max_wait.limit(view, node, [hold], now) if is_due and not until else [hold]
