"""Swarm coverage: which command phases and faults the runs have exercised.

An invariant proves nothing about states that were never reached. A coverage point is one such
state, for example a command phase or an injected fault. The expected points derive from ``METHODS``
and the fault lists, so additions to either are included automatically.
"""

from collections.abc import Iterator, Mapping

from tests.invariants.methods import METHODS
from tests.swarm import (
    applications,
    bad_days,
    claims,
    interruptions,
    owners,
    partial_drains,
    rollout_deadlines,
    rollouts,
    spread,
    stalls,
    surges,
    webhook,
    work,
)
from tests.swarm.beside import handovers, processes
from tests.swarm.scenario import CONSISTENCY_FAULTS, FAULT_KINDS
from tests.swarm.shutdown.scenario import OUTAGES, OUTCOMES

FAULTS = (*FAULT_KINDS, *CONSISTENCY_FAULTS)
DELETE_PHASES = ("Pending", "Deleting", "Settling", "Succeeded", "Cancelled")
"""The phases of a delete-only command, in order."""
REPLACE_PHASES = ("Pending", "Launching", "Deleting", "Settling", "Succeeded", "Cancelled")


def expected_points(*, shutdowns: bool = False) -> list[str]:
    """Return the coverage points that a large set of runs, or of shutdown runs, must reach."""
    if shutdowns:
        return [*(f"outcomes {point}" for point in OUTCOMES), *OUTAGES, *FAULTS]
    points: list[str] = []
    for method, contract in METHODS.items():
        points += [f"{method}/delete {phase}" for phase in DELETE_PHASES]
        points += [f"{method}/replace {phase}" for phase in REPLACE_PHASES if contract.evicts_pods]
    return [
        *points,
        *(f"interruptions {point}" for point in interruptions.COVERAGE_POINTS),
        *(f"stalls {point}" for point in stalls.COVERAGE_POINTS),
        spread.COVERAGE_POINT,
        rollouts.COVERAGE_POINT,
        rollout_deadlines.COVERAGE_POINT,
        work.COVERAGE_POINT,
        work.ENDLESS_COVERAGE_POINT,
        *applications.COVERAGE_POINTS,
        *owners.COVERAGE_POINTS,
        *webhook.COVERAGE_POINTS,
        *surges.COVERAGE_POINTS,
        *partial_drains.COVERAGE_POINTS,
        claims.COVERAGE_POINT,
        *handovers.COVERAGE_POINTS,
        *processes.COVERAGE_POINTS,
        "commands concurrent",
        "commands repack",
        "commands with a grace period",
        "commands with a partial drain",
        *FAULTS,
        *bad_days.FAULTS,
    ]


def uncovered_points(hits: Mapping[str, int], *, shutdowns: bool = False) -> list[str]:
    return [point for point in expected_points(shutdowns=shutdowns) if not hits.get(point)]


def format_coverage(hits: Mapping[str, int], *, shutdowns: bool = False) -> Iterator[str]:
    """Yield one line for each kind of command and one for the faults."""
    groups: dict[str, list[str]] = {}
    for point in expected_points(shutdowns=shutdowns):
        is_fault = point in (*FAULTS, *OUTAGES, *bad_days.FAULTS)
        kind, _, phase = ("faults", "", point) if is_fault else point.partition(" ")
        groups.setdefault(kind, []).append(f"{phase} {hits.get(point, 0):,}")
    yield from (f"{kind}: {', '.join(counts)}" for kind, counts in groups.items())
