"""Decides whether a pod is evicted, surges, waits or keeps its node.

A pod is evicted if its workload's floor holds without it. Otherwise it surges if it can, or else
it waits. ``floor`` has the floors, and ``floor_exceptions`` has every exception.
"""

from __future__ import annotations

from unmoor.model.core.pod import Pod
from unmoor.model.state.snapshot import View
from unmoor.policy.drain import drain
from unmoor.policy.pod_moves import (
    failing_successors,
    floor_waits,
    movable_pods,
    pod_constraints,
    surge,
    surge_eligibility,
    surge_rule,
    workload_health,
)
from unmoor.policy.pod_moves.floor import get_floor
from unmoor.policy.pod_moves.floor_check import FloorCheck, check_floor
from unmoor.policy.pod_moves.floor_exceptions import Outcome, applies
from unmoor.policy.pod_moves.types import MoveAction, MoveContext, PodMove
from unmoor.policy.verdict import Reason

REPLICA_REASONS = frozenset({Reason.LAST_REPLICA, Reason.MAX_UNAVAILABLE, Reason.PODS_CANNOT_START})
"""The reasons for which a workload cannot spare a pod."""
_EVICT = PodMove(MoveAction.EVICT)


def decide(ctx: MoveContext, pod: Pod) -> PodMove:
    """Decide on a pod whose node is being drained."""
    surge_move = surge_rule.decide(ctx, pod)
    if surge_move and _is_decided_by_surge(pod, surge_move):
        return surge_move
    if held := _find_other_wait(ctx, pod):
        return held

    floor = check_floor(ctx, pod)
    if floor is None or floor.holds:
        return surge_move or _EVICT  # An annotation can ask for a surge that is not needed.
    if _can_surge(ctx, pod, surge_move, floor):
        return PodMove(MoveAction.SURGE)
    return floor_waits.wait(ctx, pod, floor)


def decide_before_drain(ctx: MoveContext, pod: Pod) -> PodMove:
    """Decide whether a pod keeps its node from being chosen.

    A wait that is expected to end does not keep the node.
    """
    surge_move = surge_rule.decide_before_drain(ctx, pod)
    move = surge_move or _EVICT
    if _is_decided_by_surge(pod, move) or applies(Outcome.NO_WAIT, ctx, pod):
        return move
    if kept := failing_successors.check_before_drain(ctx, pod):
        return kept
    if surge_eligibility.depends_on_surge(ctx.view, pod) or ctx.successors.has_all_replicas(pod):
        return move

    floor = check_floor(ctx, pod)
    if floor is None or floor.holds or _can_surge(ctx, pod, surge_move, floor):
        return move
    return move if floor_waits.will_end(ctx, pod, floor) else floor_waits.keep(pod, floor)


def _is_decided_by_surge(pod: Pod, surge_move: PodMove) -> bool:
    """Return whether the pod's surge is under way, has to wait or has failed."""
    return pod.is_released or surge_move.action in {MoveAction.WAIT, MoveAction.KEEP}


def _can_surge(ctx: MoveContext, pod: Pod, surge_move: PodMove | None, floor: FloorCheck) -> bool:
    """A surge keeps the pods that are available when it starts, so those must reach the floor."""
    if surge_move is None or surge_move.action is not MoveAction.SURGE:
        return False
    reaches_floor = floor.without_pod + 1 >= floor.needed
    return reaches_floor or surge_eligibility.depends_on_surge(ctx.view, pod)


def goes_down(view: View, pod: Pod) -> bool:
    """Return whether a command's drain leaves the pod's workload without a ready pod."""
    is_single = workload_health.is_serving(view, pod) and movable_pods.is_single_replica(view, pod)
    return is_single and not (pod.runs_to_completion or surge_eligibility.will_surge(view, pod))


def _find_other_wait(ctx: MoveContext, pod: Pod) -> PodMove | None:
    """Hold a pod whose move would be in vain, whatever its floor allows."""
    if pod.is_released or applies(Outcome.NO_WAIT, ctx, pod):
        return None
    return (
        failing_successors.check(ctx, pod)
        or _check_shared_volume(ctx, pod)
        or _check_open_surges(ctx, pod)
    )


def _check_shared_volume(ctx: MoveContext, pod: Pod) -> PodMove | None:
    """Replicas with one ReadWriteOnce volume cannot start elsewhere while a PDB keeps one here."""
    view = ctx.view
    floor, pdbs = get_floor(view, pod), drain.get_pdbs(view, pod)
    if floor is None or not pdbs or ctx.is_leaving or ctx.repairs_unhealthy_node:
        return None
    if not (claim := workload_health.find_claim_of_all_replicas(view, pod, floor.workload)):
        return None
    serving = floor.workload.count_serving(view)
    if serving <= max(pdbs[0].status.disruptions_allowed, 1):
        return None
    cause = (
        f"pod {'/'.join(pod.key)} keeps running, because the {serving} pods of {floor.workload} "
        f"share the ReadWriteOnce claim {claim}, and must move together"
    )
    remedy = f"let PDB {'/'.join(pdbs[0].key)} allow {serving} disruptions"
    return PodMove(MoveAction.WAIT, Reason.PDB_BLOCKED, cause, remedy)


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
