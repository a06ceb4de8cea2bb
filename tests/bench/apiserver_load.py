"""A client that creates, binds and deletes pods to load the embedded API server.

python -m tests.bench.apiserver_load --pods 100 < the output of tests.bench.embedded_server
"""

from __future__ import annotations

import argparse
import asyncio
import json
import random
import sys
from collections.abc import Awaitable, Callable
from typing import Any

from tests.bench.instruments import Stopwatch, cpu_s, memory_mb
from unmoor.kube.auth.types import Secret, TokenAuth
from unmoor.kube.client import ClientSettings, KubeApi
from unmoor.kube.rest_config import RestConfig
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import PODS
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import Bookmark, DeleteOptions

CONCURRENCY = 16
UNTHROTTLED = ClientSettings(rate_per_s=1e9, burst=10**9)
NAMESPACE = "default"


def build_pod(number: int) -> JSON:
    """Return a two-container pod, as the ReplicaSet controller would create it."""
    containers = [
        {
            "name": name,
            "image": f"registry.example.com/web/{name}:1.27.3",
            "env": [{"name": "LOG_LEVEL", "value": "info"}],
            "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}},
        }
        for name in ("main", "proxy")
    ]
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": f"web-{number}", "labels": {"app": "web", "shard": str(number % 50)}},
        "spec": {"containers": containers},
    }


async def measure(access: RestConfig, pods: int, server: int) -> dict[str, Any]:
    """Run three rounds of requests with a watch open, timing client and server."""
    async with KubeApi(
        access, clock=SystemClock(), random=random.Random(1), settings=UNTHROTTLED
    ) as api:
        event_count = asyncio.create_task(_count_events(api, pods))
        figures: dict[str, Any] = {"pods": pods}
        before_mb = memory_mb("VmRSS", str(server))

        async def create(number: int) -> None:
            await api.create(PODS.ref(f"web-{number}", NAMESPACE), build_pod(number))

        async def bind(number: int) -> None:
            ref = PODS.ref(f"web-{number}", NAMESPACE)
            target = {"apiVersion": "v1", "kind": "Node", "name": f"node-{number % 100}"}
            meta = {"name": ref.name}
            binding = {"apiVersion": "v1", "kind": "Binding", "metadata": meta, "target": target}
            await api.create(ref, binding, subresource="binding")

        async def delete(number: int) -> None:
            await api.delete(PODS.ref(f"web-{number}", NAMESPACE), DeleteOptions(grace_s=0))

        for name, request in (("create", create), ("bind", bind)):
            figures |= await _run_round(name, request, pods, server)
        figures["held_mb"] = memory_mb("VmRSS", str(server)) - before_mb
        figures |= await _run_round("delete", delete, pods, server)
        figures["events"] = await event_count
    return figures


async def _count_events(api: KubeApi, pods: int) -> int:
    """Count watch events until the last pod is deleted."""
    count = deleted = 0
    async for event in api.watch(PODS, since="0"):
        count += 1
        deleted += not isinstance(event, Bookmark) and getattr(event, "type", "") == "DELETED"
        if deleted == pods:
            break
    return count


async def _run_round(
    name: str, request: Callable[[int], Awaitable[None]], count: int, server: int
) -> dict[str, float]:
    numbers = iter(range(count))

    async def work() -> None:
        for number in numbers:
            await request(number)

    watch, before_s = Stopwatch(), cpu_s(server)
    await asyncio.gather(*(work() for _ in range(CONCURRENCY)))
    return {
        f"{name}_wall_s": watch.wall_s,
        f"{name}_client_cpu_s": watch.cpu_s,
        f"{name}_server_cpu_s": cpu_s(server) - before_s,
    }


def main() -> None:
    """Print the figures as JSON."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--pods", type=int, required=True)
    parser.add_argument("--server", type=int, required=True, help="the server's process id")
    args = parser.parse_args()
    endpoint = json.loads(sys.stdin.readline())
    access = RestConfig(
        server=endpoint["url"],
        auth=TokenAuth(Secret(endpoint["token"])),
        ca_data=endpoint["authority"],
    )
    print(json.dumps(asyncio.run(measure(access, args.pods, args.server))))


if __name__ == "__main__":
    main()
