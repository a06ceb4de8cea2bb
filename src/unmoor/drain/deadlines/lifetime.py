"""The lifetime of a NodeClaim, and how long before its end the node is replaced.

A lifetime ends at ``expireAfter``, or when Karpenter deletes the nodes of a capacity block.
"""

from collections.abc import Sequence
from datetime import datetime
from typing import NamedTuple

from unmoor.drain.deadlines.capacity_blocks import CapacityBlock, find_block
from unmoor.model.core.meta import Object
from unmoor.model.karpenter.node_claim import NodeClaim, parse_seconds
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.moment import HOUR, MINUTE, add_seconds
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View

MAX_LEAD_FRACTION = 0.25
"""The lead time takes at most this fraction of a node's lifetime."""
MIN_AGE_FRACTION = 0.25
MIN_AGE_S = 30 * MINUTE
"""No schedule makes a node due before this age, or in that first fraction of its lifetime."""
MAX_SCHEDULE_S = 180 * 24 * HOUR
"""Bounds the days that a schedule evaluates for a very long lifetime."""


class Lifetime(NamedTuple):
    """``block`` is set if a capacity block ends the lifetime before ``expireAfter`` does."""

    ttl_s: int
    ends_at: datetime
    block: CapacityBlock | None = None


def get_ttl_s(node_claim: NodeClaim, node_pool: NodePool) -> int | None:
    """Return the NodeClaim's ``expireAfter`` in seconds, or None if that is Never."""
    return parse_seconds(node_claim.spec.expire_after or node_pool.expire_after)


def get_lifetime(view: View, claim: NodeClaim, pool: NodePool) -> Lifetime | None:
    """Return the NodeClaim's lifetime, or None if it has no end."""
    ttl_s, block = get_ttl_s(claim, pool), find_block(view, claim.metadata.labels)
    if (ttl_s is None and block is None) or (created_at := get_creation_time(view, claim)) is None:
        return None
    own = None if ttl_s is None else Lifetime(ttl_s, add_seconds(created_at, ttl_s))
    if block is None or (own and own.ends_at <= block.deleted_at):
        return own
    length_s = max(int((block.deleted_at - created_at).total_seconds()), 0)
    return Lifetime(length_s, block.deleted_at, block)


def get_creation_time(view: View, node_claim: NodeClaim) -> datetime | None:
    """Return the earlier creation time of the NodeClaim and its Node, if it has exactly one."""
    nodes = view.nodes_by_provider_id(node_claim.provider_id)
    objects: Sequence[Object] = (node_claim, *nodes) if len(nodes) == 1 else (node_claim,)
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
    if not has_cause or (life := get_lifetime(view, claim, pool)) is None:
        return False
    return now < add_seconds(life.ends_at, -(get_lead_s(view, life.ttl_s) or 0.0))
