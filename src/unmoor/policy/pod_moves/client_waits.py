"""Keeps the waits of a client up to date: one that the webhook answers, or ``unmoor drain``."""

from msgspec.structs import replace

from unmoor.model.core.pod import Pod
from unmoor.policy.drain import drain
from unmoor.policy.drain.waits import Wait
from unmoor.policy.pod_moves import move_clock, pinned_pods
from unmoor.policy.pod_moves.availability import ReplicaState
from unmoor.policy.pod_moves.floor import Floor, get_workload_floor
from unmoor.policy.pod_moves.types import MoveAction, MoveContext, PodMove


def record(ctx: MoveContext, pod: Pod, move: PodMove) -> dict[str, Wait]:
    """Return the wait of the pod's workload after an attempt to evict the pod, by its name."""
    view, now = ctx.view, ctx.moment.wall.replace(microsecond=0)
    if (floor := get_workload_floor(view, pod)) is None:
        return {}
    wait = ctx.get_wait(pod)
    is_held_by_pdb = drain.is_eviction_blocked(view, pod)
    restarts = [
        wait.restarted_at or wait.since,
        move_clock.get_progress_time(view, pod, ctx.moment),
    ]
    if is_held_by_pdb or move.restarts_patience:
        restarts.append(now)
    restarted_at = min(max(restarts), now)
    updated = replace(
        wait,
        asked_at=now,
        is_held=wait.is_held or move.action is not MoveAction.EVICT,
        restarted_at=restarted_at if restarted_at > wait.since else None,
        others=max(count_elsewhere(ctx, floor)),
        replicas=floor.replicas if floor.workload.is_counted and floor.replicas > 1 else 0,
    )
    return {str(floor.workload): updated}


def count_elsewhere(ctx: MoveContext, floor: Floor) -> tuple[int, int]:
    """Return how many of the workload's pods are available on other nodes, and how many should be.

    The pods of a Deployment have no identity, so the second number is recorded before the first
    eviction. It grows with each pod that has moved. If 2 of 5 pods run here, it is 3. Once one of
    the two has moved it is 4, so that a pod which another drain takes is still missed.
    """
    view, node, workload = ctx.view, ctx.drain.node, floor.workload
    replicas = ctx.measure(floor)
    # A released pod counts in the place of its successor, which has no node or is on another one.
    here = [pod for pod in view.pods_on(node.name) if pod.uid in replicas.states]
    available = replicas.count(ReplicaState.AVAILABLE, without=here)
    elsewhere = max((workload.desired or len(replicas.states)) - len(here), 0)
    if wait := ctx.drain.waits.get(str(workload)):
        return available, min(wait.others, elsewhere)
    unready = (pod for pod in workload.list_unready(view) if pod not in here)
    own = sum(
        pod.node_name == node.name or (not pod.node_name and pinned_pods.is_pinned(view, pod, node))
        for pod in unready
    )
    return available, max(elsewhere - own, 0)
