"""The judge of `unmoor impact` notices a wrong prediction, and accepts a right one."""

import pytest

from tests.promise import impact
from tests.promise.drainers import KUBECTL_DRAIN, DrainerCase
from tests.promise.impact import Comparison, Result

SAFE, DOWN, BLOCKED = Result(1, False, 10), Result(0, True, 10), Result(1, False, None)


@pytest.mark.parametrize(
    ("predicted", "measured", "passes"),
    [(SAFE, SAFE, True), (DOWN, DOWN, True), (SAFE, DOWN, False), (BLOCKED, SAFE, False)],
)
def test_an_unforeseen_outage_and_a_false_alarm_fail(predicted, measured, passes):
    assert impact.summarize([("alone", [Comparison(predicted, measured)] * 2)]) == passes


@pytest.mark.slow
def test_a_single_replica_goes_down_only_without_the_webhook_as_predicted():
    rows = impact.run_simulated({1: DrainerCase(replicas=1, method=KUBECTL_DRAIN)})

    outages = {actor: [result.is_down for result in both] for _, actor, (both, _) in rows}
    assert outages == {"alone": [True, True], "webhook": [False, False]}
