"""Computes the facts about a pod whose successor starts first.

A surge has a *fallback* if its Deployment may have one pod away instead. A released pod goes
through the table on every step, so its surge notices what has changed since it began.
"""

from unmoor.drain.context import MoveContext
from unmoor.drain.facts import availability, last_replica
from unmoor.drain.facts.availability import ReplicaState
from unmoor.drain.facts.floor_check import FloorCheck
from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.surges import (
    full_quotas,
    optional_surge,
    surge,
    surge_eligibility,
    surge_failure,
    surge_rejections,
    surge_room,
    surge_timeout,
    surge_undo,
)
from unmoor.drain.surges.surge_eligibility import SurgeDecision
from unmoor.drain.workloads import workload_health
from unmoor.drain.workloads.workload_health.pod_status import MIN_ERROR_S
from unmoor.model.core.pod import Pod
from unmoor.model.state.observations import MAX_RETRY_GAP_S, QueryKind
from unmoor.model.state.snapshot import View


def should_surge(ctx: MoveContext, pod: Pod) -> bool:
    if pod.is_released:
        is_expected = (
            ctx.drain.started and ctx.drain.may_surge and surge_eligibility.is_possible(ctx.view)
        )
    else:
        is_expected = _get_request(ctx, pod) is not None
    return bool(is_expected) and (
        awaits_controllers(ctx, pod) or not _find_lasting_obstacle(ctx, pod)
    )


def find_reported_obstacle(ctx: MoveContext, pod: Pod) -> str | None:
    """Return why a surge is skipped, but only if the pod's owner could have expected one."""
    if pod.is_released:
        return _find_lasting_obstacle(ctx, pod) if ctx.drain.may_surge else None
    if (request := _get_request(ctx, pod)) is None:
        return None
    is_expected = request.is_default or (request.is_annotated and pod.is_ready)
    return _find_lasting_obstacle(ctx, pod) if is_expected or not request.is_skipped else None


def awaits_controllers(ctx: MoveContext, pod: Pod) -> bool:
    return _awaits_deployments(ctx, pod) or surge_undo.is_being_adopted(ctx.view, pod, ctx.moment)


def awaits_admission(ctx: MoveContext, pod: Pod) -> bool:
    """A denial may be temporary, as while a webhook restarts, so it must last for a minute."""
    view, now = ctx.view, ctx.moment.mono
    denial = surge_rejections.find_denied_request(view, pod)
    if denial is None or not surge_eligibility.is_denied_default(view, pod):
        return False
    # A dry run from before the pod's turn says little, and is repeated first.
    is_dry_run = denial is not view.observation(QueryKind.WRITE, pod.uid)
    is_stale = is_dry_run and now >= denial.retry_at(MAX_RETRY_GAP_S)
    return is_stale or now < denial.failing_since + surge_failure.ADMISSION_GRACE_S


def must_undo(ctx: MoveContext, released: Pod) -> bool:
    return _should_undo(ctx, released) and _can_undo(ctx, released)


def find_failure(ctx: MoveContext, pod: Pod) -> str | None:
    """Return None if the surge goes on. Before a drain, any obstacle counts at once."""
    view = ctx.view
    if ctx.drain.started is None:
        request = _get_request(ctx, pod)
        return request.obstacle if request else None
    cause = surge_failure.find_failure(view, pod, ctx.moment, ctx.drain.started)
    is_optional = cause is not None and pod.is_released and surge_eligibility.is_optional(view, pod)
    # The eviction of such a pod is refused, as it would be without the surge.
    return None if is_optional and surge.is_replaced(view, pod) else cause


def _get_request(ctx: MoveContext, pod: Pod) -> SurgeDecision | None:
    request = surge_eligibility.decide(ctx.view, pod) if ctx.drain.may_surge else None
    return None if request is None or last_replica.was_evicted(ctx.view, pod) else request


def _awaits_deployments(ctx: MoveContext, pod: Pod) -> bool:
    """After a restart, the view has no Deployments until they have been listed."""
    if not ctx.view.identity.awaits_surge_kinds:
        return False
    if (request := _get_request(ctx, pod)) and request.is_skipped:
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
        # Only a drain that has begun waits for a rollout which keeps no node.
        is_awaited = request.keeps_node if ctx.drain.started is None else not request.is_skipped
        return None if is_awaited else request.obstacle
    problem = surge_rejections.find_rejection(view, pod, ctx.moment)
    if problem is None or not surge_eligibility.has_fallback(view, pod):
        return None
    if ctx.moment.is_recent(ctx.drain.started or ctx.moment.wall, surge_failure.ADMISSION_GRACE_S):
        return None
    return f"it cannot be released {surge_rejections.describe_rejection(problem)}"


def _has_opted_out(view: View, pod: Pod) -> bool:
    """A surge that only the floor has required ends with the floor."""
    owner = surge.find_adopter(view, pod)
    if not workload_health.is_opted_out(view, pod, owner) or surge.is_replaced(view, pod):
        return False
    is_held = pdb_checks.is_eviction_blocked(view, pod)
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
    if _has_backed_off(ctx, pod):
        return True
    if not surge_eligibility.may_fall_back(view, pod):
        return False
    awaits_quota = full_quotas.has_refusal(view, pod) and not surge.list_new_pods(view, pod)
    if awaits_quota and not full_quotas.is_lasting(view, pod, ctx.moment):
        return False
    if not surge_room.is_kept_out(view, pod, ctx.moment):
        return False
    # A single replica goes down, which is worth it only if its successor can then start.
    if surge.get_desired(view, pod) > 1:
        return True
    # A refused surge that cannot be undone could take the quota that this pod frees.
    refused = full_quotas.list_refused(view, pod.namespace)
    is_contended = pod in refused and not all(
        surge_eligibility.may_fall_back(view, other) for other in refused
    )
    return not is_contended and surge_room.is_in_the_way(view, pod, ctx.moment)


def _has_backed_off(ctx: MoveContext, pod: Pod) -> bool:
    """Return whether a refused surge must start anew, so that its drain ends soon after a fix.

    A ReplicaSet doubles the delay between its attempts, up to 1,000 seconds, until one succeeds.
    Adopting the pod counts as a success.
    """
    view = ctx.view
    if not ctx.drain.is_external or surge.has_replacement(view, pod):
        return False
    if ctx.moment.is_recent(surge.get_since(pod), surge_failure.ADMISSION_GRACE_S):
        return False
    if full_quotas.is_refused(view, pod):
        # Otherwise its eviction may follow, which depends on the age of this surge.
        return pdb_checks.is_eviction_blocked(view, pod) and not surge_eligibility.may_fall_back(
            view, pod
        )
    return any(map(surge.has_refused_pod, surge.list_replica_sets(view, pod)))


def awaits_scale_up(ctx: MoveContext, replaced: Pod, check: FloorCheck) -> bool:
    """An autoscaler that counts the released pod may keep adding pods, so this wait has a limit."""
    view = ctx.view
    if surge.get_needed(view, replaced) >= surge.get_desired(view, replaced) or check.spare >= 0:
        return False
    if full_quotas.has_refusal(view, replaced):
        return ctx.moment.is_recent(surge.get_since(replaced), full_quotas.QUIET_S)
    is_starting = check.replicas.counts[ReplicaState.STARTING] > 0
    return is_starting and not surge_timeout.is_late(view, replaced, ctx.moment)


def _is_futile(ctx: MoveContext, pod: Pod) -> bool:
    """Return whether an optional surge is refused, has no room, fails, is late or frees no pod."""
    view, moment = ctx.view, ctx.moment
    if not surge_eligibility.may_fall_back(view, pod):
        return True  # A PDB forbids its eviction.
    if surge.is_replaced(view, pod):
        return surge_failure.find_failure(view, pod, moment) is not None
    if optional_surge.has_broken_sibling(ctx, pod):
        return False  # The pod may never get its turn, so the surge gets all its time.
    is_refused = any(map(surge.has_refused_pod, surge.list_replica_sets(view, pod)))
    if is_refused or surge_room.lacks_room(view, pod, moment):
        return True
    is_new = moment.is_recent(surge.get_since(pod), MIN_ERROR_S)
    has_failed = not is_new and surge.has_failing_new_pod(view, pod)
    if not (has_failed or surge_timeout.is_late(view, pod, moment)):
        return False
    return not ctx.rollout.has_unready_surges  # The new pod is kept until the halt is recorded.


def _can_undo(ctx: MoveContext, pod: Pod) -> bool:
    """An undo deletes the new pod, so it must not coincide with the eviction of the old one."""
    if availability.is_being_evicted(ctx.view, pod, ctx.moment):
        return False
    return surge_undo.decide(ctx.view, pod, ctx.moment).action in surge_undo.RESTORING_ACTIONS
