"""Swarm coverage points and their report."""

from collections.abc import Iterator

import pytest

from tests.invariants import methods
from tests.support.sim import planted_bugs
from tests.swarm import coverage, scenario


def test_every_method_phase_and_fault_is_expected() -> None:
    expected = coverage.expected_points()

    assert set(scenario.FAULT_KINDS) < set(expected)
    assert {point.partition("/")[0] for point in expected} >= set(methods.METHODS)
    assert "consolidation/replace Launching" in expected
    assert "emptiness/replace Launching" not in expected, "empty nodes are not replaced"


def test_uncovered_points_are_listed() -> None:
    hits = dict.fromkeys(coverage.expected_points(), 1)
    assert coverage.uncovered_points(hits) == []

    hits["two instances"] = 0
    del hits["emptiness/delete Settling"]
    assert coverage.uncovered_points(hits) == ["emptiness/delete Settling", "two instances"]


def test_each_kind_of_command_has_a_line() -> None:
    hits = {"emptiness/delete Pending": 1200, "emptiness/delete Cancelled": 3, "kill": 2}
    lines = list(coverage.format_coverage(hits))

    expected = "emptiness/delete: Pending 1,200, Deleting 0, Settling 0, Succeeded 0, Cancelled 3"
    assert expected in lines
    assert lines[-1].startswith("faults: api lost_request 0, ")
    assert "kill 2, " in lines[-1]
    assert lines[-1].endswith(", zone outage 0")


@pytest.mark.slow
def test_run_reports_its_coverage() -> None:
    result = planted_bugs.run_swarm_seed(5, 0.5)
    started = {
        point: count for point, count in _commands(result.coverage) if point.endswith(" Pending")
    }

    assert sum(started.values()) > 0
    assert result.coverage.keys() <= set(coverage.expected_points())


def _commands(hits: dict[str, int]) -> Iterator[tuple[str, int]]:
    yield from ((point, count) for point, count in hits.items() if "/" in point)
