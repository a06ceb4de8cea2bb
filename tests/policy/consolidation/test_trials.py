"""Tests for the search that makes room."""

import pytest
from msgspec.structs import replace

from tests.support.builders import with_budgets
from tests.support.engine.states import instance_type
from tests.support.policy.priced_cluster import (
    consolidate,
    consolidate_two_nodes,
    consolidating_pool,
    consolidating_provisioner,
    disrupted_nodes,
    get_verdict,
    node,
    replacement_types,
)
from tests.support.policy.ready_pods import patch, ready
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.policy.verdict import Reason

ON = Settings(eviction_cost_s=60)
TWO, FOUR = (
    instance_type(f"c{cpu}", cpu=cpu, pods=100, price=cpu / 10, capacity_types=(names.ON_DEMAND,))
    for cpu in (2, 4)
)


def search(*extra, settings=ON, small_pods=1, **changes):
    """Only node a can go, and only if the pods of "web" move from b to c first."""
    objects = {
        "nodes": (*node("a", TWO), *node("b", FOUR), *node("c", FOUR)),
        "large": (
            ready("big-1", "a", "1900m"),
            ready("db-1", "b", "2"),
            ready("cache-1", "c", "2100m"),
        ),
        "web": tuple(ready(f"web-{n}", "b", "100m") for n in range(small_pods)),
        "sibling": ready("web-9", "c", "100m"),
    }
    return consolidate(*(objects | changes).values(), *extra, types=(TWO, FOUR), settings=settings)


def list_displaced(proposal):
    drains = proposal.command.partial_drains if proposal.command else ()
    return [pod for drain in drains for pod in drain.pods]


def test_a_small_pod_leaves_a_node_that_stays_so_that_a_large_one_fits():
    proposal = search()

    assert (disrupted_nodes(proposal), replacement_types(proposal)) == (["a"], [])
    assert list_displaced(proposal) == ["shop/web-0"]
    assert [*proposal.command.plan.placements.values()] == ["c", "b"]
    assert search() == proposal


def test_a_node_that_cannot_be_removed_can_still_make_room():
    pinned = patch(ready("agent-1", "b", "0"), spec={"nodeSelector": {"disk": "fast"}})
    nodes = (*node("a", TWO), *node("b", FOUR, labels={"disk": "fast"}), *node("c", FOUR))

    assert list_displaced(search(pinned, nodes=nodes)) == ["shop/web-0"]


@pytest.mark.parametrize(("small_pods", "displaced"), [(3, 3), (4, 0)])
def test_at_most_three_pods_leave_a_node(small_pods, displaced):
    assert len(list_displaced(search(small_pods=small_pods))) == displaced


@pytest.mark.parametrize(
    "changes",
    [
        {"settings": replace(ON, repack=False)},
        {"settings": replace(ON, consolidation_order="fewest-pods")},
        {"settings": replace(ON, repack=True), "pool": consolidating_provisioner()},
        {"pool": with_budgets(consolidating_pool(), "1")},
        {"sibling": ready("other-1", "c", "100m")},
    ],
    ids=["no repack", "fixed order", "Provisioner", "budget of one", "single replica"],
)
def test_no_room_is_made(changes):
    assert list_displaced(search(**changes)) == []


def test_the_engine_rejects_a_trial_that_breaks_a_constraint_which_the_arrays_lack():
    def with_port(pod):
        ports = [{"containerPort": 80, "hostPort": 80}]
        container = {"name": "main", "ports": ports, "resources": {"requests": {"cpu": "100m"}}}
        return patch(pod, spec={"containers": [container]})

    proposal = search(with_port(ready("proxy-1", "c")), web=with_port(ready("web-0", "b")))

    assert proposal.command is None
    assert get_verdict(proposal, "a").reason is Reason.NOT_CHEAPER


def test_a_single_replacement_keeps_its_choice_of_types_and_zones():
    proposal = consolidate(node("a"), ready("web-1", "a"), settings=ON)

    assert replacement_types(proposal) == [("small", "medium")]
    assert proposal.command.replacements[0].requirements.get(names.ZONE).only_value is None


def test_pods_that_may_use_spot_get_a_spot_node_of_their_own():
    spot = instance_type("spot", cpu=2, pods=100, price=0.03, capacity_types=(names.SPOT,))
    selector = {"nodeSelector": {names.CAPACITY_TYPE: names.ON_DEMAND}}
    pods = [ready(f"web-{n}", "a", "450m") for n in range(4)]
    pods += [patch(ready(f"db-{n}", "a", "450m"), spec=selector) for n in range(4)]
    both = {"key": names.CAPACITY_TYPE, "operator": "In", "values": [names.SPOT, names.ON_DEMAND]}
    pool = consolidating_pool(requirements=[both])

    proposal = consolidate(pool, node("a", FOUR), *pods, types=(TWO, FOUR, spot), settings=ON)

    assert replacement_types(proposal) == [("c2",), ("spot",)]


def test_the_minimum_saving_of_a_repack_does_not_make_a_deletion_cheaper():
    settings = Settings(repack_min_saving_per_pod=0.0)
    costly = replace(settings, eviction_cost_s=3.6e6)
    pool = with_budgets(consolidating_pool(), "1")

    assert consolidate_two_nodes(pool, settings=settings).command
    assert not consolidate_two_nodes(pool, settings=costly).command


@pytest.mark.parametrize(("budget", "removed"), [("100%", 24), ("9", 9)])
def test_trials_are_joined_up_to_the_budget_and_the_size_of_a_wave(budget, removed):
    nodes = [(*node(f"n{i}", FOUR), ready(f"app{i}-1", f"n{i}", "500m")) for i in range(160)]
    pool = with_budgets(consolidating_pool(), budget)

    assert len(disrupted_nodes(consolidate(pool, *nodes, types=(FOUR,)))) == removed
