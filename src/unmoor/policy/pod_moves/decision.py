"""Decides whether a pod is evicted, surges, waits or keeps its node.

Before a drain has started, a wait that is expected to end is no reason against the node, so only a
lasting cause is reported.
"""

from __future__ import annotations

from collections.abc import Iterable
from math import inf

from unmoor.model.config.settings import LAST_REPLICA_WAIT, RECOVERY_TIMEOUT
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import MovedOwner
from unmoor.model.formatting import pluralize
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.moment import MINUTE
from unmoor.model.state.snapshot import View
from unmoor.policy.pod_moves import (
    allowance,
    last_replica,
    movable_pods,
    pod_constraints,
    surge,
    surge_eligibility,
    surge_rule,
    workload_health,
)
from unmoor.policy.pod_moves.successor import SuccessorState
from unmoor.policy.pod_moves.types import (
    MoveAction,
    MoveContext,
    PodMove,
    WaitTimers,
)
from unmoor.policy.pod_moves.workload_health import StartFailure, Workload
from unmoor.policy.verdict import EVENTUAL_METHODS, Method, Reason

FAILURE_GRACE_S = 1 * MINUTE
"""A command keeps a node only after a failure has lasted this long, since one retry may end it."""
REPLICA_REASONS = frozenset({Reason.LAST_REPLICA, Reason.MAX_UNAVAILABLE, Reason.PODS_CANNOT_START})
"""The reasons for which a workload cannot spare a pod."""
_TURN = "turn in a queue of"


def decide(ctx: MoveContext, pod: Pod) -> PodMove:
    move = surge_rule.decide(ctx, pod) or PodMove(MoveAction.EVICT)
    if ctx.drain.started and move.action is MoveAction.SURGE:
        return _check_open_surges(ctx, pod) or move
    if pod.is_released or move.action in {MoveAction.WAIT, MoveAction.KEEP}:
        return move
    if not _may_wait(ctx, pod):
        return move
    workload = last_replica.get_protected_workload(ctx.view, pod)
    held = _check_successor(ctx, pod, workload) if workload else None
    if held or move.action is MoveAction.SURGE:
        return held or move
    if ctx.drain.started and (held := _check_open_surges(ctx, pod)):
        return held
    return (_check_replicas(ctx, pod, workload) if workload else None) or move


def goes_down(view: View, pod: Pod) -> bool:
    """Return whether a command's drain leaves the pod's workload without a ready pod."""
    is_single = workload_health.is_serving(view, pod) and movable_pods.is_single_replica(view, pod)
    return is_single and not (pod.runs_to_completion or surge_eligibility.will_surge(view, pod))


def _may_wait(ctx: MoveContext, pod: Pod) -> bool:
    if ctx.drain.is_urgent(pod) or (pod.uid in ctx.returning and not ctx.drain.is_optional):
        return False
    return workload_health.is_serving(ctx.view, pod) and not last_replica.was_evicted(ctx.view, pod)


def may_keep(ctx: MoveContext, workload: Workload) -> bool:
    view, drain = ctx.view, ctx.drain
    if drain.is_overdue or ctx.is_leaving or not view.settings.checks_workload_health:
        return False
    return not _is_cured_by_removal(view, drain.node, workload, drain.method)


def _check_open_surges(ctx: MoveContext, pod: Pod) -> PodMove | None:
    """A failed surge keeps the node, which makes the moves of its other pods pointless.

    So a pod that goes down waits for the surges, and every pod waits for one that has failed
    before. A surge may need a pod to move first if a topology constraint links the two.
    """
    view, awaited = ctx.view, ctx.retried_surges
    if not (awaited or ctx.open_surges) or workload_health.is_opted_out(view, pod):
        return None
    # The pods of one ReplicaSet take turns within its maxSurge, so they cannot wait for each other.
    if surge.get_replica_set_uid(view, pod) in {
        surge.get_replica_set_uid(view, p) for p in awaited
    }:
        return None
    if not awaited and goes_down(view, pod) and pod not in ctx.open_surges:
        awaited = ctx.open_surges
    if not (awaited := [p for p in awaited if not pod_constraints.are_linked(view, pod, p)]):
        return None
    name, other = "/".join(pod.key), "/".join(awaited[0].key)
    cause = f"pod {name} keeps running until the surge of pod {other} has succeeded"
    return PodMove(MoveAction.WAIT, Reason.SURGING, cause, awaited=tuple(awaited))


def _check_successor(ctx: MoveContext, pod: Pod, workload: Workload) -> PodMove | None:
    """Keep a pod whose successor would fail."""
    successors, is_started = ctx.successors, ctx.drain.started is not None
    if not is_started and (shared := ctx.sharing_volumes.get(pod.uid)):
        return keep_for_failure(pod, workload, shared)
    if successors.has_all_replicas(pod) or not may_keep(ctx, workload):
        return None
    if is_started and surge_eligibility.will_surge(ctx.view, pod):
        return None  # Its surge has been given up.
    is_failing = successors.assess(pod) is SuccessorState.FAILING
    if not (is_failing and (failure := successors.get_failure(pod))):
        cause = "" if is_started else successors.find_moved_unready(pod)
        return keep_for_failure(pod, workload, StartFailure(cause)) if cause else None
    is_lasting = successors.get_failure(pod, only_lasting=True) is not None
    is_due = not is_started or (is_lasting and ctx.has_waited(pod, "failure", FAILURE_GRACE_S))
    if is_lasting and not is_due and _is_last(ctx, pod, workload, ctx.drain.moved):
        # A failure that shows late does not prolong the wait for another replica.
        is_due = _has_timed_out(ctx, pod, workload, LAST_REPLICA_WAIT, "last")
    is_due = is_due or _has_timed_out(ctx, pod, workload, RECOVERY_TIMEOUT, "error")
    action = MoveAction.KEEP if is_due else MoveAction.WAIT
    return keep_for_failure(pod, workload, failure)._replace(action=action, is_warning=is_lasting)


def keep_for_failure(pod: Pod, workload: Workload, failure: StartFailure) -> PodMove:
    cause = f"pod {'/'.join(pod.key)} would not come back after an eviction: {failure.cause}"
    fix = failure.remedy or f"fix {workload}, scale it down"
    remedy = f"{fix}, or {workload_health.describe_opt_out(pod)}"
    return PodMove(MoveAction.KEEP, Reason.PODS_CANNOT_START, cause, remedy, is_warning=True)


def _check_replicas(ctx: MoveContext, pod: Pod, workload: Workload) -> PodMove | None:
    """Hold back a pod that its workload cannot spare."""
    if ctx.drain.started is None:
        if ctx.successors.has_all_replicas(pod) or not may_keep(ctx, workload):
            return None
        if not _is_last(ctx, pod, workload, ctx.successors.list_lost(workload)):
            return _check_allowance(ctx, pod, workload)
        is_starting = ctx.successors.assess(pod) is SuccessorState.STARTING
        may_start = not ctx.drain.is_optional and (is_starting or _evicts_at_timeout(ctx, pod))
        return None if may_start else _keep_last(pod, workload)
    last = _check_last_replica(ctx, pod, workload)
    if last and _is_last(ctx, pod, workload, ctx.drain.moved):
        return last
    moves = filter(None, (last, _check_allowance(ctx, pod, workload)))
    return max(moves, key=lambda move: move.action.value, default=None)


def _check_last_replica(ctx: MoveContext, pod: Pod, workload: Workload) -> PodMove | None:
    view, moved, name = ctx.view, ctx.drain.moved, "/".join(pod.key)
    if not last_replica.find_kept_workload(view, pod, moved, ctx.moment):
        return None
    start, is_last = (
        last_replica.get_start_time(view, pod, moved),
        _is_last(ctx, pod, workload, moved),
    )
    limit = workload_health.describe_timeout(view, LAST_REPLICA_WAIT, start)
    is_due = _has_timed_out(ctx, pod, workload, LAST_REPLICA_WAIT, "last" if is_last else "order")
    if is_due and is_last and may_keep(ctx, workload) and not _evicts_at_timeout(ctx, pod):
        kept = _keep_last(pod, workload)
        cause = f"no other replica became ready within {limit}, and {kept.cause}"
        return kept._replace(cause=cause, is_warning=True)
    if not is_due or ctx.drain.is_optional:
        cause = last_replica.describe_wait(view, pod, workload, start)
        return PodMove(MoveAction.WAIT, Reason.LAST_REPLICA, cause, is_warning=is_due)
    cause = (
        f"evicting pod {name} although no other replica of {workload} became ready on a node that "
        f"stays within {limit}"
    )
    remedy = f"check its other pods, raise {LAST_REPLICA_WAIT}, or add a PDB"
    return PodMove(MoveAction.EVICT, Reason.LAST_REPLICA_TIMEOUT, cause, remedy, is_warning=True)


def _keep_last(pod: Pod, workload: Workload) -> PodMove:
    cause = (
        f"pod {'/'.join(pod.key)} is the last serving replica of {workload}, whose other pods are "
        "missing, not ready, crashing, in a shifted zone or on nodes that are down or being removed"
    )
    return PodMove(MoveAction.KEEP, Reason.LAST_REPLICA, cause, _describe_remedy(pod, workload))


def _describe_remedy(pod: Pod, workload: Workload) -> str:
    return f"wait for the other pods, fix {workload}, or {workload_health.describe_opt_out(pod)}"


def _is_last(ctx: MoveContext, pod: Pod, workload: Workload, moved: Iterable[MovedOwner]) -> bool:
    view = ctx.view
    if view.settings.last_replica_wait_s is None or pod.runs_to_completion:
        return False
    others = last_replica.list_other_replicas(view, pod, workload, ctx.moment)
    if ctx.drain.is_optional:
        # Its drain never relies on such a replica, and has no timeout that would end the wait.
        others = (p for p in others if not last_replica.may_go_at_any_time(view, p))
    return not any(others) and last_replica.can_have_other_replica(
        view, pod, workload, moved, ctx.moment
    )


def get_allowance(ctx: MoveContext, pod: Pod) -> allowance.Allowance | None:
    """Return the allowance that the pod's eviction would use, if there is one."""
    view, moment = ctx.view, ctx.moment
    if ctx.is_leaving or pod.uid in ctx.returning or allowance.is_being_evicted(view, pod, moment):
        return None
    workload, limit = workload_health.get_workload(view, pod), allowance.get_limit(view, pod)
    if not (workload and limit and workload_health.is_reliable(view, pod, moment)):
        return None
    if workload not in ctx.allowances:
        ctx.allowances[workload] = allowance.measure(view, workload, limit, ctx.drain.moved, moment)
    return ctx.allowances[workload]


def _check_allowance(ctx: MoveContext, pod: Pod, workload: Workload) -> PodMove | None:
    if (allowed := get_allowance(ctx, pod)) is None:
        return None
    if (used := ctx.used[workload]) < allowed.remaining:
        return None
    name, is_majority = "/".join(pod.key), used >= allowed.above_majority
    rule = f"moves {pluralize(allowed.limit, 'pod')} at a time (maxUnavailable)"
    rule = "must keep its majority" if is_majority else rule
    state = f"only {allowed.available} of its {workload.replicas} pods are available"
    cause, remedy = (
        f"pod {name} stays: {workload} {rule}, and {state}",
        _describe_remedy(pod, workload),
    )
    kept = PodMove(MoveAction.KEEP, Reason.MAX_UNAVAILABLE, cause, remedy)
    evicts = ctx.drain.method == Method.REPAIR if is_majority else _evicts_at_timeout(ctx, pod)
    if ctx.drain.started is None:
        is_ending = allowed.moving and allowed.above_majority + allowed.moving > 0
        return None if evicts or is_ending else kept
    is_set = evicts and ctx.view.settings.is_set(LAST_REPLICA_WAIT)
    setting = LAST_REPLICA_WAIT if is_set else RECOVERY_TIMEOUT
    # Each eviction shortens the queue, which restarts the timers. So a timeout frees one batch.
    subject = f"{_TURN} {allowed.queued}"
    is_due = allowed.remaining <= 0 and _has_timed_out(ctx, pod, workload, setting, subject)
    if not is_due or used >= allowed.limit:
        cause = f"pod {name} waits for its turn, because {workload} {rule}"
        return PodMove(MoveAction.WAIT, Reason.MAX_UNAVAILABLE, cause)
    if may_keep(ctx, workload) and not evicts:
        return kept._replace(is_warning=True)
    cause = f"evicting pod {name} of {workload} after {setting}, although {state}"
    return PodMove(MoveAction.EVICT, Reason.MAX_UNAVAILABLE, cause, is_warning=True)


def record_eviction(ctx: MoveContext, pod: Pod) -> None:
    """Count the pod's eviction in the further decisions of this step."""
    ctx.evicting.append(pod)
    if get_allowance(ctx, pod) and (workload := workload_health.get_workload(ctx.view, pod)):
        ctx.used[workload] += 1


def get_progress_time(timers: WaitTimers) -> float:
    """Return when a pod that waits for its turn last saw a replica of any command leave."""
    waits = (wait for by_subject in timers.values() for wait in by_subject.items())
    return max((since for subject, since in waits if subject.startswith(_TURN)), default=-inf)


def _has_timed_out(
    ctx: MoveContext, pod: Pod, workload: Workload, setting: str, subject: str
) -> bool:
    if last_replica.is_replacement_delayed(ctx.view, workload, ctx.moment):
        return False
    start_s = last_replica.get_start_time(ctx.view, pod, ctx.drain.moved).limit_s
    timeout_s = workload_health.get_timeout_s(ctx.view, setting, start_s)
    if subject.startswith(_TURN):
        timeout_s += allowance.get_min_ready_s(ctx.view, workload)
    return ctx.has_waited(pod, subject, timeout_s)


def _evicts_at_timeout(ctx: MoveContext, pod: Pod) -> bool:
    """Return whether a wait that times out ends in an eviction, instead of keeping the node."""
    return not ctx.drain.is_optional and (
        ctx.drain.method == Method.REPAIR
        or ctx.view.settings.is_set(LAST_REPLICA_WAIT)
        or ctx.successors.assess(pod) is SuccessorState.BLOCKED
    )


def _is_cured_by_removal(view: View, node: Node, workload: Workload, method: str) -> bool:
    """Return whether the node is the likely reason why a pod of the workload is not ready.

    That is so for a node that is being repaired, and for one that has halted a rollout.
    """
    if method not in EVENTUAL_METHODS:
        return False
    unready = (p for uid in workload.controller_uids for p in view.unready_pods_owned_by(uid))
    if not any(pod.node_name == node.name and not pod.is_deleting for pod in unready):
        return False
    if method == Method.REPAIR:
        return True
    claim = view.node_claim_for_node(node)
    failed = (command for command in view.all(DISRUPTIONS).values() if command.has_failed_health)
    return claim is not None and any(r.name == claim.name for c in failed for r in c.replacements)
