"""Tests eviction cost and candidate ordering (R8)."""

from typing import Any

import pytest

from tests.support.builders import at, moment, replace_fields
from tests.support.policy.priced_cluster import consolidating_pool, make_context, node, pod
from unmoor.model import names
from unmoor.model.config.settings import FEWEST_PODS, LEAST_COST
from unmoor.model.core.pod import Pod
from unmoor.policy.consolidation.method import should_disrupt
from unmoor.policy.cost.cost import (
    get_eviction_cost,
    get_lifetime_remaining,
    sort_candidates,
)
from unmoor.policy.selection import eligibility
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import Method


def pod_cost(deletion_cost: str | None = None, priority: int | None = None) -> float:
    annotations = {} if deletion_cost is None else {names.POD_DELETION_COST: deletion_cost}
    return get_eviction_cost(_pod(priority, annotations=annotations))


def _pod(priority: int | None = None, on: str = "a", **overrides: Any) -> Pod:
    base = pod("web-1", on, **overrides)
    return replace_fields(base, spec=replace_fields(base.spec, priority=priority))


def test_ordinary_pod_costs_one() -> None:
    """Covers T001."""
    assert pod_cost() == 1.0


@pytest.mark.parametrize(
    ("inputs", "is_more"),
    [
        (("100", None), True),  # T002
        (("-100", None), False),  # T003
        ((None, 1), True),  # T005
        ((None, -1), False),  # T006
    ],
)
def test_deletion_cost_and_priority_shift_cost(
    inputs: tuple[str | None, int | None], *, is_more: bool
) -> None:
    assert (pod_cost(*inputs) > 1.0) is is_more
    assert pod_cost(*inputs) != 1.0


@pytest.mark.parametrize(
    ("stated", "cost"),
    [
        (str(2**28), 3.0),
        ("0", 1.0),
        (str(-(2**31)), -10.0),
        *((invalid, 2.0) for invalid in (str(2**31), "1.5", "1_0", "", "high")),
    ],
)
def test_valid_disruption_cost_replaces_the_deletion_cost(stated: str, cost: float) -> None:
    annotations = {names.DISRUPTION_COST: stated, names.POD_DELETION_COST: str(2**27)}

    assert get_eviction_cost(_pod(annotations=annotations)) == cost


def test_higher_deletion_cost_costs_more() -> None:
    """Covers T004."""
    costs = [pod_cost(value) for value in ("101", "100", "99")]

    assert costs == sorted(set(costs), reverse=True)


@pytest.mark.parametrize(
    ("inputs", "cost"),
    [
        (("2147483647", 2_000_001_000), 10.0),
        (("-2147483647", -2_000_000_000), -10.0),
        (("much", None), 1.0),
        (("nan", None), 1.0),
        (("inf", None), 1.0),
        (("", None), 1.0),
    ],
)
def test_cost_is_clamped_and_ignores_invalid_values(
    inputs: tuple[str | None, int | None], cost: float
) -> None:
    assert pod_cost(*inputs) == cost


def get_candidates(*objects: Any) -> list[Candidate]:
    ctx = make_context(*objects)
    scan = eligibility.scan_nodes(ctx.view, Method.CONSOLIDATION, should_disrupt, ctx.moment)
    return list(scan.candidates)


@pytest.mark.parametrize(
    ("age_s", "ttl_s", "left"),
    [(0, 100, 1.0), (25, 100, 0.75), (200, 100, 0.0), (5, None, 1.0), (-420, 100, 1.0)],
)
def test_lifetime_remaining(age_s: float, ttl_s: int | None, left: float) -> None:
    """A creation time in the future is clamped (T09)."""
    [candidate] = get_candidates(
        consolidating_pool(ttlSecondsUntilExpired=ttl_s), node("a", created_at=at(-age_s))
    )

    assert get_lifetime_remaining(candidate, moment()) == left


def sorted_names(order: str, *objects: Any) -> list[str]:
    result = sort_candidates(get_candidates(*objects), order, moment())
    return [candidate.node.name for candidate in result]


def test_default_candidate_order() -> None:
    """Fewest pods, then soonest expiry, then lowest priority, then name."""
    nodes = [node(name, created_at=at(-50 if name == "d" else 0)) for name in "edcba"]
    pods = [_pod(5, on="a"), *(_pod(on=name) for name in "bcd")]
    two_pods = [pod(f"web-{i}", "e") for i in range(2)]

    expiring = consolidating_pool(ttlSecondsUntilExpired=100)
    order = sorted_names(FEWEST_PODS, expiring, *nodes, *_with_unique_names(pods), *two_pods)

    assert order == ["d", "b", "c", "a", "e"]


def _with_unique_names(pods: list[Pod]) -> list[Pod]:
    return [
        replace_fields(
            member, metadata=replace_fields(member.metadata, name=f"one-{i}", uid=f"uid-{i}")
        )
        for i, member in enumerate(pods)
    ]


def test_least_cost_order_prefers_cheap_pods() -> None:
    cheap = {names.POD_DELETION_COST: "-2000000000"}
    pods = [pod("web-1", "b"), *(pod(f"api-{i}", "a", annotations=cheap) for i in range(2))]

    assert sorted_names(LEAST_COST, node("a"), node("b"), *pods) == ["a", "b"]
    assert sorted_names(FEWEST_PODS, node("a"), node("b"), *pods) == ["b", "a"]
