"""Draws one-line mutations in the safety code, and runs the tests of CI that reach each one."""

import argparse
import math
import sys
import tempfile
from collections import Counter
from pathlib import Path
from random import Random

import pytest

from hack.mutations.operators import Mutation, list_mutations
from hack.mutations.patching import LoadedCode
from hack.mutations.runner import Outcome, Runner

ROOT = Path("src")
SAFETY_CODE = [
    ROOT / "unmoor" / package
    for package in (
        "drain",
        "policy/holds",
        "policy/repair",
        "policy/commands",
        "lifecycle/termination",
        "lifecycle/beside",
    )
]
MIN_CAUGHT_RATIO = 0.75
"""The goal is 90 % of the mutations that change behaviour. Only a reader can tell which do, and a
draw of 60 varies by several points, so the run fails only well below that."""


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m hack.mutations", description=__doc__)
    add = parser.add_argument
    add("tests", nargs="*", help="the test files or directories to use (default: all)")
    add("--seed", default="1", help="any text, such as a commit hash")
    add("--count", type=int, default=60, help="how many mutations to draw")
    add("--source", type=Path, action="append", help="mutate this file or directory under src/")
    add("--match", default="", help="draw only mutations whose description contains this text")
    add("--stages", default="quick or ci_slow", help="the stages of the tests, as for pytest -m")
    add("--max-cpu", type=float, default=math.inf, help="CPU seconds of tests for each mutation")
    add("--record", type=Path, help="keep in this file which tests reach what, and reuse it")
    args = parser.parse_args()
    if args.count < 0:
        parser.error(f"--count is {args.count}, but must be 0 or more")
    for source in args.source or SAFETY_CODE:
        if not (source.exists() and source.is_relative_to(ROOT)):
            parser.error(f"{source} is not under {ROOT}/; give a path from the repository's root")
    return args


def list_files(sources: list[Path]) -> list[Path]:
    directories = (path for source in sources for path in source.rglob("*.py"))
    return sorted({*directories, *filter(Path.is_file, sources)})


def summarize(outcomes: dict[Mutation, Outcome]) -> bool:
    """Print the result, and return whether enough mutations were caught."""
    for mutation, outcome in outcomes.items():
        if outcome is not Outcome.CAUGHT:
            print(f"{outcome}: {mutation}")
    counts = Counter(outcomes.values())
    print(", ".join(f"{counts[outcome]} {outcome}" for outcome in Outcome))
    if counts[Outcome.CAUGHT] >= MIN_CAUGHT_RATIO * len(outcomes):
        return True
    print(f"fewer than {MIN_CAUGHT_RATIO:.0%} were caught; add test cases for those listed above")
    return False


def main() -> int:
    args = parse_arguments()
    files = list_files(args.source or SAFETY_CODE)
    mutations = [mutation for path in files for mutation in list_mutations(path)]
    matching = [mutation for mutation in mutations if args.match in str(mutation)]
    if not matching:
        sys.exit("no mutation is left to draw; check --source and --match")
    drawn = Random(args.seed).sample(matching, min(args.count, len(matching)))
    print(f"drew {len(drawn)} of {len(matching)} mutations with the seed {args.seed}", flush=True)
    with tempfile.TemporaryDirectory() as directory:
        record_path = args.record or Path(directory, "record.jsonl")
        runner = Runner(LoadedCode(files, ROOT), mutations, drawn, record_path, args.max_cpu)
        options = ["-qq", "--tb=line", "-p", "no:cacheprovider", f"--basetemp={directory}/tests"]
        status = pytest.main([*options, "-m", args.stages, *args.tests], plugins=[runner])
    if len(runner.outcomes) < len(drawn) or status > pytest.ExitCode.TESTS_FAILED:
        return status or 1
    return 0 if summarize(runner.outcomes) else 1


if __name__ == "__main__":
    sys.exit(main())
