"""The swarm recomputes memoized results."""

import pytest

from tests.support.sim import planted_bugs
from tests.support.sim.planted_bugs import DISRUPTION_RECONCILERS
from tests.swarm.runner import MEMO_INVARIANT
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.kinds import NODES, PODS
from unmoor.model.memo import memoize


@memoize(NODES)
def count_pods(view):
    return len(view.all(PODS))


class WrongKindDeclared(planted_bugs.ReconcilerBug):
    reconciler_names = DISRUPTION_RECONCILERS

    def step(self, step, view, key, memory, moment):
        count_pods(view)
        return step(view, key, memory, moment)


@pytest.mark.slow
def test_a_memo_that_declares_the_wrong_kind_is_found():
    result = planted_bugs.run_swarm_seed(1, 0.2, WrongKindDeclared(), KarpenterApi.V1)

    assert result.invariant == MEMO_INVARIANT
    assert "count_pods" in result.summary
