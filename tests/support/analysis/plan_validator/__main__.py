"""Check a plan against its dump; exit with 1 if it breaks a rule (tests/README.md)."""

import gc
import sys
from argparse import ArgumentParser
from pathlib import Path

from tests.support.analysis.plan_validator.inputs import load_catalog, read_json
from tests.support.analysis.plan_validator.validate import validate_plan


def main() -> int:
    parser = ArgumentParser("python -m tests.support.analysis.plan_validator", description=__doc__)
    parser.add_argument("dump", type=Path, help="one JSON List, also as .gz")
    parser.add_argument("plan", type=Path, help="the output of unmoor plan -o json")
    parser.add_argument("--prices", type=Path, help="instance types that replace the catalog")
    args = parser.parse_args()
    plan, types = read_json(args.plan), read_json(args.prices) if args.prices else load_catalog()
    findings = validate_plan(read_json(args.dump)["items"], plan, types)
    moves = sum(len(command["moves"]) for command in plan["commands"])
    sys.stdout.writelines(f"{': '.join(finding)}\n" for finding in findings)
    sys.stdout.write(
        f"commands: {len(plan['commands'])}, moves: {moves}, findings: {len(findings)}\n"
    )
    return 1 if findings else 0


if __name__ == "__main__":
    gc.disable()  # a large dump is millions of objects, and none is garbage
    sys.exit(main())
