"""A series of searches reuses the work of its trials, but only for a limited number of them."""

import pytest

from tests.support.builders import pdb, with_budgets
from tests.support.policy.priced_cluster import (
    MEDIUM,
    consolidating_pool,
    disrupted_nodes,
    make_context,
    node,
)
from tests.support.policy.ready_pods import ready
from unmoor.model.config.settings import Settings
from unmoor.policy.consolidation import method
from unmoor.policy.consolidation.kept_nodes import MIN_PODS
from unmoor.policy.consolidation.trial_history import MAX_POD_SEARCHES, SKIPPED_SEARCHES
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import SimulationCache

POOL = with_budgets(consolidating_pool(), "1")
SETTINGS = Settings(eviction_cost_s=0)
NAMES = [f"n{number}" for number in range(8)]
NODES = [node(name) for name in NAMES]
WEB = [ready(f"web-{on}-{n}", on, "10m") for on in NAMES for n in range(MIN_PODS // len(NAMES))]
FULL = [ready(f"big-{on}", on, "17") for on in NAMES]
"""No two of these pods fit on one node."""
SPARE = (*node("spare", MEDIUM), ready("api-1", "spare", "100m"))
CLUSTER = (*NODES, *WEB, *FULL, SPARE)
"""Only the node "spare" can go."""


class Searches:
    """Runs searches that share their caches, as the passes of one controller do."""

    def __init__(self):
        self.simulator = SimulationCache()

    def run(self, *objects, settings=SETTINGS):
        cluster = make_context(POOL, *objects, settings=settings)
        ctx = DisruptionContext(cluster.view, cluster.moment, self.simulator)
        return disrupted_nodes(method.propose(ctx))

    @property
    def history(self):
        return self.simulator.trial_history.get(False)

    @property
    def limits(self):
        return self.history.move_limits[WEB[0].uid]


def test_the_limits_of_a_pod_are_reused_for_a_limited_number_of_searches():
    searches, strict = Searches(), pdb("web", allowed=1, selector={"app": "web"})
    searches.run(*CLUSTER)
    first, is_reused = searches.limits, []

    for _ in range(MAX_POD_SEARCHES):
        assert searches.run(*CLUSTER, strict) == ["spare"]
        is_reused.append(searches.limits is first)

    assert is_reused == [True] * (MAX_POD_SEARCHES - 1) + [False]
    assert first.pdb_share < searches.limits.pdb_share == 1


@pytest.mark.parametrize(
    ("objects", "settings"),
    [
        (CLUSTER, Settings(eviction_cost_s=1)),
        ((*NODES, WEB[0], *FULL, SPARE), SETTINGS),
        ((*NODES, ready(WEB[0].name, "n0", "20m"), *WEB[1:], *FULL, SPARE), SETTINGS),
    ],
    ids=["another setting", "few pods", "a changed pod"],
)
def test_the_limits_of_a_pod_are_not_reused(objects, settings):
    searches = Searches()
    searches.run(*CLUSTER)
    first = searches.limits

    assert searches.run(*objects, settings=settings) == ["spare"]
    assert searches.limits is not first


def test_a_search_that_finds_nothing_leaves_no_history():
    searches = Searches()
    searches.run(*CLUSTER)

    assert searches.run(*NODES, *WEB, *FULL) == []
    assert searches.history is None


def test_a_set_that_has_failed_is_tried_again_after_some_searches():
    """Once its large pod is gone, node n0 saves more than the spare one."""
    searches = Searches()
    searches.run(*CLUSTER)

    found = [searches.run(*NODES, *WEB, *FULL[1:], SPARE) for _ in range(SKIPPED_SEARCHES + 1)]

    assert found[0] == ["spare"]
    assert found[-1] == Searches().run(*NODES, *WEB, *FULL[1:], SPARE) != ["spare"]


def test_a_small_cluster_skips_no_set():
    searches = Searches()
    searches.run(*NODES, *FULL, SPARE)

    assert searches.run(*NODES, *FULL[1:], SPARE) != ["spare"]
    assert searches.history.failed_sets is None


def search_without_trials():
    """Return searches whose last one has found its command only after the trials had failed."""
    searches = Searches()
    searches.run(*CLUSTER)
    searches.history.failed_sets.update((frozenset(["spare"]), room) for room in (True, False))
    assert searches.run(*CLUSTER) == ["spare"]
    return searches


def test_after_the_trials_have_failed_the_next_searches_begin_with_the_cheaper_sources():
    searches, has_run_trials = search_without_trials(), []

    for _ in range(SKIPPED_SEARCHES + 1):
        searches.history.move_limits.clear()
        assert searches.run(*CLUSTER) == ["spare"]
        has_run_trials.append(bool(searches.history.move_limits))

    assert has_run_trials == [False] * SKIPPED_SEARCHES + [True]


def test_postponed_trials_run_in_the_same_search_if_the_cheaper_sources_find_nothing():
    searches = search_without_trials()
    history = searches.history
    history.move_limits.clear()

    assert searches.run(*NODES, *WEB, *FULL) == []
    assert history.move_limits
