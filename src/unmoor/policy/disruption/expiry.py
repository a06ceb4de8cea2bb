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
from unmoor.model.moment import Moment, add_seconds
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption import budgets, cost, windows
from unmoor.policy.disruption.types import Candidate
from unmoor.policy.modes import get_mode
from unmoor.policy.termination import forced_drain
from unmoor.policy.verdict import Method

EXPIRES_SOON = "ExpiresSoon"
"""The reason of an Expired condition that is set before ``expireAfter``."""
MAX_LEAD_FRACTION = 0.25
"""The lead time and windows take at most this fraction of a node's lifetime."""
JITTER_SLOTS = 256


class Expiry(NamedTuple):
    """When a node's lifetime of ``ttl_s`` ends, and when it is due for replacement.

    ``latest_due_at`` is when it would be due without jitter and maintenance windows.
    """

    due_at: datetime
    latest_due_at: datetime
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
    expires_at = add_seconds(created_at, ttl_s)
    lead_s = _get_lead_s(view, ttl_s)
    if lead_s is None:
        return Expiry(expires_at, expires_at, expires_at, ttl_s)
    due_at = latest = add_seconds(expires_at, -lead_s)
    if jitter := view.settings.expiration_jitter:
        due_at = add_seconds(due_at, -int(ttl_s * jitter * get_slot(claim.uid) / JITTER_SLOTS))
    if _expires_before_karpenter(view):
        earliest = add_seconds(due_at, lead_s - ttl_s * MAX_LEAD_FRACTION)
        due_at = windows.find_last_open_time(pool, budgets.EXPIRED, earliest, due_at) or due_at
    return Expiry(due_at, latest, expires_at, ttl_s)


def may_force_drain(view: View, candidate: Candidate, method: Method, moment: Moment) -> bool:
    """Return whether a command may take the node now although its pods would block the drain.

    Jitter and maintenance windows make a node due days before its expiry. A drain that began then
    would wait for those pods, and use the budget, for all that time.
    """
    if not forced_drain.is_forced(view, candidate.node, method):
        return False
    due = get_expiry(view, candidate.node_claim, candidate.node_pool)
    is_brought_forward = due is not None and due.due_at <= moment.wall < due.latest_due_at
    return not (method is Method.EXPIRATION and is_brought_forward)


def get_slot(uid: str) -> int:
    """Return the position, below ``JITTER_SLOTS``, of a NodeClaim within the jitter."""
    return hashlib.sha256(uid.encode()).digest()[0]


def describe_early(view: View, pool: NodePool, expiry: Expiry) -> str:
    """Return the message of an early Expired condition. It completes "the node is".

    It gives the earliest time for any node of the pool, since a command takes only nodes that have
    the same message.
    """
    early_s = (expiry.expires_at - expiry.latest_due_at).total_seconds()
    if _expires_before_karpenter(view) and windows.select_windows(pool, budgets.EXPIRED):
        early_s = expiry.ttl_s * MAX_LEAD_FRACTION
    early = format_duration(early_s + int(expiry.ttl_s * view.settings.expiration_jitter))
    message = f"within {early} of {pool.terms.expiry} ({format_duration(expiry.ttl_s)})"
    if _expires_before_karpenter(view):
        return f"{message}, when Karpenter deletes it"
    return f"{message}, which unmoor.expirationJitter brings forward"


def _expires_before_karpenter(view: View) -> bool:
    return get_mode(view.identity).expires_before_karpenter


def _get_lead_s(view: View, ttl_s: int) -> float | None:
    """Return the lead time, or None if expiration is left to Karpenter."""
    lead_s = view.settings.expiration_lead_time_s if _expires_before_karpenter(view) else 0.0
    return None if lead_s is None else min(lead_s, ttl_s * MAX_LEAD_FRACTION)
