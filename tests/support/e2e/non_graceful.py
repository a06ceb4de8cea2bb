"""One non-graceful shutdown scenario, for the simulated and the real controller manager.

Each case has a one-pod StatefulSet with a volume, its node, a spare node, and a "witness" pod whose
finalizer preserves the status written before its deletion. Both sides use the simulated kubelets
and attacher. The real run waits out the 6-minute detach timeout, so it runs as its own process with
its own control plane, and exits when its stdin closes.
"""

import asyncio
import json
import os
import ssl
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from random import Random

import aiohttp
import msgspec

from tests.support.controlplane import ControlPlane
from tests.support.sim import storage
from tests.support.sim.cluster import Cluster
from unmoor.kube.client import KubeApi
from unmoor.kube.config import loader as config_loader
from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON, find_condition
from unmoor.model.crds.definitions import all_crds
from unmoor.model.state.snapshot import View
from unmoor.policy.shutdown.controller_manager import ControllerManagerOptions
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import DeleteOptions
from unmoor.sim import fixtures, virtual_time
from unmoor.sim.components import control_plane_controllers
from unmoor.sim.controller import ControllerContext
from unmoor.sim.controllers.csi_attacher import CsiAttacher
from unmoor.sim.node.kubelet import HollowKubelets
from unmoor.steps.effects import Publish

TAINTED = {
    "no-execute": "NoExecute",
    "no-schedule": "NoSchedule",
    "no-schedule-deleted": "NoSchedule",
    "tolerating": "NoExecute",
    "tolerating-deleted": "NoExecute",
}
DEAD = (*TAINTED, "stuck", "timeout", "orphan")
CASES = (*DEAD, "healthy")
DELETED = ("no-schedule-deleted", "tolerating-deleted", "stuck", "healthy")
POLL_S = 1.0
THRESHOLD = 20
STILL_ATTACHED_S = 330.0
CHECKPOINT_TIMEOUT_S = 180
FINALIZERS = ["example.com/hold"]


async def _set_up(context: ControllerContext, case: str) -> None:
    await storage.add_node(context.api, case, case=case)
    await storage.add_volume(context.api, case, f"data-{case}-0")
    keys = [names.UNREACHABLE, *([names.OUT_OF_SERVICE] if "tolerating" in case else [])]
    tolerations = [{"key": key, "operator": "Exists", "effect": "NoExecute"} for key in keys]
    pod = fixtures.pod_template(case, {}, nodeSelector={"case": case}, tolerations=tolerations)
    await context.api.create(*fixtures.stateful_set(case, "default", 1, pod))
    spec = fixtures.pod_spec(nodeName=case, tolerations=tolerations)
    await context.api.create(
        *fixtures.bare_pod(f"{case}-witness", "default", spec, finalizers=FINALIZERS)
    )


async def scenario(kubelets: HollowKubelets) -> AsyncIterator[tuple[str, float]]:
    """Run the steps; yield each checkpoint and the seconds that the simulation needs for it."""
    context, api = kubelets.ctx, kubelets.api

    async def delete(pod: str, grace_s: int | None = None) -> None:
        await api.delete(kinds.PODS.ref(pod, "default"), DeleteOptions(grace_s=grace_s))

    for case in CASES:
        await _set_up(context, case)
    yield "running", 30
    for case in CASES:
        await storage.add_node(api, f"{case}-spare", case=case)
        await api.patch(kinds.NODES.ref(case), {"spec": {"unschedulable": True}})
    for case in DEAD:
        kubelets.crash(case, storage.FOREVER_S)
    started_s = context.clock.now().mono
    await delete("timeout-0", 0)
    await api.delete(kinds.NODES.ref("orphan"), DeleteOptions())
    for case in DELETED:
        await delete(f"{case}-0")
        await delete(f"{case}-witness")
    unscheduled_spec = fixtures.pod_spec(schedulerName="nonexistent")
    await api.create(
        *fixtures.bare_pod("unscheduled", "default", unscheduled_spec, finalizers=FINALIZERS)
    )
    await delete("unscheduled")
    yield "lost", 90
    for case, effect in TAINTED.items():
        await storage.set_taint(api, case, effect)
    yield "tainted", 60
    await context.clock.sleep(max(started_s + STILL_ATTACHED_S - context.clock.now().mono, 0))
    yield "before the timeout", 0
    yield "after the timeout", 120
    for case in DEAD:
        kubelets.crash(case, 0)
    yield "returned", 60
    for pod in context.store.sorted(kinds.PODS):
        await api.patch(kinds.object_ref(pod), {"metadata": {"finalizers": None}})
    for number in range(THRESHOLD + 3):
        ref, body = fixtures.bare_pod(f"done-{number:02}", "default", unscheduled_spec)
        await api.create(ref, body)
        status = {"phase": "Failed", "reason": "Evicted" if number == 10 else "Error"}
        await api.patch(ref, {"status": status}, subresource="status")
    yield "over the threshold", 30


def summarize_objects(view: View) -> JSON:
    """Return the compared fields of each pod, node and VolumeAttachment."""
    summary: JSON = {}
    for pod in view.sorted(kinds.PODS):
        target = find_condition(pod.status.conditions, "DisruptionTarget")
        summary[f"pod/{pod.name}"] = {
            "node": pod.node_name,
            "status": (pod.status.phase, pod.status.reason, pod.status.message),
            "grace": pod.metadata.deletion_grace_period_seconds,
            "target": target and (target.status, target.reason, target.message),
        }
    for node in view.sorted(kinds.NODES):
        status = node.status
        summary[f"node/{node.name}"] = (
            node.is_ready,
            status.volumes_in_use,
            status.volumes_attached,
        )
    for attachment in view.sorted(kinds.ATTACHMENTS):
        summary[attachment.name] = (
            attachment.spec,
            attachment.status,
            attachment.metadata.finalizers,
            attachment.is_deleting,
        )
    return msgspec.json.decode(msgspec.json.encode(summary), type=dict)


async def run_embedded() -> JSON:
    """Run in the simulator; return the objects at each checkpoint, events and metrics."""
    cluster, events, seen = Cluster(), list[Publish](), {}
    context = cluster.ctx
    context.options = ControllerManagerOptions(terminated_pod_gc_threshold=THRESHOLD)
    context.record_event = events.append
    kubelets = HollowKubelets(context, {})
    async with cluster.run_controllers(
        kubelets, *control_plane_controllers(context, cluster.server.resources)
    ):
        async for checkpoint, duration_s in scenario(kubelets):
            await cluster.wait(duration_s)
            seen[checkpoint] = summarize_objects(context.store)
    event_rows = [(event.regarding.name, event.reason, event.message) for event in events]
    return {"objects": seen, "events": event_rows, "metrics": context.metrics}


async def run_real(plane: ControlPlane, expected: JSON) -> JSON:
    """Run on a real control plane, waiting at each checkpoint for the expected objects."""
    clock, seen = SystemClock(), {}
    rest_config = config_loader.load(path=str(plane.kubeconfig))
    async with (
        KubeApi(rest_config, clock=clock, random=Random(0)) as api,
        asyncio.TaskGroup() as tasks,
    ):
        context = ControllerContext(api, clock, Random(0), workers=16)
        kubelets = HollowKubelets(context, {})
        components_task = tasks.create_task(context.run([kubelets, CsiAttacher(context)]))
        async for checkpoint, _ in scenario(kubelets):
            deadline = clock.now().after(CHECKPOINT_TIMEOUT_S)
            while (
                summarize_objects(context.store) != expected[checkpoint]
                and clock.now().mono < deadline
            ):
                await clock.sleep(POLL_S)
            seen[checkpoint] = summarize_objects(context.store)
            is_same = seen[checkpoint] == expected[checkpoint]
            sys.stderr.write(f"{clock.now().wall:%X} {checkpoint}: same={is_same}\n")
        components_task.cancel()
    events = plane.get("events")["items"]
    event_rows = [
        (event["involvedObject"]["name"], event["reason"], event.get("message")) for event in events
    ]
    return {"objects": seen, "events": event_rows, "metrics": await _metrics(plane)}


async def _metrics(plane: ControlPlane) -> dict[str, float]:
    url = f"https://127.0.0.1:{plane.ports['kube-controller-manager']}/metrics"
    trust = ssl.create_default_context(cafile=plane.ca_file)
    async with aiohttp.request("GET", url, ssl=trust, raise_for_status=True) as response:
        lines = (await response.text()).splitlines()
    series = [line.rsplit(" ", 1) for line in lines if line.startswith(("pod_gc", "attach_detach"))]
    return {name: float(value) for name, value in series if float(value)}


async def _until_input_closes(plane: ControlPlane, expected: JSON) -> JSON:
    # The control plane's supervisor then stops it.
    asyncio.get_running_loop().add_reader(sys.stdin, os._exit, 1)
    return await run_real(plane, expected)


def main(directory: Path) -> None:
    """Write ``embedded.json`` and ``real.json``."""
    embedded_result = virtual_time.run(run_embedded())
    (directory / "embedded.json").write_text(json.dumps(embedded_result))
    flags = [
        f"--terminated-pod-gc-threshold={THRESHOLD}",
        "--authorization-always-allow-paths=/healthz,/metrics",
    ]
    with ControlPlane(directory=directory, extra_args={"kube-controller-manager": flags}) as plane:
        plane.create(*all_crds())
        plane.wait_for_crds()
        plane.wait_for_service_account()
        real_result = asyncio.run(_until_input_closes(plane, embedded_result["objects"]))
    (directory / "real.json").write_text(json.dumps(real_result))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
