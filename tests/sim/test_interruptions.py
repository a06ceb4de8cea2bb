"""The swarm's interruption invariants hold, and find planted bugs."""

import msgspec
import pytest

from tests.sim import sabotage
from unmoor.lifecycle.effects import Acknowledge, Evict
from unmoor.lifecycle.step import Step
from unmoor.model.observation import Asked
from unmoor.policy import reclaim
from unmoor.sim.interruptions import has_interruptions
from unmoor.sim.mischief import Meddling

pytestmark = pytest.mark.slow
SEED = 27


class Replaced(Meddling):
    def __init__(self, name, wrap):
        self._name, self._wrap = name, wrap

    def rows(self, rows):
        return tuple(
            msgspec.structs.replace(row, step=self._wrap(row.step))
            if row.name == self._name
            else row
            for row in rows
        )


def acknowledges_without_acting(_step):
    def step(view, key, _memory, _moment):
        answer = view.answer(Asked.INTERRUPTION, key)
        return Step(effects=(Acknowledge(notice=answer.result),) if answer else ())

    return step


def never_evicts_from_warned_nodes(real):
    def step(view, key, memory, moment):
        taken, node = real(view, key, memory, moment), view.node(key)
        if node is None or reclaim.reclaim_at(view, node) is None:
            return taken
        effects = tuple(effect for effect in taken.effects if not isinstance(effect, Evict))
        return msgspec.structs.replace(taken, effects=effects)

    return step


def test_a_world_with_interruptions_holds_and_counts_them():
    result = sabotage.play(SEED, 0.25)

    assert has_interruptions(SEED)
    assert result.ok, result.story
    assert result.met["interruptions spot warning"] > 0
    assert result.met["interruptions drained in time"] == 1


@pytest.mark.parametrize(
    ("row", "bug", "rule"),
    [
        ("interruption", acknowledges_without_acting, "no-message-is-lost"),
        ("termination", never_evicts_from_warned_nodes, "a-warned-node-is-drained"),
    ],
)
def test_a_planted_bug_is_found(row, bug, rule):
    assert sabotage.play(SEED, 0.25, Replaced(row, bug)).rule == rule
