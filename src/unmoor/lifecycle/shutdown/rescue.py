"""The ordered checks of ``unmoor rescue``, for a node that is powered off.

Before tainting: the node is NotReady, its Lease is stale and its instance is powered off. Before
untainting: the pods are gone, the volumes are detached and the kubelet is back. Neither the node
nor its workloads need be ready for that, since the taint itself may block them.

The state is derived from the cluster, so the command can be interrupted and rerun. No check can be
bypassed.
"""

from enum import StrEnum
from typing import Literal

import msgspec

from unmoor.lifecycle.shutdown import tainting
from unmoor.model.core.meta import Ref
from unmoor.model.core.node import Node
from unmoor.model.core.taint import NO_EXECUTE
from unmoor.model.fencing import PowerState
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.shutdown import out_of_service_taint, power_state
from unmoor.policy.shutdown.non_graceful import (
    LostNodeStatus,
    describe_next_steps,
    format_items,
    get_lost_node_status,
)
from unmoor.steps.effects import AnyEffect

_LEASE_RENEWING = "the kubelet renews its Lease, so the machine is running"
_LEASE_RECENT = f"its Lease was renewed less than {power_state.LEASE_DURATION_S:g} s ago"


class RescueState(StrEnum):
    """The state of the procedure."""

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


class RescueRequest(msgspec.Struct, frozen=True, kw_only=True):
    """Whether to set the taint with ``effect``, or to remove it."""

    effect: str = NO_EXECUTE
    removes_taint: bool = False


class RescueCheck(msgspec.Struct, frozen=True):
    """One check of the procedure, and its result."""

    name: str
    result: Literal["ok", "waiting", "failed"]
    detail: str


class RescueProgress(msgspec.Struct, frozen=True):
    """The checks so far, the effects that are due, and ``notes`` on what happens next."""

    state: RescueState
    checks: tuple[RescueCheck, ...]
    effects: tuple[AnyEffect, ...] = ()
    notes: tuple[str, ...] = ()


def assess(
    view: View,
    node: Node,
    request: RescueRequest,
    heartbeat: power_state.LeaseHeartbeat,
    moment: Moment,
) -> RescueProgress:
    """Run the checks that are due. ``heartbeat`` has the observed renewals of the node's Lease."""
    effects = {taint.effect for taint in out_of_service_taint.get_out_of_service_taints(node)}
    if request.removes_taint and not effects:
        check = RescueCheck("taint-removed", "ok", "the node has no out-of-service taint")
        return RescueProgress(RescueState.UNTAINTED, (check,))
    is_set = not effects.isdisjoint((NO_EXECUTE, request.effect))
    if is_set or (effects and (node.is_ready or request.removes_taint)):
        return _after_taint(view, node, request, heartbeat, moment)
    return _before_taint(view, node, request, heartbeat, moment)


def _before_taint(
    view: View,
    node: Node,
    request: RescueRequest,
    heartbeat: power_state.LeaseHeartbeat,
    moment: Moment,
) -> RescueProgress:
    if node.is_ready:
        why = (
            "the node is Ready; if it has just gone down, try again in a minute, when Kubernetes "
            "has noticed. To empty a running node, use `unmoor drain`"
        )
        return RescueProgress(RescueState.REFUSED, (RescueCheck("node-not-ready", "failed", why),))
    checks = [RescueCheck("node-not-ready", "ok", "the node is not Ready")]
    if heartbeat.has_renewed:
        return RescueProgress(
            RescueState.REFUSED, (*checks, RescueCheck("kubelet-silent", "failed", _LEASE_RENEWING))
        )
    if moment.mono < heartbeat.silent_at:
        return RescueProgress(
            RescueState.CHECKING, (*checks, RescueCheck("kubelet-silent", "waiting", _LEASE_RECENT))
        )
    checks.append(RescueCheck("kubelet-silent", "ok", "its Lease is not being renewed"))
    reading = power_state.read_power_state(view, node, heartbeat.silent_at, moment)
    queries = tainting.query_power_state(view, node, heartbeat.silent_at, moment).effects
    if reading is None or queries:
        return RescueProgress(RescueState.CHECKING, tuple(checks), queries)
    if reading.state is not PowerState.OFF:
        why = f"{reading.detail}; tainting a machine that may be running can corrupt data"
        return RescueProgress(
            RescueState.REFUSED, (*checks, RescueCheck("powered-off", "failed", why))
        )
    checks.append(RescueCheck("powered-off", "ok", reading.detail))
    patch = tainting.add(view, node, reading, moment, by="rescue", effect=request.effect)
    taint = msgspec.structs.replace(out_of_service_taint.TAINT, effect=request.effect)
    spec = msgspec.structs.replace(node.spec, taints=(*node.spec.taints, taint))
    lost = get_lost_node_status(view, msgspec.structs.replace(node, spec=spec), moment)
    return RescueProgress(RescueState.TAINTING, tuple(checks), (patch,), describe_next_steps(lost))


def _after_taint(
    view: View,
    node: Node,
    request: RescueRequest,
    heartbeat: power_state.LeaseHeartbeat,
    moment: Moment,
) -> RescueProgress:
    taints = out_of_service_taint.get_out_of_service_taints(node)
    lost = get_lost_node_status(view, node, moment)
    is_back = node.is_ready or heartbeat.is_renewing(moment)
    tainted = RescueCheck("tainted", "ok", ", ".join(map(str, taints)))
    checks = (tainted, *_check_pods_moved(view, node, lost, is_back=is_back))
    moving = RescueProgress(RescueState.MOVING, checks, (), describe_next_steps(lost))
    if not lost.is_clean:
        return moving if node.is_ready else _check_still_off(view, node, moving, heartbeat, moment)
    if is_back:
        detail = (
            "the node is Ready"
            if node.is_ready
            else f"{_LEASE_RENEWING}; the node is not Ready yet"
        )
        checks += (RescueCheck("node-recovered", "ok", detail),)
        if not request.removes_taint:
            return RescueProgress(RescueState.RECOVERED, checks)
        return RescueProgress(
            RescueState.UNTAINTING, checks, (tainting.remove(node, taints, "recovered"),)
        )
    if moment.mono < heartbeat.silent_at:
        return RescueProgress(
            RescueState.CHECKING, (*checks, RescueCheck("node-recovered", "waiting", _LEASE_RECENT))
        )
    if checks[-1].result != "ok":
        return moving
    detail = "the node is not Ready and its Lease is stale, so the taint stays"
    last = RescueCheck("node-recovered", "failed" if request.removes_taint else "waiting", detail)
    state = RescueState.REFUSED if request.removes_taint else RescueState.MOVED
    return RescueProgress(state, (*checks, last), (), moving.notes)


def _check_still_off(
    view: View,
    node: Node,
    moving: RescueProgress,
    heartbeat: power_state.LeaseHeartbeat,
    moment: Moment,
) -> RescueProgress:
    """Refuse to continue if the instance is running, without waiting for the Lease to go stale."""
    evidence = _LEASE_RENEWING
    if not heartbeat.is_renewing(moment):
        since = heartbeat.silent_at - power_state.LEASE_DURATION_S
        queries = tainting.query_power_state(view, node, since, moment).effects
        reading = power_state.read_power_state(view, node, since, moment)
        if reading is None:
            return RescueProgress(RescueState.CHECKING, moving.checks, queries)
        if not reading.is_running:
            return msgspec.structs.replace(moving, effects=queries)
        evidence = reading.detail
    detail = (
        f"{evidence} while the node is tainted, which can corrupt data: power it off, or run "
        f"`kubectl taint node {node.name} {out_of_service_taint.TAINT.key}-`"
    )
    return RescueProgress(
        RescueState.REFUSED, (*moving.checks, RescueCheck("powered-off", "failed", detail))
    )


def _check_pods_moved(
    view: View, node: Node, lost: LostNodeStatus, *, is_back: bool
) -> list[RescueCheck]:
    """Run the checks in order, up to the first that does not pass."""
    record = out_of_service_taint.read_taint_record(node)
    recorded = record.workloads if record else ()
    workloads = [
        view.get_by_ref(Ref(kind=kind, name=name, namespace=namespace))
        for kind, namespace, name in recorded
        if kind in tainting.WORKLOAD_KINDS
    ]
    unready = tuple(
        "/".join(workload.key)
        for workload in workloads
        if workload is not None and workload.status.ready_replicas < workload.spec.desired
    )
    detail = "all replicas are ready" if record else "not checked: the taint was set by hand"
    # The taint keeps pods off the recovered node, so waiting for a workload that needs this node
    # would never end.
    if unready and is_back:
        unready, detail = ((), f"skipped: {format_items(unready, 'workload')} may need this node")
    checks = []
    for name, remaining, noun, ok_detail in (
        ("pods-gone", lost.pods_left, "pod", "no pod is left to delete"),
        ("volumes-detached", lost.volumes_left, "volume", "no volume is left to detach"),
        ("workloads-ready", unready, "workload", detail),
    ):
        checks.append(
            RescueCheck(name, "waiting", format_items(remaining, noun))
            if remaining
            else RescueCheck(name, "ok", ok_detail)
        )
        if remaining:
            break
    return checks
