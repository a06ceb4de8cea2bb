"""Compare plan and run on a range of random dumps (tests/README.md)."""

import sys
from argparse import ArgumentParser
from collections import Counter
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.support.analysis.plan_vs_run import TOLERANCE, WAIT_S, PlanTrial
from tests.support.analysis.random_dumps import generate_objects, random_dump, random_node_pool_dump
from tests.support.app.node_group_dumps import load_snapshot
from unmoor.analysis.plan.planner import PlanScope
from unmoor.sim.clusters.profile import ClusterProfile


def main() -> None:
    parser = ArgumentParser("python -m tests.support.analysis.plan_accuracy", description=__doc__)
    parser.add_argument("seeds", type=int, help="number of seeds")
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    parser.add_argument("--nodes", type=int, help="use `unmoor sim cluster` with this many nodes")
    parser.add_argument("--v1", action="store_true", help="NodePools instead of Provisioners")
    parser.add_argument("--bound", action="store_true", help="the scheduler binds as planned")
    parser.add_argument("--pending", action="store_true", help="keep the pending pods")
    parser.add_argument("--cold", action="store_true", help="the controller has not run before")
    parser.add_argument("--wait", type=float, default=WAIT_S, help="as for plan, in seconds")
    parser.add_argument("--luck", type=int, default=1, help="the seed of delays and new names")
    args, counts = parser.parse_args(), Counter[str]()
    for seed in range(args.first, args.first + args.seeds):
        if args.nodes:
            items = generate_objects(ClusterProfile(seed=seed, nodes=args.nodes), is_v1=args.v1)
        else:
            draw = random_node_pool_dump if args.v1 else random_dump
            items = draw(seed, has_pending=args.pending)
        with TemporaryDirectory() as directory:
            snapshot = load_snapshot(Path(directory), *items)
        trial = PlanTrial(
            snapshot, binds_as_planned=args.bound, is_warm=not args.cold, seed=args.luck
        )
        try:
            comparison = trial.compare(PlanScope(wait_s=args.wait))
        except TimeoutError as error:
            sys.stdout.write(f"seed {seed}: {error}\n")
            continue
        checks = {
            "first": comparison.planned[:1] == comparison.run[:1],
            "sequence": comparison.is_equal,
            "price": abs(comparison.error) <= TOLERANCE,
        }
        counts.update(name for name in checks if checks[name])
        counts.update(f"begins with {command.method}" for command in comparison.planned[:1])
        missed = ", ".join(name for name in checks if not checks[name]) or "nothing"
        price = f"ends at {comparison.run_price:.4f} USD/h ({comparison.error:+.1%})"
        sys.stdout.write(f"seed {seed}: {price}, differs: {missed}\n")
        sys.stdout.flush()
    sys.stdout.write(f"of {args.seeds}: {dict(counts)}\n")


if __name__ == "__main__":
    main()
