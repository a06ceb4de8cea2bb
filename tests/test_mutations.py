"""The tool behind ``make mutations``, on a small project of its own."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from hack.mutations import record
from hack.mutations.operators import MutationId, list_mutations

SOURCE = """\
import functools


class Node:
    @property
    def is_ready(self):
        return True


@functools.cache
def count_down(number):
    while number:
        number -= 1
    return number


def get_larger(left, right):
    return max(left, right)


def get_default(value):
    return False if value else None
"""
TESTS = """\
from rules import Node, count_down, get_default, get_larger

CALLS = []


def test_property():
    assert Node().is_ready


def test_loop():
    assert count_down(3) == 0


def test_already_failing():
    assert get_larger(1, 2) == 3


def test_weak():
    CALLS.append(get_default(0))
    assert get_larger(2, 2) == 2


def test_fails_without_the_one_before():
    assert get_default(1) is not None
    assert CALLS
"""


def run_tool(project, *arguments):
    paths = os.pathsep.join(["src", str(Path(__file__).parents[1])])
    return subprocess.run(
        [sys.executable, "-B", "-m", "hack.mutations", "--source=src", "--stages=", *arguments],
        cwd=project,
        env=os.environ | {"PYTHONPATH": paths, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
        check=False,
    )


def read_files(project):
    return {path: path.read_text() for path in project.rglob("*") if path.is_file()}


@pytest.fixture
def project(tmp_path):
    (tmp_path / "src").mkdir()
    (tmp_path / "src/rules.py").write_text(SOURCE)
    (tmp_path / "test_rules.py").write_text(TESTS)
    return tmp_path


@pytest.mark.slow
def test_only_a_failure_that_the_mutation_causes_is_a_catch(project):
    before = read_files(project)

    result = run_tool(project)

    for line in (
        "caught: src/rules.py:7: `True` becomes `False` (test_rules.py::test_property)",
        "caught: src/rules.py:13: without `number -= 1` (test_rules.py::test_loop)",
        "survived: src/rules.py:18: `max(left, right)` becomes `min(left, right)` (ran 1 of the 1",
        "survived: src/rules.py:22: `False` becomes `True`",
        "survived: src/rules.py:22: `value` becomes `False`",
        "left out, since it fails without a mutation: test_rules.py::test_already_failing",
        "2 caught, 4 survived, 0 undecided",
    ):
        assert line in result.stdout, result.stdout + result.stderr
    assert result.returncode == 1
    assert read_files(project) == before


@pytest.mark.slow
def test_a_record_is_reused_after_lines_have_moved(project):
    arguments = ("--record=record.jsonl", "--match=`True` becomes")
    assert "recording" in run_tool(project, *arguments, "--count=0").stdout
    (project / "src/rules.py").write_text(f"\n\n{SOURCE}")

    result = run_tool(project, *arguments)

    assert "recording" not in result.stdout
    assert "1/1 caught: src/rules.py:9" in result.stdout
    assert result.returncode == 0
    assert "1/1 undecided" in run_tool(project, *arguments, "--max-cpu=0").stdout


@pytest.mark.parametrize(
    ("body", "changes"),
    [
        ("return a and b", ["without `a`", "without `b`"]),
        ("return not a", ["`not a` becomes `a`"]),
        ("return any(a)", ["`any(a)` becomes `all(a)`"]),
        ("return a - b", ["`a - b` becomes `a + b`"]),
        ("return a < b", ["`a < b` becomes `a >= b`", "`a < b` becomes `a <= b`"]),
        (
            "return a in (b,)",
            ["`a in (b,)` becomes `a not in (b,)`", "`a in (b,)` becomes `a in ()`"],
        ),
        ("return [x for x in a if x]", ["`x` becomes `True`"]),
        ("if a: return b", ["`a` becomes `False`"]),
        ("a.add(b)", ["without `a.add(b)`"]),
        ("assert not a", []),
        ("'A docstring.'", []),
    ],
)
def test_mutations_of_a_statement(tmp_path, body, changes):
    path = tmp_path / "rule.py"
    path.write_text(f"def rule(a, b=True):\n    {body}\n")

    assert [mutation.id.change for mutation in list_mutations(path)] == changes


@pytest.mark.parametrize(
    ("mutation", "expected"),
    [
        (("a.py", "f", "first"), ["first"]),
        (("moved.py", "f", "first"), ["first"]),
        (("a.py", "f", "new"), ["second", "first"]),
        (("a.py", "new", "new"), ["other function", "second", "first"]),
        (("new.py", "new", "new"), ["other file", "other function", "second", "first"]),
    ],
)
def test_new_code_gets_the_tests_of_the_closest_recorded_code(tmp_path, mutation, expected):
    path = tmp_path / "record.jsonl"
    probes = [
        MutationId("a.py", "f", "first", 0),
        MutationId("a.py", "f", "second", 0),
        MutationId("a.py", "g", "other function", 0),
        MutationId("b.py", "h", "other file", 0),
    ]
    record.append_probes(path, probes)
    for index, probe in enumerate(probes):
        record.append_test(path, probe.change, 10 - index, [index], has_passed=True)

    tests = record.select_tests(record.read_record(path).values(), MutationId(*mutation, 0))

    assert [test.name for test in tests] == expected


@pytest.mark.parametrize("text", [b"{", b"[]", b"\xff", b'{"test": "a", "triggered": [0]}'])
def test_a_damaged_record_is_named(tmp_path, text):
    path = tmp_path / "record.jsonl"
    path.write_bytes(text)

    with pytest.raises(SystemExit, match=r"record\.jsonl:1 is not a record of tests; delete"):
        record.read_record(path)
