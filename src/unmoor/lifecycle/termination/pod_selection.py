"""Selects the pods that one step of a drain evicts, from those whose priority group is due.

1. ``held_pods`` takes out the pods with an annotation, running work or a closed window.
2. The eviction order takes out those whose turn has not come.
3. ``pod_deletions`` takes over those that a PDB still holds at the deadline.
4. ``returning_pods`` puts off those that would only come back.
5. In a voluntary drain, ``pod_moves`` holds or surges those that their workloads cannot spare.
"""

from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.lifecycle.step import Step
from unmoor.lifecycle.termination import (
    held_pods,
    pod_deletions,
    pod_moves,
)
from unmoor.lifecycle.termination.drain_options import DrainOptions
from unmoor.lifecycle.termination.eviction import Memory
from unmoor.lifecycle.termination.returning_pods import ReturningPods
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.drain import reclaim, voluntary_drain, waits
from unmoor.policy.drain.drain import DrainPlan
from unmoor.policy.drain.drainers import Patience
from unmoor.policy.drain.rollout_deadline import is_still_protected
from unmoor.policy.drift import rollout
from unmoor.policy.holds import held_drains
from unmoor.policy.pod_moves.types import MoveContext, VoluntaryDrain
from unmoor.policy.rescheduling import eviction_order
from unmoor.policy.verdict import Verdict


class Selection(NamedTuple):
    """A plan with only the pods to evict now, and the step that surges or reports the others."""

    plan: DrainPlan
    step: Step[Memory]


def select_pods(
    view: View, node: Node, options: DrainOptions, plan: DrainPlan, memory: Memory, moment: Moment
) -> Selection:
    """Narrow down ``plan.to_evict``. Each stage sees only what the earlier ones have left."""
    holds: list[Verdict] = []
    for find_held in (
        held_pods.find_protected,
        held_pods.find_running_work,
        held_pods.find_not_allowed,
    ):
        held = find_held(view, node, options, plan.to_evict, moment)
        plan = replace(plan, to_evict=tuple(p for p in plan.to_evict if p.key not in held.keys))
        holds += held.verdicts

    plan = _apply_order(view, node, options, plan, memory, moment)
    plan = pod_deletions.bypass_pdbs(view, options, plan, moment)
    returning = ReturningPods(view, node, options.deadline, memory, moment)
    plan = returning.postpone_evictions(plan)

    moves = Step(memory=memory)
    if voluntary := _build_voluntary_drain(view, node, options, memory, moment):
        ctx = MoveContext(view, voluntary, moment)
        ctx.returning = returning.find_leaving_together()
        due = (*_list_released(view, plan, moment), *plan.to_evict)
        allowed = _find_allowed_surges(ctx, options)
        moves = pod_moves.move_pods(ctx, options.method, due, allowed, memory)
        plan = replace(plan, to_evict=tuple(ctx.evicting))

    verdicts = (*returning.report_blocked(plan, options.method), *holds, *moves.verdicts)
    return Selection(plan, replace(moves, verdicts=verdicts))


def _apply_order(
    view: View, node: Node, options: DrainOptions, plan: DrainPlan, memory: Memory, moment: Moment
) -> DrainPlan:
    """After a spot warning, there is no time for a command's eviction order."""
    left_s = options.deadline.get_remaining_s(moment.wall)
    reclaim_s = reclaim.get_remaining_s(view, node, moment)
    if reclaim_s is None:
        return eviction_order.apply_eviction_order(view, node, plan, moment, left_s)
    if left_s is not None:
        reclaim_s = min(reclaim_s, left_s - reclaim.MARGIN_S)
    draining_s = moment.mono - memory.started_at
    return reclaim.select_evictions(view, plan, moment, left_s=reclaim_s, draining_s=draining_s)


def _build_voluntary_drain(
    view: View, node: Node, options: DrainOptions, memory: Memory, moment: Moment
) -> VoluntaryDrain | None:
    """Return None if the drain does not wait for workloads."""
    if command := voluntary_drain.get_draining_command(view, node):
        voluntary = held_drains.build_drain(view, command, node, moment)
    elif options.moved is not None:
        voluntary = VoluntaryDrain(
            node,
            method=options.purpose,
            started=moment.plus(memory.started_at - moment.mono),
            moved=options.moved,
            find_rollout=partial(rollout.describe_for_drain, view, node, None, moment),
            may_surge=options.surges,
        )
        if not options.purpose:
            known = waits.merge(waits.read_clients(node), memory.waits)
            current = waits.resume(known, moment.wall)
            voluntary = voluntary._replace(
                client_patience=Patience.CORDON, waits=current, may_return=True
            )
    else:
        return None
    left_s = options.deadline.get_remaining_s(moment.wall)
    return voluntary._replace(left_s=left_s, max_grace_s=options.deadline.max_grace_s)


def _list_released(view: View, plan: DrainPlan, moment: Moment) -> list[Pod]:
    """A released pod has had its turn. If it has become protected, it goes only with the plan."""
    if plan.to_force_delete:
        return []
    released = (pod for pod in plan.waiting if pod.is_released and not pod.is_deleting)
    return [pod for pod in released if not is_still_protected(view, pod, moment)]


def _find_allowed_surges(ctx: MoveContext, options: DrainOptions) -> set[str]:
    """Return the UIDs of the pods whose surges may start ahead of their turn."""
    unstarted = [pod for pod in ctx.open_surges if not pod.is_released]
    held = held_pods.find_not_allowed(ctx.view, ctx.drain.node, options, unstarted, ctx.moment)
    return {pod.uid for pod in unstarted if pod.key not in held.keys}
