"""Finds the rollouts of other pools that put a pool's new image in doubt.

Two pools share a change if both change to the same image, or to the same node class or edit of it.
A pool may then run its canary, but goes no further while the other one is halted, or has a canary
that is not ready yet. An image can be bad for only some pods, and ten minutes pass before a halt.
"""

from collections.abc import Iterator

from unmoor.model import names
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.karpenter.drift_fields import DriftReason
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED, NodeClaim
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_POOLS
from unmoor.model.memo import by_identity, memoize
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.drift import rollout, unready
from unmoor.policy.drift.static import get_node_class
from unmoor.policy.drift.unmarked_drift import has_other_hash
from unmoor.policy.modes import preconditions


def list_halts(view: View, pool: NodePool, moment: Moment) -> Iterator[tuple[NodePool, Disruption]]:
    """Yield each halted pool with its failed command, unless a user has resumed this one since."""
    for other in _list_sharing(view, pool):
        failed = rollout.find_unresolved_failure(view, other, moment)
        if failed and failed.name not in list_ignored(pool):
            yield other, failed


def list_ignored(pool: NodePool) -> list[str]:
    text = pool.metadata.annotations.get(names.RESUME_DESPITE, "")
    return [name.strip() for name in text.split(",")]


def find_unready_canary(view: View, pool: NodePool, moment: Moment) -> NodePool | None:
    """Return a pool whose canary is launching, or has a node or a pod that is not ready."""
    for other in _list_sharing(view, pool):
        judge = rollout.build_judge(view, other, moment)
        undecided = (c for c in judge.commands if other.name not in c.status.health)
        if not judge.is_proven and any(
            command.phase is DisruptionPhase.LAUNCHING
            or judge.has_uncleared_failures(
                command, unready.list_new_nodes(view, command, other.name)
            )
            for command in undecided
        ):
            return other
    return None


def _list_sharing(view: View, pool: NodePool) -> Iterator[NodePool]:
    """Only adopted pools count, since no controller ends the halt of a released one."""
    pools = view.sorted(NODE_POOLS)
    if len(pools) == 1 or not _list_drifted(view, pool):
        return
    changes = _list_changes(view, pool)
    for other in pools:
        is_shared = other.name != pool.name and changes & _list_changes(view, other)
        if is_shared and not preconditions.check_disruption(view, other):
            yield other


def _list_drifted(view: View, pool: NodePool) -> list[NodeClaim]:
    return [claim for claim in view.present_node_claims(pool.name) if claim.has(CLAIM_DRIFTED)]


@memoize(key=by_identity)
def _list_changes(view: View, pool: NodePool) -> set[str]:
    """Return the images and the node class that are new to the pool.

    If its canary was its only node, no old one is left to compare with, and everything counts.
    """
    node_class, ref = get_node_class(view, pool), pool.node_class_ref
    images = {image.id for image in (node_class.status.amis if node_class else None) or ()}
    classes = {f"{ref.kind}/{ref.name}"} if ref else set()
    if not (drifted := _list_drifted(view, pool)):
        return images | classes
    changes: set[str] = set()
    for claim in drifted:
        condition, old_ref = claim.condition(CLAIM_DRIFTED), claim.spec.node_class_ref
        reason = DriftReason.normalize(condition.reason) if condition else ""
        if reason == DriftReason.IMAGE or claim.status.image_id not in {"", *images}:
            changes |= images
        is_edited = node_class and has_other_hash(claim, node_class, names.KARPENTER_CLASS_HASH)
        is_other = ref and old_ref and old_ref.name != ref.name
        if is_edited or is_other or reason in {DriftReason.IMAGE, DriftReason.NODE_CLASS}:
            changes |= classes
    return changes
