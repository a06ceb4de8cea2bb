"""Keeps which mutations each test triggers, and chooses the tests for a mutation.

The file has one JSON object on each line, so an interrupted recording can go on. A line either
lists the mutations that have probes, or has the result of a test with indexes into the last list.

An outdated record can miss a test that would catch a mutation, but never invents a catch.
"""

import json
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

from hack.mutations.operators import MutationId


class RecordedTest(NamedTuple):
    """A run of a test without any mutation."""

    name: str
    cpu_s: float
    has_passed: bool
    triggered: frozenset[MutationId]
    probed: frozenset[MutationId]
    """All mutations that existed at the time."""


def append_probes(path: Path, mutations: Sequence[MutationId]) -> None:
    _append(path, {"probes": mutations})


def append_test(
    path: Path, name: str, cpu_s: float, triggered: Iterable[int], *, has_passed: bool
) -> None:
    _append(path, {"test": name, "cpuS": cpu_s, "passed": has_passed, "triggered": [*triggered]})


def _append(path: Path, entry: dict[str, object]) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a") as file:
        file.write(json.dumps(entry) + "\n")


def read_record(path: Path) -> dict[str, RecordedTest]:
    """Return the latest run of each test."""
    tests = {}
    probes: list[MutationId] = []
    probed = frozenset[MutationId]()
    for number, line in enumerate(path.read_bytes().splitlines() if path.exists() else [], 1):
        if not line.strip():
            continue
        try:
            entry = json.loads(line)
            if "probes" in entry:
                probes = [MutationId(*fields) for fields in entry["probes"]]
                probed = frozenset(probes)
                continue
            triggered = frozenset(probes[index] for index in entry["triggered"])
            name = str(entry["test"])
            tests[name] = RecordedTest(
                name, float(entry["cpuS"]), bool(entry["passed"]), triggered, probed
            )
        except (ValueError, LookupError, TypeError, OverflowError, RecursionError) as error:
            raise SystemExit(
                f"{path}:{number} is not a record of tests; delete the file"
            ) from error
    return tests


def select_tests(tests: Iterable[RecordedTest], mutation: MutationId) -> list[RecordedTest]:
    """Return the passing tests that may notice the mutation, the most promising first.

    Tests that take the same path through a file tend to notice the same things. So the second test
    of a path counts as twice as expensive as it is, the third as three times, and so on.
    """
    by_age = defaultdict(list)
    for test in tests:
        if test.has_passed:
            by_age[test.probed].append(test)
    uses = Counter[frozenset[MutationId]]()
    ranks = {}
    for probed, group in by_age.items():
        wanted = _find_closest(probed, mutation)
        in_file = frozenset(other for other in probed if other.path == mutation.path)
        for test in sorted(group, key=lambda test: (test.cpu_s, test.name)):
            if not wanted.isdisjoint(test.triggered):
                path = test.triggered & in_file
                uses[path] += 1
                ranks[test] = test.cpu_s * uses[path]
    return sorted(ranks, key=ranks.__getitem__)


def _find_closest(probed: frozenset[MutationId], mutation: MutationId) -> frozenset[MutationId]:
    """Return the mutation itself, or else those in the closest code that the record has."""
    if mutation in probed:
        return frozenset([mutation])
    in_file = frozenset(other for other in probed if other.path == mutation.path)
    # The function may have moved to another file.
    in_function = frozenset(other for other in probed if other.function == mutation.function)
    alike = frozenset(other for other in in_function if other.change == mutation.change)
    return alike or in_function & in_file or in_function or in_file or probed
