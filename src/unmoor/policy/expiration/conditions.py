"""Derives the conditions that the disruption methods need, but that Karpenter does not set.

They exist only in memory. Drifted is Karpenter's own condition.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from unmoor.model.core.meta import Condition
from unmoor.model.karpenter.node_claim import CLAIM_EMPTY, CLAIM_EXPIRED, NodeClaim
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy import do_not_disrupt
from unmoor.policy.expiration import expiry, expiry_schedule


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
    pool = view.node_pool(claim.node_pool_name)
    if pool is None or view.settings.expiration_lead_time_s is None:
        return
    if not expiry_schedule.may_be_due(view, pool, claim.status.node_name, moment.wall):
        return
    if (due := expiry.get_expiry(view, claim, pool, moment.wall)) and moment.wall >= due.due_at:
        message = expiry.describe_early(view, pool, due)
        yield Condition(CLAIM_EXPIRED, "True", expiry.EXPIRES_SOON, message, due.due_at)
