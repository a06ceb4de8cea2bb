"""Finds the times at which a pool's scheduled budgets and its windows allow a disruption."""

from datetime import datetime
from itertools import islice, takewhile

from cronsim import CronSim

from unmoor.model import duration
from unmoor.model.karpenter.node_pool import Budget, NodePool
from unmoor.model.moment import add_seconds
from unmoor.policy.budgets import budgets
from unmoor.policy.schedules import windows


def get_next_allowed_time(
    node_pool: NodePool, reason: str, nodes: int, disrupting: int, now: datetime
) -> datetime | None:
    """Return the first time from ``now`` at which more than ``disrupting`` nodes are allowed,
    and the pool's maintenance windows allow the reason.

    Return None if that never happens, or not within ``budgets.MAX_WINDOWS`` windows.
    """
    parsed, errors = budgets.parse_budgets(node_pool)
    if errors:
        return None
    exhausted = [
        b
        for b in parsed
        if budgets.applies_to(b, reason) and budgets.get_node_limit(b, nodes) <= disrupting
    ]
    at: datetime | None = now
    for _ in range(budgets.MAX_WINDOWS):
        gap = at and budgets.find_gap(exhausted, at)
        at = gap and windows.get_next_open_time(node_pool, reason, gap)
        if at is None or at == gap:
            return at
    return None


def list_active_times(budget: Budget, since: datetime, until: datetime) -> list[windows.Opening]:
    """Return when a valid budget is active between two times in UTC, and possibly beyond them."""
    if budget.schedule is None or budget.duration is None:
        return [windows.Opening(since, until)]
    cron, length_s = budgets.to_cron(budget.schedule), duration.parse(budget.duration)
    before = islice(CronSim(cron, add_seconds(since, 1), reverse=True), 1)
    hits = (*before, *takewhile(lambda hit: hit < until, CronSim(cron, since)))
    return windows.merge(windows.Opening(hit, add_seconds(hit, length_s)) for hit in hits)
