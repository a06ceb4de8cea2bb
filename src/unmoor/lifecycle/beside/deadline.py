"""Hands the deadline of a forced drain over to Karpenter, and likewise the end of a repair.

Beside Karpenter, unmoor may evict pods but not delete them. When a pod must be deleted, the drain
deletes the NodeClaim instead, and Karpenter deletes the pod. Karpenter would count
``terminationGracePeriod`` again from that moment, so the claim then gets the drain's own deadline.
A repair has none, and sets one only when nothing is left but the pods that it may delete.

The deadline is written only after the deletion. On a claim that a cancelled command keeps, it would
cut off a later drain.
"""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime

from unmoor.lifecycle.effects import Delete, patch_metadata
from unmoor.lifecycle.step import Step
from unmoor.lifecycle.termination.drain import DrainProgress
from unmoor.lifecycle.termination.eviction import Memory
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption
from unmoor.model.moment import Moment, add_seconds, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy.drain import forced_drain, unready_pods
from unmoor.policy.drain.pod_protection import check_do_not_disrupt
from unmoor.policy.holds import held_drains
from unmoor.policy.pod_moves.floor_check import check_floor
from unmoor.policy.pod_moves.types import MoveAction
from unmoor.policy.verdict import Reason


def needs_deletion(progress: DrainProgress) -> bool:
    """Return whether the drain can go on only by deleting a pod."""
    return any(isinstance(effect, Delete) for effect in progress.step.effects)


def has_waiting_pods(view: View, command: Disruption, node: Node, moment: Moment) -> bool:
    """Return whether Karpenter, which evicts all pods at once, would take one that must wait.

    A pod with a long grace period is due long before its neighbours, so its deletion waits for
    them. It still gets its time to stop, and no neighbour waits beyond the deadline.
    """
    ctx = held_drains.build_context(view, command, node, moment)
    for pod, move in held_drains.list_moves(ctx):
        if pod.grace_s > ctx.drain.max_grace_s and not ctx.drain.must_stop_waiting(pod):
            return True  # Karpenter would let its grace period claim all of the node's period.
        if move.reason is Reason.PDB_BLOCKED or check_do_not_disrupt(pod, moment):
            continue  # Karpenter waits for these too.
        floor = check_floor(ctx, pod)
        if (floor and floor.may_wait) or move.action is not MoveAction.EVICT:
            return True
    # Karpenter would take the node out of its load balancers.
    return not all(map(ctx.drain.must_stop_waiting, held_drains.list_reachable_targets(view, node)))


def pass_on(view: View, node: Node, moment: Moment) -> Step[Memory] | None:
    """Set the deadline on the node's deleted claim. Return None if the drain has no deadline."""
    deadline, claim = forced_drain.get_deadline(view, node), view.node_claim_for_node(node)
    at = deadline.at
    longest_s = max((pod.grace_s for pod in view.pods_on(node.name)), default=0)
    grace_s = min(longest_s, deadline.max_grace_s)
    cause = "terminationGracePeriod counts from the start of the drain"
    if unready_pods.list_due(view, node, moment):
        grace_s = min(grace_s, forced_drain.get_grace_period_s(view, node) or grace_s)
        at, cause = moment.plus(grace_s), "PDBs wait only for pods that are not ready"
    if at is None:
        return None
    if claim is None or (deleted_at := claim.metadata.deletion_timestamp) is None:
        return Step()
    # The deletion may have come late, as when unmoor was down. Pods still get their time to stop.
    at = max(at, add_seconds(deleted_at, grace_s))
    if deadline.length_s is not None:  # A node that is yet to expire has a later deadline.
        at = min(at, add_seconds(deleted_at, deadline.length_s))
    key = names.KARPENTER_TERMINATION_TIME
    with suppress(ValueError, TypeError):  # A missing or malformed time is replaced.
        if datetime.fromisoformat(claim.metadata.annotations.get(key, "")) <= at:
            return Step()
    return Step(effects=(patch_metadata(claim, annotations={key: rfc3339(at)}, cause=cause),))
