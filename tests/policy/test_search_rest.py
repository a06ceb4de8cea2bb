"""A long search for several nodes that found nothing is not repeated at once (ADR 0020)."""

from __future__ import annotations

import gc
import weakref
from typing import Any

import pytest

from tests.engine.scenes import instance_type
from tests.policy.underused import LARGE, MEDIUM, SMALL, consolidated, going, look, node, pod
from unmoor.model.settings import Settings
from unmoor.policy import consolidation
from unmoor.policy.look import Look
from unmoor.policy.simulation import CHANGES_BEHIND_MAX, Simulator

BARGAIN = instance_type("bargain", cpu=8, memory_gib=32, pods=100, price=0.3)
TOGETHER = (node("a", MEDIUM), node("b", MEDIUM), pod("x-1", "a", "3"), pod("y-1", "b", "3"))
"""Neither can go alone; one bargain replaces both."""


def going_after(placed: int, *more: Any, **given: Any) -> list[str]:
    """What goes after a search in vain that has placed so many pods."""
    simulator, types = Simulator(), (SMALL, MEDIUM, BARGAIN, LARGE)
    first, second = look(*TOGETHER, types=types), look(*TOGETHER, *more, types=types, **given)
    Look(first.view, first.moment, simulator).rest_search(placed)
    return sorted(going(consolidation.propose(Look(second.view, second.moment, simulator))))


@pytest.mark.parametrize(
    ("placed", "after_s", "is_searched"),
    [
        (2_000, 0, True),
        (8_000, 59, False),
        (8_000, 60, True),
        (10**6, 299, False),
        (10**6, 300, True),
    ],
)
def test_t209_it_rests_in_proportion_to_its_work(
    placed: int, after_s: int, *, is_searched: bool
) -> None:
    assert going_after(placed, after_s=after_s) == (["a", "b"] if is_searched else [])


def test_t194_other_terms_end_the_rest() -> None:
    assert going_after(8_000, settings=Settings(least_saving=0.01)) == ["a", "b"]
    assert going_after(8_000, consolidated(weight=3)) == ["a", "b"]


def test_several_nodes_still_come_before_a_single_one() -> None:
    assert going_after(8_000, node("c", SMALL), pod("z-1", "c", "500m")) == ["a", "b", "c"]


def test_a_search_in_vain_begins_a_rest() -> None:
    nodes = [f"n{number}" for number in range(40)]
    pods = [pod(f"web-{name}-{at}", name, "10m") for name in nodes for at in range(30)]
    pods += [pod(f"big-{name}", name, "17") for name in nodes]  # no two fit onto one node
    asked = look(*(node(name) for name in nodes), *pods)

    assert going(consolidation.propose(asked)) == []
    assert asked.is_search_resting


def test_a_view_that_is_far_behind_is_let_go() -> None:
    simulator, first, later = Simulator(), look(*TOGETHER), look(*TOGETHER).view
    consolidation.propose(Look(first.view, first.moment, simulator))
    held = weakref.ref(first.view)
    del first
    for changes, is_held in ((CHANGES_BEHIND_MAX, True), (1, False)):
        later.version += changes
        simulator.forget_old_views(later)
        gc.collect()
        assert (held() is not None) == is_held
