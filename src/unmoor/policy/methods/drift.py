"""The drift method: replaces nodes whose NodeClaim has the ``Drifted`` condition.

Nodes are never updated in place.
"""

from collections.abc import Mapping

from unmoor.model import names
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.moment import Moment
from unmoor.policy.budgets import budgets
from unmoor.policy.command_reasons import describe_condition
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.holds import table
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
)
from unmoor.policy.verdict import Method, Reason, Verdict


def propose(ctx: DisruptionContext) -> Proposal:
    """Return a command for all empty drifted nodes, else for those drifted longest."""
    scan = screen(ctx, eligibility.scan_pass(ctx, Method.DRIFT, should_disrupt))
    return rolling_replacement.propose(ctx, ROLLING_METHOD, scan, _get_reasons(scan))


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
