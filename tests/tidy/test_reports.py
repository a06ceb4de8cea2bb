"""Each public bug report and failure mode has a test, or a reason for having none."""

import ast
import re
import tomllib
from pathlib import Path

ROOT = Path(__file__).parents[2]
_LISTED = tomllib.loads((ROOT / "tests/reports.toml").read_text())
REPORTS, FAILURES = _LISTED["report"], _LISTED["failure"]
RULINGS = (ROOT / "tests/rulings.md").read_text()
OVERRIDDEN = re.compile(r"overridden-by-(R\d+)")
NOT_YET = re.compile(r"not-yet:(interruption|repair) \w+")
NUMBERS = {
    "C": (1, 3, 6, 8, 9, 10, 13, 15, 17, 18, 20, 23, 25, 27),
    "W": (1, 3, 5, 6, 8, 10, 12, 13),
    "E": (1, 5, 7, 8, 10, 12, 15, 16, 17, 20, 22, 23),
    "D": (1, 3, 7, 8, 9, 11, 13, 15),
    "N": (2, 3, 7, 8, 10, 11, 15, 16, 18, 19, 21, 22),
    "I": (1, 3, 5, 8, 9, 11),
    "T": (3, 5, 7, 9),
    "S": (1, 3, 5, 6, 8, 10),
    "F": (1, 3, 5),
    "R": (1, 3, 5),
}
"""Consolidation, windows, evictions, drift, new machines, interruption, termination, shutdown,
storage and simulations. Missing numbers were unusable or duplicates.
"""
MIN_TESTED_SHARE = 0.9
"""The minimum share of reports about implemented features that have a test."""


def get_test_source(test: str) -> str:
    """Return a test's source with its decorators, or "" if it does not exist."""
    path, _, name = test.partition("::")
    source = (ROOT / path).read_text()
    kinds = (ast.FunctionDef, ast.AsyncFunctionDef)
    for node in ast.parse(source).body:
        if isinstance(node, kinds) and node.name == name:
            first = min([node.lineno, *(decorator.lineno for decorator in node.decorator_list)])
            return "\n".join(source.splitlines()[first - 1 : node.end_lineno])
    return ""


def test_reports_are_complete_and_ordered() -> None:
    expected = [f"{letter}{number:02}" for letter, numbers in NUMBERS.items() for number in numbers]

    assert [entry["id"] for entry in REPORTS] == expected


def test_every_named_test_exists_and_names_its_report() -> None:
    named = {
        entry["id"]: get_test_source(entry["status"].removeprefix("test:"))
        for entry in REPORTS
        if entry["status"].startswith("test:")
    }

    uncited = [report for report, source in named.items() if report.lower() not in source.lower()]
    assert uncited == []


def test_untested_reports_have_a_ruling_or_reason() -> None:
    others = [entry["status"] for entry in REPORTS if not entry["status"].startswith("test:")]
    rulings = [match[1] for entry in others if (match := OVERRIDDEN.fullmatch(entry))]

    assert [entry for entry in rulings if f"| {entry} |" not in RULINGS] == []
    assert [
        entry for entry in others if not (OVERRIDDEN.fullmatch(entry) or NOT_YET.match(entry))
    ] == []


def test_most_implemented_reports_are_tested() -> None:
    built = [entry for entry in REPORTS if not entry["status"].startswith("not-yet:")]
    tested = [entry for entry in built if entry["status"].startswith("test:")]

    assert len(tested) >= MIN_TESTED_SHARE * len(built)


def test_every_report_has_source_and_summary() -> None:
    for entry in REPORTS:
        assert entry["where"], entry["id"]
        assert len(entry["summary"].split()) > 2, entry["id"]


def test_every_failure_mode_has_its_own_test() -> None:
    tests = {entry["status"].removeprefix("test:") for entry in FAILURES}

    assert len(tests) == len(FAILURES) == 10
    assert [test for test in tests if not get_test_source(test)] == []
