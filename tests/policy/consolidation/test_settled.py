"""Tests that a search that found nothing is repeated only for the nodes that have changed."""

import gc
import weakref
from typing import Any

import pytest

from tests.support.engine.states import instance_type
from tests.support.policy.priced_cluster import (
    MEDIUM,
    TYPES,
    consolidating_pool,
    disrupted_nodes,
    make_context,
    node,
    pod,
)
from tests.support.pool_kinds import BOTH_KINDS
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.policy.consolidation import method as consolidation_method
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import MAX_VIEW_LAG, SimulationCache
from unmoor.policy.methods import last_search

pytestmark = BOTH_KINDS

TOGETHER = (node("a", MEDIUM), node("b", MEDIUM), pod("x-1", "a", "3"), pod("y-1", "b", "3"))


def full_nodes(*, without: str = "") -> list[Any]:
    """No two of the large pods fit on one node."""
    nodes = [f"n{number}" for number in range(12)]
    pods = [pod(f"web-{name}-{index}", name, "10m") for name in nodes for index in range(40)]
    pods += [pod(f"big-{name}", name, "17") for name in nodes]
    return [*map(node, nodes), *(p for p in pods if p.name != without)]


@pytest.fixture
def search_again():
    """Search a full cluster. The result searches another, and returns the work that this took."""
    simulator = SimulationCache()
    last = None

    def run(*objects, **overrides):
        nonlocal last
        cluster = make_context(*objects, **overrides)
        ctx = DisruptionContext(cluster.view, cluster.moment, simulator)
        budget = ctx.work.search_left
        proposal, last = last_search.propose(ctx, (), last, may_delay=False)
        return proposal, budget - ctx.work.search_left

    assert run(*full_nodes())[0].command is None
    return run


def test_a_settled_cluster_is_searched_again_after_five_minutes(search_again) -> None:
    """Covers T209."""
    remembered, before = search_again(*full_nodes(without="web-n1-1"), after_s=299)
    fresh, after = search_again(*full_nodes(without="web-n1-1"), after_s=300)

    assert before == 0 < after
    assert remembered.verdicts == fresh.verdicts


def test_a_change_of_settings_or_pools_starts_a_search(search_again) -> None:
    """Covers T194."""
    settings = Settings(min_savings_ratio=0.01)

    assert search_again(*full_nodes(), settings=settings)[1] > 0
    assert search_again(*full_nodes(), consolidating_pool(weight=3), settings=settings)[1] > 0


def test_a_node_that_can_go_is_found_at_once(search_again) -> None:
    assert search_again(*full_nodes(without="big-n3"))[0].command is not None


@pytest.mark.parametrize("price", [0.1, 0.0])
def test_a_cheap_node_that_becomes_empty_is_found_at_once(search_again, price) -> None:
    cheap = instance_type("cheap", cpu=2, memory_gib=8, pods=100, price=price)
    cluster, types = (*full_nodes(), node("c", cheap)), (*TYPES, cheap)
    pinned = pod("pinned", "c", spec={"nodeSelector": {names.INSTANCE_TYPE: "cheap"}})
    assert search_again(*cluster, pinned, types=types, after_s=300)[0].command is None

    assert disrupted_nodes(search_again(*cluster, types=types, after_s=310)[0]) == ["c"]


def test_the_first_pod_of_a_node_does_not_start_a_full_search(search_again) -> None:
    kept = node("kept", MEDIUM, annotations={names.DO_NOT_CONSOLIDATE: names.TRUE})
    _, full_search = search_again(*full_nodes(), kept, after_s=300)

    _, work = search_again(*full_nodes(), kept, pod("first", "kept"), after_s=310)

    assert work == 0 < full_search


def test_sets_are_searched_too_once_a_single_node_can_go(search_again) -> None:
    assert sorted(disrupted_nodes(search_again(*full_nodes(), *TOGETHER)[0])) == ["a", "b"]


def test_stale_view_is_released() -> None:
    simulator, first, later = (
        SimulationCache(),
        make_context(*TOGETHER),
        make_context(*TOGETHER).view,
    )
    consolidation_method.propose(DisruptionContext(first.view, first.moment, simulator))
    view_ref = weakref.ref(first.view)
    del first
    for changes, is_retained in ((MAX_VIEW_LAG, True), (1, False)):
        later.version += changes
        simulator.drop_stale_views(later)
        gc.collect()
        assert (view_ref() is not None) == is_retained
