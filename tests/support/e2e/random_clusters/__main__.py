"""Compares unmoor and the model with real Karpenter on random clusters.

python -m tests.support.e2e.random_clusters --seeds 1-20

Each seed's dump and results stay in a directory of its own, beside the logs of the batches.
"""

import argparse
import shutil
import sys
from collections import Counter
from concurrent.futures import ProcessPoolExecutor, as_completed
from pathlib import Path

from tests.support.e2e.random_clusters.batch import (
    describe,
    load_runs,
    run_batch,
    split_into_batches,
)
from tests.support.e2e.random_clusters.comparison import MAX_PRICE_RATIO, Runs, costs_more

MIN_CLUSTERS_FOR_TOTAL = 20
UNFINISHED = "unfinished"
NEVER_BY_CHANCE = ("drift", "pending", "unsettled")
"""No tie explains these kinds of difference, so they fail even if only one run has them."""


def parse_seeds(text: str) -> range:
    first, _, last = text.partition("-")
    if not (seeds := range(int(first), int(last or first) + 1)):
        raise ValueError(text)
    return seeds


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seeds", type=parse_seeds, required=True, help="a seed, or FIRST-LAST")
    parser.add_argument("--jobs", type=int, default=3, help="batches at a time, of 2 GB each")
    parser.add_argument("--directory", type=Path, default=Path(".benchmarks/random-clusters"))
    parser.add_argument("--no-surge", dest="surge", action="store_false", help="pass it to adopt")
    args = parser.parse_args()
    directory = args.directory.resolve()
    failed, runs = run_seeds(args.seeds, directory, args.jobs, surges=args.surge)
    own, real = sum(r.unmoor.usd_per_h for r in runs), sum(r.karpenter.usd_per_h for r in runs)
    print(f"in total, unmoor ends at {own:.3f} USD/h, and Karpenter at {real:.3f}")
    misses = sum(costs_more(run.unmoor, run.karpenter) for run in runs)
    print(
        f"{misses} of {len(runs)} clusters end over {MAX_PRICE_RATIO - 1:.0%} above Karpenter, "
        "with or without a named cause"
    )
    if failed:
        print("Karpenter and kube-scheduler break ties at random, so these clusters run once more")
        again, _ = run_seeds(
            sorted({seed for seed, _ in failed}), directory / "again", args.jobs, surges=args.surge
        )
        # A cluster that did not finish one of its runs is judged by the other.
        unfinished = {seed for seed, kind in failed | again if kind == UNFINISHED}
        alone = {(s, kind) for s, kind in failed | again if s in unfinished and kind != UNFINISHED}
        alone |= {(seed, kind) for seed, kind in failed | again if kind in NEVER_BY_CHANCE}
        failed = (failed & again) | alone
    for seed, kind in sorted(failed):
        print(f"seed {seed} FAILED: {kind}")
    print(f"{len({seed for seed, _ in failed})} of {len(args.seeds)} clusters failed")
    # Differences of order cancel out over many clusters, while a systematic one does not.
    is_costly = len(runs) >= MIN_CLUSTERS_FOR_TOTAL and own > MAX_PRICE_RATIO * real
    return 1 if failed or is_costly else 0


def run_seeds(
    all_seeds, directory: Path, jobs: int, *, surges: bool
) -> tuple[set[tuple[int, str]], list[Runs]]:
    """Return the seed and kind of each difference without a named cause, and all results."""
    batches = split_into_batches(all_seeds)
    for seeds in batches:
        shutil.rmtree(directory / f"batch-{seeds[0]}", ignore_errors=True)
    print(f"{len(all_seeds)} clusters in {len(batches)} batches; files are in {directory}")
    totals, failed, runs = Counter(), set(), []
    with ProcessPoolExecutor(jobs) as pool:
        running = {
            pool.submit(run_batch, seeds, directory, surges=surges): seeds for seeds in batches
        }
        for done, job in enumerate(as_completed(running), 1):
            if error := job.exception():
                print(f"seeds {running[job]} did not finish: {error!r}")
                failed.update((seed, UNFINISHED) for seed in running[job])
            for seed, differences in ({} if error else job.result()).items():
                runs.append(load_runs(directory / str(seed)))
                for found in differences:
                    print(describe(seed, found, directory))
                    totals[found.kind, found.named_by or "no cause was named"] += 1
                    failed.update([] if found.named_by else [(seed, found.kind)])
            print(f"{done} of {len(batches)} batches are done", flush=True)
    for (kind, cause), number in sorted(totals.items()):
        print(f"{number:4} {kind}: {cause}")
    return failed, runs


if __name__ == "__main__":
    sys.exit(main())
