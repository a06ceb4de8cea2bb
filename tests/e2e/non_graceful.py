"""One non-graceful shutdown scenario, for our actors and for a real controller manager.

Each case has a StatefulSet of one pod with a volume, its node, a spare node, and a witness: a pod
whose finalizer keeps visible what was written to it before its deletion. Kubelets and attacher are
ours on both sides. The real run waits out the 6 minutes, so it is a process of its own with its own
control plane (``python -m tests.e2e.non_graceful DIRECTORY``), which ends when its input closes.
"""

from __future__ import annotations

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

from tests.controlplane import ControlPlane
from tests.sim.actors import storage
from tests.sim.actors.cluster import Cluster
from unmoor.kube import config
from unmoor.kube.client import KubeApi
from unmoor.lifecycle.effects import Publish
from unmoor.model import kinds, names
from unmoor.model.base import JSON, condition_of
from unmoor.model.crds import all_crds
from unmoor.model.snapshot import View
from unmoor.policy.shutdown.controller_manager import ControllerManagerOptions
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import DeleteOptions
from unmoor.sim import manifests, virtual
from unmoor.sim.actors.actor import Stage
from unmoor.sim.actors.attacher import Attacher
from unmoor.sim.actors.cast import controllers
from unmoor.sim.actors.kubelet import HollowKubelets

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
PATIENCE_S = 180
HOLD = ["example.com/hold"]


async def _set_up(stage: Stage, case: str) -> None:
    await storage.add_node(stage.api, case, case=case)
    await storage.add_volume(stage.api, case, f"data-{case}-0")
    keys = [names.UNREACHABLE, *([names.OUT_OF_SERVICE] if "tolerating" in case else [])]
    tolerations = [{"key": key, "operator": "Exists", "effect": "NoExecute"} for key in keys]
    pod = manifests.template(case, {}, nodeSelector={"case": case}, tolerations=tolerations)
    await stage.api.create(*manifests.stateful_set(case, "default", 1, pod))
    spec = manifests.pod_spec(nodeName=case, tolerations=tolerations)
    await stage.api.create(*manifests.pod(f"{case}-witness", "default", spec, finalizers=HOLD))


async def scenario(kubelets: HollowKubelets) -> AsyncIterator[tuple[str, float]]:
    """Act, and yield each checkpoint with the seconds that our actors get to reach it."""
    stage, api = kubelets.stage, kubelets.api

    async def delete(pod: str, grace_s: int | None = None) -> None:
        await api.delete(kinds.PODS.ref(pod, "default"), DeleteOptions(grace_s=grace_s))

    for case in CASES:
        await _set_up(stage, case)
    yield "running", 30
    for case in CASES:
        await storage.add_node(api, f"{case}-spare", case=case)
        await api.patch(kinds.NODES.ref(case), {"spec": {"unschedulable": True}})
    for case in DEAD:
        kubelets.crash(case, storage.FOREVER_S)
    began = stage.clock.now().mono
    await delete("timeout-0", 0)
    await api.delete(kinds.NODES.ref("orphan"), DeleteOptions())
    for case in DELETED:
        await delete(f"{case}-0")
        await delete(f"{case}-witness")
    nowhere = manifests.pod_spec(schedulerName="nobody")
    await api.create(*manifests.pod("unscheduled", "default", nowhere, finalizers=HOLD))
    await delete("unscheduled")
    yield "lost", 90
    for case, effect in TAINTED.items():
        await storage.set_taint(api, case, effect)
    yield "tainted", 60
    await stage.clock.sleep(max(began + STILL_ATTACHED_S - stage.clock.now().mono, 0))
    yield "before the timeout", 0
    yield "after the timeout", 120
    for case in DEAD:
        kubelets.crash(case, 0)
    yield "returned", 60
    for pod in stage.store.sorted(kinds.PODS):
        await api.patch(kinds.ref_of(pod), {"metadata": {"finalizers": None}})
    for number in range(THRESHOLD + 3):
        ref, body = manifests.pod(f"done-{number:02}", "default", nowhere)
        await api.create(ref, body)
        status = {"phase": "Failed", "reason": "Evicted" if number == 10 else "Error"}
        await api.patch(ref, {"status": status}, subresource="status")
    yield "over the threshold", 30


def objects(view: View) -> JSON:
    """What is compared of each pod, node and VolumeAttachment."""
    found: JSON = {}
    for pod in view.sorted(kinds.PODS):
        found[f"pod/{pod.name}"] = {
            "node": pod.node_name,
            "status": (pod.status.phase, pod.status.reason, pod.status.message),
            "grace": pod.metadata.deletion_grace_period_seconds,
            "target": condition_of(pod.status.conditions, "DisruptionTarget"),
        }
    for node in view.sorted(kinds.NODES):
        status = node.status
        found[f"node/{node.name}"] = (node.is_ready, status.volumes_in_use, status.volumes_attached)
    for one in view.sorted(kinds.ATTACHMENTS):
        found[one.name] = (one.spec, one.status, one.metadata.finalizers, one.is_deleting)
    return msgspec.json.decode(msgspec.json.encode(found), type=dict)


async def embedded() -> JSON:
    """Play it with our actors; return the objects at each checkpoint, events and metrics."""
    cluster, events, seen = Cluster(), list[Publish](), {}
    stage = cluster.stage
    stage.options = ControllerManagerOptions(terminated_pod_gc_threshold=THRESHOLD)
    stage.tell = events.append
    kubelets = HollowKubelets(stage, {})
    async with cluster.playing(kubelets, *controllers(stage, cluster.server.resources)):
        async for checkpoint, takes_s in scenario(kubelets):
            await cluster.wait(takes_s)
            seen[checkpoint] = objects(stage.store)
    said = [(one.regarding.name, one.reason, one.message) for one in events]
    return {"objects": seen, "events": said, "metrics": stage.metrics}


async def real(plane: ControlPlane, expected: JSON) -> JSON:
    """The same on a control plane, which gets ``PATIENCE_S`` to agree at each checkpoint."""
    clock, seen = SystemClock(), {}
    access = config.load(path=str(plane.kubeconfig))
    async with KubeApi(access, clock=clock, random=Random(0)) as api, asyncio.TaskGroup() as tasks:
        stage = Stage(api, clock, Random(0), at_once=16)
        kubelets = HollowKubelets(stage, {})
        cast = tasks.create_task(stage.run([kubelets, Attacher(stage)]))
        async for checkpoint, _ in scenario(kubelets):
            deadline = clock.now().after(PATIENCE_S)
            while objects(stage.store) != expected[checkpoint] and clock.now().mono < deadline:
                await clock.sleep(POLL_S)
            seen[checkpoint] = objects(stage.store)
            is_same = seen[checkpoint] == expected[checkpoint]
            sys.stderr.write(f"{clock.now().wall:%X} {checkpoint}: same={is_same}\n")
        cast.cancel()
    events = plane.get("events")["items"]
    said = [(one["involvedObject"]["name"], one["reason"], one.get("message")) for one in events]
    return {"objects": seen, "events": said, "metrics": await _metrics(plane)}


async def _metrics(plane: ControlPlane) -> dict[str, float]:
    url = f"https://127.0.0.1:{plane.ports['kube-controller-manager']}/metrics"
    trust = ssl.create_default_context(cafile=plane.ca_file)
    async with aiohttp.request("GET", url, ssl=trust, raise_for_status=True) as answer:
        lines = (await answer.text()).splitlines()
    series = [one.rsplit(" ", 1) for one in lines if one.startswith(("pod_gc", "attach_detach"))]
    return {name: float(value) for name, value in series if float(value)}


async def _until_input_closes(plane: ControlPlane, expected: JSON) -> JSON:
    asyncio.get_running_loop().add_reader(sys.stdin, os._exit, 1)  # The plane's keeper follows.
    return await real(plane, expected)


def main(directory: Path) -> None:
    """Write ``embedded.json`` and ``real.json``."""
    ours = virtual.run(embedded())
    (directory / "embedded.json").write_text(json.dumps(ours))
    flags = [
        f"--terminated-pod-gc-threshold={THRESHOLD}",
        "--authorization-always-allow-paths=/healthz,/metrics",
    ]
    with ControlPlane(directory=directory, extra_args={"kube-controller-manager": flags}) as plane:
        plane.create(*all_crds())
        plane.kubectl("wait", "--for=condition=Established", "crd", "--all")
        plane.wait_for_service_account()
        theirs = asyncio.run(_until_input_closes(plane, ours["objects"]))
    (directory / "real.json").write_text(json.dumps(theirs))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
