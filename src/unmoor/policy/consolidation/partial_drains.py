"""The rules for evicting a few pods from nodes that stay, to make room there."""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from unmoor.drain.facts.movable_pods import find_obstacle
from unmoor.drain.pdbs import pdb_deadlock
from unmoor.drain.recovery.displaced_pods import list_present
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import PartialDrain
from unmoor.model.failures import FailureCause
from unmoor.model.state.snapshot import View
from unmoor.policy import backoffs
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost import cooldown, objective
from unmoor.policy.cost.removal import Removal
from unmoor.policy.types import Candidate, RemovalRejection
from unmoor.steps.verdict import Reason


def list_movable(ctx: DisruptionContext, candidate: Candidate) -> list[Pod]:
    """Return the node's pods that may be evicted just to make room."""
    return [
        pod
        for pod in candidate.pods
        if not (_find_rule(ctx, candidate, pod) or find_obstacle(ctx.view, pod, ctx.moment))
    ]


def may_make_room_for(ctx: DisruptionContext, candidate: Candidate) -> bool:
    """Return False if a recent command with partial drains has failed to remove the node."""
    uid = candidate.node.uid
    return not backoffs.list_recent(ctx.view, FailureCause.MAKING_ROOM, uid, ctx.moment)


def _find_rule(ctx: DisruptionContext, candidate: Candidate, pod: Pod) -> str:
    """Return the setting or the earlier command because of which the pod stays, or ""."""
    view, uids = ctx.view, (candidate.node.uid, (pod.metadata.controller or pod).uid)
    if not objective.allows_partial_drains(view, candidate.node_pool):
        return "unmoor.repack is off, or unmoor.consolidationOrder is set"
    if any(backoffs.list_recent(view, FailureCause.PARTIAL_DRAIN, uid, ctx.moment) for uid in uids):
        return "a recent partial drain of its node or its workload removed no node"
    alone = [replace(candidate, pods=(pod,))]
    rejection = cooldown.check_workload_cooldown(ctx, alone, is_deletion=False)
    return rejection.message if rejection else ""


def check_evictions(
    ctx: DisruptionContext, nodes: Sequence[Candidate], partly_drained: Sequence[Candidate]
) -> RemovalRejection | None:
    """The pods must be able to leave all at once, since their nodes are tainted until they have."""
    for node in (c.node for c in nodes if not may_make_room_for(ctx, c)):
        message = f"a recent command that was to make room did not remove node {node.name}"
        return RemovalRejection(Reason.VALIDATION_BACKOFF, message, nodes=frozenset({node.name}))
    pods = {pod.uid: pod for candidate in partly_drained for pod in candidate.pods}
    for source, pod in ((c, pod) for c in partly_drained for pod in c.pods):
        if cause := _find_rule(ctx, source, pod) or find_obstacle(ctx.view, pod, ctx.moment, pods):
            message = f"pod {'/'.join(pod.key)} is not evicted to make room: {cause}"
            return RemovalRejection(Reason.VALIDATION_FAILED, message)
    too_strict = pdb_deadlock.find_too_strict_pdbs(pods.values(), ctx.candidate_cache.get_pdbs)
    for key, needed in too_strict.items():
        message = f"PDB {'/'.join(key)} does not allow the {needed} evictions that would make room"
        return RemovalRejection(Reason.PDB_BLOCKED, message, {"budget": "/".join(key)})
    return None


def to_records(removal: Removal) -> tuple[PartialDrain, ...]:
    """Return the removal's partial drains as a command stores them."""
    placements = removal.plan.placements
    moved = [pod.key for candidate in removal.nodes for pod in candidate.pods]
    return tuple(
        PartialDrain(
            node=c.identity,
            pods={"/".join(pod.key): pod.uid for pod in c.pods},
            room_for=tuple("/".join(key) for key in moved if placements.get(key) == c.node.name),
        )
        for c in removal.partly_drained
    )


def to_candidates(view: View, records: Iterable[PartialDrain]) -> tuple[Candidate, ...]:
    """Return the partly drained nodes that still have listed pods, each with only those."""
    return tuple(
        Candidate(node, node_claim, pool, tuple(pods))
        for record in records
        if (pods := list_present(view, [record])) and (node := view.node(record.node.name))
        if (node_claim := view.node_claim_for_node(node))
        if (pool := view.node_pool(node.node_pool_name))
    )
