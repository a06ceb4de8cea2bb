"""The part of ``decision`` for pods whose successor starts first.

A surge *releases* the old pod from its ReplicaSet, which then creates the new one. A surge has a
*fallback* if its Deployment may have one pod away instead.

The first row that matches a pod decides. A released pod goes through the table on every step, so
its surge notices what has changed since it began.

| if | then | see |
|---|---|---|
| No surge is expected of it. | ``decision`` goes on. | ``surge_eligibility`` |
| Deployments are being listed, or its surge is being undone. | It waits. | ``surge_undo`` |
| It cannot surge, and no wait would change that. | ``decision`` goes on. | ``surge_eligibility`` |
| Its surge is ruled out, or its old pod is in the way. | The surge is undone. | ``surge_room`` |
| Its surge is optional, and looks futile. | The surge is undone. | ``optional_surge`` |
| Its surge has failed or timed out. | It keeps its node. | ``surge_failure`` |
| It is released. | It is evicted once it is replaced. | ``successor``, ``second_surge`` |
| A rollout or a PDB delays its surge. | It waits. | ``surge_start`` |
| None of these applies. | It surges. | |

A pod that is not released, or whose surge was undone, is evicted only if its floor allows that.
"""

from unmoor.model.core.pod import Pod
from unmoor.model.state.snapshot import View
from unmoor.policy.drain import drain
from unmoor.policy.pod_moves import (
    availability,
    last_replica,
    second_surge,
    surge,
    surge_eligibility,
    surge_failure,
    surge_rejections,
    surge_room,
    surge_start,
    surge_timeout,
    surge_undo,
)
from unmoor.policy.pod_moves.successor import SuccessorState
from unmoor.policy.pod_moves.surge_eligibility import SurgeDecision
from unmoor.policy.pod_moves.types import MoveAction, MoveContext, PodMove
from unmoor.policy.verdict import Reason
from unmoor.policy.workloads import deployments, workload_health
from unmoor.policy.workloads.workload_health.pod_status import MIN_ERROR_S

_SURGE = PodMove(MoveAction.SURGE)
_UNDO = PodMove(MoveAction.UNDO_SURGE)
_WAIT = PodMove(MoveAction.WAIT)


def decide(ctx: MoveContext, pod: Pod) -> PodMove | None:
    """Decide on a pod whose node is being drained. Each ``return`` is one row of the table."""
    view = ctx.view
    if not _is_surge_expected(ctx, pod):
        return None

    if _awaits_deployments(ctx, pod) or surge_undo.is_being_adopted(view, pod, ctx.moment):
        return _WAIT

    if obstacle := _find_lasting_obstacle(ctx, pod):
        return _skip_surge(obstacle)

    if pod.is_released and _should_undo(ctx, pod) and _can_undo(ctx, pod):
        return _UNDO

    if failed := _check_failure(ctx, pod):
        return failed

    if pod.is_released:
        return _evict_once_replaced(ctx, pod)

    if delay := _check_delay(view, pod):
        return delay

    return _SURGE


def decide_before_drain(ctx: MoveContext, pod: Pod) -> PodMove | None:
    """Decide whether a pod will surge, or keeps its node from being chosen because it cannot."""
    request = _get_request(ctx, pod)
    if request is None:
        return None
    if request.obstacle is None:
        return _SURGE
    if not request.keeps_node:
        return _skip_surge(request.obstacle) if _is_skip_reported(pod, request) else None
    cause = surge_eligibility.describe_obstacle(pod, request.obstacle)
    yields = request.yields_to_max_wait
    return PodMove(MoveAction.KEEP, Reason.SURGE_BLOCKED, cause, yields_to_max_wait=yields)


def _get_request(ctx: MoveContext, pod: Pod) -> SurgeDecision | None:
    request = surge_eligibility.decide(ctx.view, pod) if ctx.drain.may_surge else None
    return None if request is None or last_replica.was_evicted(ctx.view, pod) else request


def _is_surge_expected(ctx: MoveContext, pod: Pod) -> bool:
    if pod.is_released:
        return ctx.drain.may_surge and surge_eligibility.is_possible(ctx.view)
    request = _get_request(ctx, pod)
    return request is not None and (not request.is_skipped or _is_skip_reported(pod, request))


def _is_skip_reported(pod: Pod, request: SurgeDecision) -> bool:
    """A skipped surge is worth a warning only if the pod's owner could have expected it."""
    return request.is_default or (request.is_annotated and pod.is_ready)


def _awaits_deployments(ctx: MoveContext, pod: Pod) -> bool:
    """After a restart, the view has no Deployments until they have been listed."""
    request = _get_request(ctx, pod)
    if not ctx.view.identity.awaits_surge_kinds or (request and request.is_skipped):
        return False
    return ctx.moment.is_recent(ctx.drain.started, ctx.view.settings.timing.surge_timeout_s)


def _find_lasting_obstacle(ctx: MoveContext, pod: Pod) -> str | None:
    """Return why the pod's surge does not start. A fallback waits only briefly for a webhook."""
    view = ctx.view
    if pod.is_released and _has_opted_out(view, pod):
        return "its workload has opted out of protection"
    if (request := _get_request(ctx, pod)) is None:
        return None
    if request.obstacle:
        return request.obstacle if request.is_skipped else None
    problem = surge_rejections.find_rejection(view, pod, ctx.moment)
    if problem is None or not surge_eligibility.has_fallback(view, pod):
        return None
    if ctx.moment.is_recent(ctx.drain.started, surge_failure.ADMISSION_GRACE_S):
        return None
    return f"it cannot be released {surge_rejections.describe_rejection(problem)}"


def _has_opted_out(view: View, pod: Pod) -> bool:
    """A surge that only the floor has required ends with the floor."""
    owner = surge.find_adopter(view, pod)
    if not workload_health.is_opted_out(view, pod, owner) or surge.is_replaced(view, pod):
        return False
    is_held = drain.is_eviction_blocked(view, pod)
    return not (is_held or surge_eligibility.is_requested(view, pod))


def _should_undo(ctx: MoveContext, pod: Pod) -> bool:
    """Return whether the surge is ruled out, or has a fallback and is kept out."""
    view = ctx.view
    if surge_eligibility.find_forbidding_pdb(view, pod):
        return True
    if surge_eligibility.is_ruled_out(view, pod):
        return not surge.is_replaced(view, pod)
    if surge_eligibility.is_optional(view, pod):
        return _is_futile(ctx, pod)
    if not surge_eligibility.may_fall_back(view, pod):
        return False
    if _expects_freed_quota(ctx, pod) and not surge.list_new_pods(view, pod):
        return False
    if not surge_room.is_kept_out(view, pod, ctx.moment):
        return False
    # A single replica goes down, which is worth it only if its successor can then start.
    return surge.get_desired(view, pod) > 1 or surge_room.is_in_the_way(view, pod, ctx.moment)


def _is_futile(ctx: MoveContext, pod: Pod) -> bool:
    """Return whether an optional surge is refused, has no room, fails, is late or frees no pod."""
    view, moment = ctx.view, ctx.moment
    if not surge_eligibility.may_fall_back(view, pod):
        return True  # A PDB forbids its eviction.
    if surge.is_replaced(view, pod):
        return surge_failure.find_failure(view, pod, moment) is not None
    is_refused = any(map(surge.has_refused_pod, surge.list_replica_sets(view, pod)))
    if is_refused or surge_room.lacks_room(view, pod, moment):
        return True
    is_new = moment.is_recent(surge.get_since(pod), MIN_ERROR_S)
    has_failed = not is_new and surge.has_failing_new_pod(view, pod)
    if not (has_failed or surge_timeout.is_late(view, pod, moment)):
        return False
    return not ctx.rollout.has_unready_surges  # The new pod is kept until the halt is recorded.


def _expects_freed_quota(ctx: MoveContext, pod: Pod) -> bool:
    """Return whether the pod's surge follows one whose old pod was still using the quota.

    The ReplicaSet retries only some time after that pod has gone.
    """
    view, since = ctx.view, surge.get_since(pod)
    if not ctx.moment.is_recent(since, workload_health.MIN_FAILING_S):
        return False
    if surge.count_marked(view, deployments.get_deployment(view, pod)).terminating:
        return True
    started = (ctx.drain.started or since).replace(microsecond=0)
    replicas = surge.list_unreleased(view, surge.list_replica_sets(view, pod))
    moved = (replica for replica in replicas if replica.created_at >= started)
    return any(surge_failure.shows_freed_quota(view, replica, since) for replica in moved)


def _can_undo(ctx: MoveContext, pod: Pod) -> bool:
    """An undo deletes the new pod, so it must not coincide with the eviction of the old one."""
    if availability.is_being_evicted(ctx.view, pod, ctx.moment):
        return False
    return surge_undo.decide(ctx.view, pod, ctx.moment).action in surge_undo.RESTORING_ACTIONS


def _check_failure(ctx: MoveContext, pod: Pod) -> PodMove | None:
    """Return None if the surge goes on."""
    cause = surge_failure.find_failure(ctx.view, pod, ctx.moment, ctx.drain.started)
    if cause is None:
        return None
    is_optional = pod.is_released and surge_eligibility.is_optional(ctx.view, pod)
    if is_optional and surge.is_replaced(ctx.view, pod):
        return None  # Its eviction is refused, as it would be without the surge.
    if ctx.rollout.has_unready_surges:  # The new pod is kept until the halt has been recorded.
        return PodMove(MoveAction.WAIT, Reason.SURGING, surge.describe_wait(pod))
    return PodMove(MoveAction.KEEP, Reason.SURGE_FAILED, cause)


def _evict_once_replaced(ctx: MoveContext, pod: Pod) -> PodMove:
    view = ctx.view
    name = "/".join(pod.key)
    if pdb := surge_eligibility.find_forbidding_pdb(view, pod):
        # The surge could not be undone, and its extra pod would make the Eviction API agree.
        cause = f"PDB {'/'.join(pdb.key)} forbids the eviction of pod {name}"
        return PodMove(MoveAction.WAIT, Reason.PDB_BLOCKED, cause, "let it allow a disruption")
    if ctx.successors.assess(pod) is not SuccessorState.READY:
        cause, new_pods = surge.describe_wait(pod), surge.list_new_pods(view, pod)
        if error := next(filter(None, map(workload_health.get_start_error, new_pods)), None):
            cause += f", but that pod is in {error}"
        elif surge_room.lacks_room(view, pod, ctx.moment):
            cause += f", but {surge_room.describe_lack(view, pod)}"
        return PodMove(MoveAction.WAIT, Reason.SURGING, cause)
    if second_surge.find_unmarked(view, pod, ctx.moment):
        return _WAIT
    is_needed = surge.get_desired(view, pod) > 0
    state = "is replaced by a ready pod; evicting it" if is_needed else "is not needed; removing it"
    return PodMove(MoveAction.EVICT, Reason.SURGING, f"pod {name} {state}")


def _check_delay(view: View, pod: Pod) -> PodMove | None:
    if deployments.is_rolling_out(view, pod):
        cause = f"pod {'/'.join(pod.key)} keeps running while its Deployment is rolling out"
        return PodMove(MoveAction.WAIT, Reason.SURGING, cause)
    if pod.has_surge_marks and surge_eligibility.find_forbidding_pdb(view, pod):
        return _UNDO  # With its marks, it would not surge again once the PDB allows that.
    if surge_start.awaits_pdb(view, pod):
        cause = drain.describe_pdb_block(view, pod, drain.get_pdbs(view, pod))
        return PodMove(MoveAction.WAIT, Reason.PDB_BLOCKED, cause)
    return None


def _skip_surge(cause: str) -> PodMove:
    return PodMove(MoveAction.EVICT, Reason.SURGE_SKIPPED, cause)
