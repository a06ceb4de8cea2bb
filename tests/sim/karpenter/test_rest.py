"""After a search in vain, Karpenter waits for a change of pods, nodes or pools, or five minutes."""

import pytest

from tests.support import builders
from tests.support.policy.priced_cluster import (
    EXHAUSTED_PDB,
    SMALL,
    TYPES,
    consolidating_pool,
    make_context,
    node,
    pod,
)
from unmoor.model import kinds
from unmoor.model.core.meta import with_meta
from unmoor.model.karpenter.node_claim import CLAIM_CONSOLIDATABLE
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.sim.karpenter import disruption

POOL = consolidating_pool()
WEB = tuple(pod(f"web-{name}", name, "500m") for name in "ab")
OTHER = {"labels": {"app": "other"}}
FULL = pod("db-1", "c", "1800m", **OTHER)
PENDING = builders.pod("job-1", on="", phase="Pending")


def consolidatable(name):
    own, claim = node(name, SMALL)
    conditions = (*claim.status.conditions, builders.condition(CLAIM_CONSOLIDATABLE))
    return own, builders.replace_fields(claim, status__conditions=conditions)


NODES = tuple(map(consolidatable, "abc"))
OPEN = (*NODES, WEB, FULL)
"""``a`` or ``b`` can go, and ``c`` never can."""
BLOCKED = (*OPEN, EXHAUSTED_PDB)


def find_first_proposal_s(before, after, nominations=None):
    """Poll a cluster that changes after the first search, and return when a command is proposed."""
    memory = None
    for time_s in range(0, 600, 10):
        types = {
            (QueryKind.INSTANCE_TYPES, builders.SCHEME): Observation(builders.moment(time_s), TYPES)
        }
        objects = after if time_s else before
        view = make_context(*objects, observations=types | (nominations or {})).view
        memory = disruption.reconcile(view, "", memory, builders.moment(time_s)).memory
        if memory.proposed:
            return time_s
    return None


def test_a_pdb_that_recovers_is_noticed_after_five_minutes():
    assert find_first_proposal_s(BLOCKED, OPEN) == 300


def test_the_end_of_consolidate_after_is_noticed_after_five_minutes():
    waiting = (node("a", SMALL), node("b", SMALL), NODES[2], WEB, FULL)

    assert find_first_proposal_s(waiting, OPEN) == 300


def test_a_method_without_candidates_has_not_searched_and_does_not_rest():
    waiting = (*(node(name, SMALL) for name in "abc"), WEB, FULL)

    assert find_first_proposal_s(waiting, OPEN) == 10


@pytest.mark.parametrize(
    ("before", "after", "expected_s"),
    [
        pytest.param((), (pod("log-1", "c", "1m", **OTHER),), 10, id="a pod is bound"),
        pytest.param((pod("log-1", "c", "1m", **OTHER),), (), 10, id="a pod is deleted"),
        pytest.param((PENDING,), (), 10, id="a pending pod is deleted"),
        pytest.param((), (PENDING,), 300, id="a pod is only created"),
        pytest.param((), node("d", SMALL), 10, id="a node comes"),
        pytest.param(node("d", SMALL, is_cordoned=True), (), 10, id="a node goes"),
        pytest.param((POOL,), (with_meta(POOL, generation=9),), 10, id="a pool changes"),
    ],
)
def test_what_ends_the_rest(before, after, expected_s):
    assert find_first_proposal_s((*BLOCKED, *before), (*OPEN, *after)) == expected_s


@pytest.mark.parametrize(("budget", "expected_s"), [("2", 10), ("3", 300)])
def test_a_search_that_a_budget_has_limited_is_repeated(budget, expected_s):
    """The first search has three full nodes. Their second pods put them last in later ones."""
    pool = builders.with_budgets(POOL, budget)
    full = [
        consolidatable("d"),
        consolidatable("e"),
        *(pod(f"db-{n}", n, "1800m", **OTHER) for n in "de"),
    ]
    full += [pod(f"log-{name}", name, "1m", **OTHER) for name in "cde"]
    room = node("f", SMALL), pod("cache-1", "f", "800m", **OTHER)

    proposed_s = find_first_proposal_s((pool, *BLOCKED, *full, *room), (pool, *OPEN, *full, *room))

    assert proposed_s == expected_s


def test_a_nomination_lasts_twenty_seconds_even_if_its_pod_runs_elsewhere():
    nominated = Observation(builders.moment(), (FULL.key,))
    nominations = {(QueryKind.NOMINATION, str(kinds.NODES.ref("a"))): nominated}
    empty = (NODES[0], node("c", SMALL), FULL)

    assert find_first_proposal_s(empty, empty, nominations) == 20
