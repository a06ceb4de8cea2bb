"""When consolidation searches again after it has found nothing."""

import pytest

from tests.support.builders import at, disruption, replace_fields
from tests.support.policy.priced_cluster import (
    LARGE,
    SMALL,
    consolidating_pool,
    disrupted_nodes,
    make_context,
    node,
    pod,
)
from tests.support.policy.rolling_replacement import due_node
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.core.meta import with_meta
from unmoor.model.disruption import DisruptionPhase, MovedOwner
from unmoor.model.moment import rfc3339
from unmoor.policy.methods import last_search
from unmoor.steps.verdict import Method, Reason

FULL = (
    *node("a", SMALL),
    *(pod(f"web-{i}", "a", "20m") for i in range(last_search.MIN_PODS_FOR_DELAY)),
)
WASTEFUL = (*node("b", LARGE), pod("api-1", "b"))


def propose(last, after_s, *others, may_delay=True):
    ctx = make_context(FULL, *others, after_s=after_s)
    return last_search.propose(ctx, (), last, may_delay=may_delay)


@pytest.fixture
def backoff():
    """Consolidation waits from 30 to 90 seconds."""
    return propose(propose(None, 0)[1], 30)[1]


def test_the_delay_grows_to_a_minute_and_the_verdicts_stay():
    last, searches, proposals = None, [], []
    for now_s in range(0, 160, 10):
        proposal, backoff = propose(last, now_s)
        proposals.append(proposal)
        if backoff is not last:
            searches.append(now_s)
        last = backoff

    assert searches == [0, 30, 90, 150]
    assert proposals[0].verdicts[-1].reason is Reason.NOT_CHEAPER
    assert all(proposal == proposals[0] for proposal in proposals)


CHANGES = {
    "a saving waits": (WASTEFUL, 80, []),
    "the delay ends": (WASTEFUL, 90, ["b"]),
    "a command ends": ((*WASTEFUL, disruption(phase=DisruptionPhase.SUCCEEDED)), 40, ["b"]),
    "a node is empty": (node("b"), 40, ["b"]),
    "a node drifts": ((*due_node("b", Method.DRIFT), pod("api-1", "b")), 40, ["b"]),
}


@pytest.mark.parametrize(("others", "after_s", "removed"), CHANGES.values(), ids=CHANGES)
def test_only_an_ordinary_saving_waits_for_the_delay(backoff, others, after_s, removed):
    assert disrupted_nodes(propose(backoff, after_s, others)[0]) == removed


def test_a_plan_or_an_observer_does_not_wait_for_the_delay():
    _, last = propose(None, 0, may_delay=False)

    assert disrupted_nodes(propose(last, 10, WASTEFUL, may_delay=False)[0]) == ["b"]


def test_the_delay_ends_with_a_cooldown():
    """The pod of node b has moved, and its cooldown ends after 15 seconds."""
    settings = Settings(workload_move_cooldown_s=600)
    owner = MovedOwner("ReplicaSet", "shop", "api", "uid-ReplicaSet-api")
    done = disruption(phase=DisruptionPhase.SUCCEEDED, nodes=("gone",), finished_at=at(15 - 600))
    objects = (FULL, WASTEFUL, replace_fields(done, spec__moved=(owner,)))

    removed, last = [], None
    for now_s in (0, 10, 20):
        ctx = make_context(*objects, settings=settings, after_s=now_s)
        proposal, last = last_search.propose(ctx, (), last, may_delay=True)
        removed.append(disrupted_nodes(proposal))

    assert removed == [[], [], ["b"]]


def test_a_pause_shows_in_the_next_pass(backoff):
    paused = with_meta(consolidating_pool(), annotations={names.PAUSED: "true"})

    assert propose(backoff, 40, paused)[0].verdicts[-1].reason is Reason.PAUSED


def test_the_delay_ends_with_a_pause():
    paused = with_meta(consolidating_pool(), annotations={names.PAUSED: f"until={rfc3339(at(15))}"})
    held, backoff = propose(None, 0, paused, WASTEFUL)

    assert disrupted_nodes(held) == []
    assert disrupted_nodes(propose(backoff, 20, paused, WASTEFUL)[0]) == ["b"]
