"""Tests multi-node consolidation against binary search and the reference scheduler."""

from random import Random
from typing import Any

import msgspec
import pytest

from tests.support.engine.states import instance_type
from tests.support.lifecycle.pending_pods import ANTI_AFFINITY
from tests.support.policy.multi_node import sorted_candidates
from tests.support.policy.priced_cluster import (
    LARGE,
    MEDIUM,
    SMALL,
    consolidate,
    disrupted_nodes,
    make_context,
    node,
    pod,
    replacement_types,
)
from tests.support.pool_kinds import BOTH_KINDS
from unmoor.engine.scheduling.reference import solve
from unmoor.engine.snapshot.builder import ClusterStateBuilder
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.policy.consolidation import method as consolidation_method
from unmoor.policy.consolidation.evaluation import verify
from unmoor.policy.consolidation.suggestion import Suggestion
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost.removal import Removal
from unmoor.policy.types import Candidate

pytestmark = BOTH_KINDS

SEEDS = range(12)


def random_cluster(seed: int) -> DisruptionContext:
    """Return a small, half-utilized cluster in which some pods have anti-affinity."""
    rng = Random(f"multi-node/{seed}")
    objects: list[Any] = []
    for number in range(rng.randint(4, 9)):
        name = f"n{number}"
        node_type = rng.choice((SMALL, MEDIUM, MEDIUM, LARGE))
        kind = rng.choice((names.ON_DEMAND, names.ON_DEMAND, names.SPOT))
        objects.append(node(name, node_type, kind=kind))
        left = node_type.allocatable["cpu"] * rng.uniform(0.1, 0.8)
        while left >= 100:
            cpu = rng.choice((100, 300, 700, 1500))
            spec = {"affinity": ANTI_AFFINITY} if rng.random() < 0.15 else {}
            if cpu <= left:
                objects.append(pod(f"web{len(objects)}-1", name, f"{cpu}m", spec=spec))
            left -= cpu
    return make_context(*objects)


def naive_binary_search(ctx: DisruptionContext, eligible: list[Candidate]) -> Removal | None:
    """Run the binary search, simulating every prefix."""
    best, low, high = None, 1, len(eligible) - 1
    while low <= high:
        middle = (low + high) // 2
        removal = verify(ctx, Suggestion(eligible[: middle + 1]))
        if isinstance(removal, Removal):
            best, low = removal, middle + 1
        else:
            high = middle - 1
    return best


@pytest.mark.parametrize("seed", SEEDS)
def test_saving_is_at_least_that_of_schedulable_binary_search_result(seed: int) -> None:
    ctx = random_cluster(seed)
    eligible = sorted_candidates(ctx)

    prefix = naive_binary_search(ctx, eligible)
    command = consolidation_method.propose(ctx).command

    if prefix is not None and command.reason != "empty":
        assert command.saving_usd_per_h >= prefix.saving_usd_per_h - 1e-6


@pytest.mark.parametrize("seed", SEEDS)
def test_reference_scheduler_places_every_moved_pod(seed: int) -> None:
    """A repack, which only NodePools have by default, may take more nodes than first fit."""
    ctx = random_cluster(seed)
    removal = consolidation_method.propose(ctx).command
    types = ctx.simulation.types.values() if ctx.simulation is not None else ()
    state = ClusterStateBuilder().build(ctx.view, tuple(types))
    removed = [ref.name for ref in removal.nodes]
    pods = [moved for name in removed for moved in ctx.view.pods_on(name)]

    plan = solve(state.without(removed), pods)

    assert not plan.unschedulable
    assert removal.is_repack or len(plan.node_claims) == len(removal.plan.node_claims)
    assert set(plan.placements) == {moved.key for moved in pods}


def test_ranking_by_price_beats_binary_search_on_some_clusters() -> None:
    better = 0
    for seed in SEEDS:
        ctx = random_cluster(seed)
        eligible = sorted_candidates(ctx)
        best, naive = (
            consolidation_method.propose(ctx).command,
            naive_binary_search(ctx, eligible),
        )
        saved = (naive.saving_usd_per_h or 0) if naive is not None else 0
        better += best is not None and (best.saving_usd_per_h or 0) > saved
    assert better >= 2


def test_search_is_deterministic() -> None:
    first, second = (
        consolidation_method.propose(ctx).command for ctx in (random_cluster(3), random_cluster(3))
    )

    assert first is not None
    assert second is not None
    assert [ref.name for ref in first.nodes] == [ref.name for ref in second.nodes]


def test_expensive_nodes_are_removed_before_equally_empty_cheap_ones() -> None:
    expensive = instance_type("dear", cpu=2, memory_gib=8, pods=100, price=0.5)
    nodes = [node(name, SMALL) for name in "ab"] + [node(name, expensive) for name in "cd"]
    pods = [pod(f"web{name}-1", name, "900m") for name in "abcd"]

    assert sorted(disrupted_nodes(consolidate(*nodes, *pods, types=(SMALL, expensive)))) == [
        "c",
        "d",
    ]


def test_nodes_with_unschedulable_pods_are_dropped_from_set() -> None:
    nodes = [node(name, SMALL) for name in "abcd"]
    anti_affine = [
        pod(f"web-{name}", name, "100m", spec={"affinity": ANTI_AFFINITY}) for name in "abc"
    ]
    free = [pod("api-1", "d", "100m", labels={"app": "api"})]
    protected = node("e", SMALL, annotations={names.DO_NOT_CONSOLIDATE: "true"})

    proposal = consolidate(*nodes, protected, *anti_affine, *free)

    assert (
        len(disrupted_nodes(proposal)) == 2
    )  # e takes one anti-affine pod, and api-1 fits anywhere


def test_replacement_is_found_when_first_candidate_is_irreplaceable() -> None:
    """Every prefix contains the spot node, which is never replaced (R9)."""
    spot = node("a", LARGE, kind=names.SPOT, labels={"mine": "a"})
    pinned = {"nodeSelector": {"mine": "a"}}
    nodes = [spot, *(node(name) for name in "bcd")]
    pods = [pod("one-1", "a", spec=pinned)]
    pods += [pod(f"web{name}-{i}", name, "6") for name in "bcd" for i in range(2)]

    proposal = consolidate(*nodes, *pods)

    assert len(disrupted_nodes(proposal)) >= 2
    assert "a" not in disrupted_nodes(proposal)


def test_single_deletion_wins_over_replacement_with_equal_saving() -> None:
    """Replacing three 0.1 nodes by one 0.2 node saves as much as deleting one of them."""
    nodes = [node(name, SMALL) for name in "abc"]
    pods = [pod(f"web{name}-1", name, "300m") for name in "abc"]
    pods += [pod(f"api{name}-1", name, "1200m") for name in "ab"]

    proposal = consolidate(*nodes, *pods, settings=Settings(node_cost_usd_per_h=0.0))

    assert disrupted_nodes(proposal) == ["c"]
    assert replacement_types(proposal) == []


def test_node_count_is_maximized_without_prices() -> None:
    unknown = msgspec.structs.replace(
        SMALL,
        offerings=tuple(
            msgspec.structs.replace(offering, price_usd_per_h=None) for offering in SMALL.offerings
        ),
    )
    nodes = [node(name, unknown) for name in "abcd"]
    pods = [pod(f"web{name}-1", name, "400m") for name in "abcd"]

    proposal = consolidate(*nodes, *pods, types=(unknown,))

    assert len(disrupted_nodes(proposal)) == 3
    assert replacement_types(proposal) == []


def test_set_must_fit_with_default_scoring(pool_kind) -> None:
    """All three fit if the largest goes first, but it is in the same size bucket.

    A NodePool's search includes the largest, so that the third can follow.
    """
    receivers = [node(name, SMALL, annotations={names.DO_NOT_CONSOLIDATE: "true"}) for name in "cd"]
    existing = [pod(f"old{name}-1", name, "700m") for name in "cd"]
    nodes = [node(name, SMALL) for name in "abe"]
    pods = [
        pod("api-1", "a", "600m"),
        pod("bus-1", "b", "600m"),
        pod("web-1", "e", "1"),
    ]
    ctx = make_context(*receivers, *existing, *nodes, *pods)
    assert ctx.simulation is not None
    assert ctx.simulation.simulate_removal("abe").node_claims == ()

    result = consolidation_method.propose(ctx).command

    assert result is not None
    expected = ["a", "e"] if pool_kind.defaults.weighs_evictions else ["a", "b"]
    assert [ref.name for ref in result.nodes] == expected
    assert not ctx.simulation.simulate_spread_removal(
        [ref.name for ref in result.nodes]
    ).node_claims
