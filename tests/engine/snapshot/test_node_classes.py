"""Volume limits and zone ids of new nodes. ``solve`` checks that both engines agree."""

from random import Random

import pytest
from msgspec.structs import replace

from tests.support.builders import machine, node, provisioner
from tests.support.engine.objects import csi_node, in_flight
from tests.support.engine.random_states import ByteChooser, random_pods, random_state
from tests.support.engine.states import (
    WEB,
    ZONES,
    instance_type,
    make_pods,
    make_state,
    pod,
    solve,
    spread,
    template,
)
from tests.support.engine.storage_objects import DRIVER, OBJECTS
from unmoor.engine.node_classes import VolumeLimits, reported_volume_limits
from unmoor.engine.reasons import Constraint
from unmoor.engine.snapshot.builder import ClusterStateBuilder
from unmoor.model import names
from unmoor.model.cloudprovider.ec2_capacity import DataSheet, NetworkLimits
from unmoor.model.state.snapshot import View

SMALL, LARGE = instance_type("small", cpu=2), instance_type("large", cpu=8)


def mounting(name, *claims):
    volumes = [{"name": claim, "persistentVolumeClaim": {"claimName": claim}} for claim in claims]
    return pod(name, volumes=volumes)


def limited(small, large):
    limits = VolumeLimits(reported={"small": {DRIVER: small}, "large": {DRIVER: large}})
    return make_state(template(types=(SMALL, LARGE), volume_limits=limits), objects=OBJECTS)


def with_zone_ids(kind):
    offerings = (replace(offering, zone_id=f"az{offering.zone[-1]}") for offering in kind.offerings)
    return replace(kind, offerings=tuple(offerings))


@pytest.mark.parametrize(
    ("small", "large", "second", "types"),
    [
        (2, 2, "second", [("small", "large")]),
        (1, 2, "second", [("large",)]),
        (1, 1, "second", [("small", "large")] * 2),
        (1, 1, "waiting", [("small", "large")]),
    ],
)
def test_a_new_node_claim_gets_only_the_volumes_that_it_can_attach(small, large, second, types):
    plan = solve(limited(small, large), [mounting("a", "waiting"), mounting("b", second)])
    assert [new.instance_types for new in plan.node_claims] == types


def test_pod_exceeding_every_attach_limit_is_unschedulable():
    plan = solve(limited(0, 1), [mounting("a", "waiting", "second")])
    [failure] = plan.unschedulable["default", "a"]
    assert (failure.constraint, failure.subject) == (Constraint.VOLUME_LIMIT, DRIVER)
    assert "limit of 1 volume is exceeded by 1" in str(failure)


def test_limits_come_from_the_data_sheet_and_the_pools_nodes():
    sheet = DataSheet(
        arch="amd64", vcpus=2, memory_mib=1, network=NetworkLimits(1, 1), max_volumes=26
    )
    kind = replace(SMALL, data_sheet=sheet)
    assert VolumeLimits(extra_volumes=1).for_type(kind) == {names.EBS_DRIVER: 25}
    for reporter, limit, expected in (("large", 3, 3), ("large", 39, 26), ("small", 39, 39)):
        limits = VolumeLimits(reported={reporter: {names.EBS_DRIVER: limit}})
        assert limits.for_type(kind) == {names.EBS_DRIVER: expected}


@pytest.mark.parametrize("small", [{}, {"ebs": 3}, {"ebs": 39}, {"ebs": 26, "nfs": 1}])
@pytest.mark.parametrize("large", [{}, {"ebs": 3}, {"ebs": 39}, {"nfs": 2}])
def test_simplified_volume_limits_are_the_same_for_every_type(small, large):
    sheet = DataSheet(
        arch="amd64", vcpus=2, memory_mib=1, network=NetworkLimits(1, 1), max_volumes=26
    )
    types = (replace(SMALL, data_sheet=sheet), LARGE, instance_type("unused"))
    limits = VolumeLimits("ebs", reported={"small": small, "large": large})

    simplified = limits.simplify({it.name: it for it in types})

    assert [*map(simplified.for_type, types)] == [*map(limits.for_type, types)]


def test_a_further_type_with_the_usual_volume_limit_leaves_the_templates_equal():
    def build_templates(*type_names):
        objects = [provisioner()]
        for name in type_names:
            labels = {names.INSTANCE_TYPE: name, names.PROVISIONER_NAME: "default"}
            objects += [node(name, labels=labels), csi_node(name, ebs=3)]
        return ClusterStateBuilder().build(View.from_objects(*objects), (SMALL, LARGE)).templates

    assert build_templates("small") == build_templates("small", "large") != build_templates()


def test_csi_node_limits_apply_to_their_own_pool_and_its_starting_nodes():
    starting = in_flight("m-new")
    labels = {**starting.metadata.labels, names.INSTANCE_TYPE: "small"}
    starting = replace(starting, metadata=replace(starting.metadata, labels=labels))
    pools = (provisioner(), provisioner("other"))
    view = View.from_objects(*pools, node("a"), machine("m-a"), csi_node("a", ebs=3), starting)
    built = ClusterStateBuilder().build(view, (SMALL,))

    limits = {pool.node_pool: pool.volume_limits.for_type(SMALL) for pool in built.templates}
    assert limits == {"default": {"ebs": 3}, "other": {}}
    assert {state_node.name: state_node.volume_limits for state_node in built.nodes}["m-new"] == {
        "ebs": 3
    }


def test_a_node_stops_defining_the_volume_limit_of_its_type_when_it_breaks():
    builder, others = ClusterStateBuilder(), (provisioner(), machine("m-a"), csi_node("a", ebs=0))
    broken = node("a", annotations={names.REPLACE: "true"})

    for own, limits in ((node("a"), {"ebs": 0}), (broken, {})):
        view = View.from_objects(*others, own)
        [pool] = builder.build(view, (SMALL,)).templates
        assert pool.volume_limits.for_type(SMALL) == limits
        assert bool(reported_volume_limits(view, [own])) == bool(limits)


def test_a_pod_that_selects_a_zone_id_gets_that_zone():
    state = make_state(template(types=(with_zone_ids(SMALL),)))
    inside = pod("a", nodeSelector={names.ZONE_ID: "az2"})
    outside = pod("b", nodeSelector={names.ZONE: ZONES[0]})
    unknown = pod("c", nodeSelector={names.ZONE_ID: "az9"})
    plan = solve(state, [inside, outside, unknown])
    assert len(plan.node_claims) == 2
    assert list(plan.unschedulable) == [unknown.key]


def test_pods_spread_over_zone_ids():
    pods = make_pods(3, labels=WEB, topologySpreadConstraints=[spread(names.ZONE_ID)])
    plan = solve(make_state(template(types=(with_zone_ids(SMALL),))), pods)
    chosen = {new.requirements.get(names.ZONE_ID).only_value for new in plan.node_claims}
    assert chosen == {"az1", "az2", "az3"}


def test_engines_agree_on_random_states_with_limits_and_zone_ids():
    changed = 0
    for seed in range(40):
        rng = Random(seed)
        chooser = ByteChooser(rng.randbytes(400))
        drawn, pods = random_state(chooser), random_pods(chooser)
        pods += [mounting("v", "waiting"), mounting("w", "second")]
        pods.append(pod("z", nodeSelector={names.ZONE_ID: "az1"}))
        drawn = replace(drawn, nodes=drawn.nodes[: seed % 2])
        identified = tuple(
            replace(pool, types=tuple(map(with_zone_ids, pool.types))) for pool in drawn.templates
        )
        templates = []
        for pool in identified:
            reported = {kind.name: {DRIVER: rng.randrange(3)} for kind in pool.types}
            templates.append(replace(pool, volume_limits=VolumeLimits(reported=reported)))
        plan = solve(replace(drawn, templates=tuple(templates)), pods)
        changed += plan.node_claims != solve(replace(drawn, templates=identified), pods).node_claims
    assert changed >= 5
