"""The manual procedure for a node that is shut down, as checks in order (004:232-238, 264-267).

Before the taint: the node is not Ready, its kubelet is silent, its machine is powered off. Before
its removal: the pods are gone, the volumes detached, and the kubelet is back. Neither the node
nor its workloads need be ready for that: the taint itself may be what they wait for.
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

_RENEWS = "the kubelet renews its Lease, so the machine is running"
_RECENT = f"its Lease was renewed less than {power.LEASE_DURATION_S:g} s ago"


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
        why = (
            "the node is Ready; if it has just gone down, try again in a minute, when Kubernetes "
            "has noticed. To empty a running node, use `unmoor drain`"
        )
        return Progress(State.REFUSED, (Check("node-not-ready", "failed", why),))
    checks = [Check("node-not-ready", "ok", "the node is not Ready")]
    if beat.has_renewed:
        return Progress(State.REFUSED, (*checks, Check("kubelet-silent", "failed", _RENEWS)))
    if moment.mono < beat.silent_at:
        return Progress(State.CHECKING, (*checks, Check("kubelet-silent", "waiting", _RECENT)))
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
    is_back = node.is_ready or beat.is_renewing(moment)
    tainted = Check("tainted", "ok", ", ".join(map(str, taints)))
    checks = (tainted, *_moved(view, node, found, is_back=is_back))
    moving = Progress(State.MOVING, checks, (), outlook(found))
    if not found.is_clean:
        return moving if node.is_ready else _while_off(view, node, moving, beat, moment)
    if is_back:
        why = "the node is Ready" if node.is_ready else f"{_RENEWS}; the node is not Ready yet"
        checks += (Check("node-recovered", "ok", why),)
        if not request.removes_taint:
            return Progress(State.RECOVERED, checks)
        return Progress(State.UNTAINTING, checks, (tainting.remove(node, taints, "recovered"),))
    if moment.mono < beat.silent_at:
        return Progress(State.CHECKING, (*checks, Check("node-recovered", "waiting", _RECENT)))
    if checks[-1].result != "ok":
        return moving
    why = "the node is not Ready and its kubelet is silent, so the taint stays"
    last = Check("node-recovered", "failed" if request.removes_taint else "waiting", why)
    state = State.REFUSED if request.removes_taint else State.MOVED
    return Progress(state, (*checks, last), (), moving.notes)


def _while_off(
    view: View, node: Node, moving: Progress, beat: power.Heartbeat, moment: Moment
) -> Progress:
    """Go on unless the machine runs. Unlike "off", "on" counts before the kubelet is silent."""
    evidence = _RENEWS
    if not beat.is_renewing(moment):
        since = beat.silent_at - power.LEASE_DURATION_S
        asking = tainting.ask(view, node, since, moment).effects
        reading = power.read(view, node, since, moment)
        if reading is None:
            return Progress(State.CHECKING, moving.checks, asking)
        if not reading.is_running:
            return msgspec.structs.replace(moving, effects=asking)
        evidence = reading.detail
    why = (
        f"{evidence} while the node is tainted, which can corrupt data: power it off, or run "
        f"`kubectl taint node {node.name} {taint_record.TAINT.key}-`"
    )
    return Progress(State.REFUSED, (*moving.checks, Check("powered-off", "failed", why)))


def _moved(view: View, node: Node, found: Situation, *, is_back: bool) -> list[Check]:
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
        if one is not None and one.status.ready_replicas < one.spec.desired
    )
    ready = "all replicas are ready" if record else "not checked: the taint was set by hand"
    if short and is_back:
        short, ready = (), f"not waited for: {named(short, 'workload')} may need this node"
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
