"""Starts the speed benchmarks that run in a process of their own, and names their figures."""

from collections.abc import Iterator
from typing import Any

from tests.bench import planning
from tests.bench.harness import GIB, Benchmark, BenchSize, Figure, run_client, start_server


def run_sync(size: BenchSize) -> dict[str, Any]:
    sizes = (f"--nodes={size.nodes}", f"--pods={size.pods}")
    with start_server("tests.bench.canned_server", *sizes) as (port, _):
        return run_client("tests.bench.sync", f"--url=http://127.0.0.1:{port}")


def read_sync(raw: dict[str, Any]) -> Iterator[Figure]:
    yield Figure("time to sync", raw["wall_s"], "s")
    yield Figure("client CPU time", raw["cpu_s"], "s")
    yield Figure("peak memory of the client", raw["peak_mb"] / GIB, "GiB")
    yield Figure("longest event loop pause", raw["pause_p100_ms"], "ms")


def run_binpacking(size: BenchSize) -> dict[str, Any]:
    return run_client("tests.bench.binpacking", f"--pods={size.placed_pods}")


def read_binpacking(raw: dict[str, Any]) -> Iterator[Figure]:
    yield Figure("CPU time", raw["cpu_s"], "s")
    yield Figure("nodes", raw["machines"], "")
    yield Figure("price", raw["usd_per_h"], "USD/h")
    yield Figure("unschedulable pods", raw["refused"], "", counts_errors=True)
    yield Figure("peak memory", raw["peak_mb"] / GIB, "GiB")


def run_disruption_pass(size: BenchSize) -> dict[str, Any]:
    """Measure a realistic cluster with two thirds of the pods."""
    sizes = ("--nodes", str(size.nodes), "--pods", str(size.pods * 2 // 3))
    return run_client("tests.bench.disruption_pass", *sizes)


def read_disruption_pass(raw: dict[str, Any]) -> Iterator[Figure]:
    """Yield figures for passes without a command, and for the multi-node search."""
    yield Figure("first pass without a command", raw["cold_s"], "s")
    yield Figure("pass after 1 % of the pods changed", raw["changed_s"], "s")
    yield Figure("pass with a multi-node search due", raw["rested_s"] * 1e3, "ms")
    yield Figure("pods that changed", raw["changed_pods"], "")
    yield Figure("pass with no change", raw["same_s"] * 1e3, "ms")
    for metric, label in (("cold", "candidates evaluated"), ("changed", "after the change")):
        share = raw[f"{metric}_coverage"] * 100
        yield Figure(f"{label}, share", share, "%")
    yield Figure("candidates", raw["cold_eligible"], "")
    yield Figure("simulations in the first pass", raw["cold_asked"], "")
    yield Figure("simulations after the change", raw["changed_asked"], "")
    yield Figure("multi-node search", raw["search_s"], "s")
    yield Figure("multi-node search: nodes removed", raw["search_gone"], "")
    yield Figure("multi-node search: pods moved", raw["search_moved"], "")
    yield Figure("multi-node search: saving", raw["search_usd_per_h"], "USD/h")
    yield Figure("peak memory, with the cluster", raw["peak_mb"] / GIB, "GiB")
    yield Figure("longest event loop pause", raw["pause_p100_ms"], "ms")
    yield Figure("pause, 99.9 %", raw["pause_p99.9_ms"], "ms")
    yield Figure("pause, 99 %", raw["pause_p99_ms"], "ms")
    yield Figure("longest garbage collection, CPU time", raw["longest_collection_ms"], "ms")
    yield Figure("longest pause during a later pass", raw["later_pause_p100_ms"], "ms")
    yield Figure(
        "longest garbage collection in a later pass", raw["later_longest_collection_ms"], "ms"
    )
    yield Figure("one ranking", raw["ranking_s"], "s")
    yield Figure("interval between rankings", raw["ranking_interval_s"] / 60, "min")
    yield Figure(
        "ranking, share of a core", 100 * raw["ranking_s"] / raw["ranking_interval_s"], "%"
    )
    yield Figure("nodes that the ranking taints", raw["ranked_nodes"], "")


def run_record(size: BenchSize) -> dict[str, Any]:
    return run_client("tests.bench.record", f"--nodes={size.nodes}", f"--pods={size.pods}")


def read_record(raw: dict[str, Any]) -> Iterator[Figure]:
    yield Figure("first count of all pods", raw["first_s"], "s")
    yield Figure("share of a core", 100 * raw["core_share"], "%")
    yield Figure("writes", raw["writes_per_minute"], "/min")
    yield Figure("evictions recorded", raw["evictions"], "")
    yield Figure("size of the record", raw["bytes"] / 1e3, "kB")


def run_planning(size: BenchSize) -> dict[str, Any]:
    """Plan a dump with two thirds of the pods."""
    sizes = ("--nodes", str(size.nodes), "--pods", str(size.pods * 2 // 3))
    return run_client("tests.bench.planning", *sizes)


def read_planning(raw: dict[str, Any]) -> Iterator[Figure]:
    yield Figure("size of the file", raw["file_mb"], "MB")
    yield Figure("objects skipped", raw["left_out"], "", counts_errors=True)
    yield Figure("reading", raw["read_s"], "s")
    yield Figure("time to the first command", raw["first_s"], "s")
    yield Figure("time to the first command that moves pods", raw["moving_s"], "s")
    yield Figure("time to the whole plan", raw["whole_s"], "s")
    yield Figure("commands in the plan", raw["commands"], "")
    yield Figure("peak memory", raw["peak_mb"] / GIB, "GiB")
    yield Figure("explain a protected node, after reading", raw["blocked_s"], "s")
    yield Figure("explain a node that needs a simulation", raw["simulated_s"], "s")


def read_small_plans(raw: dict[str, Any]) -> Iterator[Figure]:
    """Yield the CPU time of each command."""
    yield Figure("whole `unmoor plan` at 300 nodes", raw["small_s"], "s")
    yield Figure("whole `unmoor plan` on the recorded cluster", raw["recorded_s"], "s")
    yield Figure("its first lines on the screen", raw["first_lines_s"], "s")
    yield Figure("whole `unmoor plan` on `topology-n150`", raw["topology_s"], "s")
    if "status_s" in raw:  # Stored results may be older than the command.
        yield Figure("whole `unmoor status` at 100 nodes", raw["status_s"], "s")


BENCHMARKS = (
    Benchmark("sync", run_sync, read_sync),
    Benchmark("binpacking", run_binpacking, read_binpacking),
    Benchmark("consolidation", run_disruption_pass, read_disruption_pass),
    Benchmark("record", run_record, read_record),
    Benchmark("planning", run_planning, read_planning),
    Benchmark("small-plans", lambda size: planning.measure_small(size.nodes), read_small_plans),
)
