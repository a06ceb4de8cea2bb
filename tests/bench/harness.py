"""Benchmark types, and helpers that run servers and clients in separate processes."""

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

ROOT = Path(__file__).resolve().parents[2]
LIMIT_S = 1800
GIB = 2**30 / 1e6
"""One GiB in MB, the unit of the memory figures."""


class BenchSize(NamedTuple):
    """The benchmark size. The default is unmoor's design scale."""

    nodes: int = 5_000
    pods: int = 150_000
    seconds: float = 60.0
    """How long ``sizing`` measures the controller."""
    placed_pods: int = 10_000
    """The batch of pending pods in ``binpacking``."""
    real_nodes: int = 100
    real_minutes: int = 20
    """The size and duration of the head-to-head."""
    trace: str = "services"
    trace_seeds: str = "1101,1102,1103"
    """Tune on other seeds, so that the published figures are not fitted to these."""
    trace_minutes: int = 60
    trace_deployments: int = 30
    trace_jobs: int = 1
    """How many seeds run at the same time. The control planes of each need two cores."""
    day_traces: str = "services,openb,quiet,wide"
    day_seeds: str = "701,702,703,704,705,706"
    """Do not tune on these seeds either."""
    day_hours: float = 1.0
    """Each seed starts at another time of day."""
    day_deployments: int = 30
    day_baselines: str = ""
    """A name under which the replays of Karpenter are kept for later runs."""
    day_jobs: int = 2
    """How many replays run at the same time."""
    mixed_traces: str = "mixed"
    mixed_seeds: str = "801,802,803,804"
    """Do not tune on these either."""
    mixed_hours: float = 3.0
    mixed_deployments: int = 240
    baseline: str = "ef38d241"
    """The commit with which ``plan-speed`` and ``replay-speed`` compare this tree (0.7.0)."""
    broken_seeds: str = "401,402,403,404,405,406"
    """Do not tune on these either."""
    broken_hours: float = 2.0
    broken_deployments: int = 40
    broken_jobs: int = 2
    drains_seeds: str = "901,902,903"
    """Do not tune on these either."""
    rollout_cases: str = "busy,good,good-100,on-demand,stateful,bad"
    rollout_policies: str = "default,Balanced"
    rollout_seeds: str = "621,622,623"
    """Do not tune on these either."""
    rollout_deployments: int = 30
    rollout_minutes: int = 120
    """A rollout that is not over by then counts as unfinished. A bad image gets half of that.

    Seed 622 has a PDB under which 23 slowly starting pods move one at a time, for over an hour.
    """
    rollout_jobs: int = 1
    rollout_earlier: str = ""
    """A commit with whose unmoor ``rollout-simulated`` also compares this one."""
    rollout_baselines: str = ""
    """A name under which the replays of Karpenter are kept for later runs."""
    kill_every_s: int = 0
    """How often ``rollout-real`` kills unmoor's controller, or 0. Such a run is not published."""


class Figure(NamedTuple):
    """One result. If it ``counts_errors``, any value but 0 casts doubt on the other figures."""

    name: str
    value: float
    unit: str
    counts_errors: bool = False

    @property
    def is_error(self) -> bool:
        return self.counts_errors and bool(self.value)

    def __str__(self) -> str:
        """Format the value with three significant digits and its unit."""
        text = f"{self.value:,.0f}" if abs(self.value) >= 100 else f"{self.value:.3g}"
        return f"{text} {self.unit}".replace(" /", "/").strip()


class Benchmark(NamedTuple):
    """A benchmark. ``run`` returns raw measurements, and ``read`` converts them to figures."""

    name: str
    run: Callable[[BenchSize], dict[str, Any]]
    read: Callable[[dict[str, Any]], Iterator[Figure]]


@contextmanager
def start_server(*arguments: str) -> Iterator[tuple[str, int]]:
    """Start a server and yield its first output line and PID. It exits when stdin closes."""
    process = subprocess.Popen(
        [sys.executable, "-m", *arguments],
        cwd=ROOT,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )
    assert process.stdin is not None
    assert process.stdout is not None
    try:
        yield process.stdout.readline().strip(), process.pid
    finally:
        process.stdin.close()
        process.stdout.close()
        try:
            process.wait(timeout=10)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


def run_client(*arguments: str, limit_s: float = LIMIT_S, tree: Path = ROOT) -> dict[str, Any]:
    """Run a client process with the ``src/`` of a tree, and return its measurements."""
    process = subprocess.run(
        [sys.executable, "-m", *arguments],
        cwd=ROOT,
        env=os.environ | {"PYTHONPATH": str(tree / "src")},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        text=True,
        check=True,
        timeout=limit_s,
    )
    results: dict[str, Any] = json.loads(process.stdout)
    return results


@contextmanager
def extract_trees(baseline: str) -> Iterator[dict[str, Path]]:
    """Yield a copy of an earlier commit as "before", and this tree as "now"."""
    archive = subprocess.check_output(["git", "archive", baseline, "src", "tests"], cwd=ROOT)
    with TemporaryDirectory() as directory:
        subprocess.run(["tar", "-x"], cwd=directory, input=archive, check=True)
        yield {"before": Path(directory), "now": ROOT}
