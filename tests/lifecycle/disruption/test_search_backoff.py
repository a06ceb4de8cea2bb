"""When consolidation searches again after it has found nothing."""

import pytest

from tests.support.builders import at, disruption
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
from unmoor.lifecycle.disruption import search_backoff
from unmoor.model import names
from unmoor.model.core.meta import with_meta
from unmoor.model.disruption import DisruptionPhase
from unmoor.model.moment import rfc3339
from unmoor.policy.verdict import Method, Reason

FULL = (*node("a", SMALL), *(pod(f"web-{i}", "a", "20m") for i in range(search_backoff.MIN_PODS)))
WASTEFUL = (*node("b", LARGE), pod("api-1", "b"))


def propose(last, after_s, *others):
    return search_backoff.propose(make_context(FULL, *others, after_s=after_s), (), last)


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


def test_a_pause_shows_in_the_next_pass(backoff):
    paused = with_meta(consolidating_pool(), annotations={names.PAUSED: "true"})

    assert propose(backoff, 40, paused)[0].verdicts[-1].reason is Reason.PAUSED


def test_the_delay_ends_with_a_pause():
    paused = with_meta(consolidating_pool(), annotations={names.PAUSED: f"until={rfc3339(at(15))}"})
    held, backoff = propose(None, 0, paused, WASTEFUL)

    assert disrupted_nodes(held) == []
    assert disrupted_nodes(propose(backoff, 20, paused, WASTEFUL)[0]) == ["b"]
