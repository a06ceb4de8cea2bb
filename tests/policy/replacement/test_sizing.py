"""Without repacks, the last command of a rollout still launches the cheapest nodes for its pods."""

import msgspec
import pytest
from msgspec.structs import replace

from tests.support.builders import replace_fields
from tests.support.engine.states import instance_type
from tests.support.policy.priced_cluster import consolidating_pool, make_context, node, pod
from tests.support.policy.rolling_replacement import due_node
from unmoor.lifecycle.disruption.record import build_create_effect
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.disruption import Disruption
from unmoor.model.karpenter.node_pool import Budget, with_disruption
from unmoor.policy.commands.validation import validate_command
from unmoor.policy.methods import registry
from unmoor.policy.rescheduling.prediction import Drain, predict_drain
from unmoor.steps.verdict import Method

POOL = consolidating_pool()
SETTINGS = Settings(drift_enabled=True, drift_canary=False, repack=False)
SMALL, MEDIUM, LARGE = TYPES = tuple(
    instance_type(
        name, cpu=cpu, memory_gib=32, pods=100, price=cpu / 10, capacity_types=(names.ON_DEMAND,)
    )
    for name, cpu in (("small", 2), ("medium", 8), ("large", 16))
)


def drifted(name, of=LARGE, pods=6):
    """Return a drifted node. A medium one has room for five of its pods."""
    own, claim = node(name, of)
    claim = replace_fields(
        claim, status__conditions=due_node(name, Method.DRIFT)[1].status.conditions
    )
    return own, claim, *(pod(f"{name}{index}-1", name, "1500m") for index in range(pods))


def build_context(*nodes):
    return make_context(POOL, *nodes, types=TYPES, settings=SETTINGS)


def list_types(ctx):
    return [claim.instance_types for claim in registry.propose(ctx).command.replacements]


def test_the_last_node_gets_cheaper_replacements_that_may_fall_back_to_larger_types():
    assert list_types(build_context(drifted("a"))) == [
        ("medium", "large"),
        ("small", "medium", "large"),
    ]


def test_the_last_node_is_not_split_for_less_than_a_node_costs():
    settings = replace(SETTINGS, node_cost_usd_per_h=0.7)

    ctx = make_context(POOL, drifted("a"), types=TYPES, settings=settings)

    assert list_types(ctx) == [("large",)]


def test_an_earlier_command_leaves_spare_room_for_the_pods_of_later_ones():
    assert list_types(build_context(drifted("a"), drifted("b"))) == [("large",)]


def test_a_command_with_cheaper_replacements_passes_its_validation():
    ctx = build_context(drifted("a"))
    command = registry.propose(ctx).command
    stored = msgspec.convert(build_create_effect(ctx.view, command, ctx.moment).body, Disruption)

    assert len(stored.spec.replacements) == 2
    assert validate_command(ctx, stored, [*ctx.candidate_cache.candidates.values()]) is None


@pytest.mark.parametrize(("whole_price", "nodes"), [(1.6, 2), (2.0, 1)])
def test_nodes_are_replaced_together_only_if_that_costs_no_more(whole_price, nodes):
    # Bin packing puts the pods of both nodes on one large node, and a third node is due too.
    offerings = tuple(replace(o, price_usd_per_h=whole_price) for o in LARGE.offerings)
    pool = with_disruption(POOL, budgets=(Budget(nodes="2"),))
    due = [drifted(name, MEDIUM, pods=5) for name in "abc"]
    types = (MEDIUM, replace(LARGE, offerings=offerings))

    command = registry.propose(make_context(pool, *due, types=types, settings=SETTINGS)).command

    assert len(command.nodes) == nodes


def list_evicted_first(drained, **pod_fields):
    [on_demand, *_] = LARGE.offerings
    spot = replace(on_demand, capacity_type=names.SPOT, price_usd_per_h=0.5)
    mixed = replace(LARGE, offerings=(*LARGE.offerings, spot))
    spec = {"nodeSelector": {names.CAPACITY_TYPE: names.ON_DEMAND}}
    strict = pod("strict-1", "b", spec=spec, **pod_fields)
    spare = node("c", LARGE, labels={names.CAPACITY_TYPE: names.ON_DEMAND})
    nodes = (drifted("a", pods=1), drifted("b", pods=1), spare)
    ctx = make_context(POOL, *nodes, strict, types=(mixed,), settings=SETTINGS)
    return [owner.name for owner in predict_drain(ctx, Drain([*drained])).evict_first]


@pytest.mark.parametrize(("drained", "first"), [("ab", ["strict"]), ("b", [])])
def test_a_batch_first_evicts_the_workloads_that_need_expensive_capacity(drained, first):
    assert list_evicted_first(drained) == first


def test_the_pods_of_a_gang_do_not_wait_for_each_other_in_a_batch():
    assert list_evicted_first("ab", labels={"scheduling.x-k8s.io/pod-group": "train"}) == []
