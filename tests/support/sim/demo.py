"""Shared setup for the cli demo tests."""

import json
from pathlib import Path
from typing import Any

from click.testing import CliRunner, Result

from unmoor.app.cli import main

ROOT = Path(__file__).parents[3]

SHOP = ROOT / "examples" / "shop"


def run_demo(*args: str) -> Result:
    return CliRunner().invoke(main, ["demo", *args])


def parse_result(result: Result) -> dict[str, Any]:
    report: dict[str, Any] = json.loads(result.stdout)
    return report
