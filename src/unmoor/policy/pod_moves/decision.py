"""The table that decides on every pod of every drain. No caller overrules it.

A workload's *floor* is the number of pods that its own rolling update keeps available. A pod's
*successor* is the pod that replaces it, and starts first in a *surge*. The first row that
matches decides.

| | if | then |
|---|---|---|
| 1 | The pod does not serve, its successor is available, or its hard end is near. | It is evicted. |
| 2 | The floor and its PDB can spare it, no surge was requested, and its successor is not known to fail. | It is evicted. |
| 3 | It can surge, and its surge has not failed. | It surges. |
| 4 | It can run only on this node, and the workload's pods from all other nodes are available. | It is evicted. |
| 5 | The patience has ended, its successor has no room, and the workload's pods from all other nodes are available. | This one pod is evicted, and the patience restarts. |
| 6 | The patience has ended, the floor holds with the pod, a successor could start, and the new node is not in doubt. | This one pod is evicted, since it may be in its successor's way. |
| 7 | None of these applies. | It waits. |

- Row 1: A pod does not serve if it is unready, in a shifted zone or on an unreachable node. Its
  hard end is near when only its grace period and ten seconds are left.
- Rows 2 and 3: A pod first waits while its move would be in vain (``futile_moves``), for example
  until another pod's surge has succeeded.
- Row 3: A surge that finds no room has failed when the patience ends. One that only saves time
  (``optional_surge``) is undone instead of failing, and its pod goes ahead of others in row 2.
- Rows 4 and 5 apply only under a cordon and to ``unmoor drain``, where the node may return.
- Rows 5 and 6 never take the last of several pods, or a majority. Row 6 takes a single replica only
  if its surge is best-effort, since its own update would hang too.
- Row 6: A successor cannot start if it is not created, or lacks its image or its configuration. A
  new node is in doubt while its pool's canary has not passed or its rollout is halted, and outside
  adopted pools until a pod without ``hostNetwork`` has become ready on it.
- A pod that its PDB holds never gets past row 3, and the Eviction API enforces that in rows 1 and 2.

A drainer supplies only two values. The *hard end* is when the pod dies anyway, and the *patience*
is how long it waits for its workload.

| drainer | hard end | patience |
|---|---|---|
| consolidation, cluster-autoscaler | none | endless |
| drift, expiration, Karpenter's taints | ``terminationGracePeriod``; without the webhook, also ``expireAfter`` | ``unmoor.maxWait``, 72 hours by default |
| repair, a standalone deletion, a best-effort surge, a set ``lastReplicaWait`` | the same | the move's timeout |
| a cordon, and ``unmoor drain`` | none, or its ``--deadline`` | ``unmoor.webhookCordonWait``, four minutes by default |
| a notice that the instance will end | the end of the notice | endless |

The patience restarts when a new replica becomes available, when a PDB refuses, and when a client
has been silent for ten minutes. It cannot end before the move has timed out, so a successor always
has its time to start. That is usually ten minutes, or the patience itself under a cordon;
``move_clock`` lists all cases. For row 6, a pod that has been unavailable for an hour ends any
patience that is not endless.

Once its move has timed out, a waiting pod gets ``KEEP`` instead of ``WAIT``. A command then cancels
its drain unless the node must go anyway, and the patience runs on.
"""  # noqa: E501

from unmoor.model.core.pod import Pod
from unmoor.policy.drain import drain, pdb_bypass
from unmoor.policy.pod_moves import (
    below_floor,
    failing_successors,
    floor_waits,
    futile_moves,
    last_replica,
    optional_surge,
    patience,
    pinned_pods,
    surge_eligibility,
    surge_rule,
)
from unmoor.policy.pod_moves.availability import ReplicaState
from unmoor.policy.pod_moves.floor_check import check_floor
from unmoor.policy.pod_moves.types import MoveAction, MoveContext, PodMove
from unmoor.policy.verdict import Reason
from unmoor.policy.workloads import workload_health

REPLICA_REASONS = frozenset({Reason.LAST_REPLICA, Reason.MAX_UNAVAILABLE, Reason.PODS_CANNOT_START})
"""The reasons for which a workload cannot spare a pod."""
_EVICT = PodMove(MoveAction.EVICT)


def decide(ctx: MoveContext, pod: Pod) -> PodMove:
    """Decide on a pod whose node is being drained."""
    move = _decide_within_floor(ctx, pod)
    if move.action is MoveAction.EVICT:
        return move

    # The hard end belongs to row 1. It is checked here, so that only a real loss is reported.
    is_held_by_pdb = drain.is_blocked_by_pdbs(pod, pdb_bypass.get_binding_pdbs(ctx.view, pod))
    if patience.is_hard_end_near(ctx, pod):
        return _EVICT if is_held_by_pdb else below_floor.evict_at_hard_end(ctx, pod)

    if move.action is MoveAction.KEEP and patience.is_about_to_expire(ctx, pod):
        # Karpenter is about to delete the node, so the drain is not cancelled.
        move = move._replace(action=MoveAction.WAIT)

    if is_held_by_pdb or not _is_blocked(ctx, pod, move):  # Row 3 or 7
        return move

    if ctx.drain.may_return and below_floor.are_others_available(ctx, pod):
        if pinned_pods.is_pinned(ctx.view, pod):  # Row 4
            return below_floor.evict_pinned(ctx, pod)
        if patience.has_ended(ctx, pod) and below_floor.lacks_only_room(ctx, pod):  # Row 5
            return below_floor.evict_without_room(ctx, pod)

    if not patience.has_ended_for_row_6(ctx, pod):
        return move  # Row 7
    if obstacle := below_floor.find_obstacle(ctx, pod):
        return move._replace(note=obstacle.note)  # Row 7
    return below_floor.evict_after_patience(ctx, pod)  # Row 6


def _decide_within_floor(ctx: MoveContext, pod: Pod) -> PodMove:
    """Return the result of rows 1 to 3, or else the wait of row 7."""
    surge_move = surge_rule.decide(ctx, pod)
    if not _is_serving(ctx, pod):  # Row 1
        return surge_move if surge_move and surge_move.action is MoveAction.EVICT else _EVICT
    if surge_move and _is_decided_by_surge(pod, surge_move):  # Rows 1 to 3
        awaits_successor = (
            surge_move.action is MoveAction.WAIT and surge_move.reason is Reason.SURGING
        )
        if awaits_successor and pod.is_released:
            return optional_surge.evict_if_spare(ctx, pod) or surge_move  # Row 2 or 3
        return surge_move

    if hold := failing_successors.check(ctx, pod) or futile_moves.check(ctx, pod):  # Row 7
        return hold

    if surge_move and surge_move.action is MoveAction.SURGE:  # Row 3
        return surge_move
    floor = check_floor(ctx, pod)
    if floor and not surge_move and (move := optional_surge.decide(ctx, pod, floor)):  # Row 3
        return move
    if floor is None or floor.holds:  # Row 2. A surge that is skipped gives its reason.
        return surge_move or _EVICT
    return floor_waits.wait(ctx, pod, floor)  # Row 7


def _is_blocked(ctx: MoveContext, pod: Pod, move: PodMove) -> bool:
    """Return whether the pod's workload holds it, and no surge of the pod can still succeed."""
    if move.reason is Reason.SURGING and pod.is_released:
        return patience.has_ended(ctx, pod) and not ctx.rollout.has_unready_surges
    return move.reason in REPLICA_REASONS or move.reason is Reason.SURGE_FAILED


def decide_before_drain(ctx: MoveContext, pod: Pod) -> PodMove:
    """Decide whether a pod keeps its node from being chosen, as rows 1 to 3 would.

    A wait that is expected to end keeps no node. ``holds.workload_waits`` applies the patience.
    """
    surge_move = surge_rule.decide_before_drain(ctx, pod)
    move = surge_move or _EVICT
    if _is_decided_by_surge(pod, move) or not _is_serving(ctx, pod):
        return move

    if kept := failing_successors.check_before_drain(ctx, pod):
        return kept

    will_surge = surge_eligibility.will_surge(ctx.view, pod) and ctx.drain.may_surge
    if will_surge and not ctx.drain.is_optional:
        return move
    if ctx.successors.has_all_replicas(pod):  # Its pods need not be counted.
        return move

    floor = check_floor(ctx, pod)
    if floor is None or floor.holds or floor_waits.will_end(ctx, pod, floor):
        return move
    # The surge would have to wait for the drain of another replica's node. No saving is worth that.
    counts = floor.replicas.counts
    if will_surge and not (counts[ReplicaState.ON_DELETED_NODE] + counts[ReplicaState.UNPROTECTED]):
        return move
    return floor_waits.keep(ctx, pod, floor)


def _is_serving(ctx: MoveContext, pod: Pod) -> bool:
    return workload_health.is_serving(ctx.view, pod) and not last_replica.was_evicted(ctx.view, pod)


def _is_decided_by_surge(pod: Pod, surge_move: PodMove) -> bool:
    """Return whether the pod's surge is under way, has to wait or has failed."""
    return pod.is_released or surge_move.action not in {MoveAction.EVICT, MoveAction.SURGE}
