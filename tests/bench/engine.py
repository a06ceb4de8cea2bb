"""Benchmarks and goals for simulating the removal of every node."""

from __future__ import annotations

from collections.abc import Iterator
from math import log
from statistics import linear_regression
from typing import Any, NamedTuple

from tests.bench import harness
from tests.bench.harness import GIB, Benchmark, BenchSize, Figure, run_client

GROWTH_DIVISORS = (100, 30, 10, 3, 1)
"""Each cluster has twice the design node count, divided by one of these."""


class GrowthStep(NamedTuple):
    """A step measured at several cluster sizes. ``goal`` is the maximum growth exponent.

    Steps that cover the whole cluster are linear; the extra 0.2 allows for CPU cache misses.
    """

    raw: str
    size_label: str
    label: str
    goal: float


STEPS = (
    GrowthStep("median_s", "one simulation, median", "a simulation", 1.0),
    GrowthStep(
        "compile_s",
        "building the arrays",
        "building the arrays",
        1.2,
    ),
    GrowthStep("filter_s", "unremovable node filter", "the unremovable node filter", 1.2),
    GrowthStep("state_s", "1 % changed: view to cluster state", "the cluster state update", 1.2),
    GrowthStep("rows_s", "1 % changed: cluster state to arrays", "the array update", 1.2),
    GrowthStep("both_s", "1 % changed: view to arrays", "the whole update", 1.2),
)


def run_engine_pass(size: BenchSize) -> dict[str, Any]:
    """Simulate each node of a realistic cluster with two thirds of the pods."""
    sizes = ("--nodes", str(size.nodes), "--pods", str(size.pods * 2 // 3))
    return run_client("tests.bench.removal_pass", *sizes)


def read_engine_pass(raw: dict[str, Any]) -> Iterator[Figure]:
    """Yield figures for one simulation and for a full pass."""
    yield Figure("building the arrays", raw["compile_s"], "s")
    yield Figure("unremovable node filter", raw["filter_s"], "s")
    yield Figure("one simulation, median", raw["median_s"] * 1e3, "ms")
    yield Figure("one simulation, worst", raw["worst_s"] * 1e3, "ms")
    yield Figure("full pass, CPU time", raw["total_s"], "s", goal=5.0)
    yield Figure("full pass, wall time", raw["wall_s"], "s")
    yield Figure("pass with no change", raw["again_s"] * 1e3, "ms")
    yield Figure("pass after 1 % of the pods changed", raw["changed_s"], "s", goal=5.0)
    yield Figure("peak memory, with the cluster", raw["peak_mb"] / GIB, "GiB", goal=1.5)
    yield Figure("nodes whose pods fit elsewhere", raw["deleted"], "")
    yield Figure("nodes whose pods need a new machine", raw["replaced"], "")
    yield Figure("nodes with pods that fit nowhere", raw["refused"], "")
    yield Figure("of these, found by the filter", raw["unremovable"], "")
    yield Figure("unremovable node filter after the change", raw["changed_filter_s"], "s")
    yield Figure("nodes with pods that fit nowhere after the change", raw["changed_refused"], "")
    yield Figure("of these, found by the filter after the change", raw["changed_unremovable"], "")


def run_engine_changed(size: BenchSize) -> dict[str, Any]:
    """Measure incremental updates of a realistic cluster with two thirds of the pods."""
    sizes = ("--nodes", str(size.nodes), "--pods", str(size.pods * 2 // 3))
    return run_client("tests.bench.incremental_update", *sizes)


def read_engine_changed(raw: dict[str, Any]) -> Iterator[Figure]:
    """Yield figures for each stage from the view to the arrays."""
    yield Figure("pods that changed", raw["changed_pods"], "")
    yield Figure("cluster state update", raw["state_s"] * 1e3, "ms")
    yield Figure("array update", raw["rows_s"] * 1e3, "ms")
    yield Figure("whole update", raw["both_s"] * 1e3, "ms", goal=100.0)


def run_engine_growth(size: BenchSize) -> dict[str, Any]:
    """Clusters of a few sizes, with 20 pods on a node."""
    results = {}
    for nodes in (max(2 * size.nodes // divisor, 2) for divisor in GROWTH_DIVISORS):
        sizes = ("--nodes", str(nodes), "--pods", str(20 * nodes))
        results[str(nodes)] = run_client("tests.bench.growth", *sizes)
    return results


def read_engine_growth(raw: dict[str, Any]) -> Iterator[Figure]:
    """Each step at each size, and its exponent by least squares on logarithms."""
    sizes = [log(int(nodes)) for nodes in raw]
    for step in STEPS:
        for nodes, measured in raw.items():
            yield Figure(f"{step.size_label}, {int(nodes):,} nodes", measured[step.raw] * 1e3, "ms")
        slope, _ = linear_regression(sizes, [log(measured[step.raw]) for measured in raw.values()])
        yield Figure(f"exponent of {step.label}", slope, "", goal=step.goal)


BENCHMARKS = (
    *harness.BENCHMARKS,
    Benchmark(
        "engine-pass",
        "Removal simulation",
        "Simulates removing each of 5,000 nodes with 100,000 pods and every constraint kind.",
        run_engine_pass,
        read_engine_pass,
    ),
    Benchmark(
        "engine-changed",
        "Incremental update",
        "That cluster after 1 % of its pods changed. Median CPU time of seven rounds.",
        run_engine_changed,
        read_engine_changed,
    ),
    Benchmark(
        "engine-growth",
        "Scaling",
        "100 to 10,000 nodes with 20 pods each. An exponent of 1 is linear.",
        run_engine_growth,
        read_engine_growth,
    ),
)
"""All benchmarks, in the order of docs/performance.md."""
