"""Checks determinism: runs the swarm under two hash seeds and compares the output.

This is the only check that catches set or dict ordering that affects a decision. For each seed, a
digest of every write (time, client, content) is compared. The first differing line is reported.

    python hack/ci/swarm_twice.py --seeds 1-12 [other options of `python -m tests.swarm`]
"""

import argparse
import os
import subprocess
import sys
from itertools import zip_longest

HASH_SEEDS = ("1", "2")
TIMEOUT_S = 3600
"""In .ci/run, the runs get only the CPU time that other stages leave unused."""
SWARM = (sys.executable, "-m", "tests.swarm")


def start(seeds: str, hash_seed: str, options: list[str]) -> subprocess.Popen[str]:
    """Start one single-process swarm; the two runs execute in parallel."""
    return subprocess.Popen(
        [*SWARM, "--seeds", seeds, "--jobs", "1", "--output", "json", *options],
        env={**os.environ, "PYTHONHASHSEED": hash_seed, "NO_COLOR": "1", "COLUMNS": "100"},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        text=True,
    )


def main() -> int:
    parser = argparse.ArgumentParser(description="Compare one swarm under two hash seeds.")
    parser.add_argument(
        "--seeds", default="1-12", help="range of seeds, as in `python -m tests.swarm`"
    )
    args, options = parser.parse_known_args()
    seeds = args.seeds

    runs = [start(seeds, hash_seed, options) for hash_seed in HASH_SEEDS]
    try:
        outputs = [run.communicate(timeout=TIMEOUT_S)[0].splitlines() for run in runs]
    finally:
        for run in runs:
            run.kill()

    for run, hash_seed, output in zip(runs, HASH_SEEDS, outputs, strict=True):
        if run.returncode != 0 or not output:
            print("\n".join(output))
            print(
                f"swarm-twice: PYTHONHASHSEED={hash_seed}: exit {run.returncode}", file=sys.stderr
            )
            return 1
    for number, (first, second) in enumerate(zip_longest(*outputs), start=1):
        if first != second:
            print(
                f"swarm-twice: seeds {seeds}, line {number} depends on the hash seed",
                file=sys.stderr,
            )
            for hash_seed, line in zip(HASH_SEEDS, (first, second), strict=True):
                print(f"  PYTHONHASHSEED={hash_seed}: {line}", file=sys.stderr)
            return 1
    print(f"swarm-twice: seeds {seeds} gave identical traces: {outputs[0][-1]}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
