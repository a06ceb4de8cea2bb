"""Compare plan and run on a range of random dumps (docs/plan-accuracy.md)."""

from __future__ import annotations

import sys
from argparse import ArgumentParser
from collections import Counter
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.app.small_dumps import surveyed
from tests.plans.against_run import TOLERANCE, WAIT_S, Trial
from tests.plans.dumps import generated, random_dump
from unmoor.lifecycle.planning.sequence import Scope
from unmoor.sim.clusters.mix import Mix


def main() -> None:
    parser = ArgumentParser("python -m tests.plans.sweep", description=__doc__)
    parser.add_argument("seeds", type=int, help="how many seeds")
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    parser.add_argument("--nodes", type=int, help="use `unmoor sim cluster` with so many nodes")
    parser.add_argument("--bound", action="store_true", help="the scheduler binds as planned")
    parser.add_argument("--pending", action="store_true", help="keep the pending pods")
    parser.add_argument("--cold", action="store_true", help="the controller has not run before")
    parser.add_argument("--wait", type=float, default=WAIT_S, help="as for plan, in seconds")
    parser.add_argument("--luck", type=int, default=1, help="the seed of delays and new names")
    given, counts = parser.parse_args(), Counter[str]()
    for seed in range(given.first, given.first + given.seeds):
        if given.nodes:
            items = generated(Mix(seed=seed, nodes=given.nodes))
        else:
            items = random_dump(seed, has_pending=given.pending)
        with TemporaryDirectory() as directory:
            survey = surveyed(Path(directory), *items)
        trial = Trial(survey, is_bound=given.bound, is_warm=not given.cold, luck=given.luck)
        try:
            found = trial.compare(Scope(wait_s=given.wait))
        except TimeoutError as error:
            sys.stdout.write(f"seed {seed}: {error}\n")
            continue
        held = {
            "first": found.planned[:1] == found.run[:1],
            "sequence": found.is_equal,
            "price": abs(found.error) <= TOLERANCE,
        }
        counts.update(name for name in held if held[name])
        counts.update(f"begins with {one.method}" for one in found.planned[:1])
        missed = ", ".join(name for name in held if not held[name]) or "nothing"
        price = f"ends at {found.run_price:.4f} USD/h ({found.error:+.1%})"
        sys.stdout.write(f"seed {seed}: {price}, differs: {missed}\n")
        sys.stdout.flush()
    sys.stdout.write(f"of {given.seeds}: {dict(counts)}\n")


if __name__ == "__main__":
    main()
