"""The manual procedure for a node that is shut down, as checks in order (004:232-238, 264-267).

Before the taint: the node is not Ready, its kubelet is silent, its machine is powered off. Before
its removal: the pods are gone, the volumes detached, the workloads ready, the node Ready again.
Where it stands is read off the cluster, so it can be interrupted and run again at any point.

Must not: offer a way around a check.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Literal

import msgspec

from unmoor.lifecycle.effects import AnyEffect
from unmoor.lifecycle.shutdown import tainting
from unmoor.model.base import Ref
from unmoor.model.fencing import PowerState
from unmoor.model.moment import Moment
from unmoor.model.node import Node
from unmoor.model.snapshot import View
from unmoor.model.taint import NO_EXECUTE
from unmoor.policy.shutdown import power, taint_record
from unmoor.policy.shutdown.situation import Situation, named, outlook, situation_of


class State(StrEnum):
    """Where the procedure stands."""

    CHECKING = "checking"
    REFUSED = "refused"
    TAINTING = "tainting"
    MOVING = "moving"
    MOVED = "moved"
    """The pods have moved; the taint stays until the node has recovered."""
    RECOVERED = "recovered"
    """The taint may be removed."""
    UNTAINTING = "untainting"
    UNTAINTED = "untainted"


class Request(msgspec.Struct, frozen=True, kw_only=True):
    """What a person asks for: to set the taint with ``effect``, or to remove it."""

    effect: str = NO_EXECUTE
    removes_taint: bool = False


class Check(msgspec.Struct, frozen=True):
    """One step of the procedure, and what was found."""

    name: str
    result: Literal["ok", "waiting", "failed"]
    detail: str


class Progress(msgspec.Struct, frozen=True):
    """The checks so far, the effects that are due, and ``notes`` on what happens next."""

    state: State
    checks: tuple[Check, ...]
    effects: tuple[AnyEffect, ...] = ()
    notes: tuple[str, ...] = ()


def assess(
    view: View, node: Node, request: Request, beat: power.Heartbeat, moment: Moment
) -> Progress:
    """Make all checks that are due now. ``beat``: what was seen of the node's Lease."""
    effects = {one.effect for one in taint_record.taints_of(node)}
    if request.removes_taint and not effects:
        gone = Check("taint-removed", "ok", "the node has no out-of-service taint")
        return Progress(State.UNTAINTED, (gone,))
    is_set = not effects.isdisjoint((NO_EXECUTE, request.effect))
    if is_set or (effects and (node.is_ready or request.removes_taint)):
        return _after_taint(view, node, request, beat, moment)
    return _before_taint(view, node, request, beat, moment)


def _before_taint(
    view: View, node: Node, request: Request, beat: power.Heartbeat, moment: Moment
) -> Progress:
    if node.is_ready:
        why = "the node is Ready; to empty a running node, use `unmoor drain`"
        return Progress(State.REFUSED, (Check("node-not-ready", "failed", why),))
    checks = [Check("node-not-ready", "ok", "the node is not Ready")]
    if beat.has_renewed:
        why = "the kubelet renews its Lease, so the machine is running"
        return Progress(State.REFUSED, (*checks, Check("kubelet-silent", "failed", why)))
    if moment.mono < beat.silent_at:
        why = f"its Lease was renewed less than {power.LEASE_DURATION_S:g} s ago"
        return Progress(State.CHECKING, (*checks, Check("kubelet-silent", "waiting", why)))
    checks.append(Check("kubelet-silent", "ok", "its Lease is not being renewed"))
    reading = power.read(view, node, beat.silent_at, moment)
    asking = tainting.ask(view, node, beat.silent_at, moment).effects
    if reading is None or asking:
        return Progress(State.CHECKING, tuple(checks), asking)
    if reading.state is not PowerState.OFF:
        why = f"{reading.detail}; tainting a machine that may be running can corrupt data"
        return Progress(State.REFUSED, (*checks, Check("powered-off", "failed", why)))
    checks.append(Check("powered-off", "ok", reading.detail))
    patch = tainting.add(view, node, reading, moment, by="rescue", effect=request.effect)
    taint = msgspec.structs.replace(taint_record.TAINT, effect=request.effect)
    spec = msgspec.structs.replace(node.spec, taints=(*node.spec.taints, taint))
    then = situation_of(view, msgspec.structs.replace(node, spec=spec), moment)
    return Progress(State.TAINTING, tuple(checks), (patch,), outlook(then))


def _after_taint(
    view: View, node: Node, request: Request, beat: power.Heartbeat, moment: Moment
) -> Progress:
    taints, found = taint_record.taints_of(node), situation_of(view, node, moment)
    checks = (Check("tainted", "ok", ", ".join(map(str, taints))), *_moved(view, node, found))
    asking: tuple[AnyEffect, ...] = ()
    if not node.is_ready and not found.is_clean and moment.mono >= beat.silent_at:
        asking = tainting.ask(view, node, beat.silent_at, moment).effects
        reading = power.read(view, node, beat.silent_at, moment)
        if reading is not None and reading.state is PowerState.ON and not reading.is_going:
            why = (
                f"{reading.detail} while the node is tainted, which can corrupt data: power it "
                f"off, or run `kubectl taint node {node.name} {taints[0].key}-`"
            )
            return Progress(State.REFUSED, (*checks, Check("powered-off", "failed", why)))
    if checks[-1].result != "ok":
        return Progress(State.MOVING, checks, asking, outlook(found))
    if not node.is_ready:
        why = "the node is not Ready, so the taint stays"
        if request.removes_taint:
            return Progress(State.REFUSED, (*checks, Check("node-recovered", "failed", why)))
        return Progress(
            State.MOVED, (*checks, Check("node-recovered", "waiting", why)), (), outlook(found)
        )
    checks += (Check("node-recovered", "ok", "the node is Ready"),)
    if not request.removes_taint:
        return Progress(State.RECOVERED, checks)
    return Progress(State.UNTAINTING, checks, (tainting.remove(node, taints, "recovered"),))


def _moved(view: View, node: Node, found: Situation) -> list[Check]:
    """The checks that the pods have moved, up to the first that does not hold."""
    record = taint_record.record_of(node)
    workloads = [
        view.find(Ref(kind=kind, name=name, namespace=namespace))
        for kind, namespace, name in (record.workloads if record else ())
        if kind in tainting.WORKLOAD_KINDS
    ]
    short = tuple(
        "/".join(one.key)
        for one in workloads
        if one is not None and one.status.ready_replicas < (one.spec.replicas or 0)
    )
    ready = "all replicas are ready" if record else "not checked: the taint was set by hand"
    checks = []
    for name, left, noun, done in (
        ("pods-gone", found.pods_left, "pod", "no pod is left to delete"),
        ("volumes-detached", found.volumes_left, "volume", "no volume is left to detach"),
        ("workloads-ready", short, "workload", ready),
    ):
        checks.append(
            Check(name, "waiting", named(left, noun)) if left else Check(name, "ok", done)
        )
        if left:
            break
    return checks
