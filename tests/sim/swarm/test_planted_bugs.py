"""The swarm finds each planted bug within 200 seeds.

The search runs seeds until the invariant is violated. That seed then runs without the bug for the
same time and must pass, which shows that the bug was the cause. To save time, the search can start
at a seed that is known to find it (``FIRST_SEEDS``).
"""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.engine import mutants
from tests.support.sim import (
    disruption_bugs,
    handover_bugs,
    planted_bugs,
    provisioning_bugs,
    replacement_bugs,
)
from tests.support.sim.engine_bugs import BuggyEngine
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.sim.invariants import deadlines, handover, hold_causes, holds, rollout_controls
from unmoor.sim.invariants.surge_undo import SurgeUndoInvariant
from unmoor.sim.swarm import claims, rollouts, stalls, surges, versions, work
from unmoor.sim.swarm.beside import adoption
from unmoor.sim.swarm.chaos import Interceptor
from unmoor.sim.swarm.runner import SeedResult

MAX_SEED = 200
HOURS = 1.0
RANKED = {"unmoor.softTaints": "true"}
"""The known seeds were found with the ranking, which lets more commands run at once."""
BUGS: list[tuple[type[Interceptor], str]] = [
    (planted_bugs.DeleteInsteadOfEvict, "a-pod-leaves-by-eviction"),
    (planted_bugs.FinalizerRemovedFirst, "the-finalizer-holds"),
    (planted_bugs.LostResponseTreatedAsFailure, "a-machine-is-launched-once"),
    (planted_bugs.AttemptNotPersisted, "a-machine-is-launched-once"),
    (planted_bugs.KeepsTokenIgnored, "a-machine-is-launched-once"),
    (planted_bugs.NotFoundTrusted, "the-finalizer-holds"),
    (planted_bugs.TerminatingPodsIgnored, "no-machine-ended-under-a-pod"),
    (planted_bugs.WatchTrusted, "no-machine-ended-under-a-pod"),
    (planted_bugs.ClusterTagIgnored, "nothing-that-is-not-ours"),
    (planted_bugs.NodesAssumedEmpty, "a-node-goes-for-a-reason"),
    (planted_bugs.InFlightNodeClaimsIgnored, "a-machine-is-made-for-want-of-room"),
    (planted_bugs.BatchNeverEnds, "pods-find-a-place"),
    (provisioning_bugs.ExistingCapacityIgnored, "a-machine-is-made-for-want-of-room"),
    (planted_bugs.LimitIgnored, "limits-hold"),
    (planted_bugs.RunningCommandForgotten, "one-command-at-a-time"),
    (replacement_bugs.ReplacementRecreated, "a-machine-is-made-for-a-pod"),
    (disruption_bugs.WindowsIgnored, "maintenance-windows-hold"),
    (disruption_bugs.EvictionLimitsIgnored, "a-started-drain-finishes"),
    (disruption_bugs.StallNotMarked, stalls.INVARIANT),
    (disruption_bugs.StalledCommandStillBlocks, stalls.INVARIANT),
    (disruption_bugs.BudgetNeverReleased, holds.INVARIANT),
    (disruption_bugs.OutageNeverEnds, hold_causes.INVARIANT),
]
"""(bug, violated invariant). Bugs that the swarm rarely triggers have targeted tests instead."""

FIRST_SEEDS: dict[tuple[type[Interceptor], str], int] = {
    (planted_bugs.LostResponseTreatedAsFailure, "a-machine-is-launched-once"): 5,
    (planted_bugs.TerminatingPodsIgnored, "no-machine-ended-under-a-pod"): 3,
    (planted_bugs.WatchTrusted, "no-machine-ended-under-a-pod"): 42,
    (planted_bugs.BatchNeverEnds, "pods-find-a-place"): 6,
    (planted_bugs.KeepsTokenIgnored, "a-machine-is-launched-once"): 4,
    (planted_bugs.NotFoundTrusted, "the-finalizer-holds"): 4,
    (planted_bugs.LimitIgnored, "limits-hold"): 2,
    (replacement_bugs.ReplacementRecreated, "a-machine-is-made-for-a-pod"): 22,
    (disruption_bugs.WindowsIgnored, "maintenance-windows-hold"): 21,
    (disruption_bugs.StallNotMarked, stalls.INVARIANT): 5,
    (disruption_bugs.StalledCommandStillBlocks, stalls.INVARIANT): 5,
    (disruption_bugs.EvictionLimitsIgnored, "a-started-drain-finishes"): 45,
    (disruption_bugs.BudgetNeverReleased, holds.INVARIANT): 7,
    (disruption_bugs.OutageNeverEnds, hold_causes.INVARIANT): 17,
}
"""The seed at which the search for a bug starts."""

BAD_DAY_BUGS = (disruption_bugs.OutageNeverEnds,)
"""Only the search for these runs with slow, stuck and refused pods and with zone outages."""

SHORT_HOURS: dict[type[Interceptor], float] = {
    disruption_bugs.EvictionLimitsIgnored: 0.05,
    planted_bugs.BatchNeverEnds: 0.2,
    disruption_bugs.BudgetNeverReleased: 0.2,
    disruption_bugs.OutageNeverEnds: 0.5,
    disruption_bugs.StallNotMarked: 0.05,
    disruption_bugs.StalledCommandStillBlocks: 0.05,
}
"""Shorter runs for bugs that show during recovery anyway."""


@pytest.mark.slow
@pytest.mark.timeout(600)  # usually two runs, but the machine may be busy
@pytest.mark.parametrize(
    ("bug", "invariant"), [pytest.param(b, r, id=f"{b.__name__}-{r}") for b, r in BUGS]
)
def test_a_planted_bug_is_found(bug: type[Interceptor], invariant: str) -> None:
    seeds = range(FIRST_SEEDS.get((bug, invariant), 1), MAX_SEED + 1)
    hours = SHORT_HOURS.get(bug, HOURS)
    results = (planted_bugs.run_swarm_seed(seed, hours, _plant(bug())) for seed in seeds)
    failure = next((result for result in results if result.invariant == invariant), None)

    assert failure is not None, f"no seed up to {MAX_SEED} detects the bug"
    assert _failure_without_bug(failure, hours, bug) == ""


ENGINE_BUGS = [
    (mutants.SPREAD, "promises-are-kept", 43),
    (mutants.ANTI_AFFINITY, "promises-are-kept", 17),
    (mutants.PORT, "promises-are-kept", 12),
    (mutants.DAEMONS, "a-machine-has-room-for-its-pods", 25),
    (mutants.LIMIT, "limits-hold", 2),
]
"""(bug, violated invariant, first seed)."""


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize(("bug", "invariant", "first_seed"), ENGINE_BUGS)
def test_a_bug_planted_in_the_engine_is_found(
    bug: str, invariant: str, first_seed: int, tmp_path: Path
) -> None:
    with mutants.mutated_bin_packer(bug, tmp_path) as engine:
        seeds = range(first_seed, MAX_SEED + 1)
        results = (
            planted_bugs.run_swarm_seed(seed, HOURS, _plant(BuggyEngine(engine))) for seed in seeds
        )
        failure = next((result for result in results if result.invariant == invariant), None)

    assert failure is not None, f"no seed from {first_seed} to {MAX_SEED} detects the bug"
    assert _failure_without_bug(failure, HOURS) == ""


def _plant(bug: Interceptor) -> Interceptor:
    bug.allows_bad_days = type(bug) in BAD_DAY_BUGS
    bug.allows_rollout_controls = False
    bug.allows_partial_drains = False
    bug.settings = RANKED
    return bug


def _failure_without_bug(
    failure: SeedResult, hours: float, bug: type[Interceptor] = Interceptor
) -> str:
    """Return the seed's failure summary without the bug, or "" if it passes."""
    no_bug = _plant(Interceptor())
    no_bug.allows_bad_days = bug in BAD_DAY_BUGS
    hours = min(failure.violated_at_s / 3600.0, hours)
    result = planted_bugs.run_swarm_seed(failure.seed, hours, no_bug)
    return "" if result.ok else result.summary


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_evicting_a_pod_without_free_devices_is_found_on_v1() -> None:
    results = (
        planted_bugs.run_swarm_seed(
            seed, HOURS, _plant(disruption_bugs.DevicesAssumed()), KarpenterApi.V1
        )
        for seed in filter(claims.has_claims, range(68, MAX_SEED + 1))
    )

    assert any(result.invariant == "claims-find-devices" for result in results)


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_evicting_work_that_is_not_retried_is_found_on_v1() -> None:
    results = (
        planted_bugs.run_swarm_seed(
            seed, HOURS, _plant(disruption_bugs.RunningWorkIgnored()), KarpenterApi.V1
        )
        for seed in filter(work.has_work, range(4, MAX_SEED + 1))
    )

    assert any(result.invariant == "running-work-finishes" for result in results)


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("bug", [disruption_bugs.DeadlineMissed, disruption_bugs.WaitNeverEnds])
def test_a_wait_that_does_not_end_is_found_on_v1(bug: type[Interceptor]) -> None:
    results = (
        planted_bugs.run_swarm_seed(seed, 0.25, _plant(bug()), KarpenterApi.V1)
        for seed in filter(work.has_endless_work, range(32, MAX_SEED + 1))
    )

    assert any(result.invariant == deadlines.INVARIANT for result in results)


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("bug", "invariant", "first_seed"),
    [
        (disruption_bugs.PaceIgnored, rollout_controls.PaceInvariant.name, 48),
        (disruption_bugs.PodWindowsIgnored, rollout_controls.PodWindowInvariant.name, 17),
        (disruption_bugs.PaceNeverEnds, rollout_controls.ROLLOUT_ENDS, 48),
    ],
)
def test_a_bug_in_a_rollout_control_is_found(
    bug: type[Interceptor], invariant: str, first_seed: int
) -> None:
    def run(seed: int, interceptor: Interceptor) -> SeedResult:
        _plant(interceptor).allows_rollout_controls = True
        return planted_bugs.run_swarm_seed(seed, 0.2, interceptor, versions.draw_api(seed))

    seeds = filter(rollouts.has_controls, range(first_seed, MAX_SEED + 1))
    results = (run(seed, bug()) for seed in seeds)
    failure = next((result for result in results if result.invariant == invariant), None)

    assert failure is not None
    without_bug = run(failure.seed, Interceptor())
    assert without_bug.ok, without_bug.summary


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_an_undo_that_costs_the_last_ready_pod_is_found() -> None:
    results = (
        planted_bugs.run_swarm_seed(seed, 0.2, _plant(disruption_bugs.ReleasedPodAlwaysRestored()))
        for seed in filter(surges.has_disturbances, range(544, 544 + MAX_SEED))
    )
    failure = next((r for r in results if r.invariant == SurgeUndoInvariant.name), None)

    assert failure is not None
    assert _failure_without_bug(failure, 0.2) == ""


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("bug", "invariant", "first_seed", "hours"),
    [
        (handover_bugs.ReleaseMissed, handover.ONLY_ADOPTED, 50, 0.2),
        (handover_bugs.DriftLeftToKarpenter, adoption.INVARIANT, 24, 0.02),
    ],
)
def test_a_bug_in_the_handover_is_found(
    bug: type[Interceptor], invariant: str, first_seed: int, hours: float
) -> None:
    results = (
        handover_bugs.run_seed(seed, hours, _plant(bug()))
        for seed in range(first_seed, MAX_SEED + 1)
    )
    failure = next((result for result in results if result.invariant == invariant), None)

    assert failure is not None
    without_bug = handover_bugs.run_seed(failure.seed, hours, _plant(Interceptor()))
    assert without_bug.ok, without_bug.summary
    assert without_bug.tally[invariant].checked > without_bug.tally[invariant].excused
