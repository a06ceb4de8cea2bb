"""Explains a NodeClaim: its node, or why it has none."""

from msgspec.structs import replace

from unmoor.analysis.diagnosis.outage import explain_termination
from unmoor.analysis.diagnosis.schema import Explanation, GateCheck, GateResult, GateSection
from unmoor.analysis.explain.node import explain_node
from unmoor.model.karpenter.node_claim import CLAIM_LAUNCHED, CLAIM_REGISTERED, NodeClaim
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View


def explain_node_claim(view: View, moment: Moment, claim: NodeClaim) -> Explanation:
    """Explain the claim's node. Without one, the outcome is ``no-node``."""
    subject = claim.display_name[0].upper() + claim.display_name[1:]
    if nodes := view.nodes_by_provider_id(claim.provider_id):
        report = explain_node(view, moment, nodes[0])
        return replace(report, answer=f"{subject} has the node {nodes[0].name}. {report.answer}")
    if claim.is_deleting:
        cause = "it is being deleted"
    elif claim.is_registered:
        cause = "its node has been deleted, or is missing from the input"
    elif claim.is_launched:
        cause = f"its instance {claim.provider_id} has not registered"
    else:
        cause = "no instance has been launched"
    section = GateSection(
        "Conditions", tuple(_build_gate(claim, c) for c in (CLAIM_LAUNCHED, CLAIM_REGISTERED))
    )
    because = (explain_termination(view, moment, claim),) if claim.is_gone else section.failures[:1]
    return Explanation(
        object=f"{claim.terms.claim_noun.lower()}/{claim.name}",
        outcome="no-node",
        answer=f"{subject} has no node: {cause}.",
        because=because,
        sections=(section,),
    )


def _build_gate(claim: NodeClaim, kind: str) -> GateCheck:
    if (found := claim.condition(kind)) is None:
        return GateCheck(kind, GateResult.REFUSE, "the condition is not set")
    result = GateResult.PASS if found.is_true else GateResult.REFUSE
    message = found.message or found.reason or found.status
    return GateCheck(kind, result, message, since=found.last_transition_time)
