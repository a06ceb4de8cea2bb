"""Asks the table about the pods in one step of a drain that unmoor runs itself.

The table knows no other feature, so this module collects their ``GivenFacts``. Each feature is
asked only about the pods that the earlier ones have left.
"""

from collections.abc import Iterable
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.drain import pod_moves
from unmoor.drain.clients import waits
from unmoor.drain.clients.drainers import Patience
from unmoor.drain.context import MoveContext, NodeDrain
from unmoor.drain.deadlines import reclaim
from unmoor.drain.deadlines.rollout_deadline import is_still_protected
from unmoor.drain.evictions.drain_plan import DrainPlan
from unmoor.drain.evictions.eviction import Memory
from unmoor.drain.facts import voluntary_drain
from unmoor.drain.facts.pod_facts import NOTHING_GIVEN, GivenFacts
from unmoor.drain.pdbs import pdb_checks
from unmoor.lifecycle.termination import held_pods, repair_deletions
from unmoor.lifecycle.termination.drain_options import DrainOptions, find_returning_pods
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy import drains
from unmoor.policy.holds import held_drains
from unmoor.policy.rescheduling import eviction_order
from unmoor.steps.step import Step
from unmoor.steps.verdict import Verdict


class Selection(NamedTuple):
    """A plan with only the pods to remove now, and the step that surges or reports the others.

    A repair deletes the ``unready`` pods.
    """

    plan: DrainPlan
    unready: tuple[Pod, ...]
    step: Step[Memory]


class _Findings:
    """The pods about which a feature has given a fact, and a plan with the remaining ones."""

    def __init__(self, plan: DrainPlan) -> None:
        self.plan = plan
        self.given: dict[str, tuple[Pod, GivenFacts]] = {}

    def add(self, pods: Iterable[Pod], given: GivenFacts) -> None:
        for pod in pods:
            self.given.setdefault(pod.uid, (pod, given))
        rest = tuple(pod for pod in self.plan.to_evict if pod.uid not in self.given)
        self.plan = replace(self.plan, to_evict=rest)


_OVERDUE = GivenFacts(is_overdue=True)
_HOLDS = (
    (held_pods.find_protected, GivenFacts(has_do_not_disrupt=True)),
    (held_pods.find_running_work, GivenFacts(has_running_work=True)),
    (held_pods.find_not_allowed, GivenFacts(is_outside_window=True)),
)


def select_pods(
    view: View, node: Node, options: DrainOptions, plan: DrainPlan, memory: Memory, moment: Moment
) -> Selection:
    found, holds = _Findings(plan), list[Verdict]()
    found.add(plan.to_force_delete, _OVERDUE)
    for find_held, given in _HOLDS:
        held = find_held(view, node, options, found.plan.to_evict, moment)
        found.add((pod for pod in found.plan.to_evict if pod.key in held.keys), given)
        holds += held.verdicts
    found.plan = _apply_order(view, node, options, found.plan, memory, moment)
    ordered = {pod.uid for pod in found.plan.to_evict}
    later = (pod for pod in plan.waiting if not (pod.is_deleting or pod.uid in ordered))
    found.add(later, GivenFacts(awaits_earlier_pods=True))
    found.add(_list_held_at_deadline(view, options, found.plan, moment), _OVERDUE)
    is_due = any(given.is_overdue for _, given in found.given.values())
    unready = () if is_due else repair_deletions.list_due(view, node, memory, moment)
    found.given |= {pod.uid: (pod, _OVERDUE) for pod in unready}
    returning = find_returning_pods(view, node, options, memory, moment)
    postponed = returning.find_postponed(plan)
    found.add((p for p in found.plan.to_evict if p.uid in postponed), GivenFacts(would_return=True))

    ctx = MoveContext(view, _build_drain(view, node, options, memory, moment), moment)
    ctx.returning = returning.find_leaving_together()
    released = _list_released(view, plan, moment) if ctx.drain.keeps_floors and not is_due else ()
    free = (pod for pod in (*released, *found.plan.to_evict) if pod not in unready)
    due = {pod.uid: (pod, NOTHING_GIVEN) for pod in free}
    due |= {uid: entry for uid, entry in found.given.items() if uid not in due}
    moves = pod_moves.move_pods(
        ctx, options.method, due.values(), _find_allowed_surges(ctx, options), memory
    )
    deleted = tuple(ctx.deleting)
    plan = replace(
        found.plan, to_evict=tuple(ctx.evicting), to_force_delete=deleted if is_due else ()
    )
    verdicts = (*returning.report_blocked(plan, options.method), *holds, *moves.verdicts)
    return Selection(plan, () if is_due else deleted, replace(moves, verdicts=verdicts))


def _list_held_at_deadline(
    view: View, options: DrainOptions, plan: DrainPlan, moment: Moment
) -> list[Pod]:
    """Return the pods that a PDB holds while their grace period needs all the time that is left."""
    if not options.is_forced or options.postpones_deletions:
        return []
    urgent = (pod for pod in plan.to_evict if options.deadline.is_urgent(pod, moment.wall))
    return [pod for pod in urgent if pdb_checks.is_eviction_blocked(view, pod)]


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


def _build_drain(
    view: View, node: Node, options: DrainOptions, memory: Memory, moment: Moment
) -> NodeDrain:
    if command := voluntary_drain.get_draining_command(view, node):
        drain = held_drains.build_drain(view, command, node, moment)
    elif options.moved is None:
        return NodeDrain(node, options.method, may_surge=False, keeps_floors=False)
    else:
        drain = drains.build_drain(view, node, options.purpose, moment)._replace(
            started=moment.plus(memory.started_at - moment.mono),
            moved=options.moved,
            may_surge=options.surges,
        )
        if not options.purpose:
            known = waits.merge(waits.read_clients(node), memory.waits)
            current = waits.resume(known, moment.wall)
            drain = drain._replace(client_patience=Patience.CORDON, waits=current, may_return=True)
    left_s = options.deadline.get_remaining_s(moment.wall)
    return drain._replace(left_s=left_s, max_grace_s=options.deadline.max_grace_s)


def _list_released(view: View, plan: DrainPlan, moment: Moment) -> list[Pod]:
    """A released pod has had its turn. If it has become protected, it goes only with the plan."""
    released = (pod for pod in plan.waiting if pod.is_released and not pod.is_deleting)
    return [pod for pod in released if not is_still_protected(view, pod, moment)]


def _find_allowed_surges(ctx: MoveContext, options: DrainOptions) -> set[str]:
    """Return the UIDs of the pods whose surges may start ahead of their turn."""
    unstarted = [pod for pod in ctx.open_surges if not pod.is_released]
    held = held_pods.find_not_allowed(ctx.view, ctx.drain.node, options, unstarted, ctx.moment)
    return {pod.uid for pod in unstarted if pod.key not in held.keys}
