"""Carries out the decisions on the pods of a drain, and reports them.

Releasing a pod takes the place of its eviction in the eviction order, since both make the
ReplicaSet create a pod. ``undo_steps`` handles a surge that no drain continues.
"""

from collections import deque
from collections.abc import Container, Iterable

from msgspec.structs import replace

from unmoor.drain import decision
from unmoor.drain.clients import client_waits, stored_waits
from unmoor.drain.context import MoveContext
from unmoor.drain.evictions import floor_losses
from unmoor.drain.evictions.eviction import Memory
from unmoor.drain.facts import coming_room, last_replica, patience
from unmoor.drain.facts.pod_facts import NOTHING_GIVEN, GivenFacts
from unmoor.drain.pdbs import pdb_bypass, pdb_turns
from unmoor.drain.pdbs.pdb_checks import is_eviction_blocked
from unmoor.drain.pod_move import PodMove
from unmoor.drain.surges import (
    second_surge,
    surge,
    surge_eligibility,
    surge_failure,
    surge_patches,
    surge_start,
    surge_undo,
)
from unmoor.drain.surges.undo_steps import build_skip_verdict, undo
from unmoor.drain.table import MoveAction, Row
from unmoor.drain.workloads import deployments
from unmoor.model.config.settings import LAST_REPLICA_WAIT, RECOVERY_TIMEOUT
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import object_ref
from unmoor.steps.effects import MetricSample, Patch
from unmoor.steps.step import Step, join
from unmoor.steps.verdict import Method, Reason, Verdict

_METRICS = {
    Reason.LAST_REPLICA: MetricSample("last_replica_waits_total"),
    Reason.LAST_REPLICA_TIMEOUT: MetricSample("last_replica_timeouts_total"),
}


def move_pods(
    ctx: MoveContext,
    method: Method,
    due: Iterable[tuple[Pod, GivenFacts]],
    allowed: Container[str],
    memory: Memory,
) -> Step[Memory]:
    """Start surges, and put the pods to remove into ``ctx.evicting`` and ``ctx.deleting``.

    If a pod waits for the surge of one whose UID is ``allowed``, that surge starts ahead of its
    turn.
    """
    queue = deque(sorted(due, key=lambda entry: _get_move_order(ctx, *entry)))
    queue += ((pod, NOTHING_GIVEN) for pod in ctx.retried_surges if pod.uid in allowed)
    moves: dict[str, tuple[Pod, PodMove]] = {}
    marks: dict[str, Patch] = {}
    step = Step[Memory]()
    while queue:
        pod, given = queue.popleft()
        if pod.uid in moves:
            continue
        move = decision.decide(ctx, pod, _add_pdb_turn(ctx, pod, given))
        if move.action is MoveAction.DELETE:
            ctx.deleting.append(pod)
        if move.row in {Row.OVERDUE, Row.POSTPONED}:
            continue
        moves[pod.uid] = pod, move
        if ctx.drain.is_manual:
            waits = {**ctx.drain.waits, **client_waits.record(ctx, pod, move)}
            ctx.drain = ctx.drain._replace(waits=waits)
        queue += ((other, NOTHING_GIVEN) for other in move.awaited if other.uid in allowed)
        step = join(step, _carry_out(ctx, method, pod, move, marks))
        if move.reason is not None:
            step = join(
                step, Step(verdicts=(replace(_report(ctx, method, pod, move), row=move.row),))
            )
    step = join(step, Step(effects=tuple(marks.values())))
    if ctx.drain.is_manual:
        memory = replace(memory, waits=ctx.drain.waits)
        patch = stored_waits.store(ctx.drain.node, memory.waits)
        queries = coming_room.list_queries(ctx, (pod for pod, _ in moves.values()))
        step = join(step, Step(effects=(patch, *queries) if patch else queries))
    return join(step, _count_waits(ctx, moves.values(), memory))


def _add_pdb_turn(ctx: MoveContext, pod: Pod, given: GivenFacts) -> GivenFacts:
    """A pod that would be deleted despite its PDB waits for the PDB's moving pods."""
    if given is not NOTHING_GIVEN or not pdb_bypass.is_needed(ctx.view, pod):
        return given
    return GivenFacts(
        awaits_pdb_turn=not pdb_turns.has_turn(ctx.view, pod, ctx.evicting, ctx.moment)
    )


def _carry_out(
    ctx: MoveContext, method: Method, pod: Pod, move: PodMove, marks: dict[str, Patch]
) -> Step[Memory]:
    """``marks`` collects the patches for second surges, of which several pods may need the same."""
    if move.action is MoveAction.SURGE:
        return _release(ctx, method, pod)
    if move.action is MoveAction.UNDO_SURGE or _must_restore(ctx, pod, move):
        return undo(ctx.view, ctx.drain.node, pod, ctx.moment)
    if move.action is MoveAction.EVICT:
        ctx.evicting.append(pod)
    elif move.row is Row.DELAYED and surge_eligibility.is_denied_default(ctx.view, pod):
        return Step(effects=surge_patches.list_due_dry_runs(ctx.view, pod, ctx.moment) or ())
    elif misplaced := second_surge.find_unmarked(ctx.view, pod, ctx.moment):
        marks[misplaced.pod.uid] = surge_patches.mark_target(misplaced)
    return Step()


def _get_move_order(ctx: MoveContext, pod: Pod, given: GivenFacts) -> tuple[bool, bool]:
    """Surges come first, since the evictions of their namespace wait for them.

    A pod that its PDB holds must not take the turn of a replica that could go.
    """
    if given is not NOTHING_GIVEN or not ctx.drain.keeps_floors:
        return False, False
    view = ctx.view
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


def _count_waits(
    ctx: MoveContext, moves: Iterable[tuple[Pod, PodMove]], memory: Memory
) -> Step[Memory]:
    """Count each wait once."""
    reported = set(memory.reported_waits)
    metrics = []
    for pod, move in moves:
        samples = [_METRICS[move.reason]] if move.reason in _METRICS else []
        if move.is_below_floor and not ctx.drain.is_external:  # The webhook counts its answers.
            samples += floor_losses.count(ctx.view, pod)
        if samples and move.reason and (pod.uid, move.reason) not in reported:
            reported.add((pod.uid, move.reason))
            metrics += samples
    memory = replace(memory, reported_waits=frozenset(reported))
    return Step(memory=memory, metrics=tuple(metrics))


def _must_restore(ctx: MoveContext, pod: Pod, move: PodMove) -> bool:
    """Return whether a released pod may go only once its ReplicaSet has it again."""
    view = ctx.view
    if not (pod.is_released and ctx.drain.keeps_floors) or move.action is not MoveAction.EVICT:
        return False
    if move.reason is Reason.SURGE_SKIPPED:
        # Once restored, a pod surges again, unless it has a fallback or its hard end is near.
        will_go = surge_eligibility.may_fall_back(view, pod) or patience.is_hard_end_near(ctx, pod)
        return will_go and surge_undo.must_restore_before_eviction(view, pod, ctx.moment)
    # After a scale to zero, no further ready pod will make the PDB allow the eviction.
    is_held = not surge.get_desired(view, pod) and is_eviction_blocked(view, pod)
    return is_held and surge.find_adopter(view, pod) is not None


def _report(ctx: MoveContext, method: Method, pod: Pod, move: PodMove) -> Verdict:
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
    elif move.reason in {Reason.EVICTION_HELD, Reason.EVICTION_NOT_HELD}:
        event = floor_losses.EVENT if is_evicted else "EvictionHeld"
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
