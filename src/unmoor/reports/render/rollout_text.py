"""Renders the status of rollouts as text."""

from collections.abc import Iterator
from datetime import datetime
from itertools import groupby

from unmoor.analysis.rollout.schema import (
    NodeProgress,
    PoolRollout,
    RolloutHold,
    RolloutReport,
    RolloutState,
)
from unmoor.analysis.rollout.status import KARPENTER
from unmoor.model.duration import format_rounded
from unmoor.model.formatting import format_names
from unmoor.model.moment import rfc3339
from unmoor.policy.forecast.estimate import Control
from unmoor.reports.render.reports import wrap
from unmoor.reports.render.rollout_wording import describe_blocker, describe_forecast

MAX_GROUPS = 20
"""Caps the holds that are shown for each state of a pool's nodes."""
MAX_OBSTACLES = 5
_STATES = {
    RolloutState.PROGRESSING: "is in progress",
    RolloutState.PENDING: "is not known to be complete",
    RolloutState.COMPLETE: "is complete",
}


def format_report(report: RolloutReport, now: datetime) -> Iterator[str]:
    for index, pool in enumerate(report.pools):
        if index:
            yield ""
        yield from _format_pool(pool, now)


def format_progress(pool: PoolRollout) -> list[str]:
    """Return a summary for a log. It has no relative time, so it changes only with the state."""
    domain = f"; current domain {pool.current_domain}" if pool.current_domain else ""
    blocked = _group_by_hold(pool, NodeProgress.BLOCKED)
    causes = [f"the rollout {_describe_state(pool)}"] if pool.cause else []
    if (deadline := pool.deadline) and not deadline.is_met:
        obstacles = "; ".join(obstacle.message for obstacle in deadline.obstacles[:1])
        causes.append(f"the deadline {rfc3339(deadline.at)} is at risk: {obstacles}")
    causes += [f"blocked: {format_names(nodes)}: {hold.message}" for hold, nodes in blocked.items()]
    causes += pool.waits_for
    if not (causes or pool.counts[NodeProgress.RUNNING]):
        causes += [hold.message for hold in _group_by_hold(pool, NodeProgress.WAITING)][:1]
    details = (f"  {cause}" for cause in causes[:MAX_GROUPS])
    return [f"{pool.object}: {_format_counts(pool)}{domain}", *details]


def format_time(at: datetime, now: datetime) -> str:
    left_s = max((at - now).total_seconds(), 0)
    return f"{rfc3339(at.replace(microsecond=0))} (in {format_rounded(left_s)})"


def _format_counts(pool: PoolRollout) -> str:
    return ", ".join(f"{count:,} {state}" for state, count in pool.counts.items())


def _describe_state(pool: PoolRollout) -> str:
    if pool.state is RolloutState.HALTED:
        return f"is halted: {pool.cause}"
    if pool.cause:
        return f"is failing: {pool.cause}"
    return "is blocked" if pool.is_blocked else _STATES[pool.state]


def _format_pool(pool: PoolRollout, now: datetime) -> Iterator[str]:
    yield from wrap("", f"The rollout of {pool.object} {_describe_state(pool)}.")
    end = format_time(pool.estimated_end, now) if pool.estimated_end else ""
    is_karpenters = pool.replaced_by == KARPENTER and pool.state is not RolloutState.COMPLETE
    # The first entry of a halted pool repeats its cause and its remedy.
    waits_for = pool.waits_for[1:] if pool.state is RolloutState.HALTED else pool.waits_for
    facts = [
        ("Fix", pool.remedy),
        ("Nodes", _format_counts(pool)),
        ("Replaced by", "Karpenter, since the pool is not adopted" if is_karpenters else ""),
        ("Domain", pool.current_domain and f"{pool.topology_key}={pool.current_domain}"),
        ("End", ", ".join(filter(None, (end and f"about {end}", pool.estimate)))),
        ("Faster", pool.larger_budget.message if pool.larger_budget else ""),
        *_list_deadline_facts(pool, now),
        *(("Waits for", message) for message in waits_for if message != pool.cause),
    ]
    for label, text in facts:
        yield from wrap(f"  {label + ':':<13}", text)
    if pool.state is RolloutState.COMPLETE:
        return
    if pool.blockers:
        yield from ("", "Blocking workloads", *_format_blockers(pool))
    for state in NodeProgress:
        if pool.counts[state]:
            yield from ("", state.capitalize(), *_format_nodes(pool, state, now))


def _list_deadline_facts(pool: PoolRollout, now: datetime) -> Iterator[tuple[str, str]]:
    if (deadline := pool.deadline) is None:
        return
    if deadline.at > now:
        yield "Deadline", f"{format_time(deadline.at, now)}, which {describe_forecast(deadline)}"
    else:
        yield "Deadline", f"{rfc3339(deadline.at)}, which has passed"
    # The cause and the remedy of a failing rollout are at the top already.
    obstacles = [o for o in deadline.obstacles if not pool.cause or o.control != Control.HALT]
    for obstacle in obstacles[:MAX_OBSTACLES]:
        yield from (("In the way", obstacle.message), ("Fix", obstacle.remedy))
    if more := len(obstacles[MAX_OBSTACLES:]):
        yield "In the way", f"{more:,} more; -o json lists them"


def _format_blockers(pool: PoolRollout) -> Iterator[str]:
    for namespace, workloads in groupby(pool.blockers[:MAX_GROUPS], lambda w: w.namespace):
        yield f"  namespace {namespace}"
        for workload in workloads:
            yield from wrap("    ", describe_blocker(workload))
    if more := len(pool.blockers[MAX_GROUPS:]):
        yield f"  ... and {more:,} more; -o json lists them."


def _group_by_hold(pool: PoolRollout, state: NodeProgress) -> dict[RolloutHold, list[str]]:
    groups: dict[RolloutHold, list[str]] = {}
    for node in (node for node in pool.nodes if node.state is state):
        for hold in node.holds:
            groups.setdefault(hold, []).append(node.name)
    return groups


def _format_nodes(pool: PoolRollout, state: NodeProgress, now: datetime) -> Iterator[str]:
    """List each node once, together with those that have the same holds."""
    groups: dict[tuple[RolloutHold, ...], list[str]] = {}
    for node in (node for node in pool.nodes if node.state is state):
        groups.setdefault(node.holds, []).append(node.name)
    for holds, nodes in [*groups.items()][:MAX_GROUPS]:
        yield from wrap("  ", format_names(nodes))
        for hold in holds:
            yield from wrap("    ", hold.message)
            if hold.until:
                yield f"    Until: {format_time(hold.until, now)}"
            if hold.remedy != pool.remedy:
                yield from wrap("    Fix: ", hold.remedy)
    if len(groups) > MAX_GROUPS:
        yield f"  ... and {len(groups) - MAX_GROUPS:,} more; -o json lists them."
