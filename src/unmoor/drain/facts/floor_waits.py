"""Predicts whether the wait of a pod for its floor would end if its node were drained."""

from unmoor.drain.context import MoveContext
from unmoor.drain.facts import move_clock
from unmoor.drain.facts.availability import ReplicaState
from unmoor.drain.facts.floor_check import FloorCheck
from unmoor.drain.facts.successor import SuccessorState
from unmoor.model.core.pod import Pod


def will_end(ctx: MoveContext, pod: Pod, check: FloorCheck) -> bool:
    """Return whether the wait is expected to end if the pod's node is drained."""
    if pod.runs_to_completion:
        return True
    if check.partner:
        return move_clock.is_successor_starting(ctx, pod)
    replicas = check.replicas
    # The drain also replaces the node's broken pods, and the node may be what breaks them.
    here = (replicas.states.get(other.uid) for other in ctx.view.pods_on(pod.node_name))
    broken_here = sum(state is ReplicaState.BROKEN for state in here)
    if broken_here and not ctx.drain.is_optional:
        return True
    if check.without_pod + replicas.moving + broken_here < check.needed:
        return False
    if replicas.count(ReplicaState.NEWLY_READY, without=[pod]) > 0:
        return True
    if ctx.drain.is_optional:
        return False  # No saving justifies the drain of a last replica.
    is_starting = ctx.successors.assess(pod) is SuccessorState.STARTING
    return is_starting or replicas.counts[ReplicaState.EVICTED] > 0
