"""The emptiness method: deletes nodes that have been empty for ``consolidateAfter``.

The TTL runs from the lastTransitionTime of the NodeClaim's ``Empty`` condition. All expired
nodes form one command. A node that receives a pod meanwhile is excluded, and the others continue.
"""

from collections.abc import Container

from unmoor.model.duration import format_duration
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.node_claim import CLAIM_EMPTY
from unmoor.model.message import Message
from unmoor.model.moment import Moment, add_seconds
from unmoor.policy.budgets import budgets
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost import buffer_room
from unmoor.policy.selection import batches, eligibility
from unmoor.policy.types import (
    Candidate,
    Proposal,
    accept_candidate,
    build_proposal,
    reject_candidate,
)
from unmoor.steps.verdict import Method, Reason, Verdict


def propose(ctx: DisruptionContext, among: Container[str] | None = None) -> Proposal:
    """Return one command for all nodes whose TTL has expired, and verdicts for the others."""
    scan = buffer_room.keep_needed(
        ctx, eligibility.scan_pass(ctx, Method.EMPTINESS, should_disrupt)
    )
    nodes = [c for c in scan.candidates if among is None or c.node.name in among]
    scan, chosen = batches.select_within_budgets(ctx, scan, nodes, budgets.EMPTY)
    fields = sorted({candidate.node_pool.terms.empty_ttl for candidate in chosen})
    return build_proposal(scan, chosen, f"empty for longer than {' or '.join(fields)}")


def should_disrupt(candidate: Candidate, moment: Moment) -> Verdict:
    node, node_pool = candidate.node, candidate.node_pool
    ttl_s = node_pool.ttl_after_empty_s
    if ttl_s is None:
        # An unset duration means that empty nodes are never removed.
        message = f"{node_pool.display_name} {node_pool.terms.no_emptiness}"
        if node_pool.is_static:
            message = f"{node_pool.display_name} is static, so spec.replicas sets its size"
        if node_pool.overridden_empty_ttl_s is not None:
            message = f"{node_pool.display_name} enables consolidation, which overrides its TTL"
        return reject_candidate(candidate, Method.EMPTINESS, Reason.NOT_CONFIGURED, message)
    since = candidate.node_claim.since(CLAIM_EMPTY)
    if since is None:
        message = f"node {node.name} is not known to be empty"
        return reject_candidate(candidate, Method.EMPTINESS, Reason.NOT_EMPTY, message)
    ttl = format_duration(ttl_s)
    left_s = (add_seconds(since, ttl_s) - moment.wall).total_seconds()
    if moment.is_recent(since, ttl_s):  # The wait ends at exactly the TTL.
        left = format_duration(round(left_s))
        detail = f"removing it in {left} (its TTL is {ttl})"
        waiting = Message(f"node {node.name} is empty", detail=detail)
        evidence = {"left_s": round(left_s, 1), "ttl_s": ttl_s}
        return reject_candidate(
            candidate, Method.EMPTINESS, Reason.TTL_NOT_EXPIRED, waiting, **evidence
        )
    if candidate.pods:
        first_pod = f"{candidate.pods[0].namespace}/{candidate.pods[0].name}"
        message = f"node {node.name} runs {pluralize(len(candidate.pods), 'pod')}: {first_pod}"
        return reject_candidate(candidate, Method.EMPTINESS, Reason.NOT_EMPTY, message)
    empty_s = round(moment.since_s(since))
    message = f"node {node.name} has been empty for {format_duration(empty_s)} (its TTL is {ttl})"
    return accept_candidate(
        candidate, Method.EMPTINESS, Reason.EMPTY_FOR_TTL, message, empty_s=empty_s, ttl_s=ttl_s
    )
