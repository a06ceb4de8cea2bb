"""Keeps consolidation from using up a pool's pace just before the window of a due node.

The interval could cover the whole window, and in a busy pool it would do so every time. Nothing is
held while such a window is open, so a due node that cannot go does not stop consolidation for good.
"""

from collections.abc import Iterator
from datetime import datetime

from unmoor.model.duration import format_duration
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.moment import add_seconds, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy.budgets import budgets
from unmoor.policy.expiration.expiry import get_expiry
from unmoor.policy.schedules import pace, pod_windows, windows
from unmoor.policy.types import RemovalRejection
from unmoor.steps.verdict import Reason


def check(view: View, pool: NodePool, reason: str, now: datetime) -> RemovalRejection | None:
    """Return why a command that only saves money must leave the pace to drift or expiration."""
    if reason in {budgets.DRIFTED, budgets.EXPIRED}:
        return None
    for shared in (item for item in pace.parse_paces(pool)[0] if reason in item.reasons):
        opens_at, node_name = min(_list_openings(view, pool, shared, now), default=(now, ""))
        if now < opens_at:
            message = (
                f"the pace of {pool.display_name} leaves {format_duration(shared.interval_s)} "
                f"after a drain, which would delay the replacement of node {node_name} in its "
                f"window at {rfc3339(opens_at)}"
            )
            return RemovalRejection(Reason.PACE, message, {"until": rfc3339(opens_at)})
    return None


def _list_openings(
    view: View, pool: NodePool, shared: pace.Pace, now: datetime
) -> Iterator[tuple[datetime, str]]:
    """Yield the time and name of each node with windows that may go within the pace's interval."""
    end = add_seconds(now, shared.interval_s)
    openings: dict[tuple[object, ...], datetime | None] = {}
    for node_name, reason, due_at in _list_due_times(view, pool, now):
        if reason not in shared.reasons or end <= due_at:
            continue
        sources = pod_windows.list_sources(view, node_name, reason)
        if (key := (reason, due_at, *(source.text for source in sources))) not in openings:
            openings[key] = pod_windows.get_next_open_time(pool, sources, reason, due_at)
        if (opens_at := openings[key]) is None or end <= opens_at:
            continue
        # The last condition covers a scheduled budget, which acts as a window.
        if sources or windows.select_windows(pool, reason) or due_at < opens_at:
            yield opens_at, node_name


def _list_due_times(
    view: View, pool: NodePool, now: datetime
) -> Iterator[tuple[str, str, datetime]]:
    for claim in (c for c in view.node_claims_launched_by(pool.name) if not c.is_deleting):
        for node in view.nodes_by_provider_id(claim.provider_id):
            if claim.has(CLAIM_DRIFTED):
                yield node.name, budgets.DRIFTED, now
            if expiry := get_expiry(view, claim, pool):
                yield node.name, budgets.EXPIRED, max(now, expiry.due_at)
