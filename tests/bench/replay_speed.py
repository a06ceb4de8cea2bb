"""Compares the CPU time of replays under both controllers with that of an earlier commit.

make bench BENCH="replay-speed --day-hours 24"
make bench BENCH="replay-speed --day-traces quiet --day-hours 4 --baseline fd5f88e9"

Each tree runs its own ``tests.bench.day``. The two runs of a replay start one after the other, so
that they meet about the same load. Only the first of ``--day-seeds`` is used. Each tree also
generates its own trace, so the ratio includes any change to the traces since the baseline.
"""

import os
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from tests.bench import day
from tests.bench.harness import Benchmark, BenchSize, Figure, extract_trees

TRACES = ("quiet", "services")
PROGRAM = "from tests.bench import day; print(day.measure(*{!r})['cpuSeconds'])"
"""The function is called directly, since the module's arguments differ between commits."""


def _measure_s(tree: Path, trace: str, name: str, size: BenchSize) -> float:
    seed = int(size.day_seeds.partition(",")[0])
    args = (trace, name, seed, size.day_hours, size.day_deployments)
    output = subprocess.check_output(
        [sys.executable, "-c", PROGRAM.format(args)],
        cwd=tree,
        env=os.environ | {"PYTHONPATH": str(tree / "src")},
        timeout=day.LIMIT_S,
    )
    return float(output)


def run(size: BenchSize) -> dict[str, Any]:
    """Return the CPU seconds of each trace in each tree, summed over both controllers."""
    traces = [trace for trace in size.day_traces.split(",") if trace in TRACES]
    if not traces:
        raise ValueError(f"--day-traces has {size.day_traces!r}: add {' or '.join(TRACES)}")
    with extract_trees(size.baseline) as trees, ThreadPoolExecutor(size.day_jobs) as pool:
        jobs = {
            (trace, label, name): pool.submit(_measure_s, tree, trace, name, size)
            for trace, name in day.list_halves(traces)
            if name in day.MODES
            for label, tree in trees.items()
        }
    totals = {
        trace: {
            label: sum(jobs[trace, label, name].result() for name in day.MODES) for label in trees
        }
        for trace in traces
    }
    return {"baseline": size.baseline, "hours": size.day_hours, "traces": totals}


def read(raw: dict[str, Any]) -> Iterator[Figure]:
    yield Figure("duration", raw["hours"], "h")
    for trace, cpu_s in raw["traces"].items():
        yield Figure(f"{trace}: CPU time at {raw['baseline']}", cpu_s["before"], "s")
        yield Figure(f"{trace}: CPU time", cpu_s["now"], "s")
        yield Figure(f"{trace}: CPU time / the baseline's", cpu_s["now"] / cpu_s["before"], "")


BENCHMARK = Benchmark("replay-speed", run, read)
