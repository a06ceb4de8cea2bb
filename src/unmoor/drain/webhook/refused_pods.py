"""Moves the pods whose eviction the webhook has refused, so that the client's retry succeeds.

A pod is released only after a refusal, and the client's own eviction removes it. If the client
pauses or gives up, a surge still runs to its end, so that the next attempt finds the pod gone. One
that cannot end stays for as long as the client's wait does, since a new surge would start its clock
again.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from unmoor.drain import decision, pod_moves
from unmoor.drain.clients import drainers
from unmoor.drain.context import MoveContext
from unmoor.drain.evictions import drain_plan
from unmoor.drain.evictions.eviction import Memory, memory_for_node
from unmoor.drain.facts import availability, coming_room
from unmoor.drain.facts.pod_facts import NOTHING_GIVEN, GivenFacts
from unmoor.drain.pdbs.pdb_checks import is_eviction_blocked
from unmoor.drain.surges import (
    surge,
    surge_eligibility,
    surge_patches,
    surge_start,
    surge_timeout,
    undo_steps,
)
from unmoor.drain.table import MoveAction
from unmoor.drain.webhook import external_drain
from unmoor.drain.webhook.external_drain import GIVE_UP_S
from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.steps import event_dedupe
from unmoor.steps.effects import publish_all
from unmoor.steps.step import Step, join
from unmoor.steps.verdict import Method, Reason, Verdict


def move(ctx: MoveContext, memory: Memory | None) -> Step[Memory]:
    view, node, moment = ctx.view, ctx.drain.node, ctx.moment
    running = (pod for pod in view.pods_on(node.name) if not pod.is_deleting)
    pods = [p for p in running if p.has_surge_marks or _is_wanted(ctx, p) or _is_waiting(ctx, p)]
    if not pods:
        return Step()
    memory = memory_for_node(node, memory, moment)

    pods = [pod for pod in pods if not _is_being_evicted(view, pod, moment)]
    awaited = [pod for pod in pods if _is_wanted(ctx, pod) or _awaits_client(ctx, pod)]
    step = join(_surge(ctx, awaited, memory), Step(effects=coming_room.list_queries(ctx, pods)))
    # A new leader has seen no requests yet, so it cannot tell at once that a client has given up.
    if moment.mono >= memory.started_at + GIVE_UP_S:
        for pod in pods:
            if pod.has_surge_marks and pod not in awaited and not _should_continue(ctx, pod):
                step = join(step, undo_steps.undo(view, node, pod, moment))

    effects, sent = event_dedupe.deduplicate(view, step.effects, memory.published, moment)
    return replace(
        step,
        effects=effects,
        memory=replace(step.memory or memory, published=sent),
        wake_at=moment.after(view.settings.timing.drain_poll_interval_s),
    )


def _is_wanted(ctx: MoveContext, pod: Pod) -> bool:
    """Karpenter asks for critical pods last, which leaves no time for a surge after a notice."""
    view = ctx.view
    if external_drain.is_awaited(view, pod, ctx.moment):
        return True
    if not (drain_plan.get_tier(pod) and drainers.has_notice(view, ctx.drain.node)):
        return False
    return pod.is_released or surge_eligibility.will_surge(view, pod)


def _is_waiting(ctx: MoveContext, pod: Pod) -> bool:
    wait = ctx.get_wait(pod)
    return wait.is_held and wait.is_active(ctx.moment.wall)


def _awaits_client(ctx: MoveContext, pod: Pod) -> bool:
    """Return whether the pod's surge must outlast a pause of its client."""
    if pod.is_released and surge.is_replaced(ctx.view, pod):
        return False
    is_kept_out = names.SURGE_KEPT_OUT in pod.metadata.annotations
    return (pod.is_released or is_kept_out) and _is_waiting(ctx, pod)


def _is_being_evicted(view: View, pod: Pod, moment: Moment) -> bool:
    """A PDB may refuse an admitted eviction until the pod is restored."""
    return availability.is_being_evicted(view, pod, moment) and not is_eviction_blocked(view, pod)


def _surge(ctx: MoveContext, awaited: Iterable[Pod], memory: Memory) -> Step[Memory]:
    """Start or undo surges. The pods that may go are left to their client."""
    due: list[tuple[Pod, GivenFacts]] = []
    step = Step[Memory]()
    for pod in awaited:
        if not (pod.has_surge_marks or _may_surge(ctx, pod)):
            continue  # Counting the replicas for every waiting pod would delay the answers.
        if (dry_runs := surge_patches.list_due_dry_runs(ctx.view, pod, ctx.moment)) is None:
            due.append((pod, NOTHING_GIVEN))
        else:
            step = join(step, Step(effects=dry_runs))
    moves = pod_moves.move_pods(ctx, Method.EVICTION, due, (), memory)
    verdicts = tuple(filter(_is_reported, moves.verdicts))
    effects = (*moves.effects, *publish_all(verdicts))
    return join(step, replace(moves, effects=effects, verdicts=verdicts))


def _may_surge(ctx: MoveContext, pod: Pod) -> bool:
    view = ctx.view
    if surge_eligibility.will_surge(view, pod) or surge_eligibility.is_denied_default(view, pod):
        return True
    has_turn = surge_start.may_release(view, pod, (), ctx.moment)
    return has_turn and surge_eligibility.may_surge_optionally(view, pod)


def _is_reported(verdict: Verdict) -> bool:
    """The answers report the other waits, and the eviction at the end is the client's."""
    is_surging = verdict.reason is Reason.SURGING and verdict.is_blocking
    return is_surging or verdict.reason is Reason.SURGE_SKIPPED


def _should_continue(ctx: MoveContext, pod: Pod) -> bool:
    """Return whether a surge continues although its client has given up."""
    view = ctx.view
    if undo_steps.is_run_elsewhere(view, ctx.drain.node, pod, ctx.moment):
        return True
    if not pod.is_released or surge_timeout.has_timed_out(view, pod, ctx.moment):
        return False
    move = decision.decide(ctx, pod)
    # A PDB counts the new pod a moment after it has become ready.
    awaits_pdb = move.reason is Reason.SURGING and is_eviction_blocked(view, pod)
    return move.action is MoveAction.WAIT or awaits_pdb
