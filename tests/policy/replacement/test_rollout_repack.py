"""A rollout launches on-demand nodes only for the pods that need them.

A core costs 0.1 USD/h on demand, and 0.03 on spot. The plain plan is one large on-demand node.
"""

import msgspec
import pytest
from msgspec.structs import replace

from tests.support.builders import at, disruption, replace_fields
from tests.support.engine.states import instance_type
from tests.support.lifecycle.pending_pods import node_pool, provisioner
from tests.support.policy.priced_cluster import make_context, node, pod
from tests.support.policy.rolling_replacement import EACH_METHOD, PROPOSE, due_node
from unmoor.lifecycle.disruption.record import build_create_effect
from unmoor.model import names
from unmoor.model.config.settings import Settings
from unmoor.model.core.meta import with_meta
from unmoor.model.disruption import (
    Disruption,
    DisruptionPhase,
    Health,
    HealthResult,
    ReplacementSpec,
)
from unmoor.model.karpenter.node_pool import Budget, with_disruption
from unmoor.model.names import ON_DEMAND, SPOT
from unmoor.policy.commands import added_replacements
from unmoor.policy.commands.validation import validate_command
from unmoor.policy.drift.rollout import Stage, get_revision
from unmoor.policy.methods import drift
from unmoor.policy.rescheduling.prediction import Drain, predict_drain
from unmoor.policy.selection.eligibility import scan_pass
from unmoor.steps.verdict import Method

SETTINGS = Settings(drift_enabled=True, drift_canary=False)
PLAIN = [("default", "large", [ON_DEMAND])]
REPACKED = [("default", "medium", [SPOT, ON_DEMAND]), ("default", "small", [ON_DEMAND])]
AHEAD = [("default", "large", [SPOT, ON_DEMAND]), REPACKED[1]]
"""The spot node also has room for the large pod of the next node."""


def build_type(name, cpu):
    kind = instance_type(name, cpu=cpu, memory_gib=4 * cpu, pods=100)
    prices = {ON_DEMAND: 0.1 * cpu, SPOT: 0.03 * cpu}
    offerings = (replace(o, price_usd_per_h=prices[o.capacity_type]) for o in kind.offerings)
    return replace(kind, offerings=tuple(offerings))


TYPES = (build_type("small", 2), build_type("medium", 8), build_type("large", 16))


def pool(name="default", kinds=(SPOT, ON_DEMAND), build=node_pool, **spec):
    allowed = {"key": names.CAPACITY_TYPE, "operator": "In", "values": [*kinds]}
    return build(name, requirements=[allowed], **spec)


def require(capacity_type):
    return {"nodeSelector": {names.CAPACITY_TYPE: capacity_type}}


def mixed(name="a", method=Method.DRIFT, **web):
    """Return a due node with a small pod that needs on-demand, and a large one that does not."""
    strict = pod(f"db{name}-1", name, "1500m", spec=require(ON_DEMAND), labels={"app": "db"})
    return *due_node(name, method, of=TYPES[2]), strict, pod(f"web{name}-1", name, "7", **web)


def build_context(*objects, types=TYPES, **settings):
    return make_context(*objects, types=types, settings=replace(SETTINGS, **settings))


def list_launches(ctx):
    """Return the pool, the expected type and the allowed capacity types of each replacement."""
    launches = []
    for claim in drift.propose(ctx).command.replacements:
        kinds = filter(claim.requirements.get(names.CAPACITY_TYPE).allows, (SPOT, ON_DEMAND))
        launches.append((claim.node_pool, claim.instance_types[0], [*kinds]))
    return sorted(launches)


def store_command(ctx):
    effect = build_create_effect(ctx.view, drift.propose(ctx).command, ctx.moment)
    return msgspec.convert(effect.body, Disruption)


@EACH_METHOD
def test_each_pod_gets_its_cheapest_capacity_with_a_choice_of_larger_types(method):
    ctx = build_context(pool(ttlSecondsUntilExpired=30), mixed("a", method), mixed("b", method))

    command = PROPOSE[method](ctx).command

    assert command.plan.price_usd_per_h == pytest.approx(0.68)
    assert {c.pods[0][1]: (c.requests["cpu"], c.instance_types) for c in command.replacements} == {
        "dba-1": (1500, ("small", "medium", "large")),
        "weba-1": (7000, ("large",)),
    }
    prediction = predict_drain(ctx, Drain(["a"], command.plan, is_repack=command.is_repack))
    assert [owner.name for owner in prediction.evict_first] == ["dba", "weba"]


def test_a_spot_replacement_may_launch_on_demand_unless_a_pod_needs_spot():
    objects = pool(), mixed(), mixed("b")
    batch = pod("batch-1", "a", "500m", spec=require(SPOT))

    assert list_launches(build_context(*objects)) == AHEAD
    assert list_launches(build_context(*objects, batch))[0] == ("default", "large", [SPOT])


@pytest.mark.parametrize(("node_cost", "expected"), [(0.03, REPACKED), (2.0, PLAIN)])
def test_a_further_replacement_must_save_more_than_a_node_costs(node_cost, expected):
    ctx = build_context(pool(), mixed(), node_cost_usd_per_h=node_cost)

    assert list_launches(ctx) == expected


def half_used(name, owner=""):
    """Return a due node with one pod, which fills a medium node. A large one holds two."""
    return *due_node(name, Method.DRIFT, of=TYPES[2]), pod(f"{owner or name}-{name}", name, "7")


def list_first_types(*objects, **settings):
    return [kind for _, kind, _ in list_launches(build_context(*objects, **settings))]


ON_DEMAND_POOL = with_disruption(pool(kinds=[ON_DEMAND]), budgets=(Budget(nodes="1"),))


def test_a_replacement_is_sized_for_the_pods_of_the_next_node():
    command = drift.propose(build_context(ON_DEMAND_POOL, *map(half_used, "ab"))).command

    assert [claim.instance_types for claim in command.replacements] == [("large",)]
    assert list(command.plan.placements) == [("shop", "a-a")]


def test_the_next_command_finds_its_room_ready():
    new = node("new", TYPES[2]), pod("a-a", "new", "7")

    command = drift.propose(build_context(ON_DEMAND_POOL, *new, half_used("b"))).command

    assert (command.replacements, command.plan.placements) == ((), {("shop", "b-b"): "new"})


def test_no_room_is_bought_before_the_canary_has_passed():
    objects = ON_DEMAND_POOL, *map(half_used, "ab")

    assert list_first_types(*objects, drift_canary=True) == ["medium"]


def test_no_room_is_bought_for_a_node_that_is_protected():
    kept = pod("b-b", "b", "7", annotations={names.DO_NOT_DISRUPT: "true"})
    protected = *due_node("b", Method.DRIFT, of=TYPES[1]), kept

    assert list_first_types(ON_DEMAND_POOL, half_used("a"), protected) == ["medium"]


def test_no_room_is_bought_under_a_pace():
    paced = with_meta(ON_DEMAND_POOL, annotations={names.PACE: "1h"})

    assert list_first_types(paced, *map(half_used, "ab")) == ["medium"]


def test_no_room_is_bought_that_would_put_all_replicas_on_one_node():
    replicas = (half_used(name, owner="web") for name in "ab")

    assert list_first_types(ON_DEMAND_POOL, *replicas) == ["medium"]


def test_a_wave_is_repacked_as_a_whole():
    owner = with_disruption(pool(), budgets=(Budget(nodes="2"),))

    command = drift.propose(build_context(owner, *map(mixed, "abc"))).command

    assert (len(command.nodes), command.plan.price_usd_per_h) == (2, pytest.approx(0.88))
    assert "c" not in command.plan.placements.values()


@pytest.mark.parametrize(
    ("build", "settings", "expected"),
    [
        (node_pool, {}, AHEAD),
        (node_pool, {"repack": False}, PLAIN),
        (node_pool, {"drift_canary": True}, PLAIN),
        (provisioner, {}, PLAIN),
        (provisioner, {"repack": True}, AHEAD),
    ],
)
def test_only_pools_with_repacks_are_repacked_and_no_canary(build, settings, expected):
    ctx = build_context(pool(build=build), mixed(), mixed("b"), **settings)

    assert list_launches(ctx) == expected


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ({"weight": 90}, ("cheap", "large", [SPOT])),
        ({"weight": 10}, AHEAD[0]),
        ({"weight": 90, "limits": {"resources": {"cpu": "1"}}}, AHEAD[0]),
    ],
)
def test_a_pod_gets_the_pool_with_the_highest_weight_that_has_room(spec, expected):
    pools = pool(weight=50), pool("cheap", [SPOT], **spec)

    assert list_launches(build_context(pools, mixed(), mixed("b"))) == [expected, REPACKED[1]]


def test_the_replacements_stay_within_the_limits_whatever_they_launch_as():
    ctx = build_context(pool(limits={"resources": {"cpu": "32"}}), mixed(), mixed("b"))

    claims = drift.propose(ctx).command.replacements

    assert sorted(claim.instance_types for claim in claims) == [("medium",), ("small",)]


def test_a_constraint_that_the_trials_do_not_know_keeps_the_plain_plan():
    term = {"topologyKey": names.HOSTNAME, "labelSelector": {"matchLabels": {"app": "db"}}}
    affinity = {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}

    assert list_launches(build_context(pool(), mixed(spec={"affinity": affinity}))) == PLAIN


def test_the_attempt_after_a_cancelled_repack_is_plain():
    objects = pool(), mixed(), mixed("b")
    first = store_command(build_context(*objects))
    cancelled = replace_fields(first, status__phase=DisruptionPhase.CANCELLED)

    assert list_launches(build_context(*objects, cancelled)) == PLAIN


@pytest.mark.parametrize(
    ("arrived", "types", "message"),
    [
        ((), TYPES, ""),
        (
            (pod("late-1", "a", "3", spec=require(ON_DEMAND)),),
            TYPES,
            "pod shop/late-1 would no longer fit",
        ),
        ((), TYPES[1:], 'can no longer use instance type "small"'),
    ],
)
def test_validation_checks_the_planned_replacements(arrived, types, message):
    command = store_command(build_context(pool(), mixed(), mixed("b")))
    ctx = build_context(pool(), mixed(), arrived, types=types)
    nodes = scan_pass(ctx, Method.DRIFT, drift.should_disrupt).candidates

    verdict = validate_command(ctx, command, nodes)

    assert command.is_repack
    assert message in verdict.message if message else verdict is None


@pytest.mark.parametrize(
    ("spec", "expected"),
    [({}, ("small", "medium", "large")), ({"limits": {"resources": {"cpu": "20"}}}, ("small",))],
)
def test_an_added_spot_replacement_gets_a_choice_of_types_within_the_limits(spec, expected):
    """The room on the command's replacements is gone, and another node is due after it."""
    first = store_command(build_context(pool(), mixed(), mixed("b")))
    command = replace_fields(first, status__phase=DisruptionPhase.LAUNCHING)
    left = *due_node("a", Method.DRIFT, of=TYPES[2]), pod("web-1", "a", "1")
    later = *due_node("b", Method.DRIFT, of=TYPES[2]), pod("full-1", "b", "16")
    ctx = build_context(pool(kinds=[SPOT], **spec), left, later)
    nodes = scan_pass(ctx, Method.DRIFT, drift.should_disrupt).candidates

    plan = added_replacements.plan(ctx, command, [c for c in nodes if c.node.name == "a"])

    assert [claim.instance_types for claim in plan.node_claims] == [expected]


@pytest.mark.parametrize(("stage", "expected"), [(Stage.WAITING, PLAIN), (Stage.WAVE, AHEAD)])
def test_a_bad_node_is_repacked_only_once_the_canary_has_passed(stage, expected):
    failed = replace_fields(
        disruption("failed", nodes=(), phase=DisruptionPhase.SUCCEEDED, created_at=at(-9000)),
        spec__revisions={"default": "earlier"},
        spec__replacements=(ReplacementSpec("m-a", "default"),),
        status__health={"default": Health(HealthResult.POD_NOT_READY, "")},
    )
    canary = replace_fields(
        disruption("canary", nodes=(), phase=DisruptionPhase.WORKLOAD_RECOVERY),
        spec__revisions={"default": get_revision(build_context(pool()).view, pool())},
        status__health={"default": Health(HealthResult.HEALTHY, "")} if stage is Stage.WAVE else {},
    )
    ctx = build_context(pool(), mixed(), mixed("b"), failed, canary, drift_canary=True)

    assert ctx.rollouts["default"].stage is stage
    assert list_launches(ctx) == expected


@pytest.mark.parametrize("has_canary", [False, True])
def test_no_repack_launches_into_another_pool_whose_template_is_unproven(has_canary):
    pools = pool(ttlSecondsUntilExpired=30), pool("other", weight=90)
    drifted = due_node("c", Method.DRIFT, of=TYPES[0], node_pool="other"), pod("full-1", "c", "2")
    expired = (mixed(name, Method.EXPIRATION) for name in "ab")
    ctx = build_context(pools, *drifted, *expired, drift_canary=has_canary)

    assert PROPOSE[Method.EXPIRATION](ctx).command.is_repack is not has_canary
