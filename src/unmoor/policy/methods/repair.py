"""The repair method: replaces unhealthy nodes, and those that a user asks it to replace.

It takes one node at a time, and overrides no annotation. For PDBs, see ``unready_pods``. Pods
on a node that does not answer get stuck terminating, and the drain then stops waiting for them.

Kubernetes evicts most pods from an unreachable node after five minutes, so such a node is usually
empty when its rule is due, and is simply deleted.
"""

from msgspec.structs import replace

from unmoor.model import names, spelling
from unmoor.model.core.node import Node
from unmoor.model.duration import format_duration
from unmoor.model.message import Message
from unmoor.model.moment import Moment, rfc3339
from unmoor.model.validation import truncate_text
from unmoor.policy import unready_pods
from unmoor.policy.budgets import budgets
from unmoor.policy.command_reasons import format_reason
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.holds import table
from unmoor.policy.holds.find import find_verdicts
from unmoor.policy.holds.types import HoldContext
from unmoor.policy.repair import node_health
from unmoor.policy.replacement import rolling_replacement
from unmoor.policy.replacement.rolling_replacement import RollingMethod
from unmoor.policy.selection import eligibility
from unmoor.policy.types import (
    Candidate,
    CandidateResult,
    CandidateScan,
    Proposal,
    RemovalRejection,
    accept_candidate,
    block_candidate,
    build_proposal,
    reject_candidate,
)
from unmoor.steps.verdict import Method, Reason, Verdict

_NO_ROOM = frozenset({Reason.NODE_POOL_CONSTRAINT, Reason.PODS_UNSCHEDULABLE})


def propose(ctx: DisruptionContext) -> Proposal:
    scan = screen(ctx, eligibility.scan_pass(ctx, Method.REPAIR, should_disrupt))
    reasons = {r.candidate.node.uid: r.verdict.cause for r in scan.results if r.candidate}
    proposal = rolling_replacement.propose(ctx, ROLLING_METHOD, scan, reasons)
    if proposal.command is None and (found := _find_held_by_limits(ctx, scan, proposal)):
        work = "no pod on it is ready, and its pool's limits allow a replacement only afterwards"
        reason = format_reason(reasons[found.node.uid], work)
        return build_proposal(scan, [found], reason)
    return proposal


def _find_held_by_limits(
    ctx: DisruptionContext, scan: CandidateScan, proposal: Proposal
) -> Candidate | None:
    """Return a node that serves nothing, and itself uses the room that its replacement needs.

    Beside Karpenter, a node counts against its pool's limits until it is deleted. Karpenter then
    launches a node for its pods.
    """
    held = {v.subject.name for v in proposal.verdicts if v.reason in _NO_ROOM}
    down = [c for c in scan.candidates if c.node.name in held and unready_pods.are_all_down(c.pods)]
    simulation = ctx.simulation if down else None
    if simulation is None or not any(t.counts_removed for t in simulation.state.templates):
        return None
    templates = (replace(t, counts_removed=False) for t in simulation.state.templates)
    afterwards = simulation.with_templates(templates)
    for candidate in down:
        now, later = (s.simulate_removal([candidate.node.name]) for s in (simulation, afterwards))
        if later.is_feasible and not now.is_feasible:
            return candidate
    return None


REQUEST_REMEDY = 'set it to "true" to replace the node, or remove it'


def describe_malformed_request(node: Node) -> str:
    request = spelling.get_word(node.metadata.annotations, names.REPLACE, names.FALSE)
    if request in {names.TRUE, names.FALSE}:
        return ""
    return f'its annotation "{names.REPLACE}" is "{truncate_text(request)}"'


def should_disrupt(candidate: Candidate, moment: Moment) -> Verdict:
    node, pool = candidate.node, candidate.node_pool
    if node_health.is_replacement_requested(node):
        return _accept(candidate, Reason.REPLACEMENT_REQUESTED, f"it has {names.REPLACE}=true")
    fault = node_health.find_fault(node, pool)
    if fault is not None and fault.due_at <= moment.wall:
        cause = f"{fault.cause} (for more than {format_duration(fault.timeout_s)})"
        return _accept(candidate, Reason.UNHEALTHY, cause)
    if problem := describe_malformed_request(node):
        rejection = RemovalRejection(Reason.REPAIR_INVALID, problem, remedy=REQUEST_REMEDY)
        return block_candidate(candidate, Method.REPAIR, rejection)
    if fault is not None:
        until = rfc3339(fault.due_at)
        message = f"node {node.name} is due for repair at {until} if {fault.cause}"
        return reject_candidate(candidate, Method.REPAIR, Reason.FAULT_RECENT, message, until=until)
    if errors := node_health.parse_rules(pool)[1]:
        invalid = errors[0].explain("no node is repaired")
        return reject_candidate(candidate, Method.REPAIR, Reason.REPAIR_INVALID, invalid)
    if not node_health.is_enabled(pool):
        message = f'{pool.display_name} has no annotation "{names.REPAIR}"'
        return reject_candidate(candidate, Method.REPAIR, Reason.NOT_CONFIGURED, message)
    message = f"node {node.name} matches no repair rule"
    return reject_candidate(candidate, Method.REPAIR, Reason.HEALTHY, message)


ROLLING_METHOD = RollingMethod(
    Method.REPAIR, should_disrupt, "", "", budgets.UNHEALTHY, is_serial=True
)


def screen(ctx: DisruptionContext, scan: CandidateScan) -> CandidateScan:
    """Reject the candidates for whose pool or zone repair is on hold."""
    rejected = find_verdicts(HoldContext.for_pass(ctx, scan.method), scan.candidates, table.SCREENS)
    results = (_name_karpenter(ctx, result) for result in scan.with_verdicts(rejected).results)
    return CandidateScan(scan.method, tuple(results))


def _name_karpenter(ctx: DisruptionContext, result: CandidateResult) -> CandidateResult:
    """Promise no repair of a node that Karpenter is expected to delete first."""
    verdict = result.verdict
    node = ctx.view.node(verdict.subject.name) if verdict.reason is Reason.FAULT_RECENT else None
    if node is None or not node_health.is_left_to_karpenter(ctx.view, node, ctx.moment):
        return result
    parts = Message(node_health.DELETED_BY_KARPENTER, detail=f"failing that, {verdict.message}")
    return CandidateResult(replace(verdict, message=str(parts), parts=parts))


def _accept(candidate: Candidate, reason: Reason, cause: str) -> Verdict:
    if (other := rolling_replacement.check_other_controller(candidate, ROLLING_METHOD)) is not None:
        return other
    for obj, owner in ((candidate.node, "it"), (candidate.node_claim, "its NodeClaim")):
        if obj.metadata.annotations.get(names.DO_NOT_REPAIR) == names.TRUE:
            hold = f'{owner} has the annotation "{names.DO_NOT_REPAIR}"'
            remedy = "remove it to allow repair"
            rejection = RemovalRejection(Reason.DO_NOT_REPAIR, hold, remedy=remedy)
            return block_candidate(candidate, Method.REPAIR, rejection)
    message = f"node {candidate.node.name} is due for replacement: {cause}"
    verdict = accept_candidate(candidate, Method.REPAIR, reason, message)
    return replace(verdict, parts=Message(cause))
