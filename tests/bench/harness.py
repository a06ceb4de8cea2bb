"""Benchmark types, process helpers, and the core benchmarks with their goals.

Servers and clients run in separate processes, and their output is converted to figures. On a busy
machine, the client's CPU time is the most reliable figure.
"""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, NamedTuple

from unmoor.sim.http import certificates

ROOT = Path(__file__).resolve().parents[2]
LIMIT_S = 300
GIB = 2**30 / 1e6
"""One GiB in MB, the unit of the memory figures."""


class BenchSize(NamedTuple):
    """The benchmark size. The default is unmoor's design scale."""

    nodes: int = 5_000
    pods: int = 150_000
    rate: int = 20_400
    """Events per second. Slightly above the goal, since the send rate caps the result."""
    seconds: float = 60.0
    face_pods: int = 5_000
    placed_pods: int = 20_000
    """The largest batch of pods to schedule."""
    placed_in_all: int = 5_000
    """Smaller batches are repeated until this many pods have been scheduled."""
    real_nodes: int = 100
    real_minutes: int = 20
    """The size and duration of the head-to-head."""
    trace: str = "services"
    trace_seeds: str = "101,102,103"
    """Tune on other seeds, so that the published figures are not fitted to these."""
    trace_minutes: int = 60
    trace_deployments: int = 60
    trace_jobs: int = 1
    """How many seeds, or traces of a day, run at the same time."""
    day_traces: str = "services,openb,quiet"
    day_seed: int = 301
    """Do not tune on this seed either."""
    day_hours: float = 24.0
    day_deployments: int = 60
    sizing_nodes: int = 5_000
    """The largest cluster in the sizing table."""

    def map_seeds(self, measure: Callable[[str], dict[str, Any]]) -> dict[str, Any]:
        """Return the measurements of each trace seed. ``measure`` should start a process."""
        seeds = [*dict.fromkeys(str(int(seed)) for seed in self.trace_seeds.split(","))]
        with ThreadPoolExecutor(self.trace_jobs) as pool:
            return dict(zip(seeds, pool.map(measure, seeds), strict=True))


class Figure(NamedTuple):
    """One result. ``goal`` is a maximum if ``is_most``, else a minimum, or None."""

    name: str
    value: float
    unit: str
    goal: float | None = None
    is_most: bool = True

    @property
    def is_met(self) -> bool:
        """Within the goal, or without one."""
        if self.goal is None:
            return True
        return self.value <= self.goal if self.is_most else self.value >= self.goal


class Benchmark(NamedTuple):
    """A benchmark. ``run`` returns raw measurements, and ``read`` converts them to figures."""

    name: str
    title: str
    description: str
    run: Callable[[BenchSize], dict[str, Any]]
    read: Callable[[dict[str, Any]], Iterator[Figure]]


# -------------------------------------------------------------------------------------- processes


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


def run_client(*arguments: str, stdin: str = "", limit_s: float = LIMIT_S) -> dict[str, Any]:
    """Run a client process and return its measurements."""
    process = subprocess.run(
        [sys.executable, "-m", *arguments],
        cwd=ROOT,
        input=stdin,
        stdout=subprocess.PIPE,
        text=True,
        check=True,
        timeout=limit_s,
    )
    results: dict[str, Any] = json.loads(process.stdout)
    return results


def start_canned_server(size: BenchSize, *extra_args: str) -> Any:
    """Start the canned API server."""
    sizes = ("--nodes", str(size.nodes), "--pods", str(size.pods))
    return start_server("tests.bench.canned_server", *sizes, *extra_args)


# ------------------------------------------------------------------------------------------- sync


def run_sync(size: BenchSize) -> dict[str, Any]:
    """List everything, in plain text."""
    with start_canned_server(size) as (port, _):
        return run_client("tests.bench.sync", "--url", f"http://127.0.0.1:{port}", "--weigh")


def run_sync_tls(size: BenchSize) -> dict[str, Any]:
    """The same under TLS."""
    bundle = certificates.generate(("127.0.0.1",), datetime.now(UTC))
    with tempfile.NamedTemporaryFile("w", suffix=".pem") as file:
        file.write(bundle.server.key + bundle.server.certificate)
        file.flush()
        with start_canned_server(size, "--certificate", file.name) as (port, _):
            url = f"https://127.0.0.1:{port}"
            return run_client("tests.bench.sync", "--url", url, "--authority", bundle.ca_pem)


def read_sync(raw: dict[str, Any]) -> Iterator[Figure]:
    """Yield the figures of either sync benchmark."""
    yield Figure("time to sync", raw["wall_s"], "s", goal=6.0)
    yield Figure("client CPU time", raw["cpu_s"], "s")
    yield Figure("peak memory of the client", raw["peak_mb"] / GIB, "GiB", goal=0.6)
    yield from read_pauses(raw)


def read_pauses(raw: dict[str, Any]) -> Iterator[Figure]:
    """Yield the event loop latency figures."""
    yield Figure("longest event loop pause", raw["pause_p100_ms"], "ms", goal=50.0)
    for percent in ("99.9", "99", "90", "50"):
        yield Figure(f"pause, {percent} %", raw[f"pause_p{percent}_ms"], "ms")
    yield Figure("longest loop iteration, CPU time", raw["busy_p100_ms"], "ms")


# ------------------------------------------------------------------------------------------ watch


def run_watch(size: BenchSize) -> dict[str, Any]:
    """A whole controller, and a stream of events."""
    with start_canned_server(size) as (port, _):
        return run_client(
            "tests.bench.watch",
            *("--url", f"http://127.0.0.1:{port}"),
            *("--rate", str(size.rate), "--seconds", str(size.seconds)),
        )


def read_watch(raw: dict[str, Any]) -> Iterator[Figure]:
    """Yield figures for the paced stream, the startup and the maximum throughput."""
    paced, unpaced = raw["paced"], raw["unpaced"]
    rate = paced["events"] / paced["wall_s"]
    yield Figure("event rate", rate, "/s", goal=20_000.0, is_most=False)
    yield Figure("CPU time per second", paced["cpu_s"] / paced["wall_s"], "s")
    yield Figure("CPU time per event", paced["cpu_s"] / paced["events"] * 1e6, "us")
    yield Figure("reconcile rate", paced["steps"] / paced["wall_s"], "/s")
    yield Figure("event latency, median", paced["late_p50_ms"], "ms")
    yield Figure("event latency, 99 %", paced["late_p99_ms"], "ms")
    yield from read_pauses(paced)
    yield Figure("peak memory", paced["peak_mb"] / GIB, "GiB")
    yield Figure("unthrottled rate", unpaced["events"] / unpaced["wall_s"], "/s")
    yield Figure("unthrottled rate, by CPU time", unpaced["events"] / unpaced["cpu_s"], "/s")
    yield Figure("start: time to reconcile every key", raw["start_wall_s"], "s")
    yield Figure("start: CPU time", raw["start_cpu_s"], "s")
    start = raw["start_pauses"]
    yield Figure("start: longest pause", start["pause_p100_ms"], "ms", goal=50.0)
    yield Figure("start: longest loop iteration, CPU time", start["busy_p100_ms"], "ms")
    yield Figure("steps that crashed", paced["crashes"] + unpaced["crashes"], "", goal=0.0)


# API server load


def run_apiserver_load(size: BenchSize) -> dict[str, Any]:
    """Load the embedded API server with unmoor's client."""
    with start_server("tests.bench.embedded_server") as (line, process):
        extra_args = ("--pods", str(size.face_pods), "--server", str(process))
        return run_client("tests.bench.apiserver_load", *extra_args, stdin=line)


def read_apiserver_load(raw: dict[str, Any]) -> Iterator[Figure]:
    """Three kinds of requests."""
    pods = raw["pods"]
    for verb in ("create", "bind", "delete"):
        server_s = raw[f"{verb}_server_cpu_s"]
        yield Figure(f"{verb}: request rate", pods / raw[f"{verb}_wall_s"], "/s")
        yield Figure(f"{verb}: CPU time of the server", server_s / pods * 1e6, "us")
    yield Figure("memory of 10,000 pods", raw["held_mb"] / pods * 10_000, "MB")


# cluster state


def run_cluster_state(size: BenchSize) -> dict[str, Any]:
    """Build the scheduler's cluster state with two thirds of the pods."""
    sizes = ("--nodes", str(size.nodes), "--pods", str(size.pods * 2 // 3))
    return run_client("tests.bench.cluster_state", *sizes)


def read_cluster_state(raw: dict[str, Any]) -> Iterator[Figure]:
    """Yield figures for full and incremental builds."""
    yield Figure("from scratch", raw["fresh_s"] * 1e3, "ms", goal=1000.0)
    yield Figure("update with no change", raw["same_s"] * 1e3, "ms")
    after = f"update after {raw['changed_pods']:,} pod changes"
    yield Figure(after, raw["changed_s"] * 1e3, "ms")


# bin packing


class KarpenterResult(NamedTuple):
    """One measurement of Karpenter's scheduler on its public mix, on two cores.

    ``per_s`` is from another machine, so it only sets a goal and is never reported as a ratio.
    """

    pods: int
    per_s: float
    nodes: int
    usd_per_h: float | None


KARPENTER_RESULTS = (
    KarpenterResult(50, 746, 10, 16.1),
    KarpenterResult(100, 664, 20, 31.8),
    KarpenterResult(500, 434, 100, 172),
    KarpenterResult(1_000, 471, 200, 344),
    KarpenterResult(2_000, 427, 400, 683),
    KarpenterResult(5_000, 387, 1_000, 1_762),
    KarpenterResult(10_000, 361, 2_000, 3_535),
    KarpenterResult(20_000, 262, 4_000, None),
)
SPEEDUP_GOAL, FASTER_FROM_PODS, MAX_PRICE_RATIO = 20, 500, 0.95
RATES_PER_S = {20_000: 10_000.0}
"""Goals that are not a multiple of Karpenter's rate."""
PREFERRING_PODS = 4_000
BACKLOG_PODS, BACKLOG_GOAL_S = 11_000, 2.0


def run_binpacking(size: BenchSize) -> dict[str, Any]:
    """Run the public mix at each size, pods with preferences, and a backlog."""
    max_pods, total = size.placed_pods, str(size.placed_in_all)

    def run_mix(mix: str, pods: int) -> dict[str, Any]:
        args = ("--mix", mix, "--pods", str(pods), "--in-all", total)
        return run_client("tests.bench.binpacking", *args)

    results = {
        str(karpenter.pods): run_mix("diverse", karpenter.pods)
        for karpenter in KARPENTER_RESULTS
        if karpenter.pods <= max_pods
    }
    for mix, pods in (("preferring", PREFERRING_PODS), ("backlog", BACKLOG_PODS)):
        results[mix] = run_mix(mix, min(pods, max_pods))
    return results


def read_binpacking(raw: dict[str, Any]) -> Iterator[Figure]:
    """Yield figures compared with Karpenter's."""
    for karpenter in KARPENTER_RESULTS:
        if str(karpenter.pods) not in raw:
            continue
        measured = raw[str(karpenter.pods)]
        name = f"{karpenter.pods:,} pods"
        goal = SPEEDUP_GOAL * karpenter.per_s if karpenter.pods >= FASTER_FROM_PODS else None
        goal = RATES_PER_S.get(karpenter.pods, goal)
        yield Figure(
            f"{name}: rate", measured["pods"] / measured["cpu_s"], "/s", goal, is_most=False
        )
        yield Figure(f"{name}: machines", measured["machines"], "", goal=karpenter.nodes)
        if karpenter.usd_per_h is not None:
            goal = MAX_PRICE_RATIO if karpenter.pods >= FASTER_FROM_PODS else None
            share = measured["usd_per_h"] / karpenter.usd_per_h
            yield Figure(f"{name}: price / Karpenter's", share, "", goal)
        yield Figure(f"{name}: unschedulable", measured["refused"], "", goal=0.0)
    measured = raw["preferring"]
    yield Figure("4,000 pods with preferences: rate", measured["pods"] / measured["cpu_s"], "/s")
    yield Figure("4,000 pods with preferences: machines", measured["machines"], "")
    measured = raw["backlog"]
    yield Figure("backlog of 11,000 pods", measured["cpu_s"], "s", goal=BACKLOG_GOAL_S)
    yield Figure("backlog of 11,000 pods: unschedulable", measured["refused"], "", goal=0.0)
    peak_mb = max(measured["peak_mb"] for measured in raw.values())
    yield Figure("peak memory", peak_mb / GIB, "GiB")


# microbenchmarks


def run_microbenchmarks(size: BenchSize) -> dict[str, Any]:
    """The small benchmarks; their sizes are fixed."""
    del size
    with tempfile.TemporaryDirectory() as folder:
        output = Path(folder) / "found.json"
        subprocess.run(
            [
                *(sys.executable, "-m", "pytest", "tests/bench", "-m", "bench", "-q"),
                *("--benchmark-enable", "-p", "no:xdist", f"--benchmark-json={output}"),
            ],
            cwd=ROOT,
            stdout=subprocess.DEVNULL,
            check=True,
            timeout=LIMIT_S,
        )
        measured = json.loads(output.read_text())["benchmarks"]
    return {entry["name"]: entry["stats"]["median"] for entry in measured}


def read_microbenchmarks(raw: dict[str, Any]) -> Iterator[Figure]:
    """Medians, in the unit that suits."""
    for name, seconds in raw.items():
        label = name.removeprefix("test_").replace("_", " ")
        if seconds < 1e-3:
            yield Figure(label, seconds * 1e6, "us")
        else:
            yield Figure(label, seconds * 1e3, "ms")


BENCHMARKS = (
    Benchmark(
        "sync",
        "Initial sync",
        "Lists 5,000 nodes and 150,000 pods of 6 kB from a server process with canned responses.",
        run_sync,
        read_sync,
    ),
    Benchmark(
        "sync-tls",
        "Initial sync over TLS",
        "The initial sync over HTTPS.",
        run_sync_tls,
        read_sync,
    ),
    Benchmark(
        "watch",
        "Pod events",
        "A whole controller watches that cluster while it drains three blocked nodes.",
        run_watch,
        read_watch,
    ),
    Benchmark(
        "apiserver",
        "Embedded API server",
        "16 workers create, bind and delete pods over HTTPS, with a watch open and all validation "
        "on.",
        run_apiserver_load,
        read_apiserver_load,
    ),
    Benchmark(
        "cluster-state",
        "Building the cluster state",
        "5,000 nodes, 100,000 pods and 355 instance types. Median CPU time of five builds.",
        run_cluster_state,
        read_cluster_state,
    ),
    Benchmark(
        "binpacking",
        "Provisioning",
        "The pod mix of Karpenter's scheduling benchmark: 400 types, empty cluster. CPU time.",
        run_binpacking,
        read_binpacking,
    ),
    Benchmark(
        "micro",
        "Microbenchmarks",
        "Medians of single operations, in a store of 150,000 pods.",
        run_microbenchmarks,
        read_microbenchmarks,
    ),
)
