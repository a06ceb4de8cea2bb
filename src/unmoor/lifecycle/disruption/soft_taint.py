"""Sets a PreferNoSchedule taint on the nodes that are likely to be disrupted next.

This keeps evicted pods off those nodes. The taint is set while a command runs and lingers for a
while after it, since the next command may pick the same nodes. Its value identifies it as ours
after a restart. If a user removes it, it is not set again until a cooldown ends.

When a command succeeds, a metric counts where its pods were scheduled. Beside Karpenter, that is
all that this reconciler does.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from math import inf
from typing import Any

import msgspec

from unmoor.lifecycle.effects import MetricSample, Patch, patch_if_unchanged
from unmoor.lifecycle.step import Step
from unmoor.model.core import taint
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.moment import Moment, earliest
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption.limits import concurrency
from unmoor.policy.modes import get_mode
from unmoor.policy.orchestration import placement_accuracy, soft_taint
from unmoor.policy.orchestration.placement_accuracy import ExpectedPlacements

MAX_WRITES_PER_STEP = 50
PRE_EVICTION_PHASES = frozenset({DisruptionPhase.PENDING, DisruptionPhase.LAUNCHING})


class Memory(msgspec.Struct, frozen=True):
    """In-memory state. Times are monotonic.

    ``desired`` maps the name of each node selected for ``command`` to its UID. ``finished_at`` is
    when the last command ended. ``tainted`` holds the UIDs of the nodes that had the taint in the
    last reconcile, and ``untainting`` those that unmoor is removing it from. ``cooldowns`` says
    until when a node stays untainted. ``expected`` holds each running command's planned pod
    placements.
    """

    command: str = ""
    desired: Mapping[str, str] = {}
    finished_at: float | None = None
    tainted: tuple[str, ...] = ()
    untainting: tuple[str, ...] = ()
    cooldowns: Mapping[str, float] = {}
    expected: tuple[ExpectedPlacements, ...] = ()


def reconcile(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    del key
    if view.identity.is_observing:
        return Step(memory=memory)
    state = memory or Memory()
    running = concurrency.list_running(view)
    state, metrics = _track_placements(view, state, running)
    if not get_mode(view.identity).allows_soft_taints:
        return Step(memory=state, metrics=metrics)
    latest = next((command for command in reversed(running) if not command.stall), None)
    tainted = soft_taint.list_tainted_nodes(view)
    state = _update_cooldowns(view, state, tainted, moment)
    state = _select_nodes(view, state, latest, moment)
    desired = _desired_nodes(view, state, moment)
    tainted_uids = {node.uid for node in tainted}
    stale = [n for n in tainted if n.uid not in desired and not n.is_deleting]
    missing = [n for uid, n in desired.items() if uid not in tainted_uids and _can_taint(n)]
    effects = [*map(_remove_taint, stale), *map(_add_taint, missing)][:MAX_WRITES_PER_STEP]
    untainting = {patch.ref.uid for patch in effects[: len(stale)]}
    state = msgspec.structs.replace(
        state,
        # A node that no longer qualifies is not tainted again before the next command, so that the
        # taint does not flap.
        desired={node.name: uid for uid, node in desired.items()} if state.command else {},
        tainted=tuple(sorted(tainted_uids)),
        untainting=tuple(sorted(untainting | tainted_uids.intersection(state.untainting))),
    )
    # Poll, because a change such as a pause does not touch the node.
    poll_at = moment.after(view.settings.timing.disruption_interval_s)
    wake_at = min(poll_at, _linger_until(view, state)) if tainted else None
    if len(stale) + len(missing) > MAX_WRITES_PER_STEP:
        wake_at = earliest(wake_at, moment.after(view.settings.timing.disruption_requeue_delay_s))
    gauge = MetricSample("nodes_going_soon", value=float(len(tainted_uids)))
    return Step(effects=tuple(effects), memory=state, wake_at=wake_at, metrics=(*metrics, gauge))


def _linger_until(view: View, state: Memory) -> float:
    finished_at = inf if state.finished_at is None else state.finished_at
    return finished_at + view.settings.timing.soft_taint_ttl_s


def _update_cooldowns(
    view: View, state: Memory, tainted: tuple[Node, ...], moment: Moment
) -> Memory:
    tainted_uids = {node.uid for node in tainted}
    accounted_for = {*tainted_uids, *state.untainting}
    until = moment.after(view.settings.timing.uncordon_cooldown_s)
    cooldowns = {uid: end for uid, end in state.cooldowns.items() if moment.mono < end}
    cooldowns |= {uid: until for uid in state.tainted if uid not in accounted_for}
    return msgspec.structs.replace(state, cooldowns=cooldowns)


def _select_nodes(view: View, state: Memory, running: Disruption | None, moment: Moment) -> Memory:
    if running is None:
        finished_at = moment.mono if state.finished_at is None else state.finished_at
        return msgspec.structs.replace(state, command="", finished_at=finished_at)
    if running.name == state.command:
        return state
    nodes = (
        soft_taint.select_nodes_to_taint(view, running, moment) if view.settings.soft_taints else ()
    )
    return msgspec.structs.replace(
        state,
        command=running.name,
        desired={node.name: node.uid for node in nodes},
        finished_at=None,
    )


def _desired_nodes(view: View, state: Memory, moment: Moment) -> dict[str, Node]:
    """Return the nodes that should have the taint now, by UID."""
    if not view.settings.soft_taints:
        return {}
    if moment.mono >= _linger_until(view, state):
        return {}
    if state.command:
        pairs = ((view.node(name), uid) for name, uid in state.desired.items())
        nodes = [node for node, uid in pairs if node is not None and node.uid == uid]
    else:
        nodes = list(soft_taint.list_tainted_nodes(view))
    return {
        node.uid: node
        for node in nodes
        if node.uid not in state.cooldowns and soft_taint.should_keep_taint(view, node, moment)
    }


def _can_taint(node: Node) -> bool:
    """A user's taint with the same key and another value is left alone."""
    return not taint.has(node.spec.taints, taint.SOFT_TAINT)


def _track_placements(
    view: View, state: Memory, running: Sequence[Disruption]
) -> tuple[Memory, tuple[MetricSample, ...]]:
    tracked = {expected.command: expected for expected in state.expected}
    kept = tuple(
        tracked.pop(command.name)
        if command.name in tracked
        else placement_accuracy.record_expected(view, command)
        for command in running
        if command.name in tracked or command.phase in PRE_EVICTION_PHASES
    )
    metrics = tuple(
        MetricSample("moved_pods_landed_total", {"where": str(where)}, float(n))
        for name, expected in tracked.items()
        if (finished := view.disruption(name)) and finished.phase is DisruptionPhase.SUCCEEDED
        for where, n in placement_accuracy.count_placements(view, expected).items()
    )
    return msgspec.structs.replace(state, expected=kept), metrics


def _add_taint(node: Node) -> Patch:
    return _patch_taints(node, (*node.spec.taints, taint.SOFT_TAINT), "likely to be disrupted next")


def _remove_taint(node: Node) -> Patch:
    kept = tuple(existing for existing in node.spec.taints if not taint.is_soft_taint(existing))
    return _patch_taints(node, kept, "no longer likely to be disrupted next")


def _patch_taints(node: Node, taints: tuple[taint.Taint, ...], cause: str) -> Patch:
    body: dict[str, Any] = {"spec": {"taints": msgspec.to_builtins(taints) or None}}
    return patch_if_unchanged(node, body, cause=cause)
