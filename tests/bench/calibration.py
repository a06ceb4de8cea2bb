"""Repeats the published runs of real Karpenter with the simulated one, and compares the results.

make bench BENCH=calibration

Real Karpenter's figures are those of ``head-to-head-trace`` and ``head-to-head`` in
``docs/performance.json``. The model provisions its own starting cluster, as the real one did.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from statistics import mean
from typing import Any

from tests.bench import head_to_head, trace_head_to_head
from tests.bench.harness import ROOT, Benchmark, BenchSize, Figure
from unmoor.app.replay import trace_cluster
from unmoor.app.replay.report import ReplayScenario
from unmoor.app.replay.run import replay
from unmoor.app.snapshot import loader, overrides
from unmoor.app.snapshot.instance_types import PriceSource
from unmoor.model import kinds
from unmoor.sim import virtual_time
from unmoor.sim.environment import SimDelays
from unmoor.sim.node.instances import InstanceDelays
from unmoor.sim.node.kubelet import KubeletDelays
from unmoor.sim.traces.generator import generate_trace
from unmoor.sim.traces.objects import NAMESPACE, SetupBatch

KWOK_DELAYS = SimDelays(
    kubelet=KubeletDelays(boot_s=(1, 1), ready_s=(1, 1)), machine=InstanceDelays(launch_s=(1, 1))
)
"""The kwok provider of the real runs creates a node at once, and it is Ready within seconds."""
MEASURES = {
    "nodes before": ("nodes_before", "", None),
    "spend": ("spent", "USD", 5.0),
    "price at the end": ("price_per_hour_after", "USD/h", None),
    "evictions": ("evictions", "", 25.0),
    "single-replica downtime": ("single_replica_downtime_seconds", "s", None),
}
"""The field of a replay, its unit, and the greatest difference in percent that is aimed at."""


def _provision(trace: Any, seed: int, *batches: SetupBatch) -> Any:
    inventory = loader.SnapshotOptions(keeps_raw=True).inventory(lambda _: None)
    virtual_time.run(trace_cluster.provision(trace, seed, inventory, batches))
    return loader.assemble(inventory, PriceSource())


def _replay(snapshot: Any, scenario: ReplayScenario) -> dict[str, float]:
    report = virtual_time.run(replay(snapshot, scenario, delays=KWOK_DELAYS))
    assert not report.crashes, report.crashes
    figures = {name: getattr(report.stats, field) for name, (field, _, _) in MEASURES.items()}
    print(f"{scenario.trace or 'static'}, seed {scenario.seed}: {figures}", file=sys.stderr)
    return figures


def play_trace(size: dict[str, Any]) -> dict[str, float]:
    """Return the means over the seeds."""
    runs = []
    for seed in map(int, size["trace_seeds"].split(",")):
        scenario = ReplayScenario(
            mode="karpenter",
            trace=size["trace"],
            seed=seed,
            hours=size["trace_minutes"] / 60,
            deployments=size["trace_deployments"],
        )
        runs.append(_replay(_provision(scenario.generate_trace(), seed), scenario))
    return {name: mean(run[name] for run in runs) for name in MEASURES}


def play_static(size: dict[str, Any]) -> dict[str, float]:
    """The static cluster has the NodePool of the trace ``services``, with another budget."""
    workloads, replicas = head_to_head.draw_workloads(size["real_nodes"])
    pool, agent = head_to_head.build_fixed_objects()
    created = [
        (kinds.KINDS[obj["kind"]].ref(obj["metadata"]["name"], NAMESPACE), obj)
        for obj in (agent, *workloads)
    ]
    scaled = [
        (kinds.DEPLOYMENTS.ref(name, NAMESPACE), {"spec": {"replicas": count}})
        for name, count in replicas.items()
    ]
    trace = generate_trace("services", 1, 0)
    snapshot = _provision(trace, 1, SetupBatch(0, created), SetupBatch(0, patched=scaled))
    disruption = json.dumps(pool["spec"]["disruption"] | head_to_head.CONSOLIDATE)
    overrides.apply_edits(snapshot, [f"nodepool/default.spec.disruption={disruption}"])
    scenario = ReplayScenario(mode="karpenter", hours=size["real_minutes"] / 60, churn=0)
    return _replay(snapshot, scenario)


def _get_real_figures(record: dict[str, Any]) -> dict[str, float]:
    values = {f["name"].removeprefix("Karpenter: "): f["value"] for f in record["figures"]}
    if last := values.get(f"price at minute {values['duration']}"):
        values["price at the end"] = last
    return {name: values[name] for name in MEASURES if name in values}


def run(_: BenchSize) -> dict[str, Any]:
    published = json.loads((ROOT / "docs/performance.json").read_text())
    clusters = {
        "trace": (published[trace_head_to_head.NAME], play_trace),
        "static cluster": (published[head_to_head.BENCHMARK.name], play_static),
    }
    return {
        name: {"real": _get_real_figures(record), "model": play(record["size"])}
        for name, (record, play) in clusters.items()
    }


def read(raw: dict[str, Any]) -> Iterator[Figure]:
    for cluster, runs in raw.items():
        for name, real in runs["real"].items():
            model, (_, unit, goal) = runs["model"][name], MEASURES[name]
            yield Figure(f"{cluster}: {name}, real", real, unit)
            yield Figure(f"{cluster}: {name}, model", model, unit)
            yield Figure(f"{cluster}: {name}, difference", 100 * abs(model / real - 1), "%", goal)


BENCHMARK = Benchmark(
    "calibration",
    "The model of Karpenter",
    "The simulated Karpenter repeats the published runs of the real one.",
    run,
    read,
)
