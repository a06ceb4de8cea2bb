"""Runs the benchmarks and saves the results, which ``make performance`` then publishes.

make bench                          all but those in ON_REQUEST of registry.py
make bench BENCH=speed              those of speed and memory
make bench BENCH=rollout            rollouts in the simulator and beside real Karpenter
make bench BENCH="sync planning"    the named ones

``BenchSize`` in tests/bench/harness.py describes the options. The comparisons take hours. If one is
interrupted, the same command repeats only the runs that are missing or have failed.
"""

import argparse
import sys
import traceback

from tests.bench import day, policies, results, rollout
from tests.bench.harness import Benchmark, BenchSize
from tests.bench.instruments import Stopwatch
from tests.bench.registry import BENCHMARKS, DEFAULT, SPEED
from unmoor.sim.traces.generator import PROFILES

STATED_SIZES = ("broken_", "day_", "drains_", "mixed_", "real_", "rollout_", "trace")
"""The page states the sizes with these prefixes. It assumes the defaults of the others."""


def run_benchmark(benchmark: Benchmark, size: BenchSize) -> bool:
    """Print the figures, and return whether the benchmark ran without errors."""
    stated = {key: value for key, value in size._asdict().items() if key.startswith(STATED_SIZES)}
    directory = (
        results.DIRECTORY if size == BenchSize(**stated) else results.DIRECTORY / "other-sizes"
    )
    print(f"\n{benchmark.name}", flush=True)
    watch = Stopwatch()
    try:
        figures = list(benchmark.read(results.run_and_save(benchmark, size, directory)))
    except Exception:  # noqa: BLE001 - the remaining benchmarks must still run
        traceback.print_exc()
        return False
    for figure in figures:
        print(f"  {figure.name:72} {figure!s:>14}")
    print(f"{benchmark.name} took {watch.wall_s:.0f} s, and is saved in {directory}", flush=True)
    return not any(figure.is_error for figure in figures)


def main() -> None:
    """Run the selected benchmarks."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    groups = {"speed": SPEED, "rollout": rollout.BENCHMARKS}
    groups |= {name: (benchmark,) for name, benchmark in BENCHMARKS.items()}
    parser.add_argument("names", nargs="*", metavar="|".join(groups))
    for field, value in BenchSize()._asdict().items():
        flag = f"--{field.replace('_', '-')}"
        parser.add_argument(flag, type=type(value), default=value, help=f"default: {value}")
    args = vars(parser.parse_args())
    for option, values, known in (
        ("BENCH", args["names"], groups),
        ("--trace", [args["trace"]], [name for name in PROFILES if not PROFILES[name].pools]),
        ("--day-traces", filter(None, args["day_traces"].split(",")), day.RUNS),
        ("--mixed-traces", args["mixed_traces"].split(","), PROFILES),
        ("--rollout-cases", args["rollout_cases"].split(","), rollout.CASES),
        ("--rollout-policies", args["rollout_policies"].split(","), policies.PAIRS),
    ):
        if unknown := [value for value in values if value not in known]:
            sys.exit(f"{option} has {unknown[0]!r}: choose from {', '.join(known)}")
    selected = [benchmark for name in args.pop("names") for benchmark in groups[name]] or DEFAULT
    size = BenchSize(**args)
    ordered = [benchmark for benchmark in BENCHMARKS.values() if benchmark in selected]
    if failed := [benchmark.name for benchmark in ordered if not run_benchmark(benchmark, size)]:
        sys.exit(f"these benchmarks had errors: {', '.join(failed)}")


if __name__ == "__main__":
    main()
