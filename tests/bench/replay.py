"""Runs ``unmoor sim replay`` with default settings and a budget of 10 %.

make bench BENCH="recorded-budget recorded-surge"
"""

from __future__ import annotations

import gzip
import json
import subprocess
from collections.abc import Iterator
from tempfile import NamedTemporaryFile
from typing import Any

from tests.bench.harness import Benchmark, BenchSize, Figure
from tests.support import karpenter_dump
from tests.support.e2e.deployment import UNMOOR
from unmoor.model.moment import HOUR, rfc3339
from unmoor.sim.traces.objects import CONSOLIDATION

LIMIT_S = 6 * 3600
FIGURES = {
    "pricePerHourBefore": ("price before", "USD/h", None),
    "pricePerHourAfter": ("price after", "USD/h", None),
    "spent": ("spend", "USD", None),
    "evictions": ("evictions", "", None),
    "singleReplicaDowntimeSeconds": ("single-replica downtime", "s", None),
    "multiReplicaDowntimeSeconds": ("multi-replica downtime", "s", 0),
    "unplannedNodes": ("unplanned nodes", "", 0),
}
"""The name, unit and goal of each figure of a replay."""
RECORDED_GOALS = {"pricePerHourAfter": 21.6, "evictions": 620}
QUIET_FOR_S, QUIET_GOAL_USD_PER_H = 30 * 24 * HOUR, 21.0


def replay(*args: str) -> dict[str, Any]:
    """Return the figures, the violation counts and the price series of one replay."""
    command = [UNMOOR, "sim", "replay", "--output=json", *args]
    report = json.loads(subprocess.check_output(command, timeout=LIMIT_S))
    return report["figures"] | report["wishes"] | {"priceSeries": report["priceSeries"]}


def run_recorded(_: BenchSize, *args: str, dump: str = "") -> dict[str, Any]:
    """Replay the recorded cluster for 30 minutes, with Karpenter's defaults and no churn."""
    source = (f"--from={dump or karpenter_dump.DUMP}", f"--prices={karpenter_dump.TYPES}")
    disruption = CONSOLIDATION | {"consolidateAfter": "0s"}
    edit = f"nodepool/default.spec.disruption={json.dumps(disruption)}"
    return replay(*source, f"--set={edit}", "--hours=0.5", "--churn=0", *args)


def read_recorded(raw: dict[str, Any]) -> Iterator[Figure]:
    """Yield the figures, with goals for the price and the evictions."""
    for key, (name, unit, goal) in FIGURES.items():
        yield Figure(name, raw[key], unit, RECORDED_GOALS.get(key, goal))


def run_quiet(size: BenchSize) -> dict[str, Any]:
    """Replay the recorded cluster for an hour, as if it had not changed for 30 days."""
    document = json.loads(gzip.decompress(karpenter_dump.DUMP.read_bytes()))
    taken_at = karpenter_dump.load_with_consolidation().moment.plus(QUIET_FOR_S)
    with NamedTemporaryFile("w", suffix=".json") as file:
        json.dump(document | {"unmoor": {"takenAt": rfc3339(taken_at)}}, file)
        file.flush()
        return run_recorded(size, "--hours=1", dump=file.name)


def read_quiet(raw: dict[str, Any]) -> Iterator[Figure]:
    """Yield the figures of a replay, with a goal for the price."""
    for key, (name, unit, goal) in FIGURES.items():
        is_price = key == "pricePerHourAfter"
        yield Figure(name, raw[key], unit, QUIET_GOAL_USD_PER_H if is_price else goal)


def run_surge(size: BenchSize) -> dict[str, Any]:
    """Replay the recorded cluster with and without surges."""
    surging = run_recorded(size, "--set=settings.unmoor.surge=all")
    return {"with surges": surging, "without surges": run_recorded(size)}


def read_surge(raw: dict[str, Any]) -> Iterator[Figure]:
    """Yield the outages of both replays, and what each replay achieved."""
    for name, measured in raw.items():
        goal = 0 if name == "with surges" else None
        down = measured["workloadDown"] + measured["multiReplicaWorkloadDown"]
        yield Figure(f"{name}: workloads down", down, "", goal)
        for key, (label, unit, _) in FIGURES.items():
            yield Figure(f"{name}: {label}", measured[key], unit, goal if unit == "s" else None)


BENCHMARKS = (
    Benchmark(
        "recorded-budget",
        "Consolidation within a budget",
        "`unmoor sim replay` of the dump of 103 nodes for 30 minutes, with a budget of 10 %.",
        run_recorded,
        read_recorded,
    ),
    Benchmark(
        "recorded-surge",
        "Surges",
        "That replay with `unmoor.surge: all`, and without.",
        run_surge,
        read_surge,
    ),
    Benchmark(
        "recorded-quiet",
        "Consolidation of a quiet cluster",
        "`unmoor sim replay` of the dump of 103 nodes for an hour, with all objects 30 days older.",
        run_quiet,
        read_quiet,
    ),
)
