"""What does ``unmoor apply`` do next with a command of a saved plan? (docs/apply.md)

How far the command has come is read off the cluster, so a second run goes on where the first ended.

Must not: do any of it (``app.applying``).
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum
from math import inf
from typing import TypeAlias

import msgspec

from unmoor.lifecycle import commitment
from unmoor.lifecycle.effects import Create
from unmoor.lifecycle.planning import assumptions, direct_rules
from unmoor.lifecycle.planning.assumptions import Refusal
from unmoor.lifecycle.planning.document import Plan
from unmoor.lifecycle.planning.projection import Projection
from unmoor.model.disruption import Disruption, MovedOwner
from unmoor.model.kinds import DISRUPTIONS, MACHINES, NODES
from unmoor.model.machine import Machine
from unmoor.model.moment import Moment
from unmoor.model.node import Node
from unmoor.model.snapshot import View
from unmoor.model.wording import named
from unmoor.policy import settling
from unmoor.policy.look import Look

PATIENCE_S = 90.0
"""After a node has gone, budgets, conditions and nominations may take so long to follow."""
NEEDS_CONTROLLER = "it launches a replacement, which takes a running unmoor"


class Mode(StrEnum):
    """Who carries the commands out."""

    CONTROLLER = "controller"
    DIRECT = "direct"


class Progress(msgspec.Struct, frozen=True, kw_only=True):
    """What one run knows beside the cluster; losing it costs only time.

    ``number``: of the command, from 0. ``is_managed``: the nodes are unmoor's. ``has_acted``: this
    run has moved pods or awaited them. ``has_cordoned``: it has cordoned this command's nodes.
    """

    mode: Mode
    number: int = 0
    is_managed: bool = True
    has_acted: bool = False
    has_cordoned: bool = False


class Wait(msgspec.Struct, frozen=True):
    """Ask again later; after ``limit_s`` the command is refused for these ``reasons``."""

    reasons: tuple[str, ...]
    limit_s: float = inf


class Settle(msgspec.Struct, frozen=True):
    """Await the pods that an earlier run moved (R3), and take over its cordons on ``claimed``."""

    moved: tuple[MovedOwner, ...]
    remedy: str
    claimed: tuple[Node, ...] = ()


class Follow(msgspec.Struct, frozen=True):
    """Follow a Disruption to its end, after creating it if there is a ``commit``."""

    disruption: str
    commit: Create | None = None


class Cordon(msgspec.Struct, frozen=True):
    """Cordon all nodes first, so that no pod moves twice; clean up the ``stale`` ones."""

    nodes: tuple[Node, ...]
    stale: tuple[Node, ...]


class Remove(msgspec.Struct, frozen=True):
    """Drain one node, await the pods of the ``moved`` owners, and delete it."""

    node: Node
    machine: Machine
    moved: tuple[MovedOwner, ...]


class Done(msgspec.Struct, frozen=True):
    """Nothing is left. ``disruption``: the one that did it, "" for none."""

    disruption: str


Action: TypeAlias = Wait | Settle | Follow | Cordon | Remove | Done


def idle_s(plan: Plan, number: int) -> float:
    """Return how long the plan waits before a command, as for the TTL of an empty node."""
    ends = [one.start_seconds + one.duration_seconds for one in plan.commands[:number]]
    return max(plan.commands[number].start_seconds - max(ends, default=0), 0)


def next_action(view: View, plan: Plan, progress: Progress, moment: Moment) -> Action:
    """Return what to do now, on a view of the whole cluster. Raises Refusal."""
    record = assumptions.record_of(view, plan, progress.number)
    if record and record.is_running and progress.mode is Mode.CONTROLLER:
        return Follow(record.name)
    there = assumptions.nodes_left(view, plan, progress.number)
    records = assumptions.records_of(view, plan, progress.number)
    if progress.mode is Mode.CONTROLLER and (busy := [one for one in records if one.is_running]):
        return Wait((f"disruption/{busy[0].name} is running",))
    if awaited := _awaited(view, there, progress.mode):
        return Wait((awaited,))
    nodes = [one for one in there if not one.is_deleting]
    claimed = _claimed(view, nodes) if nodes and progress.mode is Mode.DIRECT else ()
    if unsettled := _unsettled(view, records, nodes, claimed):
        return unsettled
    if not nodes:
        return Done(record.name if record else "")
    start = _submitted if progress.mode is Mode.CONTROLLER else _directly
    try:
        return start(view, plan, progress, nodes, moment)
    except Refusal as refusal:
        reasons, planned_s = refusal.reasons, idle_s(plan, progress.number)
        if claimed and not progress.has_acted:
            listed = " ".join(one.name for one in claimed)
            reasons += (f"an earlier run has left its cordons: kubectl uncordon {listed}",)
        if refusal.is_transient and (planned_s or progress.has_acted):
            return Wait(reasons, planned_s + PATIENCE_S)
        raise Refusal(*reasons) from None


def _awaited(view: View, nodes: Sequence[Node], mode: Mode) -> str:
    """What has to end before the command is judged, "" for nothing."""
    running = [one.name for one in view.sorted(DISRUPTIONS) if one.is_running]
    if nodes and running:
        if mode is Mode.DIRECT:
            raise Refusal(f"disruption/{running[0]} is unfinished: start unmoor to finish it")
        return f"disruption/{running[0]} is running"
    for node in nodes:
        # Without its controller a drained Node stays for its finalizer.
        is_busy = mode is Mode.CONTROLLER or direct_rules.has_workload(view.pods_on(node.name))
        if node.is_deleting and is_busy:
            return f"node {node.name} is not gone yet"
    return ""


def _claimed(view: View, nodes: Sequence[Node]) -> tuple[Node, ...]:
    """Those of them that some run has cordoned. Raises Refusal when it has cordoned others."""
    found = tuple(n for n in view.sorted(NODES) if n.is_cordoned and direct_rules.is_claimed(n))
    for node in found:
        if node not in nodes:
            raise Refusal(
                f"another `unmoor apply` has cordoned node {node.name}: let it finish, or "
                f"kubectl uncordon {node.name}"
            )
    return found


def _unsettled(
    view: View, records: Sequence[Disruption], nodes: Sequence[Node], claimed: tuple[Node, ...]
) -> Settle | None:
    # One that has succeeded has a message only if it gave up waiting.
    for record in records:
        if record.status.message and settling.unsettled(view, record.moved):
            return Settle(record.moved, "to go on without waiting, make a new plan")
    for node in nodes:
        if settling.unsettled(view, moved := direct_rules.moved_from(node)):
            return Settle(moved, direct_rules.how_to_skip(node), claimed)
    return None


def _submitted(
    view: View, plan: Plan, progress: Progress, nodes: Sequence[Node], moment: Moment
) -> Action:
    if not progress.is_managed:
        raise Refusal("unmoor manages none of these nodes; --mode direct can delete them")
    command = assumptions.confirmed(view, plan, progress.number, nodes, moment)
    commit = commitment.commit(view, command, moment)
    return Follow(commit.ref.name, commit)


def _directly(
    view: View, plan: Plan, progress: Progress, nodes: Sequence[Node], moment: Moment
) -> Action:
    if plan.commands[progress.number].replacements:
        raise Refusal(NEEDS_CONTROLLER)
    projected = Projection(view, moment)  # nobody writes the Machines' conditions
    command = assumptions.confirmed(projected, plan, progress.number, nodes, moment)
    look = Look(projected, moment)
    node = direct_rules.first_to_drain(look, nodes)
    first = command.nodes[nodes.index(node)]
    if not progress.has_cordoned:
        direct_rules.check_order(look, nodes)
        stale = tuple(one for one in view.sorted(NODES) if direct_rules.cleanup(view, one))
        return Cordon(tuple(nodes), stale)
    if taken := tuple(one.name for one in nodes if not one.is_cordoned):
        raise Refusal(f"somebody has uncordoned {named(taken)}")
    machine = view.all(MACHINES)["", first.machine]
    return Remove(node, machine, settling.baseline(view, [first], moment))
