"""Finds the nodes on which a drain may soon take a workload below its floor, for an alert.

That happens when a patience ends, or at a hard end. A pod waits in one of three places: in the
drain of a client, in the drain of a command, or on a due node that no command has chosen yet.
"""

from collections.abc import Iterator
from math import inf

from unmoor.drain import decision
from unmoor.drain.clients import waits
from unmoor.drain.clients.drainers import Patience
from unmoor.drain.context import MoveContext
from unmoor.drain.deadlines import forced_drain
from unmoor.drain.facts import patience, voluntary_drain
from unmoor.drain.facts.floor import describe_workload
from unmoor.drain.pdbs.pdb_checks import is_eviction_blocked
from unmoor.drain.table import MoveAction
from unmoor.drain.webhook import held_drains
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.moment import MINUTE, Moment
from unmoor.model.state.snapshot import View
from unmoor.policy import drains
from unmoor.policy.holds import held_drains as command_drains
from unmoor.policy.repair import node_health
from unmoor.steps.verdict import Method

MIN_WARNING_S = 2 * MINUTE
"""The alert precedes the end of a wait by a tenth of its length, and at least by this much."""


def list_nodes(view: View, moment: Moment) -> list[str]:
    """Name the nodes with a wait that ends soon if nothing changes, or that has ended."""
    ending = (
        ctx.drain.node.name
        for ctx, pods in _list_waiting(view, moment)
        if any(_is_ending(ctx, pod) for pod in held_drains.pick_one_per_workload(view, pods))
    )
    return sorted(set(ending))


def _list_waiting(view: View, moment: Moment) -> Iterator[tuple[MoveContext, list[Pod]]]:
    for drain in held_drains.list_held(view, moment):
        yield drains.build_client_context(view, drain.node, moment), [*drain.held]
    if not view.identity.runs_commands:
        return
    for node in view.present_nodes():
        if command := voluntary_drain.get_draining_command(view, node):
            ctx = command_drains.build_context(view, command, node, moment)
            moves = () if ctx.drain.is_optional else command_drains.list_moves(ctx)
            yield ctx, [pod for pod, move in moves if move.action is not MoveAction.EVICT]
        elif announced := waits.read_announced(node):
            running = (pod for pod in view.pods_on(node.name) if not pod.is_deleting)
            waiting = [pod for pod in running if describe_workload(view, pod) in announced]
            due = drains.build_drain(view, node, _get_method(view, node), moment)
            yield MoveContext(view, due, moment), waiting


def _get_method(view: View, node: Node) -> Method:
    """Drift and expiration have the same patience."""
    pool = view.node_pool(node.node_pool_name)
    return Method.REPAIR if pool and node_health.find_fault(node, pool) else Method.DRIFT


def _is_ending(ctx: MoveContext, pod: Pod) -> bool:
    view = ctx.view
    # A notice leaves no time to act, and nothing but a hard end takes a pod that a PDB holds.
    if patience.get_patience(ctx, pod) is Patience.ENDLESS:
        return False
    period_s = forced_drain.get_grace_period_s(view, ctx.drain.node)
    if patience.is_hard_end_near(_look_ahead(ctx, period_s or 0), pod):
        return True
    length_s = patience.get_length_s(ctx, pod)
    if length_s == inf or is_eviction_blocked(view, pod):
        return False
    facts, soon = decision.get_facts(ctx, pod), _look_ahead(ctx, 0)
    awaits_room = facts.node_may_return and facts.is_single_replica and facts.successor_lacks_room
    if awaits_room and not (facts.allows_pending or facts.is_best_effort):
        return False
    return (
        decision.get_facts(_look_ahead(ctx, length_s), pod).has_patience_ended
        or decision.get_facts(soon, pod).has_patience_ended
        or patience.has_long_unavailable_pod(soon, pod)
    )


def _look_ahead(ctx: MoveContext, length_s: float) -> MoveContext:
    warning_s, drain = max(MIN_WARNING_S, length_s / 10), ctx.drain
    if drain.left_s is not None:
        drain = drain._replace(left_s=drain.left_s - warning_s)
    later = Moment(ctx.moment.plus(warning_s), ctx.moment.after(warning_s))
    return MoveContext(ctx.view, drain, later)
