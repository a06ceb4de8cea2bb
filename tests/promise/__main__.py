"""Checks that unmoor's drains are as gentle as each workload's own rolling update.

Each generated workload runs under `rollout restart`, under Karpenter and under unmoor.
The exit code is 1 if a case fails.
"""

import argparse
import json
import sys

from tests.promise import owners, real, simulated
from tests.promise.cases import FIXED_BAD_DAYS, FIXED_CASES, generate, generate_slow
from tests.promise.report import Report
from tests.support.e2e import argo_rollouts
from unmoor.app.observability.logging import configure_logging

PROGRAM = ".venv/bin/python -m tests.promise"
FIXED = (*FIXED_CASES, *FIXED_BAD_DAYS, *owners.FIXED_CASES)


def build_parser():
    parser = argparse.ArgumentParser(
        prog=PROGRAM,
        description=__doc__,
        epilog=f"example:\n  {PROGRAM} --seed 2 --case 17 -o json",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--seed", type=int, default=1, help="selects the cases (default: 1)")
    parser.add_argument("--case", type=int, nargs="+", metavar="N", help="run only these cases")
    parser.add_argument(
        "--owners",
        action="store_true",
        help="run only the cases of owners other than Deployments and StatefulSets",
    )
    parser.add_argument(
        "--sample",
        action="store_true",
        help="run only the fixed cases and every fifth of the others, as CI does",
    )
    parser.add_argument(
        "--real",
        action="store_true",
        help="run fewer cases, beside real Karpenter and Argo Rollouts (see make promise-real)",
    )
    parser.add_argument(
        "-o",
        "--output",
        choices=("table", "json"),
        default="table",
        help="json prints every measurement, and sends the table to stderr",
    )
    return parser


def main(argv=None):
    parser = build_parser()
    args = parser.parse_args(argv)
    command = f"{PROGRAM} --seed {args.seed}"
    if args.real:
        generated = [*real.generate_cases(args.seed), *owners.FIXED_CASES]
        place = "a real control plane, beside real Karpenter"
        command = f"hack/controlplane/loopback-only.sh {command} --real"
    else:
        generated = [*generate(args.seed), *owners.generate(args.seed), *generate_slow(args.seed)]
        place = "the simulator, where Kubernetes and Karpenter are models"
    cases = dict(enumerate(generated, start=1))
    if unknown := [number for number in args.case or () if number not in cases]:
        parser.error(f"seed {args.seed} has no case {unknown[0]}: use 1 to {len(cases)}")
    cases = {number: cases[number] for number in args.case or cases}
    if args.owners:
        cases = {n: case for n, case in cases.items() if isinstance(case, owners.OwnerCase)}
    if args.sample:
        cases = {n: case for n, case in cases.items() if case in FIXED or n % 5 == 0}
    if args.real and real.needs_argo_rollouts(cases) and (problem := argo_rollouts.find_problem()):
        parser.error(problem)

    report = Report(len(cases), command, sys.stderr if args.output == "json" else sys.stdout)
    report.print(f"Seed {args.seed} runs on {place}.")
    form = real if args.real else simulated
    form.run_cases(cases, report)
    report.end()
    if args.output == "json":
        summary = {"seed": args.seed, "real": args.real, "failed": report.failed}
        print(json.dumps(summary | {"cases": report.results}, indent=2))
    return 1 if report.failed else 0


if __name__ == "__main__":
    configure_logging(level="error", log_format="text")
    sys.exit(main())
