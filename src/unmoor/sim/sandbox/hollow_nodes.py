"""Runs hollow kubelets and simulated instances against any cluster, in real time.

Only nodes with a simulated Instance or the label ``sim.unmoor.dev/hollow=true`` are touched.
Scheduling, controllers and taints are left to the cluster's own control plane.
"""

from collections.abc import Callable
from datetime import datetime
from random import Random
from typing import Any

import msgspec

from unmoor.app.connect import check_served, connect
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.model.cluster import Instance
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import INSTANCES, NODES, PODS
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.reconcile.reconciler import new_or_old
from unmoor.sim.controller import ControllerContext
from unmoor.sim.controllers.csi_attacher import AttacherDelays, CsiAttacher
from unmoor.sim.node.instances import InstanceController, InstanceDelays
from unmoor.sim.node.kubelet import HollowKubelets, KubeletDelays

WORKERS = 16
"""With a single one, no pod would start while the Leases of many nodes are renewed in turn."""
UNSCALED_FIELDS = ("lease_every_s", "status_every_s", "forget_s")
"""Delays that ``--speed`` does not shorten. Leases, for example, are renewed at the usual
interval.
"""


class HollowNodeEvent(msgspec.Struct, frozen=True):
    """A state change of an instance, node or pod."""

    at: datetime
    subject: str
    state: str
    detail: str = ""


class HollowNodeOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Options of ``unmoor sim nodes``. Delays are divided by ``speed``."""

    kubeconfig: str = ""
    context: str = ""
    speed: float = 1.0
    seed: int = 0


async def run_hollow_nodes(
    options: HollowNodeOptions, on_event: Callable[[HollowNodeEvent], None]
) -> None:
    """Run until cancelled. ``on_event`` receives the initial state and every change."""
    clock = SystemClock()
    async with connect(options.kubeconfig, options.context, clock) as api:
        await check_served(api, (INSTANCES,))
        context = ControllerContext(api, clock, Random(options.seed), workers=WORKERS)
        types = {instance_type.name: instance_type for instance_type in ec2_types()}
        kubelets = HollowKubelets(context, types, scale_delays(KubeletDelays(), options.speed))
        kubelets.images.is_throttled = True
        machines = InstanceController(context, scale_delays(InstanceDelays(), options.speed))
        attacher = CsiAttacher(
            context, scale_delays(AttacherDelays(), options.speed), kubelets.is_running
        )

        def on_change(kind: str, old: Any | None, new: Any | None) -> None:
            for subject, state, detail in describe_change(kind, old, new, kubelets.is_running):
                on_event(HollowNodeEvent(clock.now().wall, subject, state, detail))

        context.store.subscribe(on_change)
        await context.run((machines, kubelets, attacher))


def scale_delays(delays: Any, speed: float) -> Any:
    """Return the delays divided by ``speed``."""
    scaled = {
        field: tuple(seconds / speed for seconds in value)
        for field, value in msgspec.structs.asdict(delays).items()
        if isinstance(value, tuple) and field not in UNSCALED_FIELDS
    }
    return msgspec.structs.replace(delays, **scaled)


def describe_change(
    kind: str, old: Any | None, new: Any | None, is_hollow: Callable[[str], bool]
) -> list[tuple[str, str, str]]:
    """Return (subject, state, detail) for a change to an instance, hollow node or its pod."""
    obj = new_or_old(old, new)
    match kind:
        case INSTANCES.kind:
            before, after = _instance_state(old), _instance_state(new)
        case NODES.kind if is_hollow(obj.name):
            before, after = _node_state(old), _node_state(new)
        case PODS.kind if is_hollow(obj.node_name):
            before, after = _pod_state(old), _pod_state(new)
        case _:
            return []
    if before == after:
        return []
    subject = "/".join(part for part in (kind.lower(), obj.namespace, obj.name) if part)
    return [(subject, after[0], after[1])]


def _instance_state(instance: Instance | None) -> tuple[str, str]:
    if instance is None:
        return "gone", ""
    spec = instance.spec
    detail = f"{spec.instance_type} {spec.zone} {spec.capacity_type}, for {spec.node_claim}"
    return instance.status.phase or "Pending", detail


def _node_state(node: Node | None) -> tuple[str, str]:
    if node is None:
        return "gone", ""
    state = "ready" if node.is_ready else "not ready"
    flags = ["cordoned"] if node.is_cordoned else []
    flags += ["terminating"] if node.is_deleting else []
    return state, ", ".join(flags)


def _pod_state(pod: Pod | None) -> tuple[str, str]:
    if pod is None:
        return "gone", ""
    state = pod.status.phase.lower() or "pending"
    return ("terminating" if pod.is_deleting else state), f"on {pod.node_name}"
