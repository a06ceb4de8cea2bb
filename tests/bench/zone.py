"""A zone is lost: how soon are its nodes tainted, and its pods and volumes freed?

python -m tests.bench.zone --nodes 100 [--http]
"""

from __future__ import annotations

import argparse
import asyncio
import base64
import copy
import json
import sys
import tempfile
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from random import Random
from typing import Any, TypeVar

from tests.bench.face import UNHURRIED
from tests.bench.measuring import Benchmark, Figure, Size, client, server
from tests.scenarios import objects
from unmoor.cloud.simulated import SimulatedCloud
from unmoor.kube import config
from unmoor.kube.client import ClientSettings, KubeApi
from unmoor.model import kinds, names
from unmoor.model.base import JSON
from unmoor.model.moment import rfc3339
from unmoor.model.settings import NAMESPACE
from unmoor.policy.shutdown.taint_record import taints_of
from unmoor.runtime.around import ApiAround, Call
from unmoor.runtime.bucket import TokenBucket
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.controller import Options
from unmoor.runtime.ports import Api, Clock
from unmoor.sim import manifests, virtual
from unmoor.sim.actors.actor import Stage
from unmoor.sim.actors.attach_detach import AttachDetach
from unmoor.sim.actors.attacher import Attacher
from unmoor.sim.actors.nodelife import NodeLife
from unmoor.sim.actors.pod_gc import PodGC
from unmoor.sim.world import Process, World

T = TypeVar("T")
PODS_ON_A_NODE = 10
AT_ONCE = 16
POLL_S = 0.25
PATIENCE_S = 600.0


class Limited(ApiAround):
    """A client at the default request rate."""

    def __init__(self, api: Api, clock: Clock) -> None:
        super().__init__(api)
        self._clock = clock
        self._bucket = TokenBucket(ClientSettings().rate_per_s, ClientSettings().burst)
        self.requests = 0

    async def _through(self, _call: Call, ask: Callable[[], Awaitable[T]]) -> T:
        self.requests += 1
        await self._clock.sleep(self._bucket.reserve(self._clock.now().mono))
        return await ask()


class Zone:
    """The nodes, and the controllers of Kubernetes that act on them."""

    def __init__(self, api: Api, clock: Clock, nodes: int) -> None:
        self.api, self.clock = api, clock
        self.names = [f"node-{number}" for number in range(nodes)]
        self.stage = Stage(api, clock, Random(0), at_once=AT_ONCE)
        self.clients: list[Limited] = []
        self.lost_at: dict[str, float] = {}
        self.tainted_at: dict[str, float] = {}

    async def measure(self, start_unmoor: Callable[[], Awaitable[None]]) -> dict[str, float]:
        """Build it, lose it, and wait until no pod and no attachment is left."""
        await self.api.create(*objects.namespace(NAMESPACE))
        await self.api.create(*objects.settings(NAMESPACE, unmoor__outOfService="true"))
        await self._each(self._build)
        await start_unmoor()
        store = self.stage.store
        store.subscribe(self._note)
        actors = (
            NodeLife(self._own(), grace_s=1e6),
            PodGC(self._own()),
            AttachDetach(self._own()),
            Attacher(self._own()),
        )
        async with asyncio.TaskGroup() as tasks:
            playing = tasks.create_task(self.stage.run(actors))
            await self._until(
                lambda: all(
                    (n := store.node(one)) and n.status.volumes_attached for one in self.names
                )
            )
            began_at, before = self.clock.now().mono, sum(one.requests for one in self.clients)
            await self._each(self._lose)
            await self._until(
                lambda: not store.all(kinds.PODS) and not store.all(kinds.ATTACHMENTS)
            )
            playing.cancel()
        return {
            "taint_s": max(self.tainted_at[one] - self.lost_at[one] for one in self.names),
            "all_tainted_s": max(self.tainted_at.values()) - began_at,
            "freed_s": self.clock.now().mono - began_at,
            "requests": sum(one.requests for one in self.clients) - before,
        }

    def _own(self) -> Stage:
        """As in kube-controller-manager: one cache for all controllers, and a client for each."""
        stage = copy.copy(self.stage)
        stage.api = limited = Limited(self.api, self.clock)
        self.clients.append(limited)
        return stage

    def _note(self, kind: str, _old: Any, new: Any) -> None:
        if kind == kinds.NODES.kind and new is not None and taints_of(new):
            self.tainted_at.setdefault(new.name, self.clock.now().mono)

    async def _until(self, holds: Callable[[], bool]) -> None:
        async with asyncio.timeout(PATIENCE_S):
            while not holds():
                await self.clock.sleep(POLL_S)

    async def _each(self, act: Callable[[str], Awaitable[None]]) -> None:
        for first in range(0, len(self.names), AT_ONCE):
            await asyncio.gather(*map(act, self.names[first : first + AT_ONCE]))

    async def _create(self, manifest: manifests.Manifest, status: JSON) -> None:
        await self.api.create(*manifest)
        await self.api.patch(manifest[0], {"status": status}, subresource="status")

    async def _build(self, name: str) -> None:
        stopped = manifests.make(kinds.INSTANCES, name, {"zone": "z", "poweredOff": True})
        await self._create(stopped, {"phase": "Stopped"})
        marks = {names.MANAGED_BY: objects.CLUSTER, names.CONTROLLER_MANAGED_ATTACH: "true"}
        node = manifests.make(
            kinds.NODES, name, {"providerID": f"sim:///z/{name}"}, annotations=marks
        )
        in_use = [f"kubernetes.io/csi/{objects.DRIVER}^{name}"]
        await self._create(
            node, {"conditions": [{"type": "Ready", "status": "True"}], "volumesInUse": in_use}
        )
        volume, claim, _ = objects.claimed_volume(name, namespace="default", node=name)
        claim[1]["metadata"]["annotations"] = {names.BIND_COMPLETED: "yes"}
        await self.api.create(*volume)
        await self._create(claim, {"phase": "Bound"})
        data = {"name": "data", "persistentVolumeClaim": {"claimName": name}}
        waits = [
            {
                "key": names.UNREACHABLE,
                "operator": "Exists",
                "effect": "NoExecute",
                "tolerationSeconds": 300,
            }
        ]
        for number in range(PODS_ON_A_NODE):
            spec = manifests.pod_spec(
                nodeName=name, tolerations=waits, volumes=[] if number else [data]
            )
            running = {"name": spec["containers"][0]["name"], "state": {"running": {}}}
            pod = manifests.make(kinds.PODS, f"{name}-{number}", spec, "default")
            await self._create(pod, {"phase": "Running", "containerStatuses": [running]})

    async def _lose(self, name: str) -> None:
        now = self.clock.now()
        self.lost_at[name] = now.mono
        unknown = {"type": "Ready", "status": "Unknown", "lastTransitionTime": rfc3339(now.wall)}
        body = {"status": {"conditions": [unknown]}}
        await self.api.patch(kinds.NODES.ref(name), body, subresource="status")


async def simulated(nodes: int) -> dict[str, float]:
    """In virtual time, where only the request rates and the controllers' periods take any."""
    world = World(0, cloud=SimulatedCloud, types={})
    api = Limited(world.api, world.clock)
    unmoor = Process(world, Options(), api=api, cloud=SimulatedCloud(api))
    try:
        return await Zone(world.api, world.clock, nodes).measure(unmoor.start)
    finally:
        await unmoor.stop()


async def over_http(nodes: int, kubeconfig: str) -> dict[str, float]:
    """With ``unmoor run`` as a process of its own."""
    started: list[tuple[asyncio.subprocess.Process, asyncio.Task[bytes]]] = []

    async def start() -> None:
        process = await asyncio.create_subprocess_exec(
            Path(sys.executable).with_name("unmoor"),
            *("run", "--kubeconfig", kubeconfig, "--cloud", "simulated"),
            *("--metrics-port", "0", "--health-port", "0"),
            stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.PIPE,
        )
        assert process.stderr is not None
        await process.stderr.readuntil(b'"acting"')
        started.append((process, asyncio.create_task(process.stderr.read())))

    clock, access = SystemClock(), config.load(path=kubeconfig)
    async with KubeApi(access, clock=clock, random=Random(0), settings=UNHURRIED) as api:
        try:
            return await Zone(api, clock, nodes).measure(start)
        finally:
            for process, log in started:
                process.terminate()
                await asyncio.gather(process.wait(), log)


def _kubeconfig(where: JSON) -> JSON:
    authority = base64.b64encode(where["authority"].encode()).decode()
    cluster = {"server": where["url"], "certificate-authority-data": authority}
    return {
        "current-context": "zone",
        "contexts": [{"name": "zone", "context": {"cluster": "zone", "user": "zone"}}],
        "clusters": [{"name": "zone", "cluster": cluster}],
        "users": [{"name": "zone", "user": {"token": where["token"]}}],
    }


def run(size: Size) -> dict[str, Any]:
    """A fifth of the cluster, both ways."""
    given = ("tests.bench.zone", "--nodes", str(size.nodes // 5))
    return {"simulated": client(*given), "over HTTP": client(*given, "--http", limit_s=900)}


def read(raw: dict[str, Any]) -> Iterator[Figure]:
    """Times count from when proof can be had."""
    for how, one in raw.items():
        yield Figure(f"{how}: from proof to taint, slowest node", one["taint_s"], "s", goal=10.0)
        yield Figure(f"{how}: until all nodes are tainted", one["all_tainted_s"], "s")
        yield Figure(
            f"{how}: until all pods and volumes are freed", one["freed_s"], "s", goal=180.0
        )
        yield Figure(f"{how}: requests of Kubernetes' controllers", one["requests"], "")


BENCHMARK = Benchmark(
    "zone",
    "A zone is lost",
    "1,000 nodes, each with 10 pods and one volume, turn Ready=Unknown at once, and their machines "
    "are stopped. Times count from then, so they include asking the cloud. unmoor and each of "
    "Kubernetes' four controllers have a client at the default rate (200/s, burst 300); the "
    "simulated cloud shares unmoor's. The nodes have no Machines, and nobody replaces the pods. "
    "Over HTTP, marking all nodes Unknown takes seconds itself, which spreads unmoor's work.",
    run,
    read,
)


def main() -> None:
    """Print the figures as JSON."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--nodes", type=int, required=True)
    parser.add_argument("--http", action="store_true")
    given = parser.parse_args()
    if not given.http:
        print(json.dumps(virtual.run(simulated(given.nodes))))
        return
    with server("tests.bench.embedded") as (line, _), tempfile.NamedTemporaryFile("w") as file:
        json.dump(_kubeconfig(json.loads(line)), file)
        file.flush()
        print(json.dumps(asyncio.run(over_http(given.nodes, file.name))))


if __name__ == "__main__":
    main()
