"""Deletes pods instead of evicting them, at a drain's deadline."""

from typing import NamedTuple

from unmoor.drain.deadlines.drain_deadline import DrainDeadline
from unmoor.drain.evictions import drain_plan, events
from unmoor.drain.evictions.drain_plan import DrainPlan
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment
from unmoor.steps.effects import Delete
from unmoor.steps.verdict import Method, Reason, Verdict

MAX_DELETIONS_PER_STEP = 1_000


class PodDeletion(NamedTuple):
    """The deletion of a pod, and the warning that explains it."""

    effect: Delete
    verdict: Verdict


def list_for_deadline(
    deadline: DrainDeadline, method: Method, plan: DrainPlan, moment: Moment
) -> list[PodDeletion]:
    """Shorten grace periods to fit the deadline, and bypass PDBs once it is due."""
    if (left_s := deadline.get_remaining_s(moment.wall)) is None:
        return []
    due = (*plan.to_shorten, *plan.to_force_delete)[:MAX_DELETIONS_PER_STEP]
    return [_delete_for_deadline(pod, deadline, method, left_s, moment) for pod in due]


def _delete_for_deadline(
    pod: Pod, deadline: DrainDeadline, method: Method, left_s: float, moment: Moment
) -> PodDeletion:
    shortened_s = drain_plan.get_shortened_grace_s(pod, left_s, moment.wall)
    remaining_s = max(int(left_s), drain_plan.MIN_GRACE_S)
    message = (
        f"grace period of pod {pod.namespace}/{pod.name} shortened from {pod.grace_s}s to "
        f"{shortened_s}s: the drain deadline is {deadline.at:%H:%M:%S} UTC"
    )
    if remaining_s < shortened_s:
        message += f", in {remaining_s}s"
    if not pod.is_deleting:
        message += "; deleting it regardless of its PDB"
    verdict = events.drain_warning(
        pod,
        method,
        Reason.DRAIN_DEADLINE,
        message,
        grace_s=shortened_s,
        asked_s=pod.grace_s,
    )
    cause = f"the deadline shortens the grace period from {pod.grace_s}s to {shortened_s}s"
    return PodDeletion(Delete(ref=object_ref(pod), grace_s=shortened_s, cause=cause), verdict)
