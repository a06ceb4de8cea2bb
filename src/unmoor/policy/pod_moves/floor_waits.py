"""Holds a pod without which its workload would be below its floor, and describes the wait."""

from unmoor.model.config.settings import LAST_REPLICA_WAIT
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import pluralize
from unmoor.policy.pod_moves import late_moves, move_clock
from unmoor.policy.pod_moves.availability import ReplicaState
from unmoor.policy.pod_moves.floor_check import FloorCheck
from unmoor.policy.pod_moves.late_moves import HeldFor
from unmoor.policy.pod_moves.late_pods import LateOutcome
from unmoor.policy.pod_moves.successor import SuccessorState
from unmoor.policy.pod_moves.types import MoveAction, MoveContext, PodMove
from unmoor.policy.verdict import Reason
from unmoor.policy.workloads import workload_health


def wait(ctx: MoveContext, pod: Pod, check: FloorCheck) -> PodMove:
    """Let the pod wait. Once its clock has ended, the table of ``late_pods`` decides."""
    # This also keeps the pod's timer running, so it comes first.
    if not move_clock.has_ended(ctx, pod, check):
        return _describe_wait(ctx, pod, check)
    # A timeout frees one batch. Its evictions shorten the queue, which restarts the timers.
    if check.is_batch_full:
        return _describe_wait(ctx, pod, check)
    limit = move_clock.describe_limit(ctx, pod, check)
    outcome = late_moves.decide(ctx, pod, HeldFor.FLOOR)
    if outcome.evicts and check.holds_after_min_ready:
        return _describe_wait(ctx, pod, check)
    if outcome.evicts:
        return _evict(pod, check, limit)
    if ctx.is_leaving or outcome is LateOutcome.HALT:  # The drain cannot be cancelled now.
        return _describe_wait(ctx, pod, check)._replace(is_warning=True)
    kept = keep(pod, check)._replace(is_warning=True)
    if check.is_last_replica:
        cause = f"no other replica became ready within {limit}, and {kept.cause}"
        return kept._replace(cause=cause)
    return kept


def will_end(ctx: MoveContext, pod: Pod, check: FloorCheck) -> bool:
    """Return whether the wait is expected to end if the pod's node is drained."""
    if pod.runs_to_completion or late_moves.decide(ctx, pod, HeldFor.FLOOR).evicts:
        return True
    has_other_ready = check.replicas.count(ReplicaState.NEWLY_READY, without=[pod]) > 0
    if has_other_ready:
        moving = check.replicas.moving
        return moving > 0 and check.without_pod + moving >= check.floor.majority
    if ctx.drain.is_optional:
        return False  # No saving justifies the drain of a last replica.
    is_starting = ctx.successors.assess(pod) is SuccessorState.STARTING
    is_being_replaced = check.replicas.counts[ReplicaState.EVICTED] > 0
    return is_starting or is_being_replaced


def keep(pod: Pod, check: FloorCheck) -> PodMove:
    name = "/".join(pod.key)
    workload = check.floor.workload
    remedy = f"wait for the other pods, fix {workload}, or {workload_health.describe_opt_out(pod)}"
    if not check.is_last_replica:
        cause = f"pod {name} stays: {_describe_rule(check)}, and {_describe_state(check)}"
        return PodMove(MoveAction.KEEP, Reason.MAX_UNAVAILABLE, cause, remedy)
    cause = (
        f"pod {name} is the last serving replica of {workload}, whose other pods are missing, not "
        "ready, crashing, in a shifted zone or on nodes that are down or being removed"
    )
    if check.replicas.counts[ReplicaState.EXCLUDED]:
        cause += ", or that are excluded from its load balancer"
    return PodMove(MoveAction.KEEP, Reason.LAST_REPLICA, cause, remedy)


def _describe_wait(ctx: MoveContext, pod: Pod, check: FloorCheck) -> PodMove:
    name = "/".join(pod.key)
    if not check.is_last_replica:
        cause = f"pod {name} waits for its turn, because {_describe_rule(check)}"
        return PodMove(MoveAction.WAIT, Reason.MAX_UNAVAILABLE, cause)
    limit = move_clock.describe_limit(ctx, pod, check._replace(without_pod=0))
    cause = (
        f"pod {name} keeps running until another replica of {check.floor.workload} is ready on a "
        f"node that stays, which may take {limit}"
    )
    return PodMove(MoveAction.WAIT, Reason.LAST_REPLICA, cause)


def _evict(pod: Pod, check: FloorCheck, limit: str) -> PodMove:
    name = "/".join(pod.key)
    workload = check.floor.workload
    if not check.is_last_replica:
        cause = (
            f"evicting pod {name} of {workload} after {limit}, although {_describe_state(check)}"
        )
        return PodMove(MoveAction.EVICT, Reason.MAX_UNAVAILABLE, cause, is_warning=True)
    cause = (
        f"evicting pod {name} although no other replica of {workload} became ready on a node that "
        f"stays within {limit}"
    )
    remedy = f"check its other pods, raise {LAST_REPLICA_WAIT}, or add a PDB"
    return PodMove(MoveAction.EVICT, Reason.LAST_REPLICA_TIMEOUT, cause, remedy, is_warning=True)


def _describe_rule(check: FloorCheck) -> str:
    floor = check.floor
    if check.costs_majority:
        return f"{floor.workload} must keep its majority"
    return f"{floor.workload} moves {pluralize(floor.batch_size, 'pod')} at a time (maxUnavailable)"


def _describe_state(check: FloorCheck) -> str:
    return f"only {check.with_pod} of its {check.floor.replicas} pods are available"
