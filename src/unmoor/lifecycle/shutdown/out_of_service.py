"""Sets and removes the out-of-service taint.

With ``unmoor.outOfService``, a NotReady node is tainted once its Lease is stale and its instance is
confirmed to be powered off. Our taint is removed when:

* the node is Ready and its old pods and volumes are gone, or ``timing.volumeDetachTimeout`` has
passed;
* the kubelet is back while the node is NotReady, since the taint may keep CNI pods off;
* the instance is powered on again while old pods or volumes are left.

The taint is removed even if ``unmoor.outOfService`` is off or unmoor is paused. A taint set by a
user or another installation is never changed, but causes a warning while the node is Ready. If a
user removes the node agent's cordon, this controller removes the annotation that names the agent as
its owner, since the agent may be down.

All state is on the Node. kube-controller-manager deletes the pods and detaches the volumes. The
power state of a Ready node is never queried.
"""

import msgspec

from unmoor.lifecycle.shutdown import node_patches, tainting
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.taint import Taint
from unmoor.model.fencing import PowerState
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.shutdown import out_of_service_taint, power_state
from unmoor.policy.shutdown.non_graceful import (
    LostNodeStatus,
    describe_next_steps,
    get_lost_node_status,
)
from unmoor.steps import event_dedupe
from unmoor.steps.effects import Publish, patch_if_unchanged
from unmoor.steps.step import Step, join, report_step
from unmoor.steps.verdict import Method, Reason, Verdict

_REMOVAL_MESSAGES = {
    "recovered": "its kubelet is back, and its old pods and volumes are gone",
    "expired": (
        "it has been Ready for timing.volumeDetachTimeout, although old pods or volumes remain"
    ),
    "powered-on": "its machine is powered on again, and old pods or volumes remain",
}


class Memory(msgspec.Struct, frozen=True):
    """In-memory state of one node. ``ready_at`` is since when it has been seen Ready (monotonic).

    ``removal_reason`` is why the taint's removal was last attempted. It is published in an event
    once the taint is gone.
    """

    uid: str
    heartbeat: power_state.LeaseHeartbeat | None = None
    ready_at: float | None = None
    removal_reason: str = ""
    published: dict[Publish, float] = {}


def is_relevant(view: View, node: Node) -> bool:
    if (
        names.OUT_OF_SERVICE_RECORD in node.metadata.annotations
        or out_of_service_taint.get_out_of_service_taints(node)
    ):
        return True
    return node_patches.has_stale_cordon_annotation(node) or (
        view.settings.out_of_service and not node.is_ready
    )


def reconcile(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    node = view.node(key)
    if node is None:
        return Step()
    last = memory if memory is not None and memory.uid == node.uid else Memory(node.uid)
    if node.is_ready:
        ready_at = moment.mono if last.ready_at is None else last.ready_at
        state = Memory(node.uid, ready_at=ready_at)
    else:
        state = Memory(node.uid, power_state.update_heartbeat(view, node, last.heartbeat, moment))
    step = _decide(view, node, state, moment)
    if last.removal_reason and out_of_service_taint.get_managed_taint(view, node) is None:
        step = join(step, report_step(_removed_verdict(node, last.removal_reason)))
    effects, published = event_dedupe.deduplicate(view, step.effects, last.published, moment)
    updated = msgspec.structs.replace(step.memory or state, published=published)
    return msgspec.structs.replace(
        step, effects=effects, memory=updated if is_relevant(view, node) else None
    )


def _decide(view: View, node: Node, state: Memory, moment: Moment) -> Step[Memory]:
    is_managed = out_of_service_taint.is_taint_managed(view, node)
    if (
        is_managed
        and node_patches.has_stale_cordon_annotation(node)
        and not view.identity.is_observing
    ):
        # After its next boot the agent would mistake a user's later cordon for its own.
        body = {"metadata": {"annotations": {names.CORDONED: None}}}
        return Step(
            effects=(patch_if_unchanged(node, body, cause="the agent's cordon was removed"),)
        )
    if (own_taint := out_of_service_taint.get_managed_taint(view, node)) is not None:
        return _reconcile_own_taint(view, node, own_taint, state, moment)
    if out_of_service_taint.get_out_of_service_taints(node):
        return _report(view, node, get_lost_node_status(view, node, moment), moment)
    if state.heartbeat is None:
        is_left_over = is_managed and names.OUT_OF_SERVICE_RECORD in node.metadata.annotations
        return Step(effects=(tainting.remove(node, (), "recovered"),) if is_left_over else ())
    if not view.settings.out_of_service:
        return Step()
    if not is_managed:
        return _report_other_cluster(view, node)
    return _taint_if_powered_off(view, node, state.heartbeat.silent_at, moment)


def _report_other_cluster(view: View, node: Node) -> Step[Memory]:
    """Users annotate the nodes without a NodeClaim themselves, so another name may be a typo."""
    owner, cluster = node.metadata.annotations.get(names.MANAGED_BY), view.identity.cluster
    if owner is None or not cluster or view.node_claims_by_provider_id(node.provider_id):
        return Step()
    verdict = Verdict(
        subject=object_ref(node),
        method=Method.SHUTDOWN,
        reason=Reason.NOT_PROVEN_OFF,
        message=(
            f"node {node.name} is not Ready, but its power state is not read, because its "
            f'annotation {names.MANAGED_BY} is "{owner}"; set it to "{cluster}" to have it rescued'
        ),
        event="NotProvenOff",
        is_warning=True,
    )
    return report_step(verdict)


def _taint_if_powered_off(view: View, node: Node, silent_at: float, moment: Moment) -> Step[Memory]:
    if moment.mono < silent_at:
        return Step(
            wake_at=min(silent_at, moment.after(view.settings.timing.power_poll_interval_s))
        )
    poll = tainting.query_power_state(view, node, silent_at, moment)
    reading = power_state.read_power_state(view, node, silent_at, moment)
    if reading is None:
        return poll
    if reading.state is not PowerState.OFF:
        return poll if poll.effects else join(poll, report_step(_unproven_verdict(node, reading)))
    if blocker := out_of_service_taint.check_taint_blocked(view, node, moment):
        return join(poll, report_step(_blocked_verdict(node, reading, blocker)))
    # Do not wait for a newer power reading: with a long work queue another is always due, so the
    # node would never be tainted.
    return Step(effects=(tainting.add(view, node, reading, moment, by="controller"),))


def _reconcile_own_taint(
    view: View, node: Node, own_taint: Taint, state: Memory, moment: Moment
) -> Step[Memory]:
    lost = get_lost_node_status(view, node, moment)
    is_clean = lost.is_clean
    waiting = Step[Memory](wake_at=moment.after(view.settings.timing.power_poll_interval_s))
    heartbeat, reason = state.heartbeat, ""
    # The taint lets Kubernetes detach volumes by force, which is safe only while the machine is
    # off. A node has no tracked heartbeat while it is Ready: it then gets a limited time to finish
    # the cleanup. A machine that runs without being Ready gets no such time.
    if heartbeat is None:
        assert state.ready_at is not None
        is_expired = moment.mono >= state.ready_at + view.settings.timing.volume_detach_timeout_s
        reason = "recovered" if is_clean else "expired" if is_expired else ""
    elif heartbeat.is_renewing(moment):
        reason = "recovered" if is_clean else "powered-on"
    elif moment.mono >= heartbeat.silent_at and not is_clean:
        waiting = tainting.query_power_state(view, node, heartbeat.silent_at, moment)
        reading = power_state.read_power_state(view, node, heartbeat.silent_at, moment)
        reason = "powered-on" if reading is not None and reading.is_running else ""
    if not reason or view.identity.is_observing:
        return join(waiting, _report(view, node, lost, moment))
    removal = tainting.remove(node, (own_taint,), reason)
    return Step(effects=(removal,), memory=msgspec.structs.replace(state, removal_reason=reason))


def _report(view: View, node: Node, lost: LostNodeStatus, moment: Moment) -> Step[Memory]:
    """Report a tainted node. For our own taint, the message omits the pods that are left."""
    record = (
        out_of_service_taint.read_taint_record(node)
        if out_of_service_taint.get_controller_taint(node)
        else None
    )
    due = moment.after(view.settings.timing.event_dedupe_ttl_s)
    if node.is_ready:
        is_own = out_of_service_taint.get_managed_taint(view, node) is not None
        return report_step(_ready_but_tainted_verdict(node, is_own_taint=is_own), wake_at=due)
    cause = (
        record.proof if record else "; ".join(("a user set the taint", *describe_next_steps(lost)))
    )
    verdict = Verdict(
        subject=object_ref(node),
        method=Method.SHUTDOWN,
        reason=Reason.OUT_OF_SERVICE,
        message=f"node {node.name} is tainted out-of-service: {cause}",
        evidence={"pods_left": len(lost.pods_left), "volumes_left": len(lost.volumes_left)},
        event="OutOfService",
        is_blocking=False,
    )
    return report_step(verdict, wake_at=due)


def _ready_but_tainted_verdict(node: Node, *, is_own_taint: bool) -> Verdict:
    remedy = (
        "unmoor removes it when the old pods and volumes are gone"
        if is_own_taint
        else f"remove it with `unmoor rescue node/{node.name} --remove-taint`"
    )
    return Verdict(
        subject=object_ref(node),
        method=Method.SHUTDOWN,
        reason=Reason.READY_BUT_OUT_OF_SERVICE,
        message=(
            f"node {node.name} is Ready but has the taint {names.OUT_OF_SERVICE}, so its volumes "
            f"are detached without waiting for an unmount, which can corrupt data; {remedy}"
        ),
        event="ReadyButOutOfService",
        is_warning=True,
    )


def _unproven_verdict(node: Node, reading: power_state.PowerReading) -> Verdict:
    return Verdict(
        subject=object_ref(node),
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


def _blocked_verdict(node: Node, reading: power_state.PowerReading, blocker: str) -> Verdict:
    return Verdict(
        subject=object_ref(node),
        method=Method.SHUTDOWN,
        reason=Reason.OUT_OF_SERVICE_BLOCKED,
        message=(
            f"node {node.name} would be tainted out-of-service ({reading.detail}), but {blocker}"
        ),
        event="OutOfServiceHeld",
    )


def _removed_verdict(node: Node, reason: str) -> Verdict:
    cause = _REMOVAL_MESSAGES[reason]
    return Verdict(
        subject=object_ref(node),
        method=Method.SHUTDOWN,
        reason=Reason.BACK_IN_SERVICE,
        message=f"removed the out-of-service taint from node {node.name}: {cause}",
        evidence={"reason": reason},
        event="BackInService",
        is_warning=reason != "recovered",
        is_blocking=False,
    )
