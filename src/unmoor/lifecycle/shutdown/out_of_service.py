"""When does the controller set and remove the out-of-service taint? (004:218-238, ADR 0025)

| the node | what is done |
|---|---|
| not Ready, silent, proven to be powered off | tainted, if ``unmoor.outOfService`` is on |
| has our taint, is Ready and clean (or Ready for ``cadence.detachLimit``) | taint removed |
| has our taint, is not Ready, and its kubelet is back | taint removed: it may keep CNI pods off |
| has our taint, is not clean, and its machine is on again | taint removed: the proof has lapsed |
| has a person's or another installation's taint | never changed; a warning while it is Ready |
| is uncordoned, but its agent claims a cordon | claim removed: the agent may be off (R27) |

Removal does not depend on the setting or on a pause. All state is on the Node.

Must not: delete a pod or detach a volume (kube-controller-manager does), or ask anybody about a
node that is Ready.
"""

from __future__ import annotations

import msgspec

from unmoor.lifecycle import telling
from unmoor.lifecycle.effects import Publish, patch_as_seen
from unmoor.lifecycle.shutdown import marks, tainting
from unmoor.lifecycle.step import Step, join, spoken
from unmoor.model import names
from unmoor.model.fencing import PowerState
from unmoor.model.kinds import ref_of
from unmoor.model.moment import Moment
from unmoor.model.node import Node
from unmoor.model.snapshot import View
from unmoor.model.taint import Taint
from unmoor.policy.shutdown import power, taint_record
from unmoor.policy.shutdown.situation import Situation, outlook, situation_of
from unmoor.policy.verdict import Method, Reason, Verdict

_REMOVED = {
    "recovered": "its kubelet is back, and its old pods and volumes are gone",
    "expired": "it has been Ready for cadence.detachLimit, though old pods or volumes are left",
    "powered-on": "its machine is powered on again, and old pods or volumes are left",
}


class Memory(msgspec.Struct, frozen=True):
    """Droppable. ``ready_at``: since when we see it Ready (monotonic).

    ``removing``: why we last tried to remove our taint; it is told once the view shows it gone.
    """

    uid: str
    heartbeat: power.Heartbeat | None = None
    ready_at: float | None = None
    removing: str = ""
    told: dict[Publish, float] = {}


def concerns(view: View, node: Node) -> bool:
    """True when there may be something to do or to say about this node."""
    if names.OUT_OF_SERVICE_RECORD in node.metadata.annotations or taint_record.taints_of(node):
        return True
    return marks.is_cordon_lifted(node) or (view.settings.out_of_service and not node.is_ready)


def advance(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    """Take one step for the node called ``key``."""
    node = view.node(key)
    if node is None:
        return Step()
    before = memory if memory is not None and memory.uid == node.uid else Memory(node.uid)
    if node.is_ready:
        ready_at = moment.mono if before.ready_at is None else before.ready_at
        known = Memory(node.uid, ready_at=ready_at)
    else:
        known = Memory(node.uid, power.heartbeat(view, node, before.heartbeat, moment))
    step = _decide(view, node, known, moment)
    if before.removing and taint_record.ours(view, node) is None:
        step = join(step, spoken(_removed(node, before.removing)))
    effects, told = telling.once(view, step.effects, before.told, moment)
    kept = msgspec.structs.replace(step.memory or known, told=told)
    return msgspec.structs.replace(
        step, effects=effects, memory=kept if concerns(view, node) else None
    )


def _decide(view: View, node: Node, known: Memory, moment: Moment) -> Step[Memory]:
    is_managed = taint_record.is_managed(view, node)
    if is_managed and marks.is_cordon_lifted(node) and not view.identity.is_observing:
        # At its next boot the agent would take a person's later cordon for its own.
        body = {"metadata": {"annotations": {names.CORDONED: None}}}
        return Step(effects=(patch_as_seen(node, body, why="the agent's cordon was lifted"),))
    if (ours := taint_record.ours(view, node)) is not None:
        return _with_our_taint(view, node, ours, known, moment)
    if taint_record.taints_of(node):
        return _report(view, node, situation_of(view, node, moment), moment)
    if known.heartbeat is None:
        is_left_over = is_managed and names.OUT_OF_SERVICE_RECORD in node.metadata.annotations
        return Step(effects=(tainting.remove(node, (), "recovered"),) if is_left_over else ())
    if view.settings.out_of_service and is_managed:
        return _prove(view, node, known.heartbeat.silent_at, moment)
    return Step()


def _prove(view: View, node: Node, silent_at: float, moment: Moment) -> Step[Memory]:
    if moment.mono < silent_at:
        return Step(wake_at=min(silent_at, moment.after(view.settings.cadence.power_poll_s)))
    asking = tainting.ask(view, node, silent_at, moment)
    reading = power.read(view, node, silent_at, moment)
    if reading is None:
        return asking
    if reading.state is not PowerState.OFF:
        return asking if asking.effects else join(asking, spoken(_unproven(node, reading)))
    if held := taint_record.why_held(view, node, moment):
        return join(asking, spoken(_held(node, reading, held)))
    # Also when the next question is due: behind a long queue, it would be due every time.
    return Step(effects=(tainting.add(view, node, reading, moment, by="controller"),))


def _with_our_taint(
    view: View, node: Node, ours: Taint, known: Memory, moment: Moment
) -> Step[Memory]:
    found = situation_of(view, node, moment)
    is_clean = found.is_clean
    waiting = Step[Memory](wake_at=moment.after(view.settings.cadence.power_poll_s))
    beat, reason = known.heartbeat, ""
    if beat is None:
        assert known.ready_at is not None
        is_expired = moment.mono >= known.ready_at + view.settings.cadence.detach_limit_s
        reason = "recovered" if is_clean else "expired" if is_expired else ""
    elif beat.is_renewing(moment):
        reason = "recovered" if is_clean else "powered-on"
    elif moment.mono >= beat.silent_at and not is_clean:
        waiting = tainting.ask(view, node, beat.silent_at, moment)
        reading = power.read(view, node, beat.silent_at, moment)
        reason = "powered-on" if reading is not None and reading.is_running else ""
    if not reason or view.identity.is_observing:
        return join(waiting, _report(view, node, found, moment))
    removal = tainting.remove(node, (ours,), reason)
    return Step(effects=(removal,), memory=msgspec.structs.replace(known, removing=reason))


def _report(view: View, node: Node, found: Situation, moment: Moment) -> Step[Memory]:
    """Say where a tainted node stands. Of our own taint, the event does not count pods down."""
    record = taint_record.record_of(node) if taint_record.automatic(node) else None
    again_at = moment.after(view.settings.cadence.event_dedupe_s)
    if node.is_ready:
        is_ours = taint_record.ours(view, node) is not None
        return spoken(_ready_but_tainted(node, is_ours=is_ours), wake_at=again_at)
    why = record.proof if record else "; ".join(("a person set the taint", *outlook(found)))
    verdict = Verdict(
        subject=ref_of(node),
        method=Method.SHUTDOWN,
        reason=Reason.OUT_OF_SERVICE,
        message=f"node {node.name} is tainted out-of-service: {why}",
        evidence={"pods_left": len(found.pods_left), "volumes_left": len(found.volumes_left)},
        event="OutOfService",
        is_refusal=False,
    )
    return spoken(verdict, wake_at=again_at)


def _ready_but_tainted(node: Node, *, is_ours: bool) -> Verdict:
    remedy = (
        "unmoor removes it when the old pods and volumes are gone"
        if is_ours
        else f"remove it with `unmoor rescue node/{node.name} --remove-taint`"
    )
    return Verdict(
        subject=ref_of(node),
        method=Method.SHUTDOWN,
        reason=Reason.READY_BUT_OUT_OF_SERVICE,
        message=(
            f"node {node.name} is Ready but has the taint {names.OUT_OF_SERVICE}, so its volumes "
            f"are detached without waiting for an unmount, which can corrupt data; {remedy}"
        ),
        event="ReadyButOutOfService",
        is_warning=True,
    )


def _unproven(node: Node, reading: power.Reading) -> Verdict:
    return Verdict(
        subject=ref_of(node),
        method=Method.SHUTDOWN,
        reason=Reason.NOT_PROVEN_OFF,
        message=(
            f"node {node.name} is not Ready, but is not tainted out-of-service until its machine "
            f"is proven to be powered off: {reading.detail}"
        ),
        evidence={"power": reading.state, "provider_id": node.provider_id},
        event="NotProvenOff",
        is_warning=True,
    )


def _held(node: Node, reading: power.Reading, held: str) -> Verdict:
    return Verdict(
        subject=ref_of(node),
        method=Method.SHUTDOWN,
        reason=Reason.OUT_OF_SERVICE_HELD,
        message=f"node {node.name} would be tainted out-of-service ({reading.detail}), but {held}",
        event="OutOfServiceHeld",
    )


def _removed(node: Node, reason: str) -> Verdict:
    why = _REMOVED[reason]
    return Verdict(
        subject=ref_of(node),
        method=Method.SHUTDOWN,
        reason=Reason.BACK_IN_SERVICE,
        message=f"the out-of-service taint of node {node.name} is removed: {why}",
        evidence={"reason": reason},
        event="BackInService",
        is_warning=reason != "recovered",
        is_refusal=False,
    )
