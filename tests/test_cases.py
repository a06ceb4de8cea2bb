"""The table of upstream cases: each names a test that exists, or a code and a reason."""

import ast
import functools
import re
import tomllib
from itertools import groupby
from pathlib import Path

from hack.docs.cases import SOURCES, expand

ROOT = Path(__file__).parents[1]
CASES = tomllib.loads((ROOT / "tests/cases.toml").read_text())["case"]
V1_GROUPS = tomllib.loads((ROOT / "tests/cases_v1.toml").read_text())["group"]
SENTENCES = tomllib.loads((ROOT / "tests/sentences.toml").read_text())["sentence"]
CODE = re.compile(r"excluded:(webhook|linking|go-internals|overridden-by-R\d+) \w+")
SHUTDOWN = {
    "AD-": 18,
    "ASW-": 9,
    "BUS-": 5,
    "CFG-": 10,
    "E2E-G": 5,
    "E2E-N": 3,
    "EFF-": 6,
    "EN-": 4,
    "FIN-": 7,
    "GCO-": 13,
    "GCT-": 12,
    "GCU-": 3,
    "GCX-": 11,
    "GRP-": 5,
    "INT-": 1,
    "MA-": 4,
    "MGR-": 15,
    "MIG-": 7,
    "REG-": 8,
    "RST-": 3,
    "SHD-": 10,
    "STO-": 4,
    "VOL-": 7,
}
EXPECTED_IDS = {
    *(f"{group}{n}" for group, last in SHUTDOWN.items() for n in range(1, last + 1)),
    *(f"T{number:03}" for number in range(1, 457)),
    *("V405", "V407"),
}


def sort_key(case: str) -> tuple[bool, str]:
    return "-" in case, re.sub(r"\d+", lambda number: number[0].zfill(3), case)


@functools.cache
def read_docstrings(path: str) -> dict[str, str]:
    """Return the docstring of each function in a module, by the function's name."""
    module = ast.parse((ROOT / path).read_text())
    kinds = (ast.FunctionDef, ast.AsyncFunctionDef)
    return {
        node.name: ast.get_docstring(node) or "" for node in module.body if isinstance(node, kinds)
    }


def test_every_referenced_test_exists() -> None:
    entries = (*CASES, *SENTENCES, *V1_GROUPS)
    referenced = [
        case["status"].removeprefix("test:") for case in entries if case["status"][:5] == "test:"
    ]
    missing = [
        test
        for test in referenced
        if test.split("::")[1] not in read_docstrings(test.split("::")[0])
    ]

    assert missing == []


def test_every_referenced_test_mentions_its_case() -> None:
    """In the test's docstring, or in a comment beside its parameters."""
    unmentioned = []
    for case in CASES:
        path, _, test = case["status"].removeprefix("test:").partition("::")
        if test and not re.search(rf"\b{case['id']}\b", read_docstrings(path)[test]):
            unmentioned += [case["id"]] * (f"# {case['id']}\n" not in (ROOT / path).read_text())

    assert unmentioned == []


def test_at_least_90_percent_of_cases_are_tested() -> None:
    tested = [case for case in CASES if case["status"].startswith("test:")]

    assert len(tested) >= 0.9 * len(CASES)


def test_every_exclusion_has_a_code_and_a_reason() -> None:
    excluded = [case["status"] for case in CASES if case["status"][:5] != "test:"]

    assert [status for status in excluded if not CODE.match(status)] == []


def test_cases_are_complete_unique_and_sorted() -> None:
    listed = [case["id"] for case in CASES]

    assert listed == sorted(set(listed), key=sort_key)
    assert sorted(EXPECTED_IDS - set(listed)) == []


def test_every_v1_case_is_in_one_group() -> None:
    listed = [number for group in V1_GROUPS for number in expand(group["cases"])]

    assert sorted(listed) == list(range(1, 464))


def test_every_v1_group_has_a_test_or_a_reason() -> None:
    tested = "|".join(case["id"] for case in CASES if case["status"].startswith("test:"))
    rulings = "|".join(re.findall(r"\| (R\d+) \|", (ROOT / "tests/rulings.md").read_text()))
    codes = f"not-built|go-internals|overridden-by-({rulings})"
    valid = re.compile(rf"test:\S+|as:(({tested}) ?)+|excluded:({codes}) .+")

    assert [group for group in V1_GROUPS if not valid.fullmatch(group["status"])] == []


def test_every_case_has_a_summary() -> None:
    assert [case["id"] for case in CASES if len(case["summary"].split()) < 3] == []


def test_every_sentence_has_a_source_and_a_test() -> None:
    sources = [sentence["source"] for sentence in SENTENCES]

    assert [source for source, _ in groupby(sources)] == list(SOURCES)
    assert [s["summary"] for s in SENTENCES if not s["status"].startswith("test:")] == []
    assert len({(s["source"], s["summary"]) for s in SENTENCES}) == len(SENTENCES)
