"""Plays a seeded trace on real control planes, under Karpenter and unmoor with each policy.

make bench BENCH=head-to-head-trace

Karpenter provisions the trace's workloads, and all runs start from a copy of that cluster, with
default settings and a budget of 10 %. The two runs of a policy get the same events at the same
time. The policies take turns, since four control planes would overload a small machine. Each seed
is a process with its own ports, and unmoor's daily record must agree with what it counts. The logs
stay in ``.benchmarks/head-to-head-trace``.
"""

import asyncio
import json
import os
import shutil
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from functools import partial
from itertools import product
from operator import sub
from pathlib import Path
from statistics import mean
from typing import Any

from tests.bench import head_to_head, policies, results, scheduling_meter
from tests.bench.harness import ROOT, Benchmark, BenchSize, Figure
from tests.bench.head_to_head import ALONE, START
from tests.bench.projected_cluster import get_node_price
from tests.support.e2e.karpenter import NO_LEADER_ELECTION, NODE_CLASS, Karpenter
from tests.support.e2e.random_clusters.real_runs import dump
from tests.support.e2e.watching import watch
from unmoor.model import kinds, names, usage_record
from unmoor.runtime.cache.store import Store
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import Api, Clock
from unmoor.sim.demo.cost_report import CostReport, CostTracker
from unmoor.sim.node.kubelet import HOLLOW_LABEL
from unmoor.sim.replay.workload_meter import WorkloadMeter
from unmoor.sim.traces import objects
from unmoor.sim.traces.generator import Trace, generate_trace

NAME = "head-to-head-trace"
DIRECTORY = ROOT / ".benchmarks" / NAME
WATCHED = (
    *(kinds.NODES, kinds.NODE_CLAIMS, kinds.PODS),
    *(kinds.REPLICA_SETS, kinds.DEPLOYMENTS, kinds.STATEFUL_SETS, kinds.CONFIG_MAPS),
)
SAMPLES_PER_MINUTE = 6
SETUP_SPEED, SETUP_LIMIT_S = 30, 3600
TOTALS = {
    "spent_usd": ("spend", "USD"),
    "usd_per_h": ("price at the end", "USD/h"),
    "evictions": ("evictions", ""),
    "node_hours": ("node hours", ""),
    "nodes": ("nodes at the end", ""),
    "launched_nodes": ("nodes launched", ""),
    "single_replica_s": ("single-replica downtime", "s"),
    "multi_replica_s": ("multi-replica downtime", "s"),
    "multi_replica_workloads": ("multi-replica workloads down", ""),
    "unplanned_nodes": ("unplanned nodes", ""),
    "single_node_percent": ("replicated workloads on one node, on average", "%"),
    "single_zone_percent": ("replicated workloads in one zone, on average", "%"),
    "ranking_writes": ("ranking writes per node and hour", ""),
    **scheduling_meter.MEASURES,
}
"""The name and unit of each total."""
RECORDED = ("spend", "evictions")
RECORD_TOLERANCE = 0.02
WITH_RANGE = ("spent_usd", "evictions", "node_hours", "launched_nodes", "single_replica_s")


def prepare_database(trace: Trace, database: Path) -> None:
    """Let Karpenter provision the workloads batch by batch, and save etcd's data."""
    directory = database.with_name("provisioning")
    with head_to_head.run_cluster(directory, trace=trace, speed=SETUP_SPEED) as karpenter:
        plane = karpenter.plane
        plane.wait_for_service_account()
        karpenter.args.append(NO_LEADER_ELECTION)
        karpenter.start()
        [(_, pool)] = objects.build_node_pools(trace, NODE_CLASS, {HOLLOW_LABEL: names.TRUE})
        karpenter.create_pool(pool)
        for batch in objects.build_batches(trace):
            if batch.created:
                plane.create(*(body for _, body in batch.created))
            for ref, patch in batch.patched:
                plane.kubectl("patch", ref.kind, ref.name, "--type=merge", "-p", json.dumps(patch))
                head_to_head.wait_for_workloads(plane, "updatedReplicas")
            head_to_head.wait_for_workloads(plane, "readyReplicas")
        head_to_head.save_database(karpenter, database)


class Recorder:
    """Bills the nodes of one cluster from now on, and measures its workloads."""

    def __init__(self, karpenter: Karpenter, store: Store, clock: Clock) -> None:
        self._karpenter, self._store, self._clock = karpenter, store, clock
        self._types = {instance_type.name: instance_type for instance_type in karpenter.catalog}
        self._costs, self.meter = CostTracker(), WorkloadMeter(store, self._clock)
        self._scheduling = scheduling_meter.SchedulingMeter(store, self._clock)
        self._started_at = self._clock.now().mono
        self._prices: list[tuple[float, float]] = []
        self._evictions: list[tuple[float, int]] = []
        for node in store.sorted(kinds.NODES):
            self._on_change(kinds.NODES.kind, None, node)
        self._before, self._nodes_before = self._costs.hourly_cost(), len(self._costs.running)
        self._launched = self._ranking_writes = 0
        self._node_counts: list[int] = []
        self._writes: list[dict[str, tuple[float, float]]] = []
        """At each write of the daily record, its totals and this recorder's."""
        store.subscribe(self._on_change)

    def _get_elapsed_s(self) -> float:
        return self._clock.now().mono - self._started_at

    def get_cost(self) -> CostReport:
        return self._costs.report("", self._before, self._get_elapsed_s())

    def _on_change(self, kind: str, old: Any, new: Any) -> None:
        if kind == kinds.NODE_CLAIMS.kind and old is None:
            self._launched += 1
        if kind == kinds.NODE_CLAIMS.kind and new and new.is_gone:
            self._costs.stop(new.node_name, self._get_elapsed_s())
        if kind == kinds.CONFIG_MAPS.kind and new and new.name == usage_record.CONFIG_MAP_NAME:
            days = usage_record.read(new).pools[objects.POOL].days
            recorded = usage_record.sum_usage(day.usage for day in days)
            spent = self.get_cost().spent_usd
            pairs = (recorded.spend_usd, spent), (recorded.evictions, len(self.meter.moves.evicted))
            self._writes.append(dict(zip(RECORDED, pairs, strict=True)))
        if kind != kinds.NODES.kind:
            return
        if old and new:
            self._ranking_writes += old.rank != new.rank
        if new is None:
            self._costs.stop(old.name, self._get_elapsed_s())
        elif not self._store.is_gone(new):
            self._costs.start(new.name, self._get_elapsed_s(), get_node_price(self._types, new))

    def take_sample(self) -> None:
        head_to_head.check_running(self._karpenter)
        self.meter.spread.take_sample()
        self._evictions.append((round(self._get_elapsed_s()), len(self.meter.moves.evicted)))
        self._node_counts.append(len(self._costs.running))
        self._prices.append((self._get_elapsed_s(), self._costs.hourly_cost().usd))

    def get_totals(self) -> dict[str, float]:
        """Return the running totals. A node without a price would falsify them, so it fails."""
        cost = self.get_cost()
        assert not cost.unpriced, f"nodes without a price: {cost.unpriced}"
        claims = head_to_head.list_provisioned_claims(self._karpenter)
        node_hours = mean(self._node_counts) * self._get_elapsed_s() / 3600
        get_share = self.meter.spread.get_mean_single_domain_share
        return self.meter.outages.get_downtime()._asdict() | {
            "nodes": len(self._costs.running),
            "node_hours": node_hours,
            "usd_per_h": cost.usd_per_h_after,
            "spent_usd": cost.spent_usd,
            "evictions": len(self.meter.moves.evicted),
            "launched_nodes": self._launched,
            "provisioned_nodes": len(claims),
            "unplanned_nodes": len(self.meter.moves.launched_for_moves.intersection(claims)),
            "single_node_percent": 100 * (get_share(names.HOSTNAME) or 0),
            "single_zone_percent": 100 * (get_share(names.ZONE) or 0),
            "ranking_writes": _divide(self._ranking_writes, node_hours),
            **self._scheduling.get_totals(),
        }

    def get_result(self) -> dict[str, Any]:
        series = {"prices": self._prices, policies.EVICTION_TOTALS: self._evictions}
        series["record_writes"] = self._writes
        return self.get_totals() | series | {"nodes_before": self._nodes_before}


async def play(
    trace: Trace, clusters: dict[str, Karpenter], minutes: int, label: str
) -> dict[str, Any]:
    """Switch consolidation on in every cluster, send the events, and return the results."""
    stores = {name: Store() for name in clusters}
    async with AsyncExitStack() as stack:
        apis = [
            await watch(stack, karpenter.plane, stores[name], WATCHED)
            for name, karpenter in clusters.items()
        ]
        recorders = {
            name: Recorder(clusters[name], stores[name], SystemClock()) for name in clusters
        }
        async with asyncio.TaskGroup() as tasks:
            for name, api in zip(clusters, apis, strict=True):
                tasks.create_task(_drive(trace, api, name))
            return await _record(recorders, minutes, label)


async def _record(recorders: dict[str, Recorder], minutes: int, label: str) -> dict[str, Any]:
    clock, loads = SystemClock(), []
    started_at = clock.now().mono
    for sample in range(minutes * SAMPLES_PER_MINUTE + 1):
        await clock.sleep(started_at + sample * 60 / SAMPLES_PER_MINUTE - clock.now().mono)
        loads.append(os.getloadavg()[0])
        minute, remainder = divmod(sample, SAMPLES_PER_MINUTE)
        for name, recorder in recorders.items():
            recorder.take_sample()
            if not remainder:
                row = {key: round(value, 2) for key, value in recorder.get_totals().items()}
                print(f"{label}, minute {minute}, {name}: {row}", file=sys.stderr)
    return {name: r.get_result() for name, r in recorders.items()} | {"load": mean(loads)}


async def _drive(trace: Trace, api: Api, name: str) -> None:
    await start_consolidation(api, name)
    await objects.send_events(trace, api, SystemClock())


async def start_consolidation(api: Api, name: str) -> None:
    # The budgets must stay as they are, since adopting the pool added one that stops Karpenter.
    patch = {
        "spec": {"disruption": {"consolidateAfter": objects.CONSOLIDATION["consolidateAfter"]}}
    }
    if policy := policies.RUNS[name].policy:
        patch["spec"]["disruption"]["consolidationPolicy"] = policy
    await api.patch(kinds.NODE_POOLS.ref(objects.POOL), patch)


def measure(name: str, seed: int, minutes: int, deployments: int) -> dict[str, Any]:
    """Measure one seed."""
    trace, directory = generate_trace(name, seed, minutes * 60, deployments), DIRECTORY / str(seed)
    shutil.rmtree(directory, ignore_errors=True)
    database = directory / "database"
    print(f"seed {seed}: provisioning {deployments} Deployments", file=sys.stderr)
    prepare_database(trace, database)
    runs, loads = {}, []
    for pair in policies.PAIRS.values():
        with head_to_head.run_copies(database, trace, pair) as (clusters, _):
            start = json.loads(dump(clusters[pair.karpenter]))
            runs |= asyncio.run(play(trace, clusters, minutes, f"seed {seed}"))
        runs[pair.karpenter][START] = start
        loads.append(runs["load"])
    return runs | {"load": mean(loads)}


def run(size: BenchSize) -> dict[str, Any]:
    """Measure each seed in a process of its own. A seed that fails is counted and left out."""
    sizes = (str(size.trace_minutes), str(size.trace_deployments))
    limit_s = SETUP_LIMIT_S + len(policies.PAIRS) * size.trace_minutes * 60
    directory = results.get_run_directory()
    run_seed = partial(results.run_once, directory, limit_s=limit_s, has_errors=_has_wrong_record)
    with ThreadPoolExecutor(size.trace_jobs) as pool:
        jobs = {
            seed: pool.submit(run_seed, __name__, size.trace, seed, *sizes)
            for seed in dict.fromkeys(str(int(seed)) for seed in size.trace_seeds.split(","))
        }
    seeds = {seed: job.result() for seed, job in jobs.items() if not job.exception()}
    failed = [str(job.exception()) for job in jobs.values() if job.exception()]
    assert seeds, failed
    return {"minutes": size.trace_minutes, "seeds": seeds, "failed": failed}


def read(raw: dict[str, Any]) -> Iterator[Figure]:
    """Yield each controller's means, and the ratios of the totals with their range over seeds."""
    seeds = raw["seeds"]
    yield Figure("duration", raw["minutes"], "min")
    yield Figure("seeds", len(seeds), "")
    yield Figure("seeds that failed", len(raw["failed"]), "", counts_errors=True)
    yield Figure("nodes before", mean(run[ALONE]["nodes_before"] for run in seeds.values()), "")
    yield Figure("mean load", mean(run["load"] for run in seeds.values()), "")
    played = (name for name in policies.RUNS if all(name in run for run in seeds.values()))
    runs = {name: [run[name] for run in seeds.values()] for name in played}
    means = {(name, key): mean(run[key] for run in runs[name]) for name in runs for key in TOTALS}
    for (name, key), value in means.items():
        label, unit = TOTALS[key]
        yield Figure(f"{name}: {label}", value, unit)
    yield from policies.list_evictions_after_cleanup(runs)
    yield from _compare_record([w for run in seeds.values() for w in _list_record_writes(run)])
    for pair, key in product(policies.list_pairs(runs), WITH_RANGE):
        label = f"{pair.qualify(TOTALS[key][0])} / Karpenter's"
        theirs, ours = pair.runs
        ratios = {seed: _divide(run[ours][key], run[theirs][key]) for seed, run in seeds.items()}
        yield Figure(label, _divide(means[ours, key], means[theirs, key]), "")
        yield Figure(f"{label}, lowest", min(ratios.values()), "")
        yield Figure(f"{label}, highest", max(ratios.values()), "")
        yield from (Figure(f"{label}, seed {seed}", ratio, "") for seed, ratio in ratios.items())


def _list_record_writes(run: dict[str, Any]) -> list[list[dict[str, list[float]]]]:
    return [run[pair.unmoor].get("record_writes", ()) for pair in policies.list_pairs(run)]


def _has_wrong_record(run: dict[str, Any]) -> bool:
    return any(figure.is_error for figure in _compare_record(_list_record_writes(run)))


def _compare_record(seeds: list[list[dict[str, list[float]]]]) -> Iterator[Figure]:
    """Compare the record with the benchmark's own counts, from its first write to its last."""
    for name in RECORDED:
        errors = []
        for writes in (writes for writes in seeds if len(writes) > 1):
            recorded, counted = map(sub, writes[-1][name], writes[0][name], strict=False)
            errors.append(_divide(abs(recorded - counted), counted))
        if errors:
            yield Figure(f"the record's {name}, largest error", 100 * max(errors), "%")
            missed = sum(error > RECORD_TOLERANCE for error in errors)
            yield Figure(f"runs with wrong {name} in the record", missed, "", counts_errors=True)


def _divide(value: float, baseline: float) -> float:
    """Count a baseline of 0 as 1, since Karpenter may evict nothing in a short run."""
    return value / (baseline or 1)


BENCHMARK = Benchmark(NAME, run, read)

if __name__ == "__main__":
    _, name, seed, minutes, deployments = sys.argv
    print(json.dumps(measure(name, int(seed), int(minutes), int(deployments))))
