"""Decides on the surges that only make a drain as fast as the Deployment's own update.

A Deployment of 8 can spare two pods, and has a ``maxSurge`` of two. So two pods are evicted, and
two more are released. Each new pod that becomes available lets a released pod go, oldest first,
which makes room within ``maxSurge`` for the next release.

Such a surge is *optional*, since the pod could also wait for its turn. It therefore keeps no node,
delays no other pod, and is undone as soon as it looks futile. The marks of an undone surge stay
until its pod goes, and no other pod of the Deployment surges until then. If a replica was broken
before the drain, the pod may never get a turn, so its surge waits and fails like a required one.
"""

from bisect import bisect_left
from datetime import datetime
from enum import Enum, auto

from unmoor.drain.context import MoveContext
from unmoor.drain.deadlines.rollout_deadline import is_still_protected
from unmoor.drain.facts import availability
from unmoor.drain.facts.availability import ReplicaState
from unmoor.drain.facts.floor import get_workload_floor
from unmoor.drain.facts.floor_check import FloorCheck
from unmoor.drain.pdbs import pdb_bypass, pdb_checks
from unmoor.drain.surges import (
    full_quotas,
    surge,
    surge_eligibility,
    surge_rejections,
    surge_spread,
    surge_start,
)
from unmoor.drain.workloads import deployments
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import Deployment
from unmoor.model.memo import memoize
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View


class Turn(Enum):
    """How a pod that need not surge gets its turn."""

    BY_FLOOR = auto()
    """Its floor and its PDB decide alone."""
    SURGE = auto()
    AFTER_RELEASED = auto()


def get_turn(ctx: MoveContext, pod: Pod, check: FloorCheck, *, may_be_evicted: bool) -> Turn:
    """A pod whose successor could fail may not be evicted, so it surges although it is spare."""
    view = ctx.view
    deployment = deployments.get_deployment(view, pod) if ctx.drain.may_surge else None
    if deployment is None or (may_be_evicted and is_spare(ctx, pod, check)):
        return Turn.BY_FLOOR
    if not surge_eligibility.may_surge_optionally(view, pod):
        return Turn.BY_FLOOR
    if _can_start(ctx, pod, deployment):
        return Turn.SURGE
    could_go = check.holds and not pdb_checks.is_eviction_blocked(view, pod)
    has_waiting = could_go and bool(_list_waiting(view, deployment, ctx.moment))
    return Turn.AFTER_RELEASED if has_waiting else Turn.BY_FLOOR


def may_go_early(ctx: MoveContext, released: Pod) -> bool:
    """Return whether the pod may go ahead of its own successor, once its workload can spare it."""
    view = ctx.view
    if not surge_eligibility.is_optional(view, released):
        return False
    siblings = surge.list_unreleased(view, filter(None, [surge.find_adopter(view, released)]))
    if (sibling := next(siblings, None)) and ctx.successors.get_failure(sibling):
        return False
    # A successor that skews a spread is marked for its second surge once the pod is replaced.
    return not (
        surge.has_failing_new_pod(view, released) or surge_spread.find_misplaced(view, released)
    )


def has_broken_sibling(ctx: MoveContext, released: Pod) -> bool:
    """Return whether a replica that failed before the drain may be using up the pod's turn."""
    floor, started = get_workload_floor(ctx.view, released), ctx.drain.started
    if floor is None or started is None:
        return False
    states = ctx.measure(floor).states
    new_pods = surge.list_new_pods(ctx.view, released)
    unready = (p for p in floor.workload.list_unready(ctx.view) if p not in new_pods)
    older = (p for p in unready if p.created_at < started)
    return any(states.get(other.uid) is ReplicaState.BROKEN for other in older)


def may_be_needed(view: View, pod: Pod, check: FloorCheck) -> bool:
    """Return whether the pod's PDB allows fewer evictions than the drains have yet to make."""
    pdbs = pdb_checks.get_pdbs(view, pod)
    is_short = any(pdb.status.disruptions_allowed < check.replicas.queued for pdb in pdbs)
    return is_short and surge_eligibility.may_surge_optionally(view, pod)


def is_spare(ctx: MoveContext, pod: Pod, check: FloorCheck) -> bool:
    """Return whether the floor and the PDB can spare the pod, and the released ones ahead of it.

    Without that order, later pods could take every turn, and a released pod would keep its node.
    """
    view, ahead = ctx.view, _count_ahead(ctx, pod)
    if not check.holds or check.spare < ahead:
        return False
    for pdb in pdb_bypass.get_binding_pdbs(view, pod):
        taken = ahead + sum(
            pdb in pdb_checks.get_consumed_pdbs(view, other) for other in ctx.evicting
        )
        if pdb_checks.is_pdb_exhausted(pdb, pod) or pdb.status.disruptions_allowed <= taken:
            return False
    return True


def _count_ahead(ctx: MoveContext, pod: Pod) -> int:
    """Count the released pods that go before this one, apart from those that this step evicts."""
    deployment = deployments.get_deployment(ctx.view, pod)
    waiting = _list_waiting(ctx.view, deployment, ctx.moment) if deployment else []
    ahead = waiting[: bisect_left(waiting, _get_turn(pod))] if pod.is_released else waiting
    return len(ahead) - sum(_get_turn(other) in ahead for other in ctx.evicting if ahead)


def _get_turn(pod: Pod) -> tuple[datetime, str]:
    return surge.get_since(pod), pod.name


@memoize(key=lambda deployment, moment: (deployment.uid, moment))
def _list_waiting(view: View, deployment: Deployment, moment: Moment) -> list[tuple[datetime, str]]:
    """Return the turns of the released pods. One that may never go must not hold up the others."""
    timeout_s = view.settings.timing.surge_timeout_s
    return sorted(
        _get_turn(pod)
        for pod in view.pods_owned_by(deployment.uid)
        if pod.is_released and not pod.is_deleting and not surge.is_restored(pod)
        if moment.is_recent(surge.get_since(pod), timeout_s)
        if not availability.is_being_evicted(view, pod, moment)
        if not is_still_protected(view, pod, moment)
    )


def _can_start(ctx: MoveContext, pod: Pod, deployment: Deployment) -> bool:
    """Failing siblings are no obstacle, since the pod keeps running if its successor fails too."""
    view, moment = ctx.view, ctx.moment
    if ctx.is_leaving or not surge_start.may_release(view, pod, ctx.releasing, moment):
        return False
    if surge_rejections.has_problem(view, pod, moment) or _has_failed(view, pod, deployment):
        return False
    if full_quotas.find_awaiting_own_pod(view, pod.namespace, moment):
        return False
    return all(
        surge_eligibility.is_one_pod_short(pdb, pod) for pdb in pdb_checks.get_pdbs(view, pod)
    )


def _has_failed(view: View, pod: Pod, deployment: Deployment) -> bool:
    """Return whether another surge was undone, or a new pod of this one would be refused."""
    if any(map(surge.has_refused_pod, view.replica_sets_owned_by(deployment.uid))):
        return True
    owned = view.pods_owned_by(deployment.uid)
    is_undone = any(other.has_surge_marks and not other.is_released for other in owned)
    return is_undone or surge_eligibility.find_lack_of_room(view, pod) is not None
