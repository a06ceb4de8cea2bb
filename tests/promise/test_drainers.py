"""The judge of other clients' drains finds a lost pod and a needless wait."""

import pytest

from tests.promise import simulated
from tests.promise.drainers import (
    DRAINERS,
    ELASTIC,
    FULL,
    KUBECTL_DRAIN,
    PINNED,
    SINGLE_REPLICA,
    DrainerCase,
    DrainerRun,
    generate,
    judge_drainer,
)
from tests.promise.judge import Runs
from tests.promise.observer import Measurement
from tests.promise.rulings import RecordedRulings
from tests.promise.runs import in_background
from tests.support.sim.drain_clients import HABITS
from unmoor.sim import virtual_time


def test_the_hard_cases_have_every_habit_and_every_kind_of_room():
    cases = generate(1, 0, drawn_hard=30)

    assert {case.habit for case in cases} == set(HABITS)
    assert {case.room for case in cases} == {ELASTIC, FULL, PINNED}
    assert {600} <= {case.start_s for case in cases} & {case.stop_s for case in cases}


@pytest.mark.parametrize(("pods_per_node", "fails"), [(1, True), (2, False)])
def test_only_a_majority_without_room_may_block_a_client(pods_per_node, fails):
    values = {"pods_per_node": pods_per_node, "room": FULL, "method": KUBECTL_DRAIN}
    finished, stuck = Measurement(2, 2), Measurement(2, 2, has_finished=False)

    verdict = judge_drainer(
        DrainerCase("StatefulSet/Parallel", **values), Runs(finished, finished, stuck)
    )

    assert bool(verdict.faults) == fails


@pytest.mark.slow
def test_the_judge_of_a_real_cluster_finds_a_webhook_that_admits_everything():
    class UnguardedRun(DrainerRun):
        """No webhook runs, and the judge reads the simulator through watches."""

        async def perform(self):
            observer, self.actor = self.cluster.observer, "webhook"
            observer.rulings = RecordedRulings()
            async with in_background(observer.feed_judge(has_rollouts=False)):
                return await super().perform()

    case = DrainerCase("StatefulSet/Parallel", method=KUBECTL_DRAIN)

    result = virtual_time.run(simulated.perform(case, "alone", UnguardedRun))

    assert [fault.partition(" from ")[0] for fault in result.faults] == [
        f"no row allows the eviction of web-{index}" for index in (1, 2)
    ]


def test_a_drain_must_finish_if_it_does_without_the_webhook():
    case = DrainerCase("StatefulSet/Parallel", pdb="min-all", method=KUBECTL_DRAIN)
    finished, stuck = (
        Measurement(2, 2),
        Measurement(3, 3, has_finished=False, pdb_desired_healthy=3),
    )

    assert not judge_drainer(case, Runs(finished, stuck, stuck)).faults
    assert judge_drainer(case, Runs(finished, finished, stuck)).faults


@pytest.mark.slow
@pytest.mark.parametrize("drainer", DRAINERS)
def test_each_drainer_takes_a_single_replica_down_only_without_the_webhook(drainer):
    case = DrainerCase(method=drainer, **SINGLE_REPLICA)
    runs = [virtual_time.run(simulated.perform(case, a, DrainerRun)) for a in ("alone", "webhook")]

    assert [(run.fewest_available, run.has_finished) for run in runs] == [(0, True), (1, True)]
