"""Start and expiry times of verdicts. A hold of the table brings its own end.

A time that the cluster does not record, such as the age of an annotation, is None.
"""

from datetime import datetime

from unmoor.model.core.meta import find_condition
from unmoor.model.core.node import Node
from unmoor.model.core.pdb import PodDisruptionBudget
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED, CLAIM_EMPTY
from unmoor.model.kinds import PDBS
from unmoor.policy import do_not_disrupt
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.expiration import expiry
from unmoor.policy.forecast.node_holds import to_hold
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import Reason, Verdict


def get_exhausted_since(pdb: PodDisruptionBudget | None) -> datetime | None:
    """Return since when a PDB has allowed no disruptions, if its status records that."""
    condition = find_condition(pdb.status.conditions, "DisruptionAllowed") if pdb else None
    return None if condition is None or condition.is_true else condition.last_transition_time


def get_start_time(ctx: DisruptionContext, node: Node, verdict: Verdict) -> datetime | None:
    view, candidate = ctx.view, ctx.candidate_cache.candidates.get(node.name)
    if cause := view.disruption(str(verdict.evidence.get("disruption", ""))):
        return cause.status.finished_at
    if verdict.reason is Reason.PDB_BLOCKED:
        namespace, _, name = str(verdict.evidence["budget"]).partition("/")
        return get_exhausted_since(view.get(PDBS, name, namespace))
    command = view.disruption(node.disruption)
    times = {
        Reason.BEING_DELETED: node.metadata.deletion_timestamp,
        Reason.NOT_INITIALIZED: node.metadata.creation_timestamp,
        Reason.IN_DISRUPTION: command.metadata.creation_timestamp if command else None,
    }
    if candidate is not None:
        node_claim = candidate.node_claim
        since = node_claim.since(CLAIM_EMPTY)
        times |= {
            Reason.EXPIRED: _get_expiry(ctx, candidate),
            Reason.DRIFTED: node_claim.since(CLAIM_DRIFTED),
            Reason.EMPTY_FOR_TTL: since,
            Reason.TTL_NOT_EXPIRED: since
            or do_not_disrupt.get_last_pod_change(candidate, ctx.moment),
        }
    return times.get(verdict.reason)


def get_end_time(ctx: DisruptionContext, node: Node, verdict: Verdict) -> datetime | None:
    """Return when a blocking verdict expires if nothing else changes."""
    candidate = ctx.candidate_cache.candidates.get(node.name)
    if candidate is None or not verdict.is_blocking:
        return None
    if verdict.reason is Reason.NOT_EXPIRED:
        return _get_expiry(ctx, candidate)
    return to_hold(ctx, verdict).until


def _get_expiry(ctx: DisruptionContext, candidate: Candidate) -> datetime | None:
    due = expiry.get_expiry(ctx.view, candidate.node_claim, candidate.node_pool)
    return due.due_at if due else None
