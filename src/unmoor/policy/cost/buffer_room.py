"""Finds the empty nodes that CapacityBuffers need, and builds the verdicts about them."""

from collections.abc import Sequence

from unmoor.model.formatting import format_names
from unmoor.policy.context import pending_claims
from unmoor.policy.context.buffer_placement import list_stranded_buffers
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.types import (
    Candidate,
    CandidateScan,
    RemovalRejection,
    block_candidate,
)
from unmoor.steps.verdict import Reason


def reject(buffer_names: Sequence[str]) -> RemovalRejection:
    return RemovalRejection(
        Reason.CAPACITY_BUFFER,
        f"CapacityBuffer {format_names(buffer_names)} would lose room",
        remedy="shrink or delete the buffer to allow this",
    )


def find_needed(
    ctx: DisruptionContext, empties: Sequence[Candidate]
) -> dict[str, RemovalRejection]:
    """Return, by node UID, the empty nodes that must stay if the others are deleted."""
    if not (empties and (ctx.buffers.pods or pending_claims.may_need_repair(ctx.view))):
        return {}
    if (simulation := ctx.simulation) is None:
        unknown = RemovalRejection(Reason.TYPES_UNKNOWN, "instance types are not available yet")
        return {candidate.node.uid: unknown for candidate in empties}
    needed = pending_claims.find_needed(simulation.state, empties)
    empties = [c for c in empties if c.node.uid not in needed]
    deleted = [c.node.name for c in empties if c.node.name not in simulation.virtual_pods]
    for node in (c.node for c in empties if c.node.name in simulation.virtual_pods):
        if stranded := list_stranded_buffers(simulation.simulate_removal([*deleted, node.name])):
            needed[node.uid] = reject(stranded)
        else:
            deleted.append(node.name)
    return needed


def keep_needed(ctx: DisruptionContext, scan: CandidateScan) -> CandidateScan:
    """Reject the candidates, all of which are empty, that a buffer needs or may need."""
    scan = keep_for_unreadable(ctx, scan)
    return _reject_in(scan, find_needed(ctx, scan.candidates))


def keep_for_unreadable(ctx: DisruptionContext, scan: CandidateScan) -> CandidateScan:
    """Reject every candidate while a buffer cannot be read, since any free room may be its own."""
    if not ctx.buffers.problems:
        return scan
    message = f"no spare room is given up, since {ctx.buffers.problems[0]}"
    rejection = RemovalRejection(Reason.CAPACITY_BUFFER, message)
    return _reject_in(scan, {c.node.uid: rejection for c in scan.candidates})


def _reject_in(scan: CandidateScan, rejections: dict[str, RemovalRejection]) -> CandidateScan:
    rejected = ((c, rejections.get(c.node.uid)) for c in scan.candidates)
    verdicts = {c.node.uid: block_candidate(c, scan.method, why) for c, why in rejected if why}
    return scan.with_verdicts(verdicts)
