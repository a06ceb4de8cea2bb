"""Planted bugs that need the swarm's faults or its checks after the recovery.

Each has a fixed seed. That seed also runs without the bug and must pass, which shows that the bug
was the cause. All other planted bugs have short scenarios in ``tests/invariants``.
"""

from functools import cache, partial

import pytest

from tests.invariants import hold_causes, rollout_controls
from tests.support.sim import disruption_bugs, handover_bugs, planted_bugs
from tests.swarm import spread, stalls
from tests.swarm.beside import adoption
from tests.swarm.chaos import Interceptor
from unmoor.model.karpenter.api import KarpenterApi

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


@cache
def run_seed(seed, hours, bug, *, api=KarpenterApi.V1ALPHA5, extra=""):
    """Run with the ranking, and with only the optional part of the swarm that ``extra`` names."""
    interceptor = bug()
    interceptor.allows_bad_days = extra == "bad days"
    interceptor.allows_rollout_controls = extra == "controls"
    interceptor.allows_partial_drains = interceptor.allows_webhook_and_owners = False
    interceptor.settings = {"unmoor.softTaints": "true"}
    if extra == "Karpenter":
        return handover_bugs.run_seed(seed, hours, interceptor)
    return planted_bugs.run_swarm_seed(seed, hours, interceptor, api)


@pytest.mark.parametrize(
    ("bug", "invariant", "run"),
    [
        (planted_bugs.ClusterTagIgnored, "nothing-that-is-not-ours", partial(run_seed, 1, 0.2)),
        (disruption_bugs.EvictionLimitsIgnored, spread.INVARIANT, partial(run_seed, 45, 0.05)),
        (disruption_bugs.StallNotMarked, stalls.INVARIANT, partial(run_seed, 5, 0.05)),
        (disruption_bugs.StalledCommandStillBlocks, stalls.INVARIANT, partial(run_seed, 5, 0.05)),
        (
            disruption_bugs.OutageNeverEnds,
            hold_causes.INVARIANT,
            partial(run_seed, 17, 0.5, extra="bad days"),
        ),
        (
            disruption_bugs.PaceNeverEnds,
            rollout_controls.ROLLOUT_ENDS,
            partial(run_seed, 48, 0.2, api=None, extra="controls"),
        ),
    ],
)
def test_a_planted_bug_is_found(bug, invariant, run):
    assert run(bug).invariant == invariant
    assert run(Interceptor).ok, run(Interceptor).summary


def test_a_bug_in_the_handover_is_found():
    run = partial(run_seed, 24, 0.02, extra="Karpenter")

    assert run(handover_bugs.DriftLeftToKarpenter).invariant == adoption.INVARIANT
    without_bug = run(Interceptor)
    assert without_bug.ok, without_bug.summary
    count = without_bug.tally[adoption.INVARIANT]
    assert count.checked > count.excused
