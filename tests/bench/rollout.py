"""Replaces a whole pool with a good template, and with a bad one that is then reverted.

make bench BENCH=rollout               both of the following
make bench BENCH=rollout-simulated     beside the model, as `unmoor sim replay --rollout` does
make bench BENCH=rollout-real          beside real Karpenter; logs stay in .benchmarks/rollout-real

The clusters are those of the traces, with a budget of 10 %. The workloads of the case ``busy``
deploy and scale throughout, and those of the others stand still. Both controllers run with each
policy, and unmoor has the defaults of a new adoption. After a real run, unmoor gets some time to
finish its commands, and whatever it leaves behind then is an error.

With ``--kill-every-s 240``, a real run kills and restarts unmoor's controller every four minutes.
"""

import asyncio
import json
import shutil
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial
from itertools import product
from statistics import fmean
from typing import Any, NamedTuple

import msgspec

from tests.bench import head_to_head, leftovers, policies, results, trace_head_to_head, unfinished
from tests.bench.availability_meter import BELOW_FLOOR, WORKLOADS, AvailabilityMeter
from tests.bench.harness import ROOT, Benchmark, BenchSize, Figure
from tests.bench.head_to_head import POOL
from tests.support.e2e.karpenter import Karpenter
from tests.support.e2e.watching import watch
from unmoor.model import kinds
from unmoor.model.config.settings import Settings
from unmoor.runtime.cache.store import Store
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import Api, Clock
from unmoor.sim import virtual_time
from unmoor.sim.replay import trace_cluster
from unmoor.sim.replay.report import ReplayScenario
from unmoor.sim.replay.rollout import STAGES, RolloutPlayer
from unmoor.sim.replay.run import replay
from unmoor.sim.replay.world import Restored
from unmoor.sim.traces.generator import PROFILES
from unmoor.sim.traces.objects import send_events
from unmoor.snapshot.instance_types import PriceSource
from unmoor.snapshot.types import ClusterSnapshot

SIMULATED, REAL = "rollout-simulated", "rollout-real"
WATCHED = (*trace_head_to_head.WATCHED, kinds.DISRUPTIONS, kinds.PDBS)
CASES = {
    "busy": ("busy", "good", "a good image during deploys"),
    "good": ("services", "good", "a good image"),
    "on-demand": ("wide-on-demand", "good", "a good image without spot"),
    "stateful": ("stateful", "good", "a good image with StatefulSets"),
    "bad": ("services", "bad", "a bad image"),
}
"""The trace, the template and the title of each case."""
SAMPLE_S = 2
LAST_PODS_S = 120
"""After a rollout, the series of ready pods continues until all are ready, or for this long."""
START_INTERVAL_S = 90
"""Control planes that start together on a small machine are not ready in time."""
_SHARED = {
    BELOW_FLOOR: ("workloads that fell below their floor", ""),
    "workloadsDown": ("workloads that went down", ""),
    "singleReplicaDowntimeSeconds": ("single-replica downtime", "s"),
    "multiReplicaDowntimeSeconds": ("multi-replica downtime", "s"),
    "majoritiesLost": ("workloads that lost their majority", ""),
    "statefulSetMajoritiesLost": ("StatefulSets that lost their majority", ""),
    "evictions": ("evictions", ""),
    "launchedNodes": ("nodes launched", ""),
    "driftedNodesAfter": (unfinished.NODES, ""),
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
        "nodesAfter": ("nodes ten minutes later", ""),
    }
    | {
        f"stage {k}": (f"a node waits for {name}", "s")
        for k, name in zip(STAGES, _STAGE_NAMES, strict=True)
    },
    "bad": _SHARED
    | {
        "recoverySeconds": ("time from the revert until all serve", "s"),
        "nodesAfter": ("nodes at the end", ""),
    },
}
"""The name and unit of each figure, by template."""
_REAL_TOTALS = {
    "singleReplicaDowntimeSeconds": "single_replica_s",
    "multiReplicaDowntimeSeconds": "multi_replica_s",
    "evictions": "evictions",
    "launchedNodes": "launched_nodes",
    "pricePerHourAfter": "usd_per_h",
    "nodesBefore": "nodes_before",
    "nodesAfter": "nodes",
}
WITH_RANGE = ("rolloutSeconds", "pricePerHourAfter", "nodesAfter")
LEFT_BEHIND, RESTARTS = "leftBehind", "restarts"


def measure_simulated(scenario: ReplayScenario, pairs: Sequence[policies.Pair]) -> dict[str, Any]:
    snapshot = trace_cluster.build_snapshot(scenario.generate_trace(), scenario.seed, PriceSource())
    totals = {}
    for name in (name for pair in pairs for name in pair.runs):
        own = msgspec.structs.replace(scenario, **policies.get_scenario_fields(name))
        totals[name] = virtual_time.run(_replay(snapshot, own))
    return totals


async def _replay(snapshot: ClusterSnapshot, scenario: ReplayScenario) -> dict[str, Any]:
    started: list[tuple[Store, AvailabilityMeter]] = []

    def on_start(env: Restored) -> None:
        started.append((env.ctx.store, AvailabilityMeter(env.ctx.store, env.clock)))

    report = await replay(snapshot, scenario, on_start=on_start)
    assert not report.crashes, report.crashes
    totals = msgspec.to_builtins(report.stats) | msgspec.to_builtins(report.rollout)
    [(store, availability)] = started
    totals[unfinished.BLOCKING_PDBS] = unfinished.find_blocking_pdbs(store)
    return totals | availability.get_result()


def measure_real(
    scenario: ReplayScenario, pairs: Sequence[policies.Pair], kill_every_s: int
) -> dict[str, Any]:
    """The two runs of a policy go at the same time, and the policies take turns."""
    directory = ROOT / ".benchmarks" / REAL / f"{scenario.trace}-{scenario.rollout}-{scenario.seed}"
    shutil.rmtree(directory, ignore_errors=True)
    trace, database = scenario.generate_trace(), directory / "database"
    trace_head_to_head.prepare_database(trace, database)

    async def connect_and_play(name: str, karpenter: Karpenter, killer: Killer | None) -> None:
        async with AsyncExitStack() as stack:
            store = Store()
            api = await watch(stack, karpenter.plane, store, WATCHED)
            cluster = RealCluster(karpenter, store, api, SystemClock())
            totals[name] = await play(name, cluster, scenario, killer)

    async def play_pair(
        pair: policies.Pair, clusters: dict[str, Karpenter], killer: Killer
    ) -> None:
        await asyncio.gather(
            connect_and_play(pair.karpenter, clusters[pair.karpenter], None),
            connect_and_play(pair.unmoor, clusters[pair.unmoor], killer),
        )

    totals: dict[str, Any] = {}
    for pair in pairs:
        with head_to_head.run_copies(database, trace, pair) as (clusters, beside):
            asyncio.run(play_pair(pair, clusters, Killer(beside.restart, kill_every_s)))
    return totals


class RealCluster(NamedTuple):
    """A cluster with real Karpenter. ``store`` has the ``WATCHED`` kinds."""

    karpenter: Karpenter
    store: Store
    api: Api
    clock: Clock


@dataclass
class Killer:
    """Kills and restarts unmoor's controller at an interval, unless that is 0."""

    restart: Callable[[], None]
    interval_s: int
    restarts: int = 0

    async def run(self, clock: Clock) -> None:
        while self.interval_s:
            await clock.sleep(self.interval_s)
            self.restart()
            self.restarts += 1


async def play(
    name: str, cluster: RealCluster, scenario: ReplayScenario, killer: Killer | None
) -> dict[str, Any]:
    """Return the totals of one run. Only unmoor's has a ``killer``."""
    karpenter, store, api, clock = cluster
    trace = scenario.generate_trace()
    recorder = trace_head_to_head.Recorder(karpenter, store, clock)
    player = RolloutPlayer(store, clock, recorder.meter, recorder.get_cost)
    availability = AvailabilityMeter(store, clock)
    unscheduled = leftovers.find_unscheduled_pods(store)
    await trace_head_to_head.start_consolidation(api, name)
    end_s = clock.now().mono + scenario.hours * 3600
    async with asyncio.TaskGroup() as tasks:
        running = [tasks.create_task(player.run(api, [POOL], scenario.rollout))]
        if trace.profile.changes_during_rollouts:
            running.append(tasks.create_task(send_events(trace, api, clock)))
        if killer:
            running.append(tasks.create_task(killer.run(clock)))
        while not player.is_finished and clock.now().mono < end_s:
            recorder.take_sample()
            await clock.sleep(SAMPLE_S)
        for task in running:
            task.cancel()
    totals = recorder.get_result()
    result = {key: totals[own] for key, own in _REAL_TOTALS.items()}
    result |= msgspec.to_builtins(player.get_stats())
    result[unfinished.BLOCKING_PDBS] = unfinished.find_blocking_pdbs(store)
    end_s = min(end_s, clock.now().mono + LAST_PODS_S)
    while not availability.are_all_ready and clock.now().mono < end_s:
        await clock.sleep(SAMPLE_S)
    result |= availability.get_result()
    print(f"{name}: {result}", file=sys.stderr)
    if killer:
        result[RESTARTS] = killer.restarts
        # An unfinished rollout goes on with its commands, so nothing counts as left behind yet.
        if player.is_finished:
            result[LEFT_BEHIND] = await leftovers.wait_for_cleanup(
                store, api, clock, POOL, unscheduled
            )
            print(f"{name} left behind: {result[LEFT_BEHIND] or 'nothing'}", file=sys.stderr)
    return result


def build_scenario(case: str, seed: int, deployments: int, minutes: int) -> ReplayScenario:
    trace, template, _ = CASES[case]
    hours = minutes / 60 / (2 if template == "bad" else 1)
    size = {"seed": seed, "deployments": deployments, "hours": hours}
    return ReplayScenario(trace=trace, rollout=template, mode="beside", churn=0, **size)


def run(name: str, size: BenchSize) -> dict[str, Any]:
    """Measure each case and seed in a process of its own. One that fails is counted."""
    options = (size.rollout_deployments, size.rollout_minutes, size.rollout_policies)
    sizes = tuple(map(str, (*options, size.kill_every_s if name == REAL else 0)))
    pair_s = size.rollout_minutes * 60 + leftovers.LIMIT_S
    limit_s = trace_head_to_head.SETUP_LIMIT_S + len(policies.PAIRS) * pair_s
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
        runs = {
            name: [_flatten(seed[name], bake_s, raw["limit_s"]) for seed in seeds.values()]
            for name in next(iter(seeds.values()))
            for bake_s in [0 if name in policies.BASELINES else raw["bake_s"]]
        }
        yield from _list_figures(case, runs)


def _list_figures(case: str, runs: policies.Runs) -> Iterator[Figure]:
    every_run = [run for seeds in runs.values() for run in seeds]
    yield Figure(f"{case}: nodes before", fmean(run["nodesBefore"] for run in every_run), "")
    if counts := [run[WORKLOADS] for run in every_run if WORKLOADS in run]:
        yield Figure(f"{case}: workloads", fmean(counts), "")
    if restarts := [run[RESTARTS] for run in every_run if run.get(RESTARTS)]:
        yield Figure(f"{case}: restarts of unmoor in a run", fmean(restarts), "")
    if checked := [run[LEFT_BEHIND] for run in every_run if LEFT_BEHIND in run]:
        count = sum(map(len, checked))
        yield Figure(f"{case}: things that unmoor left behind", count, "", counts_errors=True)
    trace, template, _ = CASES[case]
    measures = dict(MEASURES[template])
    if PROFILES[trace].changes_during_rollouts:
        del measures["evictionsPerMovedPod"]  # The pods of a deploy would count as moved again.
    for key, (label, unit) in measures.items():
        values = {name: [run.get(key) for run in seeds] for name, seeds in runs.items()}
        if any(None in seeds for seeds in values.values()):
            continue
        for name, seeds in values.items():
            yield Figure(f"{case}, {name}: {label}", fmean(seeds), unit)
        if key in WITH_RANGE:
            yield from policies.list_ranges(f"{case}, {label}", unit, values)
    for name, seeds in runs.items():
        yield from unfinished.list_figures(f"{case}, {name}", seeds)


def _flatten(result: dict[str, Any], bake_s: float, limit_s: float) -> dict[str, Any]:
    if result["driftedNodesAfter"]:  # The recorded time would end at the last removal.
        result, bake_s = result | {"rolloutSeconds": limit_s}, 0
    without_bake = {"secondsWithoutBake": max(result["rolloutSeconds"] - bake_s, 0)}
    stages = {f"stage {name}": seconds for name, seconds in result["secondsPerNode"].items()}
    return result | stages | without_bake


BENCHMARKS = tuple(Benchmark(name, partial(run, name), read) for name in (SIMULATED, REAL))


def _measure(benchmark: str, case: str, *options: str) -> dict[str, Any]:
    *numbers, policy_names, kill_every_s = options
    scenario = build_scenario(case, *map(int, numbers))
    pairs = [policies.PAIRS[name] for name in policy_names.split(",")]
    if benchmark == REAL:
        return measure_real(scenario, pairs, int(kill_every_s))
    return measure_simulated(scenario, pairs)


if __name__ == "__main__":
    print(json.dumps(_measure(*sys.argv[1:])))
