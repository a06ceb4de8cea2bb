"""Replaces a whole pool with a good template, and with a bad one that is then reverted.

make bench BENCH=rollout               both of the following
make bench BENCH=rollout-simulated     beside the model, as `unmoor sim replay --rollout` does
make bench BENCH=rollout-real          beside real Karpenter; logs stay in .benchmarks/rollout-real

The clusters are those of the traces, with a budget of 10 %, or of 100 % in the cases whose names
end with ``-100``. The workloads of the case ``busy`` deploy and scale throughout, and those of the
others stand still. Both controllers run with each policy, and unmoor has the defaults of a new
adoption. After a real run, unmoor gets some time to finish its commands, and whatever it leaves
behind then is an error.

With ``--rollout-earlier COMMIT``, the simulated form also runs that commit's unmoor in that
commit's simulator. ``--rollout-baselines NAME`` keeps Karpenter's replays as in ``day``.

With ``--kill-every-s 240``, a real run kills and restarts unmoor's controller every four minutes.
"""

import asyncio
import json
import shutil
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, nullcontext
from dataclasses import dataclass
from itertools import product
from pathlib import Path
from statistics import fmean
from typing import Any, NamedTuple

import msgspec

from tests.bench import (
    head_to_head,
    leftovers,
    policies,
    results,
    rollout_goals,
    rollout_replay,
    trace_head_to_head,
    unfinished,
)
from tests.bench.availability_meter import BELOW_FLOOR, WORKLOADS, AvailabilityMeter
from tests.bench.harness import ROOT, Benchmark, BenchSize, Figure, extract_trees
from tests.bench.head_to_head import POOL
from tests.support.e2e.karpenter import Karpenter
from tests.support.e2e.watching import watch
from unmoor.model import kinds
from unmoor.model.config.settings import Settings
from unmoor.runtime.cache.store import Store
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import Api, Clock
from unmoor.sim.replay.report import ReplayScenario
from unmoor.sim.replay.rollout import STAGES, RolloutPlayer, Template
from unmoor.sim.traces.generator import PROFILES
from unmoor.sim.traces.objects import send_events

SIMULATED, REAL = "rollout-simulated", "rollout-real"
DEFAULT_BUDGET = "10%"
WATCHED = (*trace_head_to_head.WATCHED, kinds.DISRUPTIONS, kinds.PDBS)


class RolloutCase(NamedTuple):
    trace: str
    template: Template
    title: str
    budget: str = DEFAULT_BUDGET

    def describe(self, nodes: float) -> str:
        budget = "" if self.budget == DEFAULT_BUDGET else f", budget {self.budget[:-1]} %"
        return f"{self.title} on {nodes:.0f} nodes{budget}"


CASES = {
    "busy": RolloutCase("busy", "good", "a good image during deploys"),
    "busy-100": RolloutCase("busy", "good", "a good image during deploys", "100%"),
    "good": RolloutCase("services", "good", "a good image"),
    "good-100": RolloutCase("services", "good", "a good image", "100%"),
    "on-demand": RolloutCase("wide-on-demand", "good", "a good image without spot"),
    "stateful": RolloutCase("stateful", "good", "a good image with StatefulSets"),
    "stateful-100": RolloutCase("stateful", "good", "a good image with StatefulSets", "100%"),
    "bad": RolloutCase("services", "bad", "a bad image"),
}
SAMPLE_S = 2
LAST_PODS_S = 120
"""After a rollout, the series of ready pods continues until all are ready, or for this long."""
REPLAY_LIMIT_S = 2 * 3600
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


def measure_real(
    scenario: ReplayScenario, budget: str, pairs: Sequence[policies.Pair], kill_every_s: int
) -> dict[str, Any]:
    """The two runs of a policy go at the same time, and the policies take turns."""
    label = f"{scenario.trace}-{scenario.rollout}-{budget.removesuffix('%')}-{scenario.seed}"
    directory = ROOT / ".benchmarks" / REAL / label
    shutil.rmtree(directory, ignore_errors=True)
    trace, database = scenario.generate_trace(), directory / "database"
    trace_head_to_head.prepare_database(trace, database)

    async def connect_and_play(name: str, karpenter: Karpenter, killer: Killer | None) -> None:
        async with AsyncExitStack() as stack:
            store = Store()
            api = await watch(stack, karpenter.plane, store, WATCHED)
            pool = kinds.NODE_POOLS.ref(POOL)
            await api.patch(pool, rollout_replay.build_budget_patch(await api.get(pool), budget))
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
    own = CASES[case]
    return rollout_replay.build_scenario(own.trace, own.template, seed, deployments, minutes)


def run_real(size: BenchSize) -> dict[str, Any]:
    options = (size.rollout_deployments, size.rollout_minutes, size.rollout_policies)
    sizes = tuple(map(str, (*options, size.kill_every_s)))
    pair_s = size.rollout_minutes * 60 + leftovers.LIMIT_S
    limit_s = trace_head_to_head.SETUP_LIMIT_S + len(policies.PAIRS) * pair_s
    directory = results.get_run_directory()

    def compare(case: str, seed: str) -> dict[str, Any]:
        return results.run_once(directory, __name__, case, seed, *sizes, limit_s=limit_s)

    return _run_cases(size, compare, START_INTERVAL_S if size.rollout_jobs > 1 else 0)


def run_simulated(size: BenchSize, directory: Path | None = None) -> dict[str, Any]:
    """Each replay is saved on its own, so that those which cannot change are not repeated."""
    directory = directory or results.get_run_directory()
    kept = results.get_baseline_directory(directory, size.rollout_baselines)
    pairs = [policies.PAIRS[name] for name in size.rollout_policies.split(",")]
    earlier = size.rollout_earlier

    def compare(case: str, seed: str) -> dict[str, Any]:
        trace, template, _, budget = CASES[case]
        sizes = (str(size.rollout_deployments), str(size.rollout_minutes))

        def replay(parent: Path, name: str, tree: Path = ROOT) -> dict[str, Any]:
            arguments = (rollout_replay.__name__, name, trace, template, budget, seed, *sizes)
            return results.run_once(parent, *arguments, limit_s=REPLAY_LIMIT_S, tree=tree)

        runs = {}
        for pair in pairs:
            runs[pair.karpenter] = replay(kept, pair.karpenter)
            runs[pair.unmoor] = replay(directory, pair.unmoor)
        if earlier and (own := runs.get(policies.DEFAULT_PAIR.unmoor)):
            source = results.get_revision(f"{earlier}:src").removesuffix(results.MODIFIED)
            parent = directory.with_name(source)
            own[rollout_goals.EARLIER] = replay(
                parent, policies.DEFAULT_PAIR.unmoor, trees["before"]
            )
        return runs

    with extract_trees(earlier) if earlier else nullcontext({}) as trees:
        return _run_cases(size, compare, 0)


def _run_cases(
    size: BenchSize, compare: Callable[[str, str], dict[str, Any]], interval_s: float
) -> dict[str, Any]:
    """Compare the controllers on each case and seed. A comparison that fails is counted."""
    jobs = {}
    with ThreadPoolExecutor(size.rollout_jobs) as pool:
        for key in product(size.rollout_cases.split(","), size.rollout_seeds.split(",")):
            jobs[key] = pool.submit(compare, *key)
            time.sleep(interval_s)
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
    cases = {
        case: {
            name: [_flatten(seed[name], bake_s, raw["limit_s"]) for seed in seeds.values()]
            for name in next(iter(seeds.values()))
            for bake_s in [0 if name in policies.BASELINES else raw["bake_s"]]
        }
        for case, seeds in raw["cases"].items()
    }
    for case, runs in cases.items():
        yield Figure(f"{case}: seeds", len(raw["cases"][case]), "")
        yield from _list_figures(case, runs)
    for case, runs in cases.items():
        if CASES[case].template == "good":
            budgets = [own for other, own in cases.items() if CASES[other][:2] == CASES[case][:2]]
            yield from rollout_goals.list_figures(case, runs, budgets)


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
    trace, template, _, _ = CASES[case]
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
    if earlier := result.get(rollout_goals.EARLIER):
        result = result | {rollout_goals.EARLIER: _flatten(earlier, bake_s, limit_s)}
    without_bake = {"secondsWithoutBake": max(result["rolloutSeconds"] - bake_s, 0)}
    stages = {f"stage {name}": seconds for name, seconds in result["secondsPerNode"].items()}
    return result | stages | without_bake


BENCHMARKS = (Benchmark(SIMULATED, run_simulated, read), Benchmark(REAL, run_real, read))


def _measure(case: str, *options: str) -> dict[str, Any]:
    *numbers, policy_names, kill_every_s = options
    scenario = build_scenario(case, *map(int, numbers))
    pairs = [policies.PAIRS[name] for name in policy_names.split(",")]
    return measure_real(scenario, CASES[case].budget, pairs, int(kill_every_s))


if __name__ == "__main__":
    print(json.dumps(_measure(*sys.argv[1:])))
