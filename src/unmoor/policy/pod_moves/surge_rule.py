"""The part of ``decision`` for pods whose successor starts first.

A failed surge keeps the pod and its node. If no annotation has asked for that and the node must be
replaced, a further attempt ends in an eviction once the node's wait is over, or if the old pod is
in the way. A pod is never given up for a template on which all pods have failed, unless the
deadline of the drain is near.

A surge with a fallback is undone as soon as the extra pod turns out to have no room.
"""

from __future__ import annotations

from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import HealthResult
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.state.snapshot import View
from unmoor.policy.drain import drain, forced_drain, voluntary_drain
from unmoor.policy.pod_moves import (
    availability,
    last_replica,
    surge,
    surge_eligibility,
    surge_undo,
    workload_health,
)
from unmoor.policy.pod_moves.availability import ReplicaState
from unmoor.policy.pod_moves.floor import get_floor
from unmoor.policy.pod_moves.successor import SuccessorState, defeats_spread, lacks_room
from unmoor.policy.pod_moves.surge_eligibility import SurgeDecision
from unmoor.policy.pod_moves.types import (
    MoveAction,
    MoveContext,
    PodMove,
    Wait,
)
from unmoor.policy.verdict import Reason

_DEADLINE_IS_NEAR = "the drain's deadline is near"
_WAIT_IS_OVER = "its surge has failed before, and the node's wait is over"


def decide_before_drain(ctx: MoveContext, pod: Pod) -> PodMove | None:
    """Return None if the pod is not expected to surge."""
    request = surge_eligibility.decide(ctx.view, pod) if ctx.drain.may_surge else None
    if request is None or last_replica.was_evicted(ctx.view, pod):
        return None
    if request.keeps_node:
        cause = surge_eligibility.describe_obstacle(pod, request.obstacle)
        yields = request.yields_to_max_wait
        return PodMove(MoveAction.KEEP, Reason.SURGE_BLOCKED, cause, yields_to_max_wait=yields)
    return _report_obstacle(pod, request) if request.obstacle else PodMove(MoveAction.SURGE)


def decide(ctx: MoveContext, pod: Pod) -> PodMove | None:
    """Decide during a drain. Return None if the pod is not expected to surge."""
    view, started = ctx.view, ctx.drain.started or ctx.moment.wall
    if not (ctx.drain.may_surge and surge_eligibility.is_possible(view)):
        return None
    request = surge_eligibility.decide(view, pod)
    if request is None or last_replica.was_evicted(view, pod):
        return _follow(ctx, pod) if pod.is_released else None
    if surge_eligibility.has_fallback(view, pod):
        return _start_or_fall_back(ctx, pod, request)
    is_awaited = request.keeps_node or request.is_rollout
    is_wait_over = request.yields_to_max_wait and ctx.drain.is_overdue
    if request.obstacle and (is_wait_over or not is_awaited):
        return _report_obstacle(pod, request)
    # A drain restores a pod that it has given up, if only that makes its PDB allow the eviction.
    was_given_up = pod.has_surge_marks and surge.get_since(pod) >= started.replace(microsecond=0)
    if was_given_up and (_is_best_effort(ctx, pod) or _may_yield(ctx, pod)):
        return PodMove(MoveAction.EVICT)
    return _follow(ctx, pod)


def _report_obstacle(pod: Pod, request: SurgeDecision) -> PodMove | None:
    is_expected = request.is_default or (request.is_annotated and pod.is_ready)
    return _skip(request.obstacle) if is_expected else None


def _start_or_fall_back(ctx: MoveContext, pod: Pod, request: SurgeDecision) -> PodMove | None:
    """Such a pod waits only for a rollout that is making progress, and that replaces it anyway."""
    view = ctx.view
    if ctx.may_be_deleted_by_user:
        return None
    if ctx.drain.must_stop_waiting(pod):
        return _skip(_DEADLINE_IS_NEAR)
    if ctx.drain.is_overdue and surge.list_failures(view, pod):
        return _skip(_WAIT_IS_OVER)
    if _is_listing(ctx):
        return PodMove(MoveAction.WAIT)
    if request.obstacle and not (request.is_rollout and _is_rollout_progressing(ctx, pod)):
        return _skip(request.obstacle)
    problem = surge.find_rejection(view, pod, ctx.moment)
    if problem and not ctx.moment.is_recent(ctx.drain.started, surge.ADMISSION_GRACE_S):
        return _skip(f"it cannot be released {surge_eligibility.describe_rejection(problem)}")
    return _start(view, pod)


def _is_rollout_progressing(ctx: MoveContext, pod: Pod) -> bool:
    floor = get_floor(ctx.view, pod)
    is_recent = ctx.moment.is_recent(ctx.drain.started, ctx.view.settings.timing.surge_timeout_s)
    return floor is not None and is_recent and not ctx.measure(floor).counts[ReplicaState.BROKEN]


def _is_listing(ctx: MoveContext) -> bool:
    """After a restart, the Deployments are missing for a moment."""
    timeout_s = ctx.view.settings.timing.surge_timeout_s
    return ctx.view.identity.awaits_surge_kinds and ctx.moment.is_recent(
        ctx.drain.started, timeout_s
    )


def _goes_with_deleted_node(ctx: MoveContext, pod: Pod) -> bool:
    """A user may have deleted the node, so one replica of several waits only if it is the last."""
    view = ctx.view
    if not (ctx.may_be_deleted_by_user and surge_eligibility.has_fallback(view, pod)):
        return False
    has_other = surge.count_available(view, pod, surge.list_replica_sets(view, pod)) > 0
    return has_other and not surge.is_replaced(view, pod)


def _expects_freed_quota(ctx: MoveContext, pod: Pod) -> bool:
    """Return whether the pod's surge follows one whose old pod was still using the quota.

    The ReplicaSet retries only some time after that pod has gone, so a timer remembers it.
    """
    deployment = surge_eligibility.get_deployment(ctx.view, pod)
    marked = ctx.view.pods_owned_by(deployment.uid) if deployment else ()
    is_stopping = any(other.is_released and other.is_deleting for other in marked)
    if not (is_stopping or ctx.is_waiting(pod, Wait.FREED_QUOTA)):
        return False
    return not ctx.has_waited(pod, Wait.FREED_QUOTA, workload_health.MIN_FAILING_S)


def _must_fall_back(ctx: MoveContext, pod: Pod) -> bool:
    """Return whether a released pod's surge is undone, so that it can be evicted instead."""
    view, moment = ctx.view, ctx.moment
    if ctx.may_be_deleted_by_user or not (
        pod.is_released and surge_eligibility.has_fallback(view, pod)
    ):
        return False
    if _expects_freed_quota(ctx, pod) and not surge.list_new_pods(view, pod):
        return False
    is_prevented = lacks_room(view, pod, moment) or defeats_spread(view, pod)
    if not is_prevented or availability.is_being_evicted(view, pod, moment):
        return False
    return surge_undo.decide(view, pod, moment).action in surge_undo.RESTORING_ACTIONS


def _follow(ctx: MoveContext, pod: Pod) -> PodMove:
    """Decide on a surge that a drain is about to start, or has started."""
    view, moment, name = ctx.view, ctx.moment, "/".join(pod.key)
    if ctx.drain.must_stop_waiting(pod):
        return _skip(_DEADLINE_IS_NEAR)
    if _is_listing(ctx) or surge_undo.is_being_adopted(view, pod, moment):
        return PodMove(MoveAction.WAIT)
    if _goes_with_deleted_node(ctx, pod):
        return _skip("its node is going away")
    if _must_fall_back(ctx, pod):
        return PodMove(MoveAction.UNDO_SURGE)
    if failed := _check_failure(ctx, pod):
        return failed
    if not pod.is_released:
        return _start(view, pod)
    if ctx.successors.assess(pod) is not SuccessorState.READY:
        cause = surge.describe_wait(pod)
        if lacks_room(view, pod, moment):
            cause += ", but a quota, a topology constraint or the nodes have no room for it yet"
        return PodMove(MoveAction.WAIT, Reason.SURGING, cause)
    is_needed = surge.get_desired(view, pod) > 0
    state = "is replaced by a ready pod; evicting it" if is_needed else "is not needed; removing it"
    return PodMove(MoveAction.EVICT, Reason.SURGING, f"pod {name} {state}")


def _start(view: View, pod: Pod) -> PodMove:
    if surge_eligibility.list_other_revisions(view, pod):
        cause = f"pod {'/'.join(pod.key)} keeps running while its Deployment is rolling out"
        return PodMove(MoveAction.WAIT, Reason.SURGING, cause)
    if surge.awaits_pdb(view, pod):
        cause = drain.describe_pdb_block(view, pod, drain.get_pdbs(view, pod))
        return PodMove(MoveAction.WAIT, Reason.PDB_BLOCKED, cause)
    return PodMove(MoveAction.SURGE)


def _check_failure(ctx: MoveContext, pod: Pod) -> PodMove | None:
    view, moment, is_overdue = ctx.view, ctx.moment, ctx.drain.is_overdue
    cause = surge.find_failure(view, pod, moment, ctx.drain.started)
    is_late = is_overdue and pod.is_released and surge.is_late(view, pod, moment)
    if not (cause or (is_late and not surge.is_replaced(view, pod))):
        return None
    is_blocked = pod.is_released and ctx.successors.assess(pod) is SuccessorState.BLOCKED
    # Only a drain with a deadline gets past a PDB that refuses the eviction.
    is_forced = is_overdue and ctx.drain.left_s is not None
    if ctx.is_leaving or is_forced or not surge.is_held_by_pdb(view, pod, moment):
        if (is_overdue or is_blocked) and _may_yield(ctx, pod):
            return _skip(cause or _WAIT_IS_OVER)
        if cause and _is_best_effort(ctx, pod) and not _is_kept_as_last(ctx, pod):
            return _skip(cause)
    return PodMove(MoveAction.KEEP, Reason.SURGE_FAILED, cause) if cause else None


def _skip(cause: str) -> PodMove:
    return PodMove(MoveAction.EVICT, Reason.SURGE_SKIPPED, cause)


def _is_best_effort(ctx: MoveContext, pod: Pod) -> bool:
    return ctx.is_leaving or surge_eligibility.is_marked_best_effort(ctx.view, pod)


def _is_kept_as_last(ctx: MoveContext, pod: Pod) -> bool:
    """Keep the last ready pod of several. Other released pods may be given up at the same time."""
    view = ctx.view
    if ctx.is_leaving or ctx.drain.is_overdue or not (pod.is_released and pod.is_ready):
        return False
    others = [*surge.list_unreleased(view, surge.list_replica_sets(view, pod))]
    # A released pod has no controller, so only the others show the annotation of its Deployment.
    is_opted_out = any(workload_health.is_opted_out(view, p) for p in (pod, *others))
    if is_opted_out or view.settings.last_replica_wait_s is None:
        return False
    return surge.get_desired(view, pod) > 1 and not any(other.is_ready for other in others)


def has_deadline(view: View, node: Node, pod: Pod) -> bool:
    """``unmoor.maxWait`` overrides nothing that a user has configured, but a grace period does."""
    if forced_drain.get_grace_period_s(view, node) is not None:
        return True
    is_held = any(pdb.needs_all_pods for pdb in drain.get_pdbs(view, pod))
    is_optional = surge_eligibility.is_marked_best_effort(view, pod)
    return not is_held and (is_optional or not surge_eligibility.get_annotation(view, pod))


def _may_yield(ctx: MoveContext, pod: Pod) -> bool:
    """Return whether the pod has had an attempt on this template, and the node must go."""
    view, node = ctx.view, ctx.drain.node
    command = voluntary_drain.get_draining_command(view, node)
    if command is None or ctx.drain.is_optional or not has_deadline(view, node, pod):
        return False
    if surge_eligibility.get_annotation(view, pod) and not ctx.drain.is_overdue:
        return False
    revisions, pool = command.spec.revisions, node.node_pool_name
    tried = (c.spec.revisions.get(pool) for c, _ in surge.list_failures(view, pod).values())
    return revisions.get(pool) in tried and not any(
        _has_failed(view, *revision) for revision in revisions.items()
    )


def _has_failed(view: View, pool: str, revision: str) -> bool:
    """Return whether pods have failed on a pool's template, and nothing shows that it works.

    The first canary after a halt puts one failed surge down to its workload. If the next does so
    too, no other node is left that could test the template.
    """
    results = sorted(
        (command.sort_key, health.result)
        for command in view.all(DISRUPTIONS).values()
        if command.spec.revisions.get(pool) == revision
        if (health := command.status.health.get(pool))
        if health.pod or health.result is HealthResult.HEALTHY
    )
    latest = [result for _, result in results[-2:]]
    if HealthResult.POD_NOT_READY not in latest or latest[-1] is HealthResult.HEALTHY:
        return False
    claims = (claim for claim in view.present_node_claims(pool) if not claim.has(CLAIM_DRIFTED))
    nodes = (node for claim in claims for node in view.nodes_by_provider_id(claim.provider_id))
    pods = (pod for node in nodes if not node.disruption for pod in view.pods_on(node.name))
    return not any(pod.is_ready and not pod.is_daemon_or_static for pod in pods)
