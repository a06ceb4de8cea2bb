"""Carries out the decisions on the pods of a voluntary drain, and reports them.

Releasing a pod takes the place of its eviction in the eviction order, since both make the
ReplicaSet create a pod. ``surge_undo`` handles a surge that no drain continues.
"""

from collections import deque
from collections.abc import Container, Iterable, Mapping

from msgspec.structs import replace

from unmoor.lifecycle.effects import MetricSample, Patch
from unmoor.lifecycle.step import Step, join
from unmoor.lifecycle.termination import stored_waits, surge_patches
from unmoor.lifecycle.termination.eviction import Memory
from unmoor.lifecycle.termination.surge_undo import build_skip_verdict, undo
from unmoor.model.config.settings import LAST_REPLICA_WAIT, RECOVERY_TIMEOUT
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import object_ref
from unmoor.model.state.snapshot import View
from unmoor.policy.drain import pdb_bypass
from unmoor.policy.drain.drain import is_eviction_blocked
from unmoor.policy.pod_moves import (
    client_waits,
    decision,
    last_replica,
    patience,
    pdb_turns,
    second_surge,
    surge,
    surge_eligibility,
    surge_failure,
    surge_start,
    surge_undo,
)
from unmoor.policy.pod_moves.types import (
    MoveAction,
    MoveContext,
    PodMove,
)
from unmoor.policy.verdict import Method, Reason, Verdict
from unmoor.policy.workloads import deployments

_METRICS = {
    Reason.LAST_REPLICA: MetricSample("last_replica_waits_total"),
    Reason.LAST_REPLICA_TIMEOUT: MetricSample("last_replica_timeouts_total"),
}


def move_pods(
    ctx: MoveContext, method: Method, due: Iterable[Pod], allowed: Container[str], memory: Memory
) -> Step[Memory]:
    """Start surges, and put the pods to evict into ``ctx.evicting``.

    ``due`` are the pods whose turn it is. If one waits for the surge of a pod whose UID is
    ``allowed``, that surge starts ahead of its turn.
    """
    view = ctx.view
    queue = deque(sorted(due, key=lambda pod: _get_move_order(view, pod)))
    queue += (pod for pod in ctx.retried_surges if pod.uid in allowed)
    moves: dict[str, PodMove] = {}
    marks: dict[str, Patch] = {}
    step = Step[Memory]()
    while queue:
        pod = queue.popleft()
        if pod.uid in moves:
            continue
        move = _decide(ctx, pod)
        moves[pod.uid] = move
        if ctx.drain.is_manual:
            waits = {**ctx.drain.waits, **client_waits.record(ctx, pod, move)}
            ctx.drain = ctx.drain._replace(waits=waits)
        queue += (other for other in move.awaited if other.uid in allowed)
        if move.action is MoveAction.SURGE:
            step = join(step, _release(ctx, method, pod))
        elif move.action is MoveAction.UNDO_SURGE or _must_restore(ctx, pod, move):
            step = join(step, undo(view, ctx.drain.node, pod, ctx.moment))
        elif move.action is MoveAction.EVICT:
            ctx.evicting.append(pod)
        elif misplaced := second_surge.find_unmarked(view, pod, ctx.moment):
            marks[misplaced.pod.uid] = surge_patches.mark_target(misplaced)
        if move.reason is not None:
            step = join(step, Step(verdicts=(report(ctx, method, pod, move),)))
    step = join(step, Step(effects=tuple(marks.values())))
    if ctx.drain.is_manual:
        memory = replace(memory, waits=ctx.drain.waits)
        patch = stored_waits.store(ctx.drain.node, memory.waits)
        step = join(step, Step(effects=(patch,) if patch else ()))
    return join(step, _count_waits(ctx, moves, memory))


def _decide(ctx: MoveContext, pod: Pod) -> PodMove:
    """A pod that would be deleted despite its PDB also waits for the PDB's moving pods."""
    view, move = ctx.view, decision.decide(ctx, pod)
    if move.action is not MoveAction.EVICT or not pdb_bypass.is_needed(view, pod):
        return move
    if pdb_turns.has_turn(view, pod, ctx.evicting, ctx.moment):
        return move
    cause = f"pod {'/'.join(pod.key)} waits until the other pods of its PDB have moved"
    return PodMove(MoveAction.WAIT, Reason.PDB_BLOCKED, cause)


def _get_move_order(view: View, pod: Pod) -> tuple[bool, bool]:
    """Surges come first, since the evictions of their namespace wait for them.

    A pod that its PDB holds must not take the turn of a replica that could go.
    """
    surges = surge_eligibility.will_surge(view, pod)
    return not (surges or pod.is_released), is_eviction_blocked(view, pod)


def _release(ctx: MoveContext, method: Method, pod: Pod) -> Step[Memory]:
    """Release the pod if ``maxSurge`` allows it, and count it among this step's releases."""
    view = ctx.view
    if not surge_start.may_release(view, pod, ctx.releasing, ctx.moment):
        return Step()
    ctx.releasing.append(pod)
    # Few of the pods that may surge optionally do, so their dry runs do not precede the drain.
    is_optional = not surge_eligibility.will_surge(view, pod)
    if is_optional and (dry_runs := surge_patches.list_untried(view, pod, ctx.moment)):
        return Step(effects=dry_runs)
    deployment = deployments.get_deployment(view, pod)
    assert deployment is not None
    return Step(effects=(surge_patches.release(view, pod, deployment, method, ctx.moment),))


def _count_waits(ctx: MoveContext, moves: Mapping[str, PodMove], memory: Memory) -> Step[Memory]:
    """Count each wait once. ``moves`` is by pod UID."""
    reported = set(memory.reported_waits)
    metrics = []
    for uid, move in moves.items():
        samples = [_METRICS[move.reason]] if move.reason in _METRICS else []
        if move.is_below_floor and not ctx.drain.is_external:  # The webhook counts its answers.
            samples.append(MetricSample("evictions_below_floor_total"))
        if samples and move.reason and (uid, move.reason) not in reported:
            reported.add((uid, move.reason))
            metrics += samples
    memory = replace(memory, reported_waits=frozenset(reported))
    return Step(memory=memory, metrics=tuple(metrics))


def _must_restore(ctx: MoveContext, pod: Pod, move: PodMove) -> bool:
    """Return whether a released pod may go only once its ReplicaSet has it again."""
    view = ctx.view
    if not pod.is_released or move.action is not MoveAction.EVICT:
        return False
    if move.reason is Reason.SURGE_SKIPPED:
        # Once restored, a pod surges again, unless it has a fallback or its hard end is near.
        will_go = surge_eligibility.may_fall_back(view, pod) or patience.is_hard_end_near(ctx, pod)
        return will_go and surge_undo.must_restore_before_eviction(view, pod, ctx.moment)
    # After a scale to zero, no further ready pod will make the PDB allow the eviction.
    is_held = not surge.get_desired(view, pod) and is_eviction_blocked(view, pod)
    return is_held and surge.find_adopter(view, pod) is not None


def report(ctx: MoveContext, method: Method, pod: Pod, move: PodMove) -> Verdict:
    node = ctx.drain.node
    is_evicted = move.action is MoveAction.EVICT
    assert move.reason is not None
    if move.reason is Reason.SURGE_SKIPPED:
        return build_skip_verdict(node, pod, method, move.cause)
    if move.reason is Reason.SURGE_FAILED:
        # The orchestrator publishes the failure once, when it keeps the node.
        return replace(
            surge_failure.build_failure_verdict(ctx.view, node, [pod], method, move.cause), event=""
        )
    evidence: dict[str, str | int | float | bool] = {"pod": "/".join(pod.key)}
    if move.reason in {Reason.SURGING, Reason.PDB_BLOCKED}:
        event = ("Surged" if is_evicted else "Surging") if pod.is_released else ""
    else:
        event = "ReadyReplicaTimeout" if is_evicted else "AwaitingReadyReplica"
        owner = last_replica.get_protected_workload(ctx.view, pod)
        setting = RECOVERY_TIMEOUT if move.reason is Reason.MAX_UNAVAILABLE else LAST_REPLICA_WAIT
        evidence |= {"owner": str(owner), "setting": setting}
    return Verdict(
        subject=object_ref(node),
        method=method,
        reason=move.reason,
        message=move.message,
        evidence=evidence,
        event=event,
        is_warning=move.is_warning,
        is_blocking=not is_evicted,
        also_publish_on=(object_ref(pod),),
    )
