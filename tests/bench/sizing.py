"""Measures what a process of `unmoor run` uses while it consolidates. Runs as its own process.

python -m tests.bench.sizing --nodes 1000 --seconds 60

This process simulates the cluster in real time and serves it over HTTPS. Requests for Instances
stand for calls to the cloud, so they are not counted.
"""

import argparse
import asyncio
import gc
import json
import sys
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Any

from tests.bench.generated_cluster import build_environment
from tests.bench.harness import Benchmark, BenchSize, Figure, run_client
from tests.bench.instruments import Stopwatch, cpu_s, memory_mb
from unmoor.model import kinds
from unmoor.model.core.pod import Pod
from unmoor.runtime.ports import ApiError
from unmoor.sim import paced_time
from unmoor.sim.clusters.profile import ClusterProfile
from unmoor.sim.environment import Environment
from unmoor.sim.http import HttpApiServer, RequestInfo
from unmoor.snapshot.loader import without_gc

CLUSTERS = (100, 1_000)
"""In a larger cluster, the simulated API server would be the bottleneck."""
PODS_PER_NODE = 20
REPLACED_PER_S = 0.01 / 60
WARMUP_S = 15.0
MIB = 2**20 / 1e6


def is_recreated(pod: Pod) -> bool:
    is_excluded = pod.is_daemon_or_static or pod.is_terminal or pod.is_deleting or pod.is_unmanaged
    return bool(pod.node_name) and not is_excluded


async def replace_pods(env: Environment, per_s: float) -> None:
    """Delete running pods at random, forever. Their controllers recreate them."""
    rng = Random("churn")
    while True:
        pods = [pod for pod in env.ctx.store.all(kinds.PODS).values() if is_recreated(pod)]
        for pod in rng.sample(pods, len(pods)):
            await asyncio.sleep(1 / per_s)
            with suppress(ApiError):
                await env.api.delete(kinds.object_ref(pod))


async def measure_controller(kubeconfig: Path, calls: Counter[str], seconds: float) -> dict:
    """Start the controller, and measure it from when it leads and has its caches."""
    process = await asyncio.create_subprocess_exec(
        Path(sys.executable).with_name("unmoor"),
        *("run", f"--kubeconfig={kubeconfig}", "--cloud=simulated", "--address=127.0.0.1"),
        *("--metrics-port=0", "--health-port=0"),
        stdout=asyncio.subprocess.DEVNULL,
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        await process.stderr.readuntil(b'"leading"')
        log = asyncio.create_task(process.stderr.read())
        calls.clear()
        watch, before_s = Stopwatch(), cpu_s(process.pid)
        await asyncio.sleep(seconds)
        assert not log.done(), log.result()[-2000:]
        return {
            "wall_s": watch.wall_s,
            "cpu_s": cpu_s(process.pid) - before_s,
            "simulator_cpu_s": watch.cpu_s,
            "peak_mb": memory_mb("VmHWM", str(process.pid)),
            "calls": dict(calls),
        }
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()


async def measure(nodes: int, seconds: float, kubeconfig: Path) -> dict[str, Any]:
    """Serve a generated cluster with churn, and measure the controller on it."""
    calls: Counter[str] = Counter()

    async def count(request: RequestInfo) -> None:
        calls[f"{request.verb} {request.resource}"] += request.kind != kinds.INSTANCES.kind

    profile = ClusterProfile(seed=1, nodes=nodes, pods=nodes * PODS_PER_NODE)
    with without_gc():
        env = await build_environment(profile, datetime.now(UTC))
        gc.freeze()
    loop = paced_time.get_running_loop()
    loop.skip((datetime.now(UTC) - env.clock.wall()).total_seconds())
    loop.speed = 1.0
    async with env, HttpApiServer(env.server, before_request=count) as server:
        kubeconfig.write_text(json.dumps(server.kubeconfig()))  # noqa: ASYNC240
        await asyncio.sleep(WARMUP_S)
        churn = asyncio.create_task(replace_pods(env, profile.pods * REPLACED_PER_S))
        measured = await measure_controller(kubeconfig, calls, seconds)
        churn.cancel()
        ready = sum(node.is_ready for node in env.ctx.store.all(kinds.NODES).values())
        return measured | {"ready_nodes": ready}


def run(size: BenchSize) -> dict[str, Any]:
    """Measure the clusters at the same time, since the small one mostly waits."""
    seconds = f"--seconds={size.seconds}"
    with ThreadPoolExecutor() as pool:
        jobs = {
            f"{nodes:,} nodes": pool.submit(run_client, __name__, f"--nodes={nodes}", seconds)
            for nodes in sorted({min(nodes, size.nodes) for nodes in CLUSTERS})
        }
    return {name: job.result() for name, job in jobs.items()}


def read(raw: dict[str, Any]) -> Iterator[Figure]:
    """Yield the columns of the sizing table in docs/adopt/install.md."""
    for name, measured in raw.items():
        wall_s = measured["wall_s"]
        yield Figure(f"{name}: CPU", measured["cpu_s"] / wall_s, "cores")
        yield Figure(f"{name}: peak memory", measured["peak_mb"] / MIB, "MiB")
        yield Figure(f"{name}: API calls", sum(measured["calls"].values()) * 60 / wall_s, "/min")


BENCHMARK = Benchmark("sizing", run, read)

if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("--nodes", type=int, required=True)
    parser.add_argument("--seconds", type=float, required=True)
    args = parser.parse_args()
    with TemporaryDirectory() as directory:
        main = measure(args.nodes, args.seconds, Path(directory, "kubeconfig"))
        print(json.dumps(paced_time.run(main)))
