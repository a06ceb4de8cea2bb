"""Decides when a node is due for replacement by expiration, which is never after ``expireAfter``.

Jitter brings the time forward by an amount that follows from the NodeClaim's UID, except on the
nodes of a gang. Beside Karpenter, which deletes a node at ``expireAfter`` whatever its budgets and
windows, the node is due a lead time earlier, or at the start of the last maintenance window before
that, in which the windows of its pods are open too. It is due earlier still if its pool could not
otherwise replace all nodes in time, which ``expiry_schedule`` works out.

The end of a capacity block counts like ``expireAfter``. It gets no jitter, since a block is paid
for until it ends.
"""

import hashlib
from datetime import datetime
from typing import NamedTuple

from unmoor.drain.deadlines import lifetime
from unmoor.drain.deadlines.capacity_blocks import CapacityBlock
from unmoor.model.duration import format_duration
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.moment import MAX_TIME, MIN_TIME, add_seconds
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.policy.budgets import budgets
from unmoor.policy.budgets.voluntary_commands import get_eviction_reason
from unmoor.policy.expiration import expiry_schedule
from unmoor.policy.schedules import pod_windows, windows

EXPIRES_SOON = "ExpiresSoon"
"""The reason of an Expired condition that is set before ``expireAfter``."""
JITTER_SLOTS = 256


class Expiry(NamedTuple):
    """When a node's lifetime of ``ttl_s`` ends, and when it is due for replacement.

    ``latest_due_at`` is when it would be due without jitter and the limits of its pool.
    """

    due_at: datetime
    latest_due_at: datetime
    expires_at: datetime
    ttl_s: int
    block: CapacityBlock | None = None
    """The capacity block that ends the lifetime, if ``expireAfter`` does not."""
    is_scheduled: bool = False
    """Whether the schedule of its pool brings any node forward."""

    @property
    def is_early(self) -> bool:
        return self.due_at < self.expires_at


def get_expiry(
    view: View, claim: NodeClaim, pool: NodePool, now: datetime | None = None
) -> Expiry | None:
    """Return the NodeClaim's expiry, or None if it never expires.

    Pass ``now`` to decide whether the node is due. A ``due_at`` after that may then be too late,
    because the schedule is not read for a young node.
    """
    if (life := lifetime.get_lifetime(view, claim, pool)) is None:
        return None
    ttl_s, expires_at, block = life
    lead_s = lifetime.get_lead_s(view, ttl_s)
    if lead_s is None:
        return Expiry(expires_at, expires_at, expires_at, ttl_s, block)
    due_at = latest = add_seconds(expires_at, -lead_s)
    if (jitter := view.settings.expiration_jitter) and not (block or _hosts_gang(view, claim)):
        due_at = add_seconds(due_at, -int(ttl_s * jitter * get_slot(claim.uid) / JITTER_SLOTS))
    if _expires_before_karpenter(view):
        earliest = add_seconds(due_at, lead_s - ttl_s * lifetime.MAX_LEAD_FRACTION)
        due_at = (
            pod_windows.find_last_overlap(view, pool, claim, earliest, due_at)
            or windows.find_last_open_time(pool, budgets.EXPIRED, earliest, due_at)
            or due_at
        )
        first = add_seconds(expires_at, -lifetime.get_max_lead_s(ttl_s))
        if first < latest and first <= (now or first):
            start = _find_scheduled(view, claim, pool, now)
            if start is not None:
                due_at = min(due_at, max(first, start))
                return Expiry(due_at, latest, expires_at, ttl_s, block, is_scheduled=True)
    return Expiry(due_at, latest, expires_at, ttl_s, block)


def _find_scheduled(
    view: View, claim: NodeClaim, pool: NodePool, now: datetime | None
) -> datetime | None:
    """Return when the schedule makes the node due, or None if it brings no node forward."""
    for node in view.nodes_by_provider_id(claim.provider_id):
        if node.disruption:
            # A command changes the schedule, which must not cancel it. Direct apply stores none.
            command = view.disruption(node.disruption)
            is_expiring = command is None or get_eviction_reason(command) == budgets.EXPIRED
            return MIN_TIME if is_expiring else None
        if not node.is_deleting and (schedule := expiry_schedule.get_schedule(view, pool)):
            starts = schedule.align_gangs(view, now) if now else schedule.starts
            return starts.get(node.name, MAX_TIME) if starts else None
    return None


def _hosts_gang(view: View, claim: NodeClaim) -> bool:
    """A gang restarts whenever one of its nodes is removed, so jitter must not separate them."""
    nodes = view.nodes_by_provider_id(claim.provider_id)
    return any(any(expiry_schedule.list_gangs(view, node.name)) for node in nodes)


def get_slot(uid: str) -> int:
    """Return the position, below ``JITTER_SLOTS``, of a NodeClaim within the jitter."""
    return hashlib.sha256(uid.encode()).digest()[0]


def describe_early(view: View, pool: NodePool, expiry: Expiry) -> str:
    """Return the message of an early Expired condition. It completes "the node is".

    It is the same for all nodes of the pool, since a command takes only nodes that have the same
    message.
    """
    if expiry.block:
        return f"in {expiry.block.describe()}"
    if expiry.is_scheduled:
        return (
            f"due early, so that the limits of its pool let every node go before "
            f"{pool.terms.expiry} ({format_duration(expiry.ttl_s)}), when Karpenter deletes it"
        )
    early_s = (expiry.expires_at - expiry.latest_due_at).total_seconds()
    has_windows = view.has_pod_windows or windows.select_windows(pool, budgets.EXPIRED)
    if _expires_before_karpenter(view) and has_windows:
        early_s = expiry.ttl_s * lifetime.MAX_LEAD_FRACTION
    early = format_duration(early_s + int(expiry.ttl_s * view.settings.expiration_jitter))
    message = f"within {early} of {pool.terms.expiry} ({format_duration(expiry.ttl_s)})"
    if _expires_before_karpenter(view):
        return f"{message}, when Karpenter deletes it"
    return f"{message}, which unmoor.expirationJitter brings forward"


def _expires_before_karpenter(view: View) -> bool:
    return get_mode(view.identity).expires_before_karpenter
