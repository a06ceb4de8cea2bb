"""``unmoor.nodeCost`` decides between removals, but the instances must always get cheaper."""

import pytest

from tests.support.builders import with_budgets
from tests.support.engine.states import instance_type
from tests.support.policy.priced_cluster import (
    consolidate,
    consolidating_pool,
    disrupted_nodes,
    node,
    pod,
    replacement_types,
)
from unmoor.model import names
from unmoor.model.config.settings import Settings

POOL = with_budgets(consolidating_pool(), "100%")


def build_type(name, cpu, price):
    on_demand = (names.ON_DEMAND,)
    return instance_type(name, cpu=cpu, memory_gib=32, price=price, capacity_types=on_demand)


HALF = build_type("half", 4, 0.2)


def split(whole_price, **settings):
    """The two pods of a whole node would also fit on two half nodes, for 0.4 USD/h."""
    whole = build_type("whole", 8, whole_price)
    objects = POOL, node("a", whole), pod("web-1", "a", "3"), pod("api-1", "a", "3")
    return consolidate(
        *objects, types=(HALF, whole), settings=Settings(eviction_cost_s=0.0, **settings)
    )


def merge(whole_price, **settings):
    """The pods of two half nodes, which cost 0.4 USD/h, would also fit on a whole one."""
    nodes = [(*node(name, HALF), pod(f"{name}-1", name, "3")) for name in "ab"]
    types = HALF, build_type("whole", 8, whole_price)
    return consolidate(POOL, *nodes, types=types, settings=Settings(**settings))


@pytest.mark.parametrize(
    ("whole_price", "settings", "removed"),
    [
        (0.425, {}, []),
        (0.425, {"node_cost_usd_per_h": 0.0}, ["a"]),
        (0.425, {"repack_min_saving_per_pod": 0.01}, ["a"]),
        (0.5, {}, ["a"]),
        (0.5, {"node_cost_usd_per_h": 0.1}, []),
    ],
)
def test_a_node_is_split_only_to_save_more_than_a_node_costs(whole_price, settings, removed):
    assert disrupted_nodes(split(whole_price, **settings)) == removed


def test_a_removed_node_helps_to_repay_evictions_but_is_not_reported_as_a_saving():
    without = merge(0.399, node_cost_usd_per_h=0.0)
    proposal = merge(0.399, node_cost_usd_per_h=0.5)

    assert without.command is None
    assert replacement_types(proposal) == [("whole",)]
    assert proposal.command.saving_usd_per_h == pytest.approx(0.001)


@pytest.mark.parametrize("whole_price", [0.4, 0.41])
@pytest.mark.parametrize("node_cost", [0.03, 5.0])
def test_nodes_are_never_merged_unless_the_instances_get_cheaper(whole_price, node_cost):
    proposal = merge(whole_price, node_cost_usd_per_h=node_cost, eviction_cost_s=0.0)

    assert proposal.command is None


def test_at_an_equal_saving_the_command_that_leaves_fewer_nodes_wins():
    """Deleting one of the three nodes would save as much."""
    nodes = [(*node(name, HALF), pod(f"{name}-1", name, "1900m")) for name in "abc"]
    types = HALF, build_type("whole", 8, 0.4)

    proposal = consolidate(POOL, *nodes, types=types, settings=Settings(eviction_cost_s=0.0))

    assert sorted(disrupted_nodes(proposal)) == ["a", "b", "c"]
    assert replacement_types(proposal) == [("whole",)]


def test_a_node_is_split_for_an_anti_affinity_that_the_trials_do_not_know():
    term = {"topologyKey": names.HOSTNAME, "labelSelector": {"matchLabels": {"app": "db"}}}
    apart = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    costly = build_type("costly", 32, 1.6)
    web = pod("web-1", "a", spec={"affinity": apart}, labels={"app": "web"})
    objects = POOL, node("a", costly), web, pod("db-1", "a", labels={"app": "db"})

    proposal = consolidate(*objects, types=(HALF, costly))

    assert replacement_types(proposal) == [("half",), ("half",)]
