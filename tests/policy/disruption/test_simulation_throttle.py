"""Tests that an expensive, unsuccessful multi-node search is throttled."""

from __future__ import annotations

import gc
import weakref
from typing import Any

import pytest

from tests.support.engine.states import instance_type
from tests.support.policy.priced_cluster import (
    LARGE,
    MEDIUM,
    SMALL,
    consolidating_pool,
    disrupted_nodes,
    make_context,
    node,
    pod,
)
from unmoor.model.config.settings import Settings
from unmoor.policy.consolidation import method as consolidation_method
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.simulation import MAX_VIEW_LAG, SimulationCache

BARGAIN = instance_type("bargain", cpu=8, memory_gib=32, pods=100, price=0.3)
TOGETHER = (node("a", MEDIUM), node("b", MEDIUM), pod("x-1", "a", "3"), pod("y-1", "b", "3"))
"""Neither node is removable alone, but one bargain instance replaces both."""


def disrupted_after_search(placements: int, *extra: Any, **overrides: Any) -> list[str]:
    """Return the nodes disrupted after an unsuccessful search with this many placements."""
    simulator, types = SimulationCache(), (SMALL, MEDIUM, BARGAIN, LARGE)
    first, second = (
        make_context(*TOGETHER, types=types),
        make_context(*TOGETHER, *extra, types=types, **overrides),
    )
    DisruptionContext(first.view, first.moment, simulator).throttle_search(placements)
    return sorted(
        disrupted_nodes(
            consolidation_method.propose(DisruptionContext(second.view, second.moment, simulator))
        )
    )


@pytest.mark.parametrize(
    ("placements", "after_s", "is_searched"),
    [
        (2_000, 0, True),
        (8_000, 59, False),
        (8_000, 60, True),
        (10**6, 299, False),
        (10**6, 300, True),
    ],
)
def test_throttle_is_proportional_to_work(
    placements: int, after_s: int, *, is_searched: bool
) -> None:
    """Covers T209."""
    assert disrupted_after_search(placements, after_s=after_s) == (
        ["a", "b"] if is_searched else []
    )


def test_settings_or_node_pool_change_ends_throttle() -> None:
    """Covers T194."""
    assert disrupted_after_search(8_000, settings=Settings(min_savings_ratio=0.01)) == ["a", "b"]
    assert disrupted_after_search(8_000, consolidating_pool(weight=3)) == ["a", "b"]


def test_multi_node_search_still_runs_if_single_node_is_found() -> None:
    assert disrupted_after_search(8_000, node("c", SMALL), pod("z-1", "c", "500m")) == [
        "a",
        "b",
        "c",
    ]


def test_unsuccessful_search_starts_throttle() -> None:
    nodes = [f"n{number}" for number in range(40)]
    pods = [pod(f"web-{name}-{index}", name, "10m") for name in nodes for index in range(30)]
    pods += [pod(f"big-{name}", name, "17") for name in nodes]  # no two fit onto one node
    ctx = make_context(*(node(name) for name in nodes), *pods)

    assert disrupted_nodes(consolidation_method.propose(ctx)) == []
    assert ctx.is_search_throttled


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
