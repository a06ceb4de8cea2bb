"""Compares the CPU time and the prices of several plans with those of an earlier commit.

make bench BENCH="plan-speed --baseline ef38d241"
"""

from collections.abc import Iterator
from typing import Any

from tests.bench import planning
from tests.bench.harness import Benchmark, BenchSize, Figure, extract_trees

POOLS_ARGS = ("--prices", planning.DATA / "pools-prices.json", "--wait", "2h")
PLANS = {
    "the recorded cluster": planning.RECORDED_ARGS,
    "`topology-n150`": planning.TOPOLOGY_ARGS,
    "`pools-plain-n150`": ("--from", planning.DATA / "pools-plain-n150.json.gz", *POOLS_ARGS),
    "`pools-hard-n150`": ("--from", planning.DATA / "pools-hard-n150.json.gz", *POOLS_ARGS),
}


def run(size: BenchSize) -> dict[str, Any]:
    with extract_trees(size.baseline) as trees:
        plans = {
            name: {
                label: planning.measure_cli(*args, tree=tree)._asdict()
                for label, tree in trees.items()
            }
            for name, args in PLANS.items()
        }
    return {"baseline": size.baseline, "plans": plans}


def read(raw: dict[str, Any]) -> Iterator[Figure]:
    for name, runs in raw["plans"].items():
        before, now = runs["before"], runs["now"]
        yield Figure(f"{name}: CPU time at {raw['baseline']}", before["whole_s"], "s")
        yield Figure(f"{name}: CPU time", now["whole_s"], "s")
        yield Figure(f"{name}: CPU time / the baseline's", now["whole_s"] / before["whole_s"], "")
        yield Figure(f"{name}: first lines at {raw['baseline']}", before["first_lines_s"], "s")
        yield Figure(f"{name}: first lines", now["first_lines_s"], "s")
        yield Figure(f"{name}: price / the baseline's", now["price"] / before["price"], "")


BENCHMARK = Benchmark("plan-speed", run, read)
