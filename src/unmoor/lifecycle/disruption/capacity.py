"""Recognizes a replacement for which Karpenter found no capacity.

Karpenter deletes such a NodeClaim at once, and leaves only an event. Some providers instead keep it
and name the error in its Launched condition. Neither says which offerings failed, so all that the
claim allowed count as unavailable.
"""

import re
from itertools import product

from unmoor.model import names
from unmoor.model.cloudprovider.types import OfferingName
from unmoor.model.core.meta import find_condition
from unmoor.model.karpenter.node_claim import CLAIM_LAUNCHED, READY, NodeClaim
from unmoor.model.requirement import IN
from unmoor.model.state.observations import Problem, ProblemKind
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text

_CAPACITY_ERROR = re.compile(
    r"Insufficient ?\w{0,20}(Capacity|FreeAddresses)|UnfulfillableCapacity|Quota(Exceeded|Reached)"
    r"|VcpuLimitExceeded|MaxSpotInstanceCountExceeded|SkuNotAvailable|AllocationFail",
    re.IGNORECASE,
)


def describe_reported_error(claim: NodeClaim) -> str:
    """Return the capacity or quota error in an unlaunched claim's condition, or ""."""
    launched = claim.condition(CLAIM_LAUNCHED)
    if launched is None or launched.is_true:
        return ""
    text = f"{launched.reason}: {launched.message}"
    return truncate_text(text) if _CAPACITY_ERROR.search(text) else ""


def find_error(view: View, claim: NodeClaim) -> Problem | None:
    """Return the capacity error of a claim, which may be the last known state of a deleted one."""
    if claim.is_launched or claim.provider_id:
        return None
    if not (message := describe_reported_error(claim) or _describe_deletion(view, claim)):
        return None
    allowed = {req.key: req.values for req in claim.spec.requirements if req.operator == IN}
    parts = (allowed.get(key, ()) for key in (names.INSTANCE_TYPE, names.ZONE, names.CAPACITY_TYPE))
    offerings = tuple(OfferingName(*name) for name in product(*parts))
    return Problem(ProblemKind.INSUFFICIENT_CAPACITY, message, unavailable_offerings=offerings)


def _describe_deletion(view: View, claim: NodeClaim) -> str:
    """Describe the claim's deletion if it points to a lack of capacity, or return "".

    It does so only if the pool is Ready, because Karpenter also deletes a claim whose node class
    is not.
    """
    current, pool = view.node_claim(claim.name), view.node_pool(claim.node_pool_name)
    ready = find_condition(pool.status.conditions, READY) if pool else None
    if (current is not None and not current.is_deleting) or ready is None or not ready.is_true:
        return ""
    return (
        "the NodeClaim was deleted before it was launched; for Karpenter's reason, run kubectl get "
        f"events -A --field-selector involvedObject.name={claim.name}"
    )
