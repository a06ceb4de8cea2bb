"""Measures how long drift takes to replace a whole cluster. Runs as its own process.

python -m tests.bench.rollout

The cluster is the recorded one of 103 nodes, or the dump of NodePools that ``UNMOOR_BENCH_DUMP``
names, with the prices in ``UNMOOR_BENCH_PRICES``. Every pool gets a new label and a budget of 10 %.
"""

from __future__ import annotations

import json
import os
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.bench.harness import Benchmark, BenchSize, Figure, run_client
from tests.support import karpenter_dump
from unmoor.app.replay.violations import ViolationWatcher
from unmoor.app.replay.world import Restored
from unmoor.app.snapshot.loader import SnapshotOptions, from_files
from unmoor.model import kinds
from unmoor.sim import virtual_time
from unmoor.sim.faults.crash_points import ApiGate

WARMUP_S = 30.0
LIMIT_S = 3600.0
CPU_LIMIT_S = 1800.0
EDIT = {
    "spec": {
        "template": {"metadata": {"labels": {"example.com/edition": "2"}}},
        "disruption": {"budgets": [{"nodes": "10%"}]},
    }
}


async def measure(dump: Path, prices: str) -> dict[str, Any]:
    """Time the rollout from the edit until the last old node is gone and its pods are ready."""
    snapshot = from_files([dump], SnapshotOptions(prices=prices, keeps_raw=True))
    async with Restored(snapshot) as env:
        watcher = ViolationWatcher(env, env.successors.origin)
        unmoor = env.unmoor(api=ApiGate(env.api, after=watcher.after_call))
        await unmoor.start()
        await env.clock.sleep(WARMUP_S)
        store = unmoor.controller.store
        old = [node.name for node in store.sorted(kinds.NODES) if node.node_pool_name]
        for pool in store.sorted(kinds.NODE_POOLS):
            await env.api.patch(kinds.NODE_POOLS.ref(pool.name), EDIT)
        while (elapsed_s := env.clock.now().mono - WARMUP_S) < LIMIT_S and (
            any(map(store.node, old)) or any(c.is_running for c in store.sorted(kinds.DISRUPTIONS))
        ):
            await env.clock.sleep(1.0)
            unmoor.raise_if_crashed()
        await unmoor.stop()
        moves = Counter(watcher.removed.values())
        commands = sorted(store.sorted(kinds.DISRUPTIONS), key=lambda c: c.sort_key)
        return {
            "nodes": len(old),
            "left": sum(store.node(name) is not None for name in old),
            "minutes": elapsed_s / 60,
            "moves": moves.total(),
            "moved_pods": len(moves),
            "commands": [
                f"{c.metadata.creation_timestamp:%M:%S} {len(c.nodes)}>{len(c.spec.replacements)}"
                for c in commands
            ],
        }


def run(_: BenchSize) -> dict[str, Any]:
    """Run the measurement in a new process."""
    return run_client("tests.bench.rollout", limit_s=CPU_LIMIT_S)


def read(raw: dict[str, Any]) -> Iterator[Figure]:
    """Simulated time and moves."""
    yield Figure("drifted nodes", raw["nodes"], "")
    yield Figure("drifted nodes left", raw["left"], "", goal=0.0)
    yield Figure("simulated time, canary included", raw["minutes"], "min", goal=25.0)
    yield Figure("moves per moved pod", raw["moves"] / max(raw["moved_pods"], 1), "", goal=1.0)


BENCHMARK = Benchmark(
    "rollout",
    "Drift rollout",
    "The controller in virtual time replaces the 103 recorded nodes under a budget of 10 %.",
    run,
    read,
)

if __name__ == "__main__":
    path = Path(os.environ.get("UNMOOR_BENCH_DUMP", karpenter_dump.DUMP))
    types = os.environ.get("UNMOOR_BENCH_PRICES", str(karpenter_dump.TYPES))
    print(json.dumps(virtual_time.run(measure(path, types))))
