"""Derives the conditions that the disruption methods need, but that Karpenter does not set.

They exist only in memory. Drifted is Karpenter's own condition.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from unmoor.model.core.meta import Condition
from unmoor.model.duration import format_duration
from unmoor.model.karpenter.node_claim import CLAIM_EMPTY, CLAIM_EXPIRED, NodeClaim
from unmoor.model.moment import Moment, add_seconds
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption import cost, do_not_disrupt

EXPIRES_SOON = "ExpiresSoon"
MAX_LEAD_FRACTION = 0.25
"""A node is replaced at most this fraction of its lifetime early, whatever the setting."""


def with_derived_conditions(
    view: View, claim: NodeClaim, moment: Moment, *, is_empty: bool
) -> NodeClaim:
    derived = tuple(_derive(view, claim, moment, is_empty=is_empty))
    if not derived:
        return claim
    status = replace(claim.status, conditions=(*derived, *claim.status.conditions))
    return replace(claim, status=status)


def _derive(view: View, claim: NodeClaim, moment: Moment, *, is_empty: bool) -> Iterator[Condition]:
    if is_empty:
        since = do_not_disrupt.get_last_pod_event(claim)
        yield Condition(CLAIM_EMPTY, "True", last_transition_time=since)
    pool, created_at = view.node_pool(claim.node_pool_name), claim.metadata.creation_timestamp
    ttl_s = cost.get_ttl_s(claim, pool) if pool else None
    if ttl_s is None or created_at is None or view.settings.expiration_lead_time_s is None:
        return
    lead_s = min(view.settings.expiration_lead_time_s, ttl_s * MAX_LEAD_FRACTION)
    if moment.wall >= (due_at := add_seconds(created_at, ttl_s - lead_s)):
        message = (
            f"within {format_duration(lead_s)} of expireAfter ({format_duration(ttl_s)}), when "
            "Karpenter deletes it"
        )
        yield Condition(CLAIM_EXPIRED, "True", EXPIRES_SOON, message, due_at)
