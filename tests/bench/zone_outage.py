"""Measures how soon a lost zone's nodes are tainted and their pods and volumes released.

python -m tests.bench.zone_outage --nodes 100 [--http]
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

from tests.bench.apiserver_load import UNTHROTTLED
from tests.bench.harness import Benchmark, BenchSize, Figure, run_client, start_server
from tests.support.scenarios import objects
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.kube.client import ClientSettings, KubeApi
from unmoor.kube.config import loader as config_loader
from unmoor.model import kinds, names
from unmoor.model.config.settings import NAMESPACE
from unmoor.model.core.meta import JSON
from unmoor.model.moment import rfc3339
from unmoor.policy.shutdown.out_of_service_taint import get_out_of_service_taints
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.middleware import ApiCall, ApiMiddleware
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.ports import Api, Clock
from unmoor.runtime.rate_limit import TokenBucket
from unmoor.sim import fixtures, virtual_time
from unmoor.sim.controller import ControllerContext
from unmoor.sim.controllers.attach_detach import AttachDetachController
from unmoor.sim.controllers.csi_attacher import CsiAttacher
from unmoor.sim.controllers.node_lifecycle import NodeLifecycleController
from unmoor.sim.controllers.pod_gc import PodGCController
from unmoor.sim.environment import ControllerProcess, Environment

T = TypeVar("T")
PODS_PER_NODE = 10
CONCURRENCY = 16
POLL_S = 0.25
TIMEOUT_S = 600.0


class RateLimitedApi(ApiMiddleware):
    """A client at the default request rate."""

    def __init__(self, api: Api, clock: Clock) -> None:
        super().__init__(api)
        self._clock = clock
        self._bucket = TokenBucket(ClientSettings().rate_per_s, ClientSettings().burst)
        self.requests = 0

    async def _intercept(self, _call: ApiCall, send: Callable[[], Awaitable[T]]) -> T:
        self.requests += 1
        await self._clock.sleep(self._bucket.reserve(self._clock.now().mono))
        return await send()


class ZoneOutage:
    """The nodes, and the controllers of Kubernetes that act on them."""

    def __init__(self, api: Api, clock: Clock, nodes: int) -> None:
        self.api, self.clock = api, clock
        self.names = [f"node-{number}" for number in range(nodes)]
        self.context = ControllerContext(api, clock, Random(0), workers=CONCURRENCY)
        self.clients: list[RateLimitedApi] = []
        self.lost_at: dict[str, float] = {}
        self.tainted_at: dict[str, float] = {}

    async def measure(self, start_unmoor: Callable[[], Awaitable[None]]) -> dict[str, float]:
        """Create the nodes, lose them, and wait until no pod or attachment remains."""
        await self.api.create(*objects.namespace(NAMESPACE))
        await self.api.create(*objects.settings(NAMESPACE, unmoor__outOfService="true"))
        await self._for_each_node(self._build)
        await start_unmoor()
        store = self.context.store
        store.subscribe(self._on_change)
        controllers = (
            NodeLifecycleController(self._new_context(), grace_s=1e6),
            PodGCController(self._new_context()),
            AttachDetachController(self._new_context()),
            CsiAttacher(self._new_context()),
        )
        async with asyncio.TaskGroup() as tasks:
            controller_task = tasks.create_task(self.context.run(controllers))
            await self._until(
                lambda: all(
                    (node := store.node(name)) and node.status.volumes_attached
                    for name in self.names
                )
            )
            started_at, before = (
                self.clock.now().mono,
                sum(client.requests for client in self.clients),
            )
            await self._for_each_node(self._mark_unreachable)
            await self._until(
                lambda: not store.all(kinds.PODS) and not store.all(kinds.ATTACHMENTS)
            )
            controller_task.cancel()
        return {
            "taint_s": max(self.tainted_at[name] - self.lost_at[name] for name in self.names),
            "all_tainted_s": max(self.tainted_at.values()) - started_at,
            "freed_s": self.clock.now().mono - started_at,
            "requests": sum(client.requests for client in self.clients) - before,
        }

    def _new_context(self) -> ControllerContext:
        """As in kube-controller-manager: one cache for all controllers, and a client for each."""
        context = copy.copy(self.context)
        context.api = limited = RateLimitedApi(self.api, self.clock)
        self.clients.append(limited)
        return context

    def _on_change(self, kind: str, _old: Any, new: Any) -> None:
        if kind == kinds.NODES.kind and new is not None and get_out_of_service_taints(new):
            self.tainted_at.setdefault(new.name, self.clock.now().mono)

    async def _until(self, condition: Callable[[], bool]) -> None:
        async with asyncio.timeout(TIMEOUT_S):
            while not condition():
                await self.clock.sleep(POLL_S)

    async def _for_each_node(self, action: Callable[[str], Awaitable[None]]) -> None:
        for first in range(0, len(self.names), CONCURRENCY):
            await asyncio.gather(*map(action, self.names[first : first + CONCURRENCY]))

    async def _create(self, manifest: fixtures.Manifest, status: JSON) -> None:
        await self.api.create(*manifest)
        await self.api.patch(manifest[0], {"status": status}, subresource="status")

    async def _build(self, name: str) -> None:
        stopped = fixtures.manifest(kinds.INSTANCES, name, {"zone": "z", "poweredOff": True})
        await self._create(stopped, {"phase": "Stopped"})
        annotations = {names.MANAGED_BY: objects.CLUSTER, names.CONTROLLER_MANAGED_ATTACH: "true"}
        node = fixtures.manifest(
            kinds.NODES, name, {"providerID": f"sim:///z/{name}"}, annotations=annotations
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
        tolerations = [
            {
                "key": names.UNREACHABLE,
                "operator": "Exists",
                "effect": "NoExecute",
                "tolerationSeconds": 300,
            }
        ]
        for number in range(PODS_PER_NODE):
            spec = fixtures.pod_spec(
                nodeName=name, tolerations=tolerations, volumes=[] if number else [data]
            )
            running = {"name": spec["containers"][0]["name"], "state": {"running": {}}}
            pod = fixtures.manifest(kinds.PODS, f"{name}-{number}", spec, "default")
            await self._create(pod, {"phase": "Running", "containerStatuses": [running]})

    async def _mark_unreachable(self, name: str) -> None:
        now = self.clock.now()
        self.lost_at[name] = now.mono
        unknown = {"type": "Ready", "status": "Unknown", "lastTransitionTime": rfc3339(now.wall)}
        body = {"status": {"conditions": [unknown]}}
        await self.api.patch(kinds.NODES.ref(name), body, subresource="status")


async def run_simulated(nodes: int) -> dict[str, float]:
    """Run in virtual time, where only rate limits and controller periods take time."""
    env = Environment(0, cloud=SimulatedCloud, types={})
    api = RateLimitedApi(env.api, env.clock)
    unmoor = ControllerProcess(env, OperatorOptions(), api=api, cloud=SimulatedCloud(api))
    try:
        return await ZoneOutage(env.api, env.clock, nodes).measure(unmoor.start)
    finally:
        await unmoor.stop()


async def run_over_http(nodes: int, kubeconfig: str) -> dict[str, float]:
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
        await process.stderr.readuntil(b'"leading"')
        started.append((process, asyncio.create_task(process.stderr.read())))

    clock, access = SystemClock(), config_loader.load(path=kubeconfig)
    async with KubeApi(access, clock=clock, random=Random(0), settings=UNTHROTTLED) as api:
        try:
            return await ZoneOutage(api, clock, nodes).measure(start)
        finally:
            for process, log in started:
                process.terminate()
                await asyncio.gather(process.wait(), log)


def _kubeconfig(endpoint: JSON) -> JSON:
    authority = base64.b64encode(endpoint["authority"].encode()).decode()
    cluster = {"server": endpoint["url"], "certificate-authority-data": authority}
    return {
        "current-context": "zone",
        "contexts": [{"name": "zone", "context": {"cluster": "zone", "user": "zone"}}],
        "clusters": [{"name": "zone", "cluster": cluster}],
        "users": [{"name": "zone", "user": {"token": endpoint["token"]}}],
    }


def run(size: BenchSize) -> dict[str, Any]:
    """Lose a fifth of the cluster, in virtual time and over HTTP."""
    args = ("tests.bench.zone_outage", "--nodes", str(size.nodes // 5))
    return {"simulated": run_client(*args), "over HTTP": run_client(*args, "--http", limit_s=900)}


def read(raw: dict[str, Any]) -> Iterator[Figure]:
    """Times start when proof of power-off is available."""
    for mode, measured in raw.items():
        yield Figure(f"{mode}: proof to taint, slowest node", measured["taint_s"], "s", goal=10.0)
        yield Figure(f"{mode}: until all nodes are tainted", measured["all_tainted_s"], "s")
        yield Figure(
            f"{mode}: until all pods and volumes are freed", measured["freed_s"], "s", goal=180.0
        )
        yield Figure(f"{mode}: requests of Kubernetes' controllers", measured["requests"], "")


BENCHMARK = Benchmark(
    "zone",
    "Zone outage",
    "1,000 nodes with ten pods and a volume each lose power at once. Clients send up to 200 "
    "requests/s.",
    run,
    read,
)


def main() -> None:
    """Print the figures as JSON."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--nodes", type=int, required=True)
    parser.add_argument("--http", action="store_true")
    args = parser.parse_args()
    if not args.http:
        print(json.dumps(virtual_time.run(run_simulated(args.nodes))))
        return
    with (
        start_server("tests.bench.embedded_server") as (line, _),
        tempfile.NamedTemporaryFile("w") as file,
    ):
        json.dump(_kubeconfig(json.loads(line)), file)
        file.flush()
        print(json.dumps(asyncio.run(run_over_http(args.nodes, file.name))))


if __name__ == "__main__":
    main()
