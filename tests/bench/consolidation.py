"""Benchmarks and goals for the cost and the results of consolidation."""

from __future__ import annotations

from collections.abc import Iterator
from statistics import mean
from typing import Any

from tests.bench import (
    agent,
    aws_terminations,
    calibration,
    catalog,
    day,
    engine,
    feature_cost,
    head_to_head,
    interruption,
    planning,
    redfish,
    repack,
    replay,
    rollout,
    sizing,
    trace_head_to_head,
    zone_outage,
)
from tests.bench.harness import GIB, Benchmark, BenchSize, Figure, run_client

CLUSTERS = (100, 300, 1_000)
STRATEGIES = {"ours": "unmoor", "plain": "baseline"}
MINUTES = ("10", "20")
LONG_LIMIT_S = 10_800
CHURN_NODES = 1_000
CHURN_MINUTES = 60
GOAL_MOVES = 1.2


def run_disruption_pass(size: BenchSize) -> dict[str, Any]:
    """Measure a realistic cluster with two thirds of the pods."""
    sizes = ("--nodes", str(size.nodes), "--pods", str(size.pods * 2 // 3))
    return run_client("tests.bench.disruption_pass", *sizes, limit_s=LONG_LIMIT_S)


def read_disruption_pass(raw: dict[str, Any]) -> Iterator[Figure]:
    """Yield figures for passes without a command, and for the multi-node search."""
    yield Figure("first pass without a command", raw["cold_s"], "s", goal=5.0)
    after = "pass after 1 % of the pods changed"
    yield Figure(after, raw["changed_s"] * 1e3, "ms", goal=1000.0)
    yield Figure("pass with a multi-node search due", raw["rested_s"] * 1e3, "ms")
    yield Figure("pods that changed", raw["changed_pods"], "")
    yield Figure("pass with no change", raw["same_s"] * 1e3, "ms")
    for metric, label in (("cold", "candidates evaluated"), ("changed", "after the change")):
        share = raw[f"{metric}_coverage"] * 100
        yield Figure(f"{label}, share", share, "%", goal=100.0, is_most=False)
    yield Figure("candidates", raw["cold_eligible"], "")
    yield Figure("simulations in the first pass", raw["cold_asked"], "")
    yield Figure("simulations after the change", raw["changed_asked"], "")
    yield Figure("multi-node search", raw["search_s"], "s", goal=5.0)
    yield Figure("multi-node search: nodes removed", raw["search_gone"], "")
    yield Figure("multi-node search: pods moved", raw["search_moved"], "")
    yield Figure("multi-node search: saving", raw["search_usd_per_h"], "USD/h")
    yield Figure("peak memory, with the cluster", raw["peak_mb"] / GIB, "GiB")
    yield Figure("longest event loop pause", raw["pause_p100_ms"], "ms", goal=50.0)
    yield Figure("pause, 99.9 %", raw["pause_p99.9_ms"], "ms")
    yield Figure("pause, 99 %", raw["pause_p99_ms"], "ms")
    search = "longest garbage collection, CPU time"
    yield Figure(search, raw["longest_collection_ms"], "ms")
    yield Figure("longest pause during a later pass", raw["later_pause_p100_ms"], "ms", goal=50.0)
    yield Figure(
        "longest garbage collection in a later pass", raw["later_longest_collection_ms"], "ms"
    )


def run_convergence(size: BenchSize) -> dict[str, Any]:
    """Measure up to three cluster sizes, limited by ``size``."""
    node_counts = [nodes for nodes in CLUSTERS if nodes <= size.nodes]
    return {
        str(nodes): run_client(
            "tests.bench.convergence", "--nodes", str(nodes), "--pods", "0", limit_s=LONG_LIMIT_S
        )
        for nodes in node_counts
    }


def read_convergence(raw: dict[str, Any]) -> Iterator[Figure]:
    """Yield figures for both strategies and the lower bound."""
    for nodes, by_strategy in raw.items():
        yield from _initial_figures(
            nodes, by_strategy["ours"], by_strategy["ours"]["first_usd_per_h"]
        )
        for strategy, label in STRATEGIES.items():
            yield from _convergence_figures(f"{int(nodes):,} nodes, {label}", by_strategy[strategy])


def _initial_figures(nodes: str, measured: dict[str, Any], first: float) -> Iterator[Figure]:
    yield Figure(f"{int(nodes):,} nodes: price before", first, "USD/h")
    delete_only, bound = measured["bound_kept_usd_per_h"], measured["bound_usd_per_h"]
    yield Figure(f"{int(nodes):,} nodes: bound", bound, "USD/h")
    yield Figure(f"{int(nodes):,} nodes: delete-only bound", delete_only, "USD/h")


def _convergence_figures(name: str, measured: dict[str, Any]) -> Iterator[Figure]:
    saved = measured["first_usd_per_h"] - measured["last_usd_per_h"]
    yield Figure(f"{name}: price after", measured["last_usd_per_h"], "USD/h")
    yield Figure(
        f"{name}: price / bound", measured["last_usd_per_h"] / measured["bound_usd_per_h"], ""
    )
    yield Figure(f"{name}: commands", measured["commands"], "")
    yield Figure(f"{name}: machines launched", measured["bought"], "")
    yield Figure(f"{name}: pods moved per USD/h saved", measured["moves"] / max(saved, 1e-9), "")
    yield Figure(f"{name}: longest pass", measured["worst_s"], "s")


def run_end_to_end(size: BenchSize) -> dict[str, Any]:
    """Run the same clusters in virtual time; the largest only with unmoor's strategy."""
    results: dict[str, Any] = {}
    for nodes in (count for count in CLUSTERS if count <= size.nodes):
        strategies = [*STRATEGIES] if nodes < max(CLUSTERS) else ["ours"]
        args = ("tests.bench.end_to_end", "--nodes", str(nodes), "--minutes", MINUTES[-1], "--way")
        results[str(nodes)] = {
            strategy: run_client(*args, strategy, limit_s=LONG_LIMIT_S) for strategy in strategies
        }
    return results


def read_end_to_end(raw: dict[str, Any]) -> Iterator[Figure]:
    """Yield figures for both strategies and the lower bound."""
    for nodes, by_strategy in raw.items():
        yield from _initial_figures(nodes, by_strategy["ours"], by_strategy["ours"]["prices"]["0"])
        for strategy, measured in by_strategy.items():
            yield from _end_to_end_figures(int(nodes), strategy, measured)


def run_recorded(_: BenchSize) -> dict[str, Any]:
    """Run the recorded cluster in virtual time."""
    args = ("--recorded", "--at-once", "--minutes", MINUTES[-1], "--way", "ours")
    return run_client("tests.bench.end_to_end", *args, limit_s=LONG_LIMIT_S)


def read_recorded(raw: dict[str, Any]) -> Iterator[Figure]:
    """Yield the price, and what it took to reach it."""
    yield Figure("price before", raw["prices"]["0"], "USD/h")
    yield Figure("bound", raw["bound_usd_per_h"], "USD/h")
    yield Figure("price after 20 minutes", raw["prices"][MINUTES[-1]], "USD/h", goal=21.5)
    yield Figure("evictions", raw["moves"], "", goal=600)
    yield Figure("moves per moved pod", raw["moves"] / max(raw["moved_pods"], 1), "", goal=1.1)
    yield Figure("commands", raw["commands"], "")
    yield Figure("unplanned nodes", raw["unplanned_machines"], "", goal=0)


def _end_to_end_figures(nodes: int, strategy: str, measured: dict[str, Any]) -> Iterator[Figure]:
    """Goals apply only to unmoor's strategy."""
    name, is_unmoor = f"{nodes:,} nodes, {STRATEGIES[strategy]}", strategy == "ours"
    prices, bound = measured["prices"], measured["bound_usd_per_h"]
    for minute in MINUTES:
        yield Figure(f"{name}: price after {minute} minutes", prices[minute], "USD/h")
    share = prices[MINUTES[0]] / bound
    yield Figure(f"{name}: price / bound at minute {MINUTES[0]}", share, "")
    share = prices[MINUTES[0]] / measured["bound_kept_usd_per_h"]
    yield Figure(f"{name}: price / delete-only bound", share, "")
    yield Figure(f"{name}: commands", measured["commands"], "")
    yield Figure(f"{name}: moved pods", measured["moved_pods"], "")
    moves = measured["moves"] / max(measured["moved_pods"], 1)
    yield Figure(f"{name}: moves per moved pod", moves, "", goal=GOAL_MOVES if is_unmoor else None)
    per_usd = measured["moves"] / max(prices["0"] - prices[MINUTES[-1]], 1e-9)
    yield Figure(f"{name}: moves per USD/h saved", per_usd, "")
    yield Figure(f"{name}: planned machines", measured["planned_machines"], "")
    goal = 0.0 if is_unmoor else None
    yield Figure(f"{name}: unplanned machines", measured["unplanned_machines"], "", goal=goal)
    yield Figure(f"{name}: pending pod-seconds", measured["pending_pod_s"], "")
    yield Figure(f"{name}: CPU time", measured["cpu_s"], "s")


def run_churn(size: BenchSize) -> dict[str, Any]:
    """One run, with a row for each minute."""
    args = ("--nodes", str(min(size.nodes, CHURN_NODES)), "--minutes", str(CHURN_MINUTES))
    return run_client("tests.bench.churn", *args, limit_s=LONG_LIMIT_S)


def read_churn(raw: dict[str, Any]) -> Iterator[Figure]:
    """The first minute is dominated by consolidation, and later ones by churn."""
    first, *run = raw["rows"]
    yield Figure("simulated time", raw["minutes"], "min")
    yield Figure("pod churn", raw["deleted"] / raw["minutes"] / 60, "/s")
    total_s, unmoor_s = (mean(row[metric] for row in run) for metric in ("cpu_s", "unmoor_cpu_s"))
    yield Figure("controller CPU time, first minute", first["unmoor_cpu_s"], "s")
    yield Figure("controller CPU time per later minute", unmoor_s, "s")
    yield Figure("simulator CPU time per minute", total_s - unmoor_s, "s")
    yield Figure("steps a minute", mean(row["steps"] for row in run), "")
    yield Figure("API calls, first minute", first["calls"], "")
    yield Figure("API calls per later minute", mean(row["calls"] for row in run), "")
    for quarter in range(1, 5):
        minute = max(raw["minutes"] * quarter // 4, 1)
        yield Figure(f"memory after {minute} minutes", raw["rows"][minute - 1]["memory_mb"], "MB")
    yield Figure("Events stored at the end", run[-1]["events"], "")
    yield Figure("nodes, the second minute", run[0]["nodes"], "")
    yield Figure("nodes, the last minute", run[-1]["nodes"], "")
    yield Figure("steps that crashed", len(raw["crashes"]), "", goal=0.0)


def run_planning(size: BenchSize) -> dict[str, Any]:
    """A dump with two thirds of the pods."""
    sizes = ("--nodes", str(size.nodes), "--pods", str(size.pods * 2 // 3))
    return run_client("tests.bench.planning", *sizes, limit_s=LONG_LIMIT_S)


def read_planning(raw: dict[str, Any]) -> Iterator[Figure]:
    """Time and memory."""
    yield Figure("size of the file", raw["file_mb"], "MB")
    yield Figure("objects skipped", raw["left_out"], "", goal=0.0)
    yield Figure("reading", raw["read_s"], "s", goal=15.0)
    yield Figure("time to the first command", raw["first_s"], "s", goal=30.0)
    yield Figure("time to the first command that moves pods", raw["moving_s"], "s")
    yield Figure("time to the whole plan", raw["whole_s"], "s", goal=60.0)
    yield Figure("commands in the plan", raw["commands"], "")
    yield Figure("peak memory", raw["peak_mb"] / GIB, "GiB", goal=3.0)
    yield Figure("explain a protected node, after reading", raw["blocked_s"], "s", goal=1.0)
    yield Figure("explain a node that needs a simulation", raw["simulated_s"], "s", goal=1.0)


def read_small_plans(raw: dict[str, Any]) -> Iterator[Figure]:
    """Yield the CPU time of each command."""
    yield Figure("whole `unmoor plan` at 300 nodes", raw["small_s"], "s", goal=3.0)
    yield Figure("whole `unmoor plan` on the recorded cluster", raw["recorded_s"], "s", goal=3.0)
    if "topology_s" in raw:
        yield Figure("whole `unmoor plan` on `topology-n150`", raw["topology_s"], "s", goal=20.0)


BENCHMARKS = (
    *engine.BENCHMARKS,
    agent.BENCHMARK,
    Benchmark(
        "consolidation",
        "Disruption pass",
        "All methods on 5,000 nodes and 100,000 pods, with every candidate evaluated. CPU time.",
        run_disruption_pass,
        read_disruption_pass,
    ),
    feature_cost.BENCHMARK,
    Benchmark(
        "convergence",
        "Planned consolidation",
        "Applies up to 60 commands as planned, without cooldowns, to generated clusters at about "
        "60 % utilization. The baseline bisects one candidate order, then tries single nodes.",
        run_convergence,
        read_convergence,
    ),
    Benchmark(
        "end-to-end",
        "Consolidation without repacking",
        "The controller in virtual time, on generated clusters of Provisioners at about 60 % "
        "utilization.",
        run_end_to_end,
        read_end_to_end,
    ),
    Benchmark(
        "recorded",
        "Consolidation",
        "The controller in virtual time, on a dump of 103 nodes that Karpenter launched. Nodes "
        "and pods start at once.",
        run_recorded,
        read_recorded,
    ),
    *replay.BENCHMARKS,
    day.BENCHMARK,
    calibration.BENCHMARK,
    repack.BENCHMARK,
    trace_head_to_head.BENCHMARK,
    head_to_head.BENCHMARK,
    Benchmark(
        "churn",
        "Churn",
        "One virtual hour with 1,000 nodes and ten pods replaced per second.",
        run_churn,
        read_churn,
    ),
    Benchmark(
        "planning",
        "Planning",
        "A dump of 5,000 nodes and 100,000 pods. CPU time, including child processes.",
        run_planning,
        read_planning,
    ),
    Benchmark(
        "small-plans",
        "Planning small clusters",
        "CPU time, including startup, reading and child processes.",
        lambda size: planning.measure_small(size.nodes),
        read_small_plans,
    ),
    zone_outage.BENCHMARK,
    redfish.BENCHMARK,
    interruption.BENCHMARK,
    aws_terminations.BENCHMARK,
    catalog.BENCHMARK,
    rollout.BENCHMARK,
    sizing.BENCHMARK,
)
"""All benchmarks, in the order of docs/performance.md."""
