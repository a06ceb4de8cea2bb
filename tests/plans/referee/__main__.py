"""Check a plan against its dump; exit with 1 if it breaks a rule (docs/plan-accuracy.md)."""

from __future__ import annotations

import gc
import sys
from argparse import ArgumentParser
from pathlib import Path

from tests.plans.referee.inputs import catalogue, read
from tests.plans.referee.review import review


def main() -> int:
    parser = ArgumentParser("python -m tests.plans.referee", description=__doc__)
    parser.add_argument("dump", type=Path, help="one JSON List, also as .gz")
    parser.add_argument("plan", type=Path, help="the output of unmoor plan -o json")
    parser.add_argument("--prices", type=Path, help="a list of types in place of the catalogue")
    given = parser.parse_args()
    plan, types = read(given.plan), read(given.prices) if given.prices else catalogue()
    found = review(read(given.dump)["items"], plan, types)
    moves = sum(len(one["moves"]) for one in plan["commands"])
    sys.stdout.writelines(f"{': '.join(one)}\n" for one in found)
    sys.stdout.write(f"commands: {len(plan['commands'])}, moves: {moves}, findings: {len(found)}\n")
    return 1 if found else 0


if __name__ == "__main__":
    gc.disable()  # a large dump is millions of objects, and none is garbage
    sys.exit(main())
