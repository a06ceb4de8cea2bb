"""The lifetime of a NodeClaim, and how long before its end the node is replaced."""

from __future__ import annotations

from datetime import datetime

from unmoor.model.core.meta import Object
from unmoor.model.karpenter.node_claim import NodeClaim, parse_seconds
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.moment import HOUR, MINUTE, add_seconds
from unmoor.model.state.snapshot import View
from unmoor.policy.modes.modes import get_mode

MAX_LEAD_FRACTION = 0.25
"""The lead time takes at most this fraction of a node's lifetime."""
MIN_AGE_FRACTION = 0.25
MIN_AGE_S = 30 * MINUTE
"""No schedule makes a node due before this age, or in that first fraction of its lifetime."""
MAX_SCHEDULE_S = 180 * 24 * HOUR
"""Bounds the days that a schedule evaluates for a very long lifetime."""


def get_ttl_s(node_claim: NodeClaim, node_pool: NodePool) -> int | None:
    """Return the NodeClaim's lifetime in seconds, None when it never expires."""
    return parse_seconds(node_claim.spec.expire_after or node_pool.expire_after)


def get_creation_time(view: View, node_claim: NodeClaim) -> datetime | None:
    """Return the earlier creation time of the NodeClaim and its Node, if it has exactly one."""
    nodes = view.nodes_by_provider_id(node_claim.provider_id)
    return get_first_time(node_claim, *nodes) if len(nodes) == 1 else get_first_time(node_claim)


def get_first_time(*objects: Object) -> datetime | None:
    times = [obj.metadata.creation_timestamp for obj in objects]
    return min(filter(None, times), default=None)


def get_lead_s(view: View, ttl_s: int) -> float | None:
    """Return the lead time, or None if expiration is left to Karpenter."""
    has_lead = get_mode(view.identity).expires_before_karpenter
    lead_s = view.settings.expiration_lead_time_s if has_lead else 0.0
    return None if lead_s is None else min(lead_s, ttl_s * MAX_LEAD_FRACTION)


def get_max_lead_s(ttl_s: int) -> float:
    """Return how long before its expiry the limits of its pool may make a node due."""
    lead_s = ttl_s - max(ttl_s * MIN_AGE_FRACTION, MIN_AGE_S)
    return min(max(lead_s, ttl_s * MAX_LEAD_FRACTION), MAX_SCHEDULE_S)


def is_brought_forward(view: View, claim: NodeClaim, pool: NodePool, now: datetime) -> bool:
    """Return whether only jitter or the limits of its pool can have made the node due by now."""
    has_cause = view.settings.expiration_jitter or get_mode(view.identity).expires_before_karpenter
    ttl_s, created_at = get_ttl_s(claim, pool), get_creation_time(view, claim)
    if not has_cause or ttl_s is None or created_at is None:
        return False
    return now < add_seconds(created_at, ttl_s - (get_lead_s(view, ttl_s) or 0.0))
