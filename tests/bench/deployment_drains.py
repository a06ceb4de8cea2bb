"""Compares the time of a drain of all of a Deployment's pods with that of its rolling update.

make bench BENCH=deployment-drains

All pods share one simulated node, and have the default strategy. A drain includes the launch of
a node, whereas the update finds room beside the old pods.
"""

from collections.abc import Iterator
from itertools import product
from typing import Any

from tests.bench.harness import Benchmark, BenchSize, Figure
from tests.promise import simulated
from tests.promise.drainers import KUBECTL_DRAIN, DrainerCase, DrainerRun
from tests.promise.runs import Run
from unmoor.app.observability.logging import configure_logging
from unmoor.sim import virtual_time

REPLICAS, PDBS, START_S, PODS_PER_NODE = (3, 8, 21), ("none", "max-1"), 90, 32
UPDATE = "rolling update"
RUNS = {
    UPDATE: ("restart", "replace", Run),
    "unmoor replace": ("unmoor", "replace", Run),
    "unmoor drain": ("unmoor", "drain", Run),
    "kubectl drain under the webhook": ("webhook", KUBECTL_DRAIN, DrainerRun),
}
"""The actor, the method and the class of each run."""


def measure(replicas: int, pdb: str) -> dict[str, Any]:
    runs = {}
    for name, (actor, method, run_class) in RUNS.items():
        case = DrainerCase(
            replicas=replicas, pdb=pdb, start_s=START_S, pods_per_node=PODS_PER_NODE, method=method
        )
        result = virtual_time.run(simulated.perform(case, actor, run_class))
        assert result.has_finished, f"{name} did not finish: {case.describe()}"
        runs[name] = {"duration_s": result.duration_s, "fewest": result.fewest_available}
    return runs


def run(_size: BenchSize) -> dict[str, Any]:
    configure_logging(level="error", log_format="text")
    return {f"{n} replicas, PDB {pdb}": measure(n, pdb) for n, pdb in product(REPLICAS, PDBS)}


def read(raw: dict[str, Any]) -> Iterator[Figure]:
    below_floor = 0
    for title, runs in raw.items():
        update = runs[UPDATE]
        yield Figure(f"{title}: {UPDATE}", update["duration_s"], "s")
        for name, drain in ((name, own) for name, own in runs.items() if name != UPDATE):
            yield Figure(
                f"{title}: {name} / update", drain["duration_s"] / update["duration_s"], ""
            )
            below_floor += drain["fewest"] < update["fewest"]
    yield Figure("drains that left fewer pods than the update", below_floor, "", counts_errors=True)


BENCHMARK = Benchmark("deployment-drains", run, read)
