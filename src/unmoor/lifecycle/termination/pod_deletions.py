"""Deletes pods instead of evicting them: at a drain's deadline, and at the end of a repair."""

from typing import NamedTuple

from msgspec.structs import replace

from unmoor.lifecycle.effects import Delete
from unmoor.lifecycle.termination import events
from unmoor.lifecycle.termination.drain_options import DrainOptions
from unmoor.lifecycle.termination.eviction import Memory
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.drain import drain, unready_pods
from unmoor.policy.drain.drain import DrainPlan
from unmoor.policy.verdict import Reason, Verdict

MAX_DELETIONS_PER_STEP = 1_000


class PodDeletion(NamedTuple):
    """The deletion of a pod, and the warning that explains it."""

    effect: Delete
    verdict: Verdict


def bypass_pdbs(view: View, options: DrainOptions, plan: DrainPlan, moment: Moment) -> DrainPlan:
    """Delete the pods that a PDB holds once their grace period needs all the time that is left."""
    if not options.is_forced or options.postpones_deletions:
        return plan
    urgent = (pod for pod in plan.to_evict if options.deadline.is_urgent(pod, moment.wall))
    held = {p.uid: p for p in urgent if drain.is_eviction_blocked(view, p)}
    return replace(
        plan,
        to_evict=tuple(pod for pod in plan.to_evict if pod.uid not in held),
        to_force_delete=(*plan.to_force_delete, *held.values()),
    )


def list_for_deadline(options: DrainOptions, plan: DrainPlan, moment: Moment) -> list[PodDeletion]:
    """Shorten grace periods to fit the deadline, and bypass PDBs once it is due."""
    left_s = options.deadline.get_remaining_s(moment.wall)
    if left_s is None or options.postpones_deletions:
        return []
    due = (*plan.to_shorten, *plan.to_force_delete)[:MAX_DELETIONS_PER_STEP]
    return [_delete_for_deadline(pod, options, left_s, moment) for pod in due]


def _delete_for_deadline(
    pod: Pod, options: DrainOptions, left_s: float, moment: Moment
) -> PodDeletion:
    shortened_s = drain.get_shortened_grace_s(pod, left_s, moment.wall)
    remaining_s = max(int(left_s), drain.MIN_GRACE_S)
    message = (
        f"grace period of pod {pod.namespace}/{pod.name} shortened from {pod.grace_s}s to "
        f"{shortened_s}s: the drain deadline is {options.deadline.at:%H:%M:%S} UTC"
    )
    if remaining_s < shortened_s:
        message += f", in {remaining_s}s"
    if not pod.is_deleting:
        message += "; deleting it regardless of its PDB"
    verdict = events.drain_warning(
        pod,
        options.method,
        Reason.DRAIN_DEADLINE,
        message,
        grace_s=shortened_s,
        asked_s=pod.grace_s,
    )
    cause = f"the deadline shortens the grace period from {pod.grace_s}s to {shortened_s}s"
    return PodDeletion(Delete(ref=object_ref(pod), grace_s=shortened_s, cause=cause), verdict)


def list_for_repair(
    view: View, node: Node, options: DrainOptions, memory: Memory, moment: Moment
) -> list[PodDeletion]:
    """End a repair's drain. The precondition spares a pod that has just become ready."""
    since = memory.unready_since
    if since is None or moment.mono < since + unready_pods.get_wait_s(view, node):
        return []
    deletions: list[PodDeletion] = []
    for pod in unready_pods.list_due(view, node, moment)[:MAX_DELETIONS_PER_STEP]:
        cause = unready_pods.describe(view, node, pod)
        version = pod.metadata.resource_version
        message = f"deleting pod {'/'.join(pod.key)} to repair node {node.name}: {cause}"
        verdict = events.drain_warning(pod, options.method, Reason.PDB_BLOCKED, message)
        delete = Delete(ref=object_ref(pod), resource_version=version, cause=cause)
        deletions.append(PodDeletion(delete, verdict))
    return deletions
