"""Describes the wait of a pod without which its workload would be below its floor."""

from unmoor.drain.context import MoveContext
from unmoor.drain.facts import move_clock
from unmoor.drain.facts.availability import ReplicaState
from unmoor.drain.facts.floor import Floor, get_workload_floor
from unmoor.drain.facts.floor_check import FloorCheck
from unmoor.drain.facts.partners import list_with_partners
from unmoor.drain.facts.pod_facts import PodFacts
from unmoor.drain.pod_move import PodMove
from unmoor.drain.surges import surge, surge_eligibility
from unmoor.drain.workloads import deployments, workload_health
from unmoor.drain.workloads.workload_health import describe_refusal
from unmoor.drain.workloads.workload_health.pod_status import MIN_ERROR_S, get_unready_s
from unmoor.engine.pods.replacement import get_owner
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import ReplicaSet
from unmoor.model.formatting import pluralize
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.steps.verdict import Reason

SLOW_START_FACTOR = 1.5


def explain_wait(move: PodMove, facts: PodFacts, check: FloorCheck) -> PodMove:
    """A wait during a drain is a warning once its move has timed out."""
    ctx, pod = facts.ctx, facts.pod
    if ctx.drain.started is None:
        return _describe_lasting_wait(move, ctx, pod, check)
    if not facts.has_move_timed_out:
        return _describe_wait(move, ctx, pod, check)
    move = move._replace(is_warning=True)
    if ctx.is_leaving or ctx.rollout.has_unready_surges:
        return _describe_wait(move, ctx, pod, check)
    move = _describe_lasting_wait(move, ctx, pod, check)
    if check.is_last_replica and not ctx.drain.has_client:
        limit = move_clock.describe_limit(ctx, pod)
        return move._replace(
            cause=f"no other replica became ready within {limit}, and {move.cause}"
        )
    return move


def _describe_lasting_wait(move: PodMove, ctx: MoveContext, pod: Pod, check: FloorCheck) -> PodMove:
    name = "/".join(pod.key)
    workload = check.floor.workload
    remedy = (
        f"wait for the other pods, fix {check.partner or workload}, or "
        f"{workload_health.describe_opt_out(pod)}"
    )
    if check.partner:
        cause = f"pod {name} stays: {_describe_rule(check)}"
    elif not check.is_last_replica:
        cause = f"pod {name} stays: {_describe_rule(check)}, and {_describe_state(check)}"
    else:
        cause = (
            f"pod {name} is the last serving replica of {workload}, whose other pods are missing, "
            "not ready, crashing, in a shifted zone or on nodes that are down or being removed"
        )
        if check.replicas.counts[ReplicaState.EXCLUDED]:
            cause += ", or that are excluded from its load balancer"
    return move.because(_get_reason(check), _add_problem(ctx, pod, cause), remedy)


def _describe_wait(move: PodMove, ctx: MoveContext, pod: Pod, check: FloorCheck) -> PodMove:
    name = "/".join(pod.key)
    if (reason := _get_reason(check)) is Reason.MAX_UNAVAILABLE:
        cause = f"pod {name} waits for its turn, because {_describe_rule(check)}"
    else:
        cause = (
            f"pod {name} keeps running until another replica of {check.floor.workload} is ready on "
            "a node that stays"
        )
        if not ctx.drain.has_client:
            cause += f", which may take {move_clock.describe_limit(ctx, pod)}"
    return move.because(reason, _add_problem(ctx, pod, cause))


def _get_reason(check: FloorCheck) -> Reason:
    is_last = check.is_last_replica and not check.partner
    return Reason.LAST_REPLICA if is_last else Reason.MAX_UNAVAILABLE


def _describe_rule(check: FloorCheck) -> str:
    floor = check.floor
    if check.partner:
        return f"{check.partner} belongs to the same application, and lacks a pod"
    if check.costs_majority:
        return f"{floor.workload} must keep its majority"
    if check.after_evictions >= check.needed:
        return f"the PDB of {floor.workload} counts pods that its load balancer cannot reach"
    return f"{floor.workload} moves {pluralize(floor.batch_size, 'pod')} at a time (maxUnavailable)"


def _describe_state(check: FloorCheck) -> str:
    return f"only {check.with_pod} of its {check.floor.replicas} pods are available"


def _add_problem(ctx: MoveContext, pod: Pod, cause: str) -> str:
    problem = describe_problem(ctx, pod)
    return f"{cause} ({problem})" if problem else cause


def describe_problem(ctx: MoveContext, pod: Pod) -> str:
    """Say why another pod of the workload is not available, unless it is merely on its way."""
    view = ctx.view
    if (floor := get_workload_floor(view, pod)) is None:
        return ""
    workloads = list_with_partners(ctx, floor.workload)
    unready = (p for each in workloads for p in each.list_unready(view) if not p.is_terminal)
    if own := _find_surging_revision(view, pod, floor):
        unready = (other for other in unready if other.metadata.is_owned_by(own.uid))
    for other in sorted(unready, key=lambda other: (other.created_at, other.name), reverse=True):
        if problem := _describe_unready(view, other, ctx.moment):
            return problem
    replica_sets = surge.list_replica_sets(view, pod) if pod.is_released else ()
    if refusal := next(filter(None, (describe_refusal(view, rs) for rs in replica_sets)), None):
        return refusal
    if floor.workload.is_counted:
        missing = floor.replicas - workload_health.count_present(
            view, *floor.workload.controller_uids
        )
        if missing > 0:
            return f"its owner has not replaced {pluralize(missing, 'evicted pod')}"
    return ""


def _describe_unready(view: View, pod: Pod, moment: Moment) -> str | None:
    if not pod.is_deleting:
        return workload_health.describe_unschedulable(pod) or describe_slow_start(view, pod, moment)
    is_stuck = moment.since_s(pod.stops_by) >= move_clock.FAILURE_GRACE_S
    return f"pod {'/'.join(pod.key)} is stuck terminating" if is_stuck else None


def describe_slow_start(view: View, pod: Pod, moment: Moment) -> str | None:
    """Name the stage at which a new pod has stayed for longer than its siblings needed in all.

    That is only a hint, since it comes long before the move times out.
    """
    limit_s, name = workload_health.get_start_limit_s(view, pod), "/".join(pod.key)
    failure = workload_health.describe_failure(pod, limit_s, moment)
    if pod.is_gated:
        return f"pod {name} waits for the scheduling gate {pod.spec.scheduling_gates[0].name}"
    usual_s = workload_health.get_start_time(view, pod).usual_s
    is_slow = get_unready_s(pod, moment) >= max(MIN_ERROR_S, SLOW_START_FACTOR * usual_s)
    if not is_slow or workload_health.has_error(pod):
        return failure
    if pod.status.phase == "Pending":
        return f"pod {name} has not started its containers on node {pod.node_name}"
    return failure or f"pod {name} is running on node {pod.node_name}, but is not ready"


def _find_surging_revision(view: View, pod: Pod, floor: Floor) -> ReplicaSet | None:
    """Return the pod's ReplicaSet if its surge needs no unready pod of a stalled rollout."""
    owner = surge.find_adopter(view, pod) if pod.is_released else get_owner(view, pod)
    if not isinstance(owner, ReplicaSet) or not floor.workload.controller_uids[1:]:
        return None
    is_waiting = deployments.is_rolling_out(view, pod) or not surge_eligibility.will_surge(
        view, pod
    )
    if is_waiting and not pod.is_released:
        return None
    others = (p for p in floor.workload.list_pods(view) if not p.metadata.is_owned_by(owner.uid))
    ready = sum(other.is_ready and not other.is_released for other in others)
    return owner if owner.spec.desired + ready >= floor.pods else None
