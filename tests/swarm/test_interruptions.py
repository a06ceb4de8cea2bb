"""The swarm's interruption invariants hold, and find planted bugs."""

import msgspec
import pytest

from tests.support.sim import planted_bugs
from tests.swarm.chaos import Interceptor
from tests.swarm.interruptions import has_interruptions
from unmoor.drain.deadlines import reclaim
from unmoor.model.state.observations import QueryKind
from unmoor.steps.effects import Acknowledge, Evict
from unmoor.steps.step import Step

pytestmark = pytest.mark.slow
SEED = 27


class WrappedReconciler(Interceptor):
    def __init__(self, name, wrap):
        self._name, self._wrap = name, wrap

    def wrap_reconcilers(self, reconcilers):
        return tuple(
            msgspec.structs.replace(reconciler, step=self._wrap(reconciler.step))
            if reconciler.name == self._name
            else reconciler
            for reconciler in reconcilers
        )


def acknowledges_without_acting(_step):
    def step(view, key, _memory, _moment):
        answer = view.observation(QueryKind.INTERRUPTION, key)
        return Step(effects=(Acknowledge(notice=answer.result),) if answer else ())

    return step


def never_evicts_from_warned_nodes(real):
    def step(view, key, memory, moment):
        result, node = real(view, key, memory, moment), view.node(key)
        if node is None or reclaim.get_reclaim_time(view, node) is None:
            return result
        effects = tuple(effect for effect in result.effects if not isinstance(effect, Evict))
        return msgspec.structs.replace(result, effects=effects)

    return step


def test_run_with_interruptions_passes_and_counts_them():
    result = planted_bugs.run_swarm_seed(SEED, 0.25)

    assert has_interruptions(SEED)
    assert result.ok, result.trace
    assert result.coverage["interruptions spot warning"] > 0
    assert result.coverage["interruptions drained in time"] == 1


@pytest.mark.parametrize(
    ("reconciler", "bug", "invariant"),
    [
        ("interruption", acknowledges_without_acting, "no-message-is-lost"),
        ("termination", never_evicts_from_warned_nodes, "a-warned-node-is-drained"),
    ],
)
def test_a_planted_bug_is_found(reconciler, bug, invariant):
    assert (
        planted_bugs.run_swarm_seed(SEED, 0.25, WrappedReconciler(reconciler, bug)).invariant
        == invariant
    )
