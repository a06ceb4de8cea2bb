"""Measures repacking on generated clusters, and optionally on a dump. Runs as its own process.

python -m tests.bench.repack --nodes 300 --pods 0

The generated clusters are planned until they settle. ``UNMOOR_BENCH_DUMP`` names a dump with one
NodePool, which then runs in virtual time, and ``UNMOOR_BENCH_PRICES`` its price file. The recorded
103-node cluster has its own benchmark, ``recorded``.
"""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Iterator
from typing import Any

from tests.bench.convergence import build_mix, compute_bounds
from tests.bench.harness import Benchmark, BenchSize, Figure, run_client
from tests.bench.instruments import Stopwatch, print_measured
from tests.bench.projected_cluster import MOMENT, ProjectedCluster
from unmoor.analysis.plan.planner import Planner, PlanScope
from unmoor.analysis.plan.projection import Projection
from unmoor.model import kinds
from unmoor.model.config.settings import Settings
from unmoor.policy.disruption.context import DisruptionContext

CLUSTERS = (300, 1_000)
DUMP = "dump"
LIMIT_S = 10_800
SCOPE = PlanScope(methods=frozenset({"consolidation"}), wait_s=3600.0)
"""The plan waits for workload cooldowns."""


def measure(nodes: int, pods: int) -> dict[str, Any]:
    """Plan a generated cluster with repacking on, without ranking blockers."""
    cluster = ProjectedCluster(build_mix(nodes, pods), Settings(repack=True))
    bound = compute_bounds(cluster.new_context())["bound_usd_per_h"]
    projection, watch = Projection(cluster.store.freeze(), MOMENT), Stopwatch()
    commands = list(Planner(projection, SCOPE))
    moves = Counter(move.pod for command in commands for move in command.moves)
    settled = DisruptionContext(projection, projection.moment)
    return {
        "before_usd_per_h": cluster.price_usd_per_h(),
        "after_usd_per_h": sum(
            projection.get_price(n) or 0 for n in projection.sorted(kinds.NODES)
        ),
        "bound_usd_per_h": bound,
        "settled_bound_usd_per_h": compute_bounds(settled)["bound_usd_per_h"],
        "moves": moves.total(),
        "moved_pods": len(moves),
        "steps": [(len(c.nodes), len(c.replacements), c.saving_per_hour) for c in commands],
        "cpu_s": watch.cpu_s,
    }


def run(size: BenchSize) -> dict[str, Any]:
    """Measure each cluster that ``size`` allows, and the dump if one is named."""
    results = {
        f"{nodes:,} nodes": run_client(
            __name__, "--nodes", str(nodes), "--pods", "0", limit_s=LIMIT_S
        )
        for nodes in CLUSTERS
        if nodes <= size.nodes
    }
    if dump := os.environ.get("UNMOOR_BENCH_DUMP"):
        source = ("--dump", dump, "--prices", os.environ.get("UNMOOR_BENCH_PRICES", ""))
        options = ("--recorded", "--at-once", "--way", "ours", *source)
        raw = run_client("tests.bench.end_to_end", *options, limit_s=LIMIT_S)
        prices = {"before_usd_per_h": raw["prices"]["0"], "after_usd_per_h": raw["prices"]["20"]}
        results[DUMP] = raw | prices
    return results


def read(raw: dict[str, Any]) -> Iterator[Figure]:
    """Yield the price, its distance to the bound, and the moves."""
    for name, measured in raw.items():
        after, goal = measured["after_usd_per_h"], 1.13 if name == DUMP else 1.25
        yield Figure(f"{name}: price before", measured["before_usd_per_h"], "USD/h")
        yield Figure(f"{name}: price after", after, "USD/h")
        yield Figure(f"{name}: price / bound", after / measured["bound_usd_per_h"], "", goal=goal)
        if settled := measured.get("settled_bound_usd_per_h"):
            yield Figure(f"{name}: price / bound of the settled cluster", after / settled, "")
        moves = measured["moves"] / max(measured["moved_pods"], 1)
        yield Figure(f"{name}: moves per moved pod", moves, "", goal=1.1)
        if name == DUMP:
            yield Figure(f"{name}: unplanned machines", measured["unplanned_machines"], "", goal=0)
        yield Figure(f"{name}: CPU time", measured["cpu_s"], "s")


BENCHMARK = Benchmark(
    "repack",
    "Repacking",
    "Plans generated clusters at about 60 % utilization with `unmoor.repack`, until they settle.",
    run,
    read,
)

if __name__ == "__main__":
    print_measured(measure)
