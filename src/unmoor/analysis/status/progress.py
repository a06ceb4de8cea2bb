"""Finds the nodes that are due and have no hold, but for which no command starts.

A node whose hold has just ended looks the same until the controller's next pass. A hold that ended
at a set time is found by checking the holds of an earlier moment. One that an edit ended leaves no
trace, so ``unmoor status`` reads the cluster again before it reports a problem without a cause.
"""

from collections.abc import Iterator, Sequence

from unmoor.analysis.diagnosis import gates, launches, timing
from unmoor.analysis.diagnosis.causes import LATE_S, NOT_FOUND, RETRY_S
from unmoor.analysis.diagnosis.focus import FocusedContext
from unmoor.analysis.status.schema import (
    ControllerState,
    ControllerStatus,
    ProblemKind,
    SetupProblem,
    build_problem,
)
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.formatting import pluralize
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.message import Message
from unmoor.model.moment import Moment
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.forecast.node_holds import NodeHolds, list_node_holds, may_last, to_hold
from unmoor.policy.methods.registry import select_methods
from unmoor.policy.replacement import unknown_types
from unmoor.steps.verdict import EVENTUAL_METHODS, Hold, Method, Reason

MAX_SIMULATED_NODES = 3
"""The cause is sought for this many nodes of each pool and method, as each needs a simulation."""
FIRST_PASS_S = 30.0
"""A node that has been due for this long has been seen by the controller."""
INTERFERENCE = frozenset({Reason.MANUALLY_UNCORDONED, Reason.NODE_UPDATE_REJECTED})
"""These holds end by themselves, but return for as long as something undoes unmoor's writes."""
_WAIT_REMEDY = "if none starts within a minute, read the controller's log"


def list_problems(
    ctx: DisruptionContext, due: Sequence[NodeHolds], controller: ControllerStatus
) -> Iterator[SetupProblem]:
    """``due`` has the nodes without a hold."""
    groups: dict[tuple[str, Method], list[NodeHolds]] = {}
    for due_node in due:
        pool, method = due_node.candidate.node_pool.name, due_node.method
        if method in EVENTUAL_METHODS and _get_wait_s(ctx, due_node) >= FIRST_PASS_S:
            groups.setdefault((pool, method), []).append(due_node)
    for (pool, method), group in groups.items():
        active = _list_active_methods(ctx, pool)
        if active & EVENTUAL_METHODS:
            continue
        group.sort(key=lambda due_node: _get_wait_s(ctx, due_node) < LATE_S)
        is_new_leader = ctx.moment.is_recent(controller.leader_since, LATE_S)
        is_early = is_new_leader or _get_wait_s(ctx, group[0]) < LATE_S
        names = [due_node.candidate.node.name for due_node in group]
        # A short wait is usual at first, and during another method's command. A node that cannot
        # go is reported even then.
        must_last = is_early or bool(active)
        cause = _find_cause(ctx, group[:MAX_SIMULATED_NODES], must_last=must_last)
        # Unless a controller is known to run, its absence is the likely cause.
        is_running = controller.state is ControllerState.RUNNING
        if cause.cause == NOT_FOUND and (
            must_last or not is_running or _were_just_held(ctx, group)
        ):
            continue
        symptom = f"{pluralize(len(names), 'node')} of pool {pool} {'are' if names[1:] else 'is'}"
        yield build_problem(
            ProblemKind.PROGRESS,
            cause.after(f"{symptom} due for {method}, but no command starts: "),
            (f"node/{name}" for name in names),
        )


def list_interference(held: Sequence[NodeHolds]) -> Iterator[SetupProblem]:
    """Report the nodes that must go, but whose commands were undone or refused."""
    by_reason: dict[Reason, dict[str, Hold]] = {}
    for found in (f for f in held if f.is_triggered and f.method in EVENTUAL_METHODS):
        for hold in (hold for hold in found.holds if hold.reason in INTERFERENCE):
            by_reason.setdefault(hold.reason, {})[found.candidate.node.name] = hold
    for holds in by_reason.values():
        name, first = next(iter(holds.items()))
        others = f" and {len(holds) - 1:,} more are" if len(holds) > 1 else " is"
        cause = Message(f"node {name}{others} not replaced: {first.cause}", first.remedy)
        yield build_problem(ProblemKind.PROGRESS, cause, (f"node/{node}" for node in holds))


def needs_second_read(problem: SetupProblem) -> bool:
    """Return whether the controller's next pass may end the problem."""
    return problem.remedy == _WAIT_REMEDY


def _were_just_held(ctx: DisruptionContext, group: Sequence[NodeHolds]) -> bool:
    """Return whether each node had a hold that has expired within the last ``RETRY_S``."""
    nodes, now = [due_node.candidate.node for due_node in group], ctx.moment
    earlier = FocusedContext(ctx.view, Moment(now.plus(-RETRY_S), now.after(-RETRY_S)), nodes)
    released = {
        due_node.candidate.node.name
        for due_node in list_node_holds(earlier, group[0].method)
        if any(hold.until and hold.until <= now.wall for hold in due_node.holds)
    }
    return all(node.name in released for node in nodes)


def _get_wait_s(ctx: DisruptionContext, due_node: NodeHolds) -> float:
    [spec], node = select_methods({due_node.method}), due_node.candidate.node
    trigger = spec.should_disrupt(due_node.candidate, ctx.moment)
    return ctx.moment.since_s(timing.get_start_time(ctx, node, trigger) or node.ready_changed_at)


def _list_active_methods(ctx: DisruptionContext, pool: str) -> set[str]:
    """Return the methods of the pool's commands that are running, or have just succeeded."""
    methods = set()
    for command in ctx.view.all(DISRUPTIONS).values():
        has_succeeded = command.phase is DisruptionPhase.SUCCEEDED and not command.is_manual_drain
        is_recent = has_succeeded and ctx.moment.is_recent(command.status.finished_at, LATE_S)
        if (command.is_running or is_recent) and pool in (command.spec.node_pools or {pool}):
            methods.add(command.spec.method)
    return methods


def _find_cause(
    outer: DisruptionContext, group: Sequence[NodeHolds], *, must_last: bool
) -> Message:
    """Run the method as ``explain node`` does. With ``must_last``, a wait is no cause."""
    nodes = {due_node.candidate.node.name: due_node.candidate.node for due_node in group}
    ctx = FocusedContext(outer.view, outer.moment, nodes.values())
    [spec] = select_methods({group[0].method})
    proposal = spec.propose(ctx)
    blocking = [v for v in proposal.verdicts if v.is_blocking and v.subject.name in nodes]
    if must_last:
        blocking = [verdict for verdict in blocking if may_last(to_hold(ctx, verdict))]
    # The controller may have Karpenter's list of types, and know that the pool's do not exist.
    is_guess = proposal.command and any(r.has_unknown_type for r in proposal.command.replacements)
    if is_guess and (conflict := launches.find_conflict(ctx.view, group[0].candidate.node_pool)):
        return Message(conflict, unknown_types.REMEDY)
    if proposal.command is not None or not blocking:
        return Message(
            NOT_FOUND, _WAIT_REMEDY, "a command could start now, so a hold may just have ended"
        )
    # No hold shows these verdicts, and the node has waited for long, so even a short wait counts.
    verdict = min(blocking, key=lambda verdict: not may_last(to_hold(ctx, verdict)))
    name = verdict.subject.name
    gate = gates.build_gate(ctx, nodes[name], "", verdict)
    remedy = gate.remedy or (verdict.parts.remedy if verdict.parts else "")
    return Message(gate.summary, remedy or f"see unmoor explain node/{name}")
