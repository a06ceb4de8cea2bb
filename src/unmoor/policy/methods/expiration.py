"""The expiration method: replaces nodes older than ``expireAfter``, or in a block that ends.

It acts on the NodeClaim's ``Expired`` condition. Like the other methods, it respects budgets.
PDBs and do-not-disrupt pods block it unless the NodeClaim has a ``terminationGracePeriod``.
"""

from unmoor.drain.deadlines import lifetime
from unmoor.model import names
from unmoor.model.duration import format_duration
from unmoor.model.karpenter.node_claim import CLAIM_EXPIRED
from unmoor.model.moment import Moment
from unmoor.policy.budgets import budgets
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.expiration.expiry import EXPIRES_SOON
from unmoor.policy.replacement import rolling_replacement
from unmoor.policy.replacement.rolling_replacement import RollingMethod
from unmoor.policy.selection import eligibility
from unmoor.policy.types import Candidate, Proposal, accept_candidate, reject_candidate
from unmoor.steps.verdict import Method, Reason, Verdict


def propose(ctx: DisruptionContext) -> Proposal:
    """Return a command for all empty expired nodes, else for those expired longest."""
    scan = eligibility.scan_pass(ctx, Method.EXPIRATION, should_disrupt)
    reasons = {candidate.node.uid: _get_reason(candidate) for candidate in scan.candidates}
    return rolling_replacement.propose(ctx, ROLLING_METHOD, scan, reasons)


def should_disrupt(candidate: Candidate, moment: Moment) -> Verdict:
    node, ttl_s = candidate.node, lifetime.get_ttl_s(candidate.node_claim, candidate.node_pool)
    early = _describe_early_expiry(candidate)
    is_in_block = node.metadata.labels.get(names.RESERVATION_TYPE) == names.CAPACITY_BLOCK
    if ttl_s is None and not (early or is_in_block):
        message = f"{candidate.node_pool.display_name} {candidate.node_pool.terms.no_expiration}"
        return reject_candidate(candidate, Method.EXPIRATION, Reason.NOT_CONFIGURED, message)
    evidence: dict[str, int] = {}
    limit = "it expires with its capacity block"
    if ttl_s is not None:
        evidence, limit = {"ttl_s": ttl_s}, f"its TTL is {format_duration(ttl_s)}"
    expired_s = rolling_replacement.get_condition_age_s(candidate, CLAIM_EXPIRED, moment)
    if expired_s is None:
        message = f"node {node.name} has not expired ({limit})"
        return reject_candidate(
            candidate, Method.EXPIRATION, Reason.NOT_EXPIRED, message, **evidence
        )
    if (other := rolling_replacement.check_other_controller(candidate, ROLLING_METHOD)) is not None:
        return other
    message = f"node {node.name} has been expired for {format_duration(expired_s)} ({limit})"
    if early:
        message = f"node {node.name} is {early}"
    return accept_candidate(
        candidate, Method.EXPIRATION, Reason.EXPIRED, message, expired_s=expired_s, **evidence
    )


ROLLING_METHOD = RollingMethod(
    Method.EXPIRATION,
    should_disrupt,
    CLAIM_EXPIRED,
    names.DISRUPTION_EXPIRED,
    budgets.EXPIRED,
    is_oldest_first=True,
)
"""Among nodes that expired at the same time, the oldest goes first. Such ties are common after a
restart or a shortened TTL.
"""


def _describe_early_expiry(candidate: Candidate) -> str:
    condition = candidate.node_claim.condition(CLAIM_EXPIRED)
    return condition.message if condition and condition.reason == EXPIRES_SOON else ""


def _get_reason(candidate: Candidate) -> str:
    pool = candidate.node_pool
    ttl = format_duration(lifetime.get_ttl_s(candidate.node_claim, pool) or 0)
    return _describe_early_expiry(candidate) or f"older than {pool.terms.expiry} ({ttl})"
