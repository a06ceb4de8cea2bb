"""Replaces a whole pool with a good template, and with a bad one that is then reverted.

make bench BENCH=rollout               both of the following
make bench BENCH=rollout-simulated     beside the model, as `unmoor sim replay --rollout` does
make bench BENCH=rollout-real          beside real Karpenter; logs stay in .benchmarks/rollout-real

The clusters are those of the traces, with a budget of 10 %, and their workloads stand still.
Karpenter runs with both of its policies, and unmoor has the defaults of a new adoption.
"""

from __future__ import annotations

import asyncio
import json
import shutil
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from functools import partial
from itertools import product
from statistics import fmean
from typing import Any

import msgspec

from tests.bench import head_to_head, results, trace_head_to_head
from tests.bench.harness import ROOT, Benchmark, BenchSize, Figure
from tests.bench.head_to_head import BESIDE, POOL
from tests.support.e2e.karpenter import Karpenter
from tests.support.e2e.watching import watch
from unmoor.model.config.settings import Settings
from unmoor.model.karpenter.node_pool import BALANCED
from unmoor.runtime.cache.store import Store
from unmoor.runtime.clock import SystemClock
from unmoor.sim import virtual_time
from unmoor.sim.replay import trace_cluster
from unmoor.sim.replay.report import ReplayScenario
from unmoor.sim.replay.rollout import STAGES, RolloutPlayer
from unmoor.sim.replay.run import replay
from unmoor.snapshot.instance_types import PriceSource

SIMULATED, REAL = "rollout-simulated", "rollout-real"
CONTROLLERS = trace_head_to_head.RUNS
CASES = {
    "good": ("services", "good", "a good image"),
    "on-demand": ("wide-on-demand", "good", "a good image without spot"),
    "stateful": ("stateful", "good", "a good image with StatefulSets"),
    "bad": ("services", "bad", "a bad image"),
}
"""The trace, the template and the title of each case."""
SAMPLE_S = 2
START_INTERVAL_S = 90
"""Control planes that start together on a small machine are not ready in time."""
_SHARED = {
    "workloadsDown": ("workloads that went down", ""),
    "singleReplicaDowntimeSeconds": ("single-replica downtime", "s"),
    "multiReplicaDowntimeSeconds": ("multi-replica downtime", "s"),
    "majoritiesLost": ("workloads that lost their majority", ""),
    "statefulSetMajoritiesLost": ("StatefulSets that lost their majority", ""),
    "evictions": ("evictions", ""),
    "launchedNodes": ("nodes launched", ""),
    "driftedNodesAfter": ("nodes left drifted", ""),
}
_STAGE_NAMES = ("its replacement", "evictions", "only surges", "pods to stop", "its deletion")
MEASURES = {
    "good": _SHARED
    | {
        "evictionsPerMovedPod": ("evictions per moved pod", ""),
        "rolloutSeconds": ("time until done", "s"),
        "secondsWithoutBake": ("time without the bake time", "s"),
        "extraSpent": ("extra spend until done", "USD"),
        "pricePerHourWhenDone": ("price when done", "USD/h"),
        "pricePerHourAfter": ("price ten minutes later", "USD/h"),
    }
    | {
        f"stage {k}": (f"a node waits for {name}", "s")
        for k, name in zip(STAGES, _STAGE_NAMES, strict=True)
    },
    "bad": _SHARED | {"recoverySeconds": ("time from the revert until all serve", "s")},
}
"""The name and unit of each figure, by template."""
_REAL_TOTALS = {
    "singleReplicaDowntimeSeconds": "single_replica_s",
    "multiReplicaDowntimeSeconds": "multi_replica_s",
    "evictions": "evictions",
    "launchedNodes": "launched_nodes",
    "pricePerHourAfter": "usd_per_h",
    "nodesBefore": "nodes_before",
}


def measure_simulated(scenario: ReplayScenario) -> dict[str, Any]:
    snapshot = trace_cluster.build_snapshot(scenario.generate_trace(), scenario.seed, PriceSource())
    alone = (msgspec.structs.replace(scenario, mode="karpenter", policy=p) for p in ("", BALANCED))
    totals = {}
    for name, own in zip(CONTROLLERS, (*alone, scenario), strict=True):
        report = virtual_time.run(replay(snapshot, own))
        assert not report.crashes, report.crashes
        totals[name] = msgspec.to_builtins(report.stats) | msgspec.to_builtins(report.rollout)
    return totals


def measure_real(scenario: ReplayScenario) -> dict[str, Any]:
    directory = ROOT / ".benchmarks" / REAL / f"{scenario.trace}-{scenario.rollout}-{scenario.seed}"
    shutil.rmtree(directory, ignore_errors=True)
    trace, database = scenario.generate_trace(), directory / "database"
    trace_head_to_head.prepare_database(trace, database)

    async def play_all() -> list[dict[str, Any]]:
        return await asyncio.gather(*(_play(name, clusters[name], scenario) for name in clusters))

    with head_to_head.run_copies(database, trace, CONTROLLERS) as (clusters, _):
        return dict(zip(clusters, asyncio.run(play_all()), strict=True))


async def _play(name: str, karpenter: Karpenter, scenario: ReplayScenario) -> dict[str, Any]:
    store, clock = Store(), SystemClock()
    async with AsyncExitStack() as stack:
        api = await watch(stack, karpenter.plane, store, trace_head_to_head.WATCHED)
        recorder = trace_head_to_head.Recorder(karpenter, store)
        player = RolloutPlayer(store, clock, recorder.meter, recorder.get_cost)
        await trace_head_to_head.start_consolidation(api, name)
        end_s = clock.now().mono + scenario.hours * 3600
        async with asyncio.TaskGroup() as tasks:
            playing = tasks.create_task(player.run(api, [POOL], scenario.rollout))
            while not player.is_finished and clock.now().mono < end_s:
                recorder.take_sample()
                await clock.sleep(SAMPLE_S)
            playing.cancel()
        totals = recorder.get_result()
    renamed = {key: totals[own] for key, own in _REAL_TOTALS.items()}
    return renamed | msgspec.to_builtins(player.get_stats())


def build_scenario(case: str, seed: int, deployments: int, minutes: int) -> ReplayScenario:
    trace, template, _ = CASES[case]
    hours = minutes / 60 / (2 if template == "bad" else 1)
    size = {"seed": seed, "deployments": deployments, "hours": hours}
    return ReplayScenario(trace=trace, rollout=template, mode="beside", churn=0, **size)


def run(name: str, size: BenchSize) -> dict[str, Any]:
    """Measure each case and seed in a process of its own. One that fails is counted."""
    sizes = (str(size.rollout_deployments), str(size.rollout_minutes))
    limit_s = trace_head_to_head.SETUP_LIMIT_S + size.rollout_minutes * 60
    run_case = partial(results.run_once, results.get_run_directory(), limit_s=limit_s)
    jobs = {}
    with ThreadPoolExecutor(size.rollout_jobs) as pool:
        for key in product(size.rollout_cases.split(","), size.rollout_seeds.split(",")):
            jobs[key] = pool.submit(run_case, __name__, name, *key, *sizes)
            time.sleep(START_INTERVAL_S if name == REAL and size.rollout_jobs > 1 else 0)
    cases: dict[str, Any] = {}
    for (case, seed), job in jobs.items():
        if not job.exception():
            cases.setdefault(case, {})[seed] = job.result()
    failed = [str(job.exception()) for job in jobs.values() if job.exception()]
    assert cases, failed
    times = {"bake_s": Settings().drift_bake_time_s, "limit_s": size.rollout_minutes * 60}
    return {"cases": cases, "failed": failed} | times


def read(raw: dict[str, Any]) -> Iterator[Figure]:
    """Yield the means over the seeds."""
    yield Figure("runs that failed", len(raw["failed"]), "", counts_errors=True)
    for case, seeds in raw["cases"].items():
        yield Figure(f"{case}: seeds", len(seeds), "")
        nodes = fmean(seed[BESIDE]["nodesBefore"] for seed in seeds.values())
        yield Figure(f"{case}: nodes before", nodes, "")
        for name, bake_s in zip(CONTROLLERS, (0, 0, raw["bake_s"]), strict=True):
            runs = [_flatten(seed[name], bake_s, raw["limit_s"]) for seed in seeds.values()]
            for key, (label, unit) in MEASURES[CASES[case][1]].items():
                if None not in (values := [run.get(key) for run in runs]):
                    yield Figure(f"{case}, {name}: {label}", fmean(values), unit)
            unfinished = sum(not run["isFinished"] for run in runs)
            yield Figure(f"{case}, {name}: runs that did not finish", unfinished, "")


def _flatten(result: dict[str, Any], bake_s: float, limit_s: float) -> dict[str, Any]:
    if result["driftedNodesAfter"]:  # The recorded time would end at the last removal.
        result, bake_s = result | {"rolloutSeconds": limit_s}, 0
    without_bake = {"secondsWithoutBake": max(result["rolloutSeconds"] - bake_s, 0)}
    stages = {f"stage {name}": seconds for name, seconds in result["secondsPerNode"].items()}
    return result | stages | without_bake


BENCHMARKS = tuple(Benchmark(name, partial(run, name), read) for name in (SIMULATED, REAL))

if __name__ == "__main__":
    _, benchmark, case, *numbers = sys.argv
    measure = measure_real if benchmark == REAL else measure_simulated
    print(json.dumps(measure(build_scenario(case, *map(int, numbers)))))
