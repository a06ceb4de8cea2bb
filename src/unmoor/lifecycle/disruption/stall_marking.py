"""Marks a command as stalled when its drain makes no progress, and removes the mark when it does.

The mark changes nothing about the drain itself: it only lets other commands start. It is stored in
the status and survives a restart. The timer before it is in memory, and then starts again.
"""

from datetime import datetime

import msgspec

from unmoor.drain.facts import move_clock
from unmoor.drain.recovery import stall, workload_recovery
from unmoor.lifecycle.disruption import events
from unmoor.lifecycle.disruption.phases import Memory
from unmoor.model.config.settings import STALL_TIMEOUT
from unmoor.model.disruption import Disruption, Stall, StallReason
from unmoor.model.moment import MIN_TIME, Moment
from unmoor.model.state import ownership
from unmoor.model.state.snapshot import View
from unmoor.policy.commands import held_nodes
from unmoor.steps.effects import Patch, patch_if_unchanged
from unmoor.steps.step import Step, join, report_step


def reconcile(view: View, command: Disruption, memory: Memory, moment: Moment) -> Step[Memory]:
    """Track the progress of a command whose nodes are draining."""
    remaining, marked = stall.count_remaining(view, command, moment), command.status.stalled
    # Only a new low is progress, since pods that tolerate the cordon can come and go forever.
    if memory.fewest_remaining is None or remaining < memory.fewest_remaining:
        memory = msgspec.structs.replace(
            memory, fewest_remaining=remaining, progressed_at=moment.mono
        )
    if marked is not None and remaining < marked.remaining:
        return Step(effects=(_patch(command, None, "the drain continues"),), memory=memory)
    timeout_s = view.settings.timing.drain_stall_timeout_s
    if marked is None and moment.mono >= memory.progressed_at + timeout_s:
        # A pod that waits for its turn has advanced if another drain has moved a replica.
        turn_at = moment.mono - moment.since_s(_get_last_turn(view, command, moment))
        memory = msgspec.structs.replace(memory, progressed_at=max(memory.progressed_at, turn_at))
        if _awaits_new_pod(view, command, moment):
            timeout_s = workload_recovery.get_timeout_s(view, command.moved, STALL_TIMEOUT)
    due_at = memory.progressed_at + timeout_s
    if marked is None and moment.mono < due_at:
        return Step(memory=memory, wake_at=due_at)
    found = msgspec.structs.replace(
        _find_held_node(view, command, moment) or stall.diagnose(view, command, moment),
        since=marked.since if marked else moment.wall,
        remaining=marked.remaining if marked else memory.fewest_remaining,
    )
    if marked is not None and (marked.reason, marked.blocker) == (found.reason, found.blocker):
        return join(Step(memory=memory), report_step(events.stalled_verdict(command, marked)))
    return Step(effects=(_patch(command, found, f"stalled: {found.message}"),), memory=memory)


def _get_last_turn(view: View, command: Disruption, moment: Moment) -> datetime:
    awaited = (p for p in stall.list_awaited_pods(view, command, moment) if not p.is_deleting)
    times = (move_clock.get_progress_time(view, pod, moment) for pod in awaited)
    return max(times, default=MIN_TIME)


def _awaits_new_pod(view: View, command: Disruption, moment: Moment) -> bool:
    """A slow start explains a long pause only while a pod is starting."""
    awaited = stall.list_awaited_pods(view, command, moment)
    return any(move_clock.has_starting_pod(view, pod, moment) for pod in awaited)


def _find_held_node(view: View, command: Disruption, moment: Moment) -> Stall | None:
    """Name a hold for which a whole node waits, since its pods are then not the cause."""
    remaining = stall.list_remaining_nodes(view, command)
    nodes = [node for node in remaining if not ownership.is_being_removed(view, node)]
    if not (held := held_nodes.check_drains(view, command, nodes, moment)):
        return None
    name, cause = held[0].subject.name, held[0].body
    message = f"the drain of node {name} waits: {cause}"
    return Stall(reason=StallReason.NODE, blocker=name, message=message)


def _patch(command: Disruption, stalled: Stall | None, cause: str) -> Patch:
    body = {"status": {"stalled": msgspec.to_builtins(stalled)}}
    return patch_if_unchanged(command, body, subresource="status", cause=cause)
