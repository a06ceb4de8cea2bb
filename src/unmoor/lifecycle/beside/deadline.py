"""Hands the deadline of a forced drain over to Karpenter, and likewise the end of a repair.

Beside Karpenter, only a rollout's deadline lets unmoor delete a pod. When a forced drain needs
that, it deletes the NodeClaim instead, and Karpenter deletes the pod. Karpenter would count
``terminationGracePeriod`` again from that moment, so the claim then gets the drain's own deadline.
A repair has none, and sets one only when nothing is left but the pods that it may delete.

The deadline is written only after the deletion. On a claim that a cancelled command keeps, it would
cut off a later drain.
"""

from datetime import datetime

from unmoor.drain import decision
from unmoor.drain.context import MoveContext
from unmoor.drain.deadlines import forced_drain, rollout_deadline
from unmoor.drain.evictions.eviction import Memory
from unmoor.drain.facts.pod_protection import check_do_not_disrupt
from unmoor.drain.pdbs.pdb_bypass import get_binding_pdbs
from unmoor.drain.pdbs.pdb_checks import is_blocked_by_pdbs
from unmoor.drain.pod_move import PodMove
from unmoor.drain.table import MoveAction
from unmoor.lifecycle.termination.drain import DrainProgress
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.moment import Moment, add_seconds, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy import unready_pods
from unmoor.policy.holds import held_drains
from unmoor.steps.effects import Delete, patch_metadata
from unmoor.steps.step import Step
from unmoor.steps.verdict import Reason


def needs_deletion(progress: DrainProgress) -> bool:
    """Return whether the drain can go on only by deleting a pod."""
    return any(isinstance(effect, Delete) for effect in progress.step.effects)


def has_waiting_pods(view: View, command: Disruption, node: Node, moment: Moment) -> bool:
    """Return whether Karpenter, which evicts all pods at once, would take one that must wait.

    A pod with a long grace period is due long before its neighbours, so its deletion waits for
    them. It still gets its time to stop, and no neighbour waits beyond the deadline.
    """
    ctx = held_drains.build_context(view, command, node, moment)
    if any(_would_go_too_early(ctx, pod, move) for pod, move in held_drains.list_moves(ctx)):
        return True
    # Karpenter would take the node out of its load balancers.
    targets = held_drains.list_reachable_targets(view, node)
    return any(not ctx.drain.must_stop_waiting(pod) for pod in targets)


def _would_go_too_early(ctx: MoveContext, pod: Pod, move: PodMove) -> bool:
    if pod.grace_s > ctx.drain.max_grace_s and not ctx.drain.must_stop_waiting(pod):
        return True  # Karpenter would let its grace period claim all of the node's period.
    if move.reason is Reason.PDB_BLOCKED or check_do_not_disrupt(pod, ctx.moment):
        return False  # Karpenter waits for these too.
    if move.action is not MoveAction.EVICT:
        return True
    floor = decision.get_facts(ctx, pod).floor
    return floor is not None and floor.may_wait and not ctx.drain.must_stop_waiting(pod)


def pass_on(view: View, node: Node, moment: Moment) -> Step[Memory] | None:
    """Set the deadline on the node's deleted claim. Return None if the drain has no deadline.

    Take a drain that began at 10:00 with a period of one hour. If its claim is deleted at 10:50,
    the deadline stays 11:00. If unmoor was down and deletes it at 11:05, a pod with a grace period
    of two minutes has until 11:07.
    """
    deadline = forced_drain.get_deadline(view, node)
    longest_grace_s = max((pod.grace_s for pod in view.pods_on(node.name)), default=0)
    grace_s = min(longest_grace_s, deadline.max_grace_s)
    if unready_pods.list_due(view, node, moment):  # This is the end of a repair.
        grace_s = min(grace_s, forced_drain.get_grace_period_s(view, node) or grace_s)
        at = moment.plus(grace_s)
        cause = "PDBs wait only for pods that are not ready"
    elif _awaits_protected_daemons(view, node, moment):
        grace_s = min(grace_s, rollout_deadline.get_allowed_grace_s(view, node, moment))
        at = moment.plus(grace_s)
        cause = f"{names.ROLLOUT_DEADLINE} ends the protection of its DaemonSet pods"
    elif deadline.at is not None:
        at = deadline.at
        cause = "terminationGracePeriod counts from the start of the drain"
    else:
        return None

    claim = view.node_claim_for_node(node)
    if claim is None or (deleted_at := claim.metadata.deletion_timestamp) is None:
        return Step()
    at = max(at, add_seconds(deleted_at, grace_s))
    if deadline.length_s is not None:  # A node that is yet to expire has a later deadline.
        at = min(at, add_seconds(deleted_at, deadline.length_s))
    if _is_terminated_by(claim, at):
        return Step()
    annotations = {names.KARPENTER_TERMINATION_TIME: rfc3339(at)}
    return Step(effects=(patch_metadata(claim, annotations=annotations, cause=cause),))


def _awaits_protected_daemons(view: View, node: Node, moment: Moment) -> bool:
    """A drain evicts no DaemonSet pod, but Karpenter would wait for one with do-not-disrupt."""
    if not rollout_deadline.is_enforced_in_drain(view, node):
        return False
    left = [pod for pod in view.pods_on(node.name) if not pod.is_terminal]
    return any(check_do_not_disrupt(pod, moment) for pod in left) and all(
        pod.is_daemon_or_static and not is_blocked_by_pdbs(pod, get_binding_pdbs(view, pod))
        for pod in left
    )


def _is_terminated_by(claim: NodeClaim, at: datetime) -> bool:
    """Return whether the claim has this deadline or an earlier one."""
    text = claim.metadata.annotations.get(names.KARPENTER_TERMINATION_TIME, "")
    try:
        return datetime.fromisoformat(text) <= at
    except ValueError, TypeError:
        return False  # The time is missing or malformed, or has no zone.
