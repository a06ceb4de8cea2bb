"""Reads a pool's deadline for its drifted nodes, the annotation ``unmoor.dev/rollout-deadline``.

The value is a time, or a duration from each node's drift. A time applies only to the nodes that had
drifted before it, so an old value forces nothing. An invalid value counts as none.

``holds.deadline_schedule`` decides when the protections on a node give way. The controller then
stores the deadline in an annotation of the node, and from then on it ``is_enforced``. So neither a
restart nor a new estimate brings a protection back during a drain. An extension, a pause or a halt
does.
"""

from contextlib import suppress
from datetime import datetime
from functools import lru_cache
from typing import NamedTuple

from unmoor.drain.facts import voluntary_drain
from unmoor.drain.facts.pod_protection import get_pod_protection
from unmoor.drain.pdbs import pdb_advice
from unmoor.model import duration, names
from unmoor.model.core.node import Node
from unmoor.model.core.pdb import PodDisruptionBudget
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.moment import Moment, add_seconds, to_utc
from unmoor.model.state.snapshot import View
from unmoor.steps.verdict import EVENTUAL_METHODS

REMEDY = 'use a positive duration such as "7d", or a time such as "2026-12-01T18:00:00Z"'
MIN_GRACE_S = 60
"""A deadline shortens no grace period below this, even if it is over.

The chart's admission policy in ``deadline.yaml`` has the same limit.
"""
REMOVAL_S = 30
"""A shortened grace period ends this long before the deadline, so that the node can go in time."""


class RolloutDeadline(NamedTuple):
    """A valid value, which is either the time ``at`` or ``after_s`` from a node's drift."""

    at: datetime | None = None
    after_s: float = 0.0


@lru_cache(maxsize=1024)
def parse(text: str) -> RolloutDeadline | None:
    """Return None if the text is neither a time with a zone nor a positive duration."""
    with suppress(ValueError):
        at = datetime.fromisoformat(text.strip().upper())
        return RolloutDeadline(to_utc(at)) if at.tzinfo else None
    with suppress(duration.DurationError):
        after_s = duration.parse_lenient(text)
        return RolloutDeadline(after_s=after_s) if after_s > 0 else None
    return None


def read(pool: NodePool) -> RolloutDeadline | None:
    text = pool.metadata.annotations.get(names.ROLLOUT_DEADLINE)
    return None if text is None else parse(text)


def get_deadline(view: View, node: Node) -> datetime | None:
    """Return when the node must be gone, or None if it has not drifted or no deadline applies."""
    pool = view.node_pool(node.node_pool_name)
    if pool is None or (deadline := read(pool)) is None:
        return None
    claim = view.node_claim_for_node(node)
    if claim is None or (drifted_at := claim.since(CLAIM_DRIFTED)) is None:
        return None
    if deadline.at and drifted_at >= deadline.at:
        return None
    return (deadline.at or add_seconds(drifted_at, deadline.after_s)).replace(microsecond=0)


def is_enforced(view: View, node: Node | None) -> bool:
    """Return whether the protections of the node's pods have given way to its deadline."""
    if node is None or (text := node.metadata.annotations.get(names.ENFORCED_DEADLINE)) is None:
        return False
    stored, deadline = parse(text), get_deadline(view, node)
    return bool(stored and stored.at and deadline and deadline <= stored.at)


def is_enforced_on(view: View, pod: Pod) -> bool:
    return is_enforced(view, view.node(pod.node_name))


def is_enforced_in_drain(view: View, node: Node) -> bool:
    """Only a command that replaces a due node deletes a pod or shortens its grace period."""
    command = voluntary_drain.get_draining_command(view, node) if is_enforced(view, node) else None
    return command is not None and command.spec.method in EVENTUAL_METHODS


def get_allowed_grace_s(view: View, node: Node, moment: Moment) -> int:
    """Return how long a pod may take to stop if it leaves a node with a deadline now."""
    left_s = ((get_deadline(view, node) or moment.wall) - moment.wall).total_seconds()
    return max(int(left_s) - REMOVAL_S, MIN_GRACE_S)


def is_still_protected(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether an annotation protects the pod, and has not given way."""
    return get_pod_protection(pod, moment) is not None and not is_enforced_on(view, pod)


def explain_exemption(view: View, pod: Pod, pdb: PodDisruptionBudget) -> str:
    """Return why no deadline overrides a PDB that stands for the health of replicas, or ""."""
    name = "/".join(pdb.key)
    # Some operators own their PDBs without marking the reference as the controller's.
    if owner := pdb.metadata.controller or next(iter(pdb.metadata.owner_references), None):
        return f"PDB {name} belongs to {owner.kind} {owner.name}"
    if pdb_advice.protects_critical_operation(pdb):
        return f"PDB {name} protects a critical operation of a database"
    return f"PDB {name} protects a leader" if pdb_advice.protects_leader(view, pod, pdb) else ""


def overrides_pdb(view: View, pod: Pod, pdb: PodDisruptionBudget) -> bool:
    return is_enforced_on(view, pod) and not explain_exemption(view, pod, pdb)
