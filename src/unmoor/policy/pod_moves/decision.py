"""Decides whether a pod is evicted, surges, waits or keeps its node.

The first row that matches a pod decides. The last three are the rule of the manual.

| if | then | see |
|---|---|---|
| Its surge is under way, has to wait or has failed. | The surge decides. | ``surge_rule`` |
| Its move would be in vain. | It waits, or keeps its node. | ``futile_moves`` |
| The floor holds without it. | It is evicted. | ``floor``, ``floor_exceptions`` |
| It can surge. | It surges. | ``surge_eligibility`` |
| None of these applies. | It waits. | ``floor_waits`` |
"""

from unmoor.model.core.pod import Pod
from unmoor.policy.pod_moves import (
    failing_successors,
    floor_waits,
    futile_moves,
    surge_eligibility,
    surge_rule,
)
from unmoor.policy.pod_moves.floor_check import FloorCheck, check_floor
from unmoor.policy.pod_moves.floor_exceptions import Outcome, applies
from unmoor.policy.pod_moves.types import MoveAction, MoveContext, PodMove
from unmoor.policy.verdict import Reason

REPLICA_REASONS = frozenset({Reason.LAST_REPLICA, Reason.MAX_UNAVAILABLE, Reason.PODS_CANNOT_START})
"""The reasons for which a workload cannot spare a pod."""
_EVICT = PodMove(MoveAction.EVICT)
_SURGE = PodMove(MoveAction.SURGE)


def decide(ctx: MoveContext, pod: Pod) -> PodMove:
    """Decide on a pod whose node is being drained. Each ``return`` is one row of the table."""
    surge_move = surge_rule.decide(ctx, pod)
    if surge_move and _is_decided_by_surge(pod, surge_move):
        return surge_move

    if hold := futile_moves.check(ctx, pod):
        return hold

    floor = check_floor(ctx, pod)
    if floor is None or floor.holds:
        # A surge that was requested takes place although the floor does not need it. If it is
        # skipped, ``surge_move`` is an eviction that gives the reason.
        return surge_move or _EVICT

    if _can_surge(ctx, pod, surge_move, floor):
        return _SURGE

    return floor_waits.wait(ctx, pod, floor)


def decide_before_drain(ctx: MoveContext, pod: Pod) -> PodMove:
    """Decide whether a pod keeps its node from being chosen.

    The rows are those of ``decide``, but a wait that is expected to end does not keep the node.
    """
    surge_move = surge_rule.decide_before_drain(ctx, pod)
    move = surge_move or _EVICT
    if _is_decided_by_surge(pod, move) or applies(Outcome.NO_WAIT, ctx, pod):
        return move

    if kept := failing_successors.check_before_drain(ctx, pod):
        return kept

    # Neither of these can wait for ever, so the workload's pods need not be counted.
    if surge_eligibility.depends_on_surge(ctx.view, pod) or ctx.successors.has_all_replicas(pod):
        return move

    floor = check_floor(ctx, pod)
    if floor is None or floor.holds:
        return move

    if _can_surge(ctx, pod, surge_move, floor) or floor_waits.will_end(ctx, pod, floor):
        return move

    return floor_waits.keep(pod, floor)


def _is_decided_by_surge(pod: Pod, surge_move: PodMove) -> bool:
    """Return whether the pod's surge is under way, has to wait or has failed."""
    return pod.is_released or surge_move.action not in {MoveAction.EVICT, MoveAction.SURGE}


def _can_surge(ctx: MoveContext, pod: Pod, surge_move: PodMove | None, floor: FloorCheck) -> bool:
    """A surge keeps the pods that are available when it starts, so those must reach the floor."""
    if surge_move is None or surge_move.action is not MoveAction.SURGE:
        return False
    reaches_floor = floor.with_pod >= floor.needed
    return reaches_floor or surge_eligibility.depends_on_surge(ctx.view, pod)
