"""Commands keep the replicas of a workload apart where that costs about the same."""

import msgspec
import pytest
from msgspec.structs import replace

from tests.support.builders import at, replace_fields, with_budgets
from tests.support.engine.states import ZONES, instance_type
from tests.support.policy.priced_cluster import (
    consolidating_pool,
    disrupted_nodes,
    make_context,
    node,
    pod,
)
from tests.support.policy.rolling_replacement import due_node
from unmoor.engine.cluster_state import Exclusions, NodePoolHold
from unmoor.lifecycle.disruption.record import build_create_effect
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.core.meta import with_meta
from unmoor.model.core.taint import LESS_PREFERRED, SOFT_TAINT
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.policy.commands.validation import validate_command
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.methods import registry
from unmoor.steps.verdict import Method

POOL = with_budgets(consolidating_pool(), "100%")
SETTINGS = Settings(drift_enabled=True, drift_canary=False, eviction_cost_s=0.0)
KEPT = {"annotations": {names.DO_NOT_CONSOLIDATE: "true"}}


def offered(name, cpu, price):
    kinds = (names.ON_DEMAND,)
    return instance_type(name, cpu=cpu, memory_gib=32, pods=100, price=price, capacity_types=kinds)


OLD, HALF, WHOLE = offered("old", 4, 1.0), offered("half", 4, 0.3), offered("whole", 8, 0.59)


def replica(name, zone, of=OLD, method=Method.CONSOLIDATION, **overrides):
    """Return a node that one replica of ``web`` nearly fills."""
    objects = node(name, of, labels={names.ZONE: ZONES[zone]}, **overrides)
    if method is Method.DRIFT:
        due = due_node(name, method)[1].status.conditions
        objects = (objects[0], replace_fields(objects[1], status__conditions=due))
    return (*objects, pod(f"web-{name}", name, "3"))


def full_node(name, zone):
    return (*replica(name, zone, **KEPT)[:2], pod(f"{name}-1", name, "3"))


def build_context(*objects, types=(OLD, HALF)):
    return make_context(POOL, *objects, types=types, settings=SETTINGS)


def record(ctx):
    command = registry.propose(ctx).command
    return msgspec.convert(build_create_effect(ctx.view, command, ctx.moment).body, Disruption)


def list_zones(ctx):
    """Return the indexes of the zones that each replacement allows."""
    required = (m.requirements.get(names.ZONE) for m in registry.propose(ctx).command.replacements)
    return [[index for index, zone in enumerate(ZONES) if req.allows(zone)] for req in required]


@pytest.mark.parametrize("method", [Method.CONSOLIDATION, Method.DRIFT])
def test_a_replacement_avoids_the_zone_of_the_other_replica(method):
    ctx = build_context(replica("a", 1, method=method), replica("b", 0, **KEPT), full_node("c", 2))

    assert list_zones(ctx) == [[1, 2]]


def test_a_rollout_ignores_the_zone_of_a_replica_that_it_moves_next():
    due = (replica(name, 0, method=Method.DRIFT) for name in "ab")
    pool = with_budgets(consolidating_pool(), "1")
    objects = (pool, *due, full_node("c", 1), full_node("d", 2))

    assert list_zones(make_context(*objects, types=(OLD, HALF), settings=SETTINGS)) == [[0, 1, 2]]


@pytest.mark.parametrize(("price", "zones"), [(0.34, [1]), (0.35, [0, 1, 2])])
def test_another_zone_must_cost_about_the_same(price, zones):
    first, *others = HALF.offerings
    uneven = replace(HALF, offerings=(first, *(replace(o, price_usd_per_h=price) for o in others)))

    ctx = build_context(replica("a", 1), replica("b", 0, **KEPT), types=(OLD, uneven))

    assert list_zones(ctx) == [zones]


def test_a_preferred_zone_keeps_its_effect():
    term = {"matchExpressions": [{"key": names.ZONE, "operator": "In", "values": [ZONES[0]]}]}
    terms = {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "preference": term}]}
    moved = pod("web-a", "a", "3", spec={"affinity": {"nodeAffinity": terms}})

    assert list_zones(build_context(replica("a", 1)[:2], moved, replica("b", 0, **KEPT))) == [[0]]


def test_a_cancelled_replacement_is_retried_in_every_zone():
    objects = (replica("a", 1, method=Method.DRIFT), replica("b", 0, **KEPT))
    first = record(build_context(*objects))
    cancelled = replace_fields(first, status__phase=DisruptionPhase.CANCELLED)

    assert list_zones(build_context(*objects, cancelled)) == [[0, 1, 2]]


def test_a_repack_launches_in_the_zones_with_the_fewest_nodes():
    large = offered("large", 8, 2.0)
    objects = (node("a", large), pod("x-1", "a", "3"), pod("y-1", "a", "3"), full_node("b", 0))

    assert list_zones(build_context(*objects, types=(large, OLD, HALF))) == [[1], [2]]


@pytest.mark.parametrize("method", [Method.CONSOLIDATION, Method.DRIFT])
@pytest.mark.parametrize(("price", "expected"), [(0.59, ["half", "half"]), (0.5, ["whole"])])
def test_two_replacements_keep_replicas_apart_unless_one_is_much_cheaper(method, price, expected):
    objects = (replica("a", 0, method=method), replica("b", 1, method=method))
    ctx = build_context(*objects, types=(OLD, HALF, offered("whole", 8, price)))
    # With a fixed order, consolidation does not consider replacing the nodes one by one.
    ctx.view.settings = replace(SETTINGS, consolidation_order="fewest-pods")

    command = record(ctx)

    assert [new.instance_types[0] for new in command.replacements] == expected
    assert len({new.requirements for new in command.replacements}) == len(expected)
    assert validate_command(ctx, command, [*ctx.candidate_cache.candidates.values()]) is None


def test_replicas_are_kept_apart_beside_a_drifted_node_with_a_soft_taint():
    """The drifted node has the most room for ``api-1``, but its taint keeps that pod away."""
    tiny = offered("tiny", 2, 0.9)
    held, claim, _ = replica("held", 2, tiny, Method.DRIFT, taints=(LESS_PREFERRED, SOFT_TAINT))
    waiting = {names.WAITING_SINCE: at(-60).isoformat()}
    held = with_meta(held, annotations=held.metadata.annotations | waiting)
    holding = replace_fields(pod("job-1", "held", "100m"), spec__scheduler_name="custom")
    objects = (replica("a", 0), replica("b", 1), pod("api-1", "a", "200m"), held, claim, holding)
    others = [
        (*replica(name, zone, **KEPT)[:2], pod(f"{name}-1", name, "2"))
        for zone, name in enumerate("cd")
    ]
    ctx = build_context(*objects, *others, types=(OLD, HALF, WHOLE, tiny))
    ctx.view.settings = replace(SETTINGS, consolidation_order="fewest-pods")

    command = registry.propose(ctx).command

    assert [new.instance_types[0] for new in command.replacements] == ["half", "half"]
    assert "held" not in command.plan.placements.values()


@pytest.mark.parametrize("method", [Method.CONSOLIDATION, Method.DRIFT])
@pytest.mark.parametrize(("cpu", "expected"), [("8", ["whole"]), ("100", ["wide", "wide"])])
def test_two_replacements_stay_within_the_limits_of_the_pool(method, cpu, expected):
    pool = replace(POOL, spec=replace(POOL.spec, limits={"cpu": cpu}))
    objects = (replica("a", 0, method=method), replica("b", 1, method=method))
    settings = replace(SETTINGS, consolidation_order="fewest-pods")
    types = (OLD, offered("wide", 5, 0.3), WHOLE)

    command = record(make_context(pool, *objects, types=types, settings=settings))

    assert [new.instance_types[0] for new in command.replacements] == expected


def test_a_pool_that_may_launch_only_one_node_gets_one_replacement():
    objects = (replica("a", 0, method=Method.DRIFT), replica("b", 1, method=Method.DRIFT))
    ctx = build_context(*objects, types=(OLD, HALF, WHOLE))
    held = Exclusions(holds={POOL.name: NodePoolHold("its launches failed", allows_probe=True)})

    command = record(DisruptionContext(ctx.view, ctx.moment, exclusions=held))

    assert [new.instance_types[0] for new in command.replacements] == ["whole"]


@pytest.mark.parametrize(("other", "removed"), [("web-b", []), ("api-b", ["a", "b"])])
def test_replicas_are_not_joined_for_a_tiny_saving(other, removed):
    objects = (replica("a", 0, HALF), replica("b", 0, HALF)[:2], pod(other, "b", "3"))

    ctx = build_context(*objects, types=(HALF, offered("whole", 8, 0.575)))

    assert sorted(disrupted_nodes(registry.propose(ctx))) == removed


@pytest.mark.parametrize("alone", "abc")
def test_of_equal_deletions_the_one_that_leaves_two_zones_runs(alone):
    nodes = [replica(name, int(name == alone), WHOLE) for name in "abc"]

    [removed] = disrupted_nodes(registry.propose(build_context(*nodes, types=(WHOLE,))))

    assert removed != alone
