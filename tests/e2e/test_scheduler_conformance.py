"""Verifies the conformance cases against the real kube-scheduler."""

import pytest

from tests.conformance.kube_scheduler.case import ConformanceCase
from tests.conformance.kube_scheduler.registry import CASES
from tests.support.e2e.scheduler_extender import PROFILE
from tests.support.e2e.scheduler_harness import Prediction, SchedulerHarness, SchedulingCase
from unmoor.model.core.meta import JSON

pytestmark = [pytest.mark.e2e, pytest.mark.asyncio(loop_scope="module")]


def renamed(pod: JSON, name: str) -> JSON:
    return {**pod, "metadata": {**pod["metadata"], "name": name}}


def build_trial(case: ConformanceCase) -> SchedulingCase:
    """Nominate the pod to an infeasible node, then to a feasible one if there is any."""
    wrong = [Prediction(renamed(case.pod, "wrong"), node) for node in sorted(case.infeasible)[:1]]
    right = [Prediction(case.pod, node) for node in sorted(case.feasible)[:1]]
    cluster = [
        {**body, "spec": {**body["spec"], "schedulerName": PROFILE}}
        if body.get("status", {}).get("nominatedNodeName")
        else body
        for body in case.cluster
    ]
    return SchedulingCase(cluster, [*wrong, *(right or [Prediction(case.pod)])])


@pytest.mark.parametrize("name", CASES)
async def test_kube_scheduler_matches_case(scheduler_harness: SchedulerHarness, name: str) -> None:
    case = CASES[name]()

    outcomes = await scheduler_harness.verify(build_trial(case))

    assert {(outcome.pod, outcome.feasible) for outcome in outcomes} == {
        (outcome.pod, case.feasible) for outcome in outcomes
    }
    assert all(outcome.is_correct for outcome in outcomes if not outcome.pod.endswith("/wrong")), (
        outcomes
    )
    for outcome in outcomes:
        if outcome.bound is None:
            assert case.message in outcome.message
