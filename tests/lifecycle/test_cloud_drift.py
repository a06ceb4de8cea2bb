"""Drift by image, subnet and security group, with a cloud whose lists are not always complete."""

import msgspec
import pytest
from msgspec.structs import replace

from tests.builders import NOW, condition
from tests.lifecycle.pending import provisioner
from tests.lifecycle.rows import CONDITIONS, NODE_TEMPLATE
from tests.lifecycle.test_drifted import (
    AS_LAUNCHED,
    LABELS,
    UP,
    drift,
    image,
    owner,
    said,
    world_of,
)
from tests.lifecycle.test_node_template import FOUND, there
from tests.lifecycle.worlds import the_machine
from unmoor.model import names
from unmoor.model.machine import MACHINE_LAUNCHED
from unmoor.model.moment import later
from unmoor.model.node_template import AMI, BlockDeviceMapping, SecurityGroup, Subnet
from unmoor.model.node_template import MetadataOptions as Metadata

GPU_COUNT = f"{names.INSTANCE_LABEL_PREFIX}gpu-count"
TWO_GROUPS = (SecurityGroup(id="sg-1"), SecurityGroup(id="sg-2"))
CHANGES = {
    # T398
    "AMIDrift": replace(FOUND, images=FOUND.images[1:]),
    # T399
    "SubnetDrift": replace(FOUND, subnets=(Subnet(id="subnet-b", zone="z1"),)),
    # T403
    "SecurityGroupDrift": replace(FOUND, security_groups=TWO_GROUPS[1:]),
}
NO_DRIFT = ("", "")


def ami(image_id, *requirements):
    terms = [{"key": key, "operator": op, "values": values} for key, op, *values in requirements]
    return msgspec.convert({"id": image_id, "requirements": terms}, AMI)


def refresh(world, selection):
    world.selection = selection
    world.wait(60)
    return said(world)[0]


def edit_template(world, **fields):
    world.change(there(world), spec=replace(there(world).spec, **fields))


@pytest.mark.parametrize("reason", CHANGES)
def test_a_change_counts_when_two_results_in_a_row_show_it(reason):
    world = world_of()
    drift(world)

    assert refresh(world, CHANGES[reason]) == ""
    assert refresh(world, CHANGES[reason]) == reason
    assert refresh(world, FOUND) == ""


@pytest.mark.parametrize("reason", CHANGES)
def test_a_list_that_flaps_or_fails_in_between_is_no_drift(reason):
    world = world_of()
    drift(world)

    for selection in [CHANGES[reason], FOUND, None, CHANGES[reason], None, FOUND] * 2:
        assert refresh(world, selection) == ""
    assert world.counted("machines_drifted") == 0


@pytest.mark.parametrize("reason", CHANGES)
def test_the_first_result_after_a_restart_needs_confirmation_too(reason):
    before = world_of()
    drift(before)
    world = world_of(selection=CHANGES[reason])
    world.change(there(world), status=there(before).status)

    assert said(world) == NO_DRIFT
    assert there(world).status == there(before).status
    assert refresh(world, CHANGES[reason]) == reason


def test_an_edited_selector_is_drift_at_once():
    world = world_of()
    drift(world)
    world.selection = image("ami-3")
    edit_template(world, ami_selector={"aws-ids": "ami-3"})

    assert said(world) == ("AMIDrift", "image ami-2 -> ami-3")


def test_a_machine_launched_after_the_last_result_is_not_compared_with_it():
    launched = replace(condition(MACHINE_LAUNCHED), last_transition_time=later(NOW, 30))
    world = world_of(cloud=replace(AS_LAUNCHED, image="ami-3"), conditions=(launched, UP[1]))
    world.settle(NODE_TEMPLATE)
    world.wait(30)

    assert world.settle(CONDITIONS) == world.moment.mono + 10
    assert said(world) == NO_DRIFT
    assert refresh(world, image("ami-3")) == ""


STANDARD = ami("ami-standard", (GPU_COUNT, "DoesNotExist"))
NVIDIA = ami("ami-2", (GPU_COUNT, "Exists"))
GENERIC = ami("ami-2", (names.ARCH, "In", "amd64"))


@pytest.mark.parametrize(
    ("images", "labels", "expected"),
    [
        ((STANDARD, NVIDIA), {GPU_COUNT: "1"}, ""),
        ((STANDARD,), {GPU_COUNT: "1"}, ""),
        ((STANDARD, NVIDIA), {}, ""),
        ((STANDARD, replace(NVIDIA, id="ami-3")), {GPU_COUNT: "1"}, "image ami-2 -> ami-3"),
        ((ami("ami-3", (names.CAPACITY_TYPE, "In", "on-demand")), GENERIC), {}, ""),
        ((ami("ami-3", (names.INSTANCE_TYPE, "In", "5")), GENERIC), {}, "image ami-2 -> ami-3"),
        (
            (ami("ami-2", (names.INSTANCE_TYPE, "In", "6")), ami("ami-1")),
            {},
            "image ami-2 -> ami-1",
        ),
    ],
    ids=[
        "own variant",
        "own variant is missing",
        "machine lacks the label of its variant",
        "own variant is updated",
        "newer image requires a label that no instance type has",
        "newer image is for this instance type",
        "own image is retagged for another type",
    ],
)
def test_the_image_is_compared_with_the_one_a_launch_would_use(images, labels, expected):
    world = world_of(selection=replace(FOUND, images=images), labels=LABELS | labels)

    assert said(world)[1] == expected


@pytest.mark.parametrize(
    ("attached", "selected", "expected"),
    [
        # T401
        (("sg-1",), TWO_GROUPS[:1], ""),
        # T404
        (("sg-1", "sg-2"), TWO_GROUPS[:1], "SecurityGroupDrift"),
        # T405
        (("sg-1",), TWO_GROUPS, "SecurityGroupDrift"),
        # T407
        (("sg-2", "sg-1"), TWO_GROUPS, ""),
    ],
)
def test_security_groups_are_compared_as_sets(attached, selected, expected):
    world = world_of(
        cloud=replace(AS_LAUNCHED, security_groups=attached),
        selection=replace(FOUND, security_groups=selected),
    )

    assert said(world)[0] == expected


MISSING = {
    # T395
    "node template": lambda world: world.drop(there(world)),
    # T397
    "provisioner": lambda world: world.drop(owner()),
    # T409
    "provider id": lambda world: world.change(the_machine(world), status__provider_id=""),
    # T410
    "instance": lambda world: world.cloud.clear(),
}


@pytest.mark.parametrize("what", MISSING)
def test_nothing_drifts_when_one_side_of_the_comparison_is_missing(what):
    world = world_of(selection=image("ami-3"))
    MISSING[what](world)

    assert said(world) == NO_DRIFT


# T400
# T402
@pytest.mark.parametrize("field", ["subnets", "security_groups"])
def test_an_empty_list_is_no_drift_however_long_it_lasts(field):
    world = world_of()
    drift(world)

    assert [refresh(world, replace(FOUND, **{field: ()})) for _ in range(3)] == [""] * 3
    assert world.events("NothingSelected")


def test_t396_a_provisioner_without_a_node_template_does_not_drift_by_the_cloud():
    bare = provisioner("default")

    assert said(world_of(before=bare, now=bare, selection=image("ami-3"))) == NO_DRIFT


def test_t406_a_launch_template_leaves_only_the_subnet_to_compare():
    world = world_of(selection=image("ami-3", security_groups=TWO_GROUPS))
    spec = type(there(world).spec)(subnet_selector={"a": "b"}, launch_template="mine")
    world.change(there(world), spec=spec)
    stamps = {names.MANAGED_BY, names.LAUNCH_ATTEMPT}
    kept = {k: v for k, v in the_machine(world).metadata.annotations.items() if k in stamps}
    world.change(the_machine(world), metadata__annotations=kept)

    assert said(world) == NO_DRIFT
    assert [refresh(world, CHANGES["SubnetDrift"]) for _ in range(2)] == ["", "SubnetDrift"]


def test_t408_a_machine_without_an_instance_type_label_keeps_an_image_that_needs_one():
    images = (ami("ami-2", (names.INSTANCE_TYPE, "In", "5")), ami("ami-1"))
    world = world_of(selection=replace(FOUND, images=images))
    labels = dict(the_machine(world).metadata.labels)
    del labels[names.INSTANCE_TYPE]
    world.change(the_machine(world), metadata__labels=labels)

    assert said(world) == NO_DRIFT


MAPPING = msgspec.convert(
    {"deviceName": "/dev/z", "ebs": {"volumeSize": "9Gi"}}, BlockDeviceMapping
)
STATIC_EDITS = {
    "instance_profile": "other",
    "user_data": "other",
    "tags": {"other": "tag"},
    "metadata_options": Metadata(http_put_response_hop_limit=7),
    "block_device_mappings": (MAPPING,),
    "context": "other",
    "detailed_monitoring": None,
    "ami_family": "Windows2022",
}


def template_hash(world):
    return there(world).metadata.annotations[names.NODE_TEMPLATE_HASH]


# T424
@pytest.mark.parametrize("field", STATIC_EDITS)
def test_t411_a_static_field_changes_the_hash_annotation_and_is_drift(field):
    world = world_of()
    drift(world)
    before = template_hash(world)
    is_monitored = there(world).spec.detailed_monitoring
    edit_template(world, **{field: STATIC_EDITS[field] or not is_monitored})

    assert said(world)[0] == "NodeTemplateDrift"
    assert template_hash(world) != before


@pytest.mark.parametrize("field", ["ami_selector", "subnet_selector", "security_group_selector"])
def test_t412_another_selector_that_matches_the_same_is_no_drift(field):
    world = world_of()
    drift(world)
    before = template_hash(world)
    edit_template(world, **{field: {"other": "tag"}})

    assert said(world) == NO_DRIFT
    assert template_hash(world) == before


def test_t413_a_machine_without_the_template_hash_has_not_drifted():
    world = world_of()
    annotations = dict(the_machine(world).metadata.annotations)
    del annotations[names.NODE_TEMPLATE_HASH]
    world.change(the_machine(world), metadata__annotations=annotations)
    edit_template(world, context="other")

    assert said(world) == NO_DRIFT
