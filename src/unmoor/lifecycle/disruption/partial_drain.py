"""Runs the partial drains of one command: taints their nodes, evicts the listed pods, and untaints.

The orchestrator starts and cancels a partial drain. The evictions are sent from here, because the
orchestrator shares its step with the search, and its view is too old by the end of that.

Each step is stored in ``status.partialDrain`` before the next one begins. The taint's value names
the command, so a taint is removed however its command has ended, even if that no longer exists.
"""

from typing import Any

import msgspec
from msgspec.structs import replace

from unmoor.drain.evictions import eviction
from unmoor.drain.evictions.drain_plan import DrainPlan
from unmoor.drain.evictions.eviction import Memory
from unmoor.drain.pdbs.pdb_checks import get_pdbs
from unmoor.drain.recovery import displaced_pods
from unmoor.lifecycle import live_reads
from unmoor.lifecycle.moves.records import build_for_partial_drain
from unmoor.lifecycle.rejected_writes import check_rejected_write
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.taint import NO_SCHEDULE, Taint
from unmoor.model.disruption import Disruption
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.commands import eviction_check, partial_drains
from unmoor.steps.effects import Evict, Patch, patch_if_unchanged
from unmoor.steps.step import Step, join, report_step
from unmoor.steps.verdict import Method

MAX_TAINT_DELAY_S = 1.0
"""The time for kube-scheduler to see the taint. It is shorter than for a cordon, because Karpenter
launches a node for a pod that the taint keeps Pending, and a pod that returns costs one eviction.
"""


def reconcile(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    """``key`` is the name of the command."""
    command, tainted = view.disruption(key), view.nodes_partly_drained_by(key)
    poll = Step[Memory](wake_at=moment.after(view.settings.timing.drain_poll_interval_s))
    if command is None:
        if not tainted:
            return Step()
        read_step = live_reads.confirm_command_gone(view, tainted[0], key, moment)
        return join(poll, read_step or _set_taints(view, tainted, ""))
    if command.is_making_room:
        memory = memory or Memory(started_at=moment.mono)
        accepted = eviction.find_newly_accepted(view, memory)
        memory = replace(memory, attempts=memory.attempts | accepted)
        return join(replace(poll, memory=memory), _advance(view, command, memory, moment))
    step = Step[Memory]()
    if command.has_displaced_pods and command.status.partial_drain.pods_moved is None:
        step = join(step, _record(command, podsMoved=_count_moved(view, command)))
    return join(join(step, poll), _set_taints(view, tainted, "")) if tainted else step


def _advance(view: View, command: Disruption, memory: Memory, moment: Moment) -> Step[Memory]:
    untainted = partial_drains.list_untainted(view, command)
    if not command.has_displaced_pods:
        if _must_stop(view, command, moment):
            return Step()
        if untainted:
            return _set_taints(view, untainted, command.name)
        return _record(command, taintedAt=moment.wall)
    # Another process may have validated the command, and the watch of this one may lack its pods.
    nodes = displaced_pods.list_nodes(view, command.partial_drains)
    if read_step := live_reads.ensure_pods_listed(
        view, nodes, Method.CONSOLIDATION, memory.started_at, moment
    ):
        return read_step
    if command.status.partial_drain.scheduled_at:
        if tainted := view.nodes_partly_drained_by(command.name):
            return _set_taints(view, tainted, "")
        is_waiting = bool(partial_drains.describe_wait(view, command))
        return Step() if is_waiting else _record(command, finishedAt=moment.wall)
    if partial_drains.are_rescheduled(view, command):
        return _record(command, scheduledAt=moment.wall, podsMoved=_count_moved(view, command))
    return Step() if untainted else _evict(view, command, memory, moment)


def _evict(view: View, command: Disruption, memory: Memory, moment: Moment) -> Step[Memory]:
    since = moment.mono if memory.cordoned_at is None else memory.cordoned_at
    memory = replace(memory, cordoned_at=since)
    due_at = since + min(view.settings.timing.cordon_propagation_delay_s, MAX_TAINT_DELAY_S)
    if moment.mono < due_at:
        return Step(memory=memory, wake_at=due_at)
    pods = tuple(partial_drains.select_evictions(view, command, moment))
    pdbs = {pod.uid: get_pdbs(view, pod) for pod in pods}
    step = eviction.evict_due(view, DrainPlan(pods, pods), pdbs, memory, moment)
    if step.effects and _must_stop(view, command, moment):
        return Step(memory=memory)
    cause = f"making room for {command.name}"
    moves = {pod.uid: build_for_partial_drain(view, command, pod) for pod in pods}
    evictions = (effect for effect in step.effects if isinstance(effect, Evict))
    effects = (replace(evict, cause=cause, moves=(moves[evict.ref.uid],)) for evict in evictions)
    return replace(step, effects=tuple(effects))


def _must_stop(view: View, command: Disruption, moment: Moment) -> bool:
    is_late = moment.since_s(
        command.status.partial_drain.started_at
    ) >= partial_drains.get_timeout_s(command)
    return is_late or eviction_check.find_stop(view, command, None, moment) is not None


def _count_moved(view: View, command: Disruption) -> int:
    drains = (d for d in command.spec.partial_drains if d.node.name not in command.status.excluded)
    remaining = displaced_pods.list_to_evict(view, drains)
    return max(command.status.partial_drain.pods - len(remaining), 0)


def _record(command: Disruption, **fields: Any) -> Step[Memory]:
    body = {"status": {"partialDrain": msgspec.to_builtins(fields)}}
    cause = "recording the progress of its partial drain"
    return Step(effects=(patch_if_unchanged(command, body, subresource="status", cause=cause),))


def _set_taints(view: View, nodes: tuple[Node, ...], command_name: str) -> Step[Memory]:
    """Taint the nodes for this command, or remove their taints if the name is empty."""
    result = f"the taint {names.MAKING_ROOM} cannot be {'set' if command_name else 'removed'}"
    rejected = (v for n in nodes for v in check_rejected_write(view, n, Method.LIFECYCLE, result))
    patches = tuple(build_taint_patch(node, command_name) for node in nodes)
    return join(Step(effects=patches), report_step(*rejected))


def build_taint_patch(node: Node, command_name: str) -> Patch:
    taints = [taint for taint in node.spec.taints if taint.key != names.MAKING_ROOM]
    if command_name:
        taints.append(Taint(key=names.MAKING_ROOM, value=command_name, effect=NO_SCHEDULE))
    body = {"spec": {"taints": msgspec.to_builtins(taints) or None}}
    cause = f"making room for {command_name}" if command_name else "its partial drain has ended"
    return patch_if_unchanged(node, body, cause=cause)
