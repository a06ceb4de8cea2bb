"""Decides when a node is due for replacement by expiration, which is never after ``expireAfter``.

Jitter brings the time forward by an amount that depends only on the NodeClaim's UID. Beside
Karpenter, which deletes a node at ``expireAfter`` whatever its budgets and windows, the node is due
a lead time earlier, or at the start of the last maintenance window before that.
"""

from __future__ import annotations

import hashlib
from datetime import datetime
from typing import NamedTuple

from unmoor.model.duration import format_duration
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.moment import add_seconds
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption import budgets, cost, windows
from unmoor.policy.modes import get_mode

EXPIRES_SOON = "ExpiresSoon"
"""The reason of an Expired condition that is set before ``expireAfter``."""
MAX_LEAD_FRACTION = 0.25
"""The lead time and windows take at most this fraction of a node's lifetime."""
JITTER_SLOTS = 256


class Expiry(NamedTuple):
    """When a node's lifetime of ``ttl_s`` ends, and when it is due for replacement."""

    due_at: datetime
    expires_at: datetime
    ttl_s: int

    @property
    def is_early(self) -> bool:
        return self.due_at < self.expires_at


def get_expiry(view: View, claim: NodeClaim, pool: NodePool) -> Expiry | None:
    """Return the NodeClaim's expiry, or None if it never expires."""
    ttl_s = cost.get_ttl_s(claim, pool)
    if ttl_s is None or (created_at := cost.get_creation_time(view, claim)) is None:
        return None
    expires_at = due_at = add_seconds(created_at, ttl_s)
    if jitter := view.settings.expiration_jitter:
        due_at = add_seconds(due_at, -int(ttl_s * jitter * get_slot(claim.uid) / JITTER_SLOTS))
    if (lead_s := _get_lead_s(view)) is not None:
        earliest = add_seconds(due_at, -ttl_s * MAX_LEAD_FRACTION)
        due_at = max(earliest, add_seconds(due_at, -lead_s))
        due_at = windows.find_last_open_time(pool, budgets.EXPIRED, earliest, due_at) or due_at
    return Expiry(due_at, expires_at, ttl_s)


def get_slot(uid: str) -> int:
    """Return the position, below ``JITTER_SLOTS``, of a NodeClaim within the jitter."""
    return hashlib.sha256(uid.encode()).digest()[0]


def describe_early(view: View, pool: NodePool, expiry: Expiry) -> str:
    """Return the message of an early Expired condition. It completes "the node is"."""
    early = format_duration((expiry.expires_at - expiry.due_at).total_seconds())
    message = f"within {early} of {pool.terms.expiry} ({format_duration(expiry.ttl_s)})"
    if _get_lead_s(view) is None:
        return f"{message}, which unmoor.expirationJitter brings forward"
    return f"{message}, when Karpenter deletes it"


def _get_lead_s(view: View) -> float | None:
    is_ahead_of_karpenter = get_mode(view.identity).expires_before_karpenter
    return view.settings.expiration_lead_time_s if is_ahead_of_karpenter else None
