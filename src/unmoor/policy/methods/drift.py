"""The drift method: replaces nodes whose NodeClaim has the ``Drifted`` condition.

Nodes are never updated in place.
"""

from collections.abc import Mapping, Sequence

from unmoor.model import names
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.moment import Moment
from unmoor.policy.budgets import budgets
from unmoor.policy.command_reasons import describe_condition
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.drift import order
from unmoor.policy.holds import rollout_order, table
from unmoor.policy.holds.find import find_verdicts
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.replacement import rolling_replacement
from unmoor.policy.replacement.rolling_replacement import RollingMethod
from unmoor.policy.selection import eligibility
from unmoor.policy.types import (
    Candidate,
    CandidateScan,
    Proposal,
    accept_candidate,
    reject_candidate,
    to_verdict,
)
from unmoor.steps.verdict import Ends, Method, Reason, Verdict


def propose(ctx: DisruptionContext) -> Proposal:
    """Return a command for all empty drifted nodes, else for those drifted longest."""
    scan = screen(ctx, eligibility.scan_pass(ctx, Method.DRIFT, should_disrupt))
    while True:
        later, awaited = _find_later(ctx, scan.candidates)
        first = scan.with_verdicts(later)
        proposal = rolling_replacement.propose(ctx, ROLLING_METHOD, first, _get_reasons(first))
        # Only this search shows that the nodes of an earlier pool are blocked for lack of room.
        blocked = {
            v.subject.uid: v for v in proposal.verdicts if v.subject.uid in awaited and _may_last(v)
        }
        if proposal.command or not blocked:
            return proposal
        scan = scan.with_verdicts(blocked)


def _find_later(
    ctx: DisruptionContext, candidates: Sequence[Candidate]
) -> tuple[dict[str, Verdict], set[str]]:
    """Return a verdict, by UID, for each candidate that comes after others, and their UIDs."""
    pools = {candidate.node_pool.name: candidate.node_pool for candidate in candidates}
    holds = {
        pool.name: rollout_order.build_wait(pool, other, "its nodes go first")
        for pool in pools.values()
        for other in order.list_earlier(ctx.view, pool)
        if other.name in pools and not ctx.follows_karpenter
    }
    earlier = {hold.evidence[rollout_order.POOL] for hold in holds.values()} - holds.keys()
    verdicts = {
        c.node.uid: to_verdict(c, Method.DRIFT, hold)
        for c in candidates
        if (hold := holds.get(c.node_pool.name))
    }
    return verdicts, {c.node.uid for c in candidates if c.node_pool.name in earlier}


def _may_last(verdict: Verdict) -> bool:
    if verdict.hold:
        return verdict.hold.ends in {Ends.WITH_CAUSE, Ends.BY_USER}
    return verdict.is_blocking and not (verdict.ends_soon or "until" in verdict.evidence)


def screen(ctx: DisruptionContext, scan: CandidateScan) -> CandidateScan:
    """Reject the candidates for which drift is off or on hold."""
    if ctx.view.settings.drift_enabled is False:
        # The Drifted condition may have been set before drift was disabled.
        message = "featureGates.driftEnabled is false"
        return scan.with_verdicts(
            {
                c.node.uid: reject_candidate(c, Method.DRIFT, Reason.NOT_CONFIGURED, message)
                for c in scan.candidates
            }
        )
    holds = HoldContext.for_pass(ctx, Method.DRIFT)
    return scan.with_verdicts(find_verdicts(holds, scan.candidates, table.SCREENS))


def should_disrupt(candidate: Candidate, moment: Moment) -> Verdict:
    node = candidate.node
    condition = candidate.node_claim.condition(CLAIM_DRIFTED)
    drifted_s = rolling_replacement.get_condition_age_s(candidate, CLAIM_DRIFTED, moment)
    if drifted_s is None or condition is None:
        message = f"node {node.name} is not known to have drifted"
        return reject_candidate(candidate, Method.DRIFT, Reason.NOT_DRIFTED, message)
    if (other := rolling_replacement.check_other_controller(candidate, ROLLING_METHOD)) is not None:
        return other
    cause = describe_condition(condition)
    message = f"node {node.name} has drifted, {cause or 'as its Drifted condition reports'}"
    return accept_candidate(candidate, Method.DRIFT, Reason.DRIFTED, message, drifted_s=drifted_s)


ROLLING_METHOD = RollingMethod(
    Method.DRIFT, should_disrupt, CLAIM_DRIFTED, names.DISRUPTION_DRIFTED, budgets.DRIFTED
)


def _get_reasons(scan: CandidateScan) -> Mapping[str, str]:
    conditions = {c.node.uid: c.node_claim.condition(CLAIM_DRIFTED) for c in scan.candidates}
    return {uid: describe_condition(c) or CLAIM_DRIFTED for uid, c in conditions.items() if c}
