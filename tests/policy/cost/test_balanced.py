"""Tests balanced consolidation, which weighs savings against disruption (R9)."""

from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.policy.priced_cluster import (
    MEDIUM,
    SMALL,
    consolidate,
    consolidating_pool,
    disrupted_nodes,
    get_verdict,
    make_context,
    node,
    pod,
)
from unmoor.model.config.settings import Settings
from unmoor.model.karpenter.node_pool import BALANCED, with_disruption
from unmoor.policy.consolidation.karpenter_rules import try_scored_removal
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost.balanced import BalanceWeight, compute_balance_score
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import Reason

ON = Settings(balanced_factor=2.0)
POOL = BalanceWeight(58.08, 90.0)


@pytest.mark.parametrize(
    ("saving", "disruption", "total", "expected"),
    [
        (7.26, 4, POOL, 2.81),  # V199
        (2.42, 9, POOL, 0.42),
        (0, 11, POOL, 0),
        (2.42, 9, BalanceWeight(48.40, 90.0), 0.5),  # V200
        (24.2, 90, BalanceWeight(484.0, 900.0), 0.5),  # V201
        (-5, 10, BalanceWeight(100.0, 100.0), 0),  # V206
        (20, 5, BalanceWeight(100.0, 100.0), 4.0),
        (1, 1, BalanceWeight(0.0, 10.0), 0),  # V202
    ],
)
def test_balance_score(
    saving: float, disruption: float, total: BalanceWeight, expected: float
) -> None:
    """The score is the share of the pool's cost saved, divided by the share disrupted.

    Covers V199 to V206.
    """
    assert compute_balance_score(saving, disruption, total) == pytest.approx(expected, abs=0.01)


def consolidate_shop(*objects: Any, replicas: int = 10, **overrides: Any) -> Any:
    """Ten small nodes: ``a`` has 10 of the 28 pods, and the others two protected pods each."""
    protected = {"karpenter.sh/do-not-evict": "true"}
    nodes = [node(name, SMALL) for name in "abcdefghij"]
    pods = [pod(f"web-{number}", "a", "10m") for number in range(replicas)]
    pods += [
        pod(f"{name}-{number}", name, "900m", annotations=protected)
        for name in "bcdefghij"
        for number in range(2)
    ]
    return consolidate(*objects, *nodes, *pods, **overrides)


@pytest.mark.parametrize(
    ("factor", "expected"),
    [(None, ["a"]), (1.0, []), (2.0, []), (3.58, ["a"]), (4.0, ["a"])],
)
def test_node_with_many_pods_needs_a_high_factor(factor: float | None, expected: list[str]) -> None:
    """The node is 10% of the cost and 10 of 28 pods, for a score of 0.28. Covers V203."""
    proposal = consolidate_shop(settings=Settings(balanced_factor=factor))

    assert disrupted_nodes(proposal) == expected
    if not expected:
        verdict = get_verdict(proposal, "a")
        assert verdict.reason is Reason.LOW_SAVINGS_OR_COOLDOWN
        assert (
            "would save 10.0% of the cost of NodePool default and disrupt 35.7%" in verdict.message
        )


@pytest.mark.parametrize(
    ("replicas", "factor", "expected"), [(5, None, ["a"]), (6, None, []), (5, 2.0, [])]
)
def test_only_the_policy_counts_a_node_as_one_more_pod(replicas, factor, expected) -> None:
    """With five pods, ``a`` scores 0.55 under the policy and 0.46 under the setting."""
    pool = with_disruption(consolidating_pool(), consolidation_policy=BALANCED)

    settings = Settings(balanced_factor=factor, eviction_cost_s=0.0)
    proposal = consolidate_shop(pool, replicas=replicas, settings=settings)

    assert disrupted_nodes(proposal) == expected


@pytest.mark.parametrize(("cheapest", "is_replaced"), [(0.09, True), (0.11, False)])
def test_karpenter_scores_a_replacement_by_its_cheapest_offering(cheapest, is_replaced) -> None:
    """The pool's only node costs 0.2 USD/h, so Karpenter requires a saving of 0.1."""
    first, *others = (replace(offering, price_usd_per_h=0.19) for offering in SMALL.offerings)
    small = replace(SMALL, offerings=(replace(first, price_usd_per_h=cheapest), *others))
    pool = with_disruption(consolidating_pool(), consolidation_policy=BALANCED)
    old, web = node("a", MEDIUM), pod("web-1", "a")
    own = make_context(pool, old, web, types=(small, MEDIUM))
    ctx = DisruptionContext(own.view, own.moment, follows_karpenter=True)

    removal = try_scored_removal(ctx, [Candidate(*old, pool, (web,))])

    assert (removal is not None) == is_replaced


def test_empty_nodes_always_pass() -> None:
    """Covers V202."""
    assert disrupted_nodes(consolidate(node("a", SMALL), node("b", SMALL), settings=ON)) == [
        "a",
        "b",
    ]


def test_score_is_per_node_pool() -> None:
    """``a`` is its provisioner's only node, so it scores 1. Covers V205."""
    nodes = [node("a", SMALL, node_pool="other"), node("b", SMALL)]
    pods = [pod(f"web-{number}", "a", "10m") for number in range(3)]
    pods += [pod(f"api-{number}", "b", "10m") for number in range(4)]

    both = (consolidating_pool(), consolidating_pool("other"))

    assert disrupted_nodes(consolidate(*both, *nodes, *pods, settings=ON)) == ["a"]
