"""A few rollouts of ``tests.promise.deadline``, and its measures."""

from dataclasses import replace

import pytest

from tests.promise.cases import Case
from tests.promise.deadline import list_early, summarize
from tests.promise.deadline_cases import PROTECTIONS, RolloutCase, Workload, generate
from tests.promise.deadline_runs import Result, perform
from unmoor.analysis.plan.schema import DeadlineStatus
from unmoor.model.moment import MIN_TIME, MINUTE
from unmoor.sim import virtual_time

DATABASE = Workload(Case(kind="StatefulSet/Parallel", replicas=3, pods_per_node=2), "pdb")
OTHERS = [Workload(Case(replicas=1, pods_per_node=4), name) for name in PROTECTIONS[1:]]
BLOCKED = RolloutCase((DATABASE, *OTHERS), deadline_s=20 * MINUTE)


def test_the_seeds_draw_every_protection_and_are_repeatable():
    cases = [generate(seed) for seed in range(20)]

    assert cases == [generate(seed) for seed in range(20)]
    assert {w.protection for case in cases for w in case.workloads} == {"", *PROTECTIONS}


def test_a_missed_deadline_or_a_fault_fails_and_an_early_protection_is_counted():
    reachable = DeadlineStatus(MIN_TIME, True, (), ())
    good = Result(3, reachable, 18 * MINUTE, True, {"db": 14 * MINUTE}, [])
    early = replace(good, ended_after_s=16 * MINUTE)

    assert (list_early(BLOCKED, good), list_early(BLOCKED, early)) == ([], ["db"])
    assert summarize([(BLOCKED, good)])
    for bad in (replace(good, is_met=False), replace(good, faults=["below its floor"])):
        assert not summarize([(BLOCKED, bad)])


@pytest.mark.slow
@pytest.mark.parametrize(("minutes", "is_reachable"), [(20, True), (2, False)])
def test_a_rollout_keeps_its_floors_and_ends_as_forecast(minutes, is_reachable):
    result = virtual_time.run(perform(replace(BLOCKED, deadline_s=minutes * MINUTE)))

    assert (result.forecast.is_met, result.is_met) == (is_reachable, is_reachable)
    assert result.faults == []
    if is_reachable:
        assert not result.has_alerted
        assert {"Pod app0-0", "StatefulSet app0", "Deployment app1", "Job app3"} <= result.warned


@pytest.mark.slow
@pytest.mark.parametrize(("seed", "must_be_on_time"), [(101, False), (106, True)])
def test_a_zone_spread_costs_no_pod_of_the_floor(seed, must_be_on_time):
    """In these cases, with a loose and with a strict PDB, two successors are bound to one zone."""
    case = generate(seed)

    result = virtual_time.run(perform(case, seed))

    assert "zone-spread" in {workload.case.placement for workload in case.workloads}
    assert result.faults == []
    assert result.is_met or not must_be_on_time
