"""Plans model a new node according to its pool's node class."""

import pytest
from click.testing import CliRunner

from tests.support.analysis.random_dumps import run_plan
from tests.support.app import kubectl_dumps
from tests.support.app.kubectl_dumps import (
    NODE_LABELS,
    encode_list,
    load_snapshot,
    node,
    obj,
    pod,
    propose,
)
from tests.support.reports.dump import run_dump
from unmoor.app.cli import main
from unmoor.engine.node_classes import for_node_pool, resolve_for_pool
from unmoor.model import kinds, names
from unmoor.model.cloudprovider.ec2_capacity import GIB
from unmoor.model.cloudprovider.types import LaunchRequest, price_for_labels
from unmoor.model.config.settings import NAMESPACE
from unmoor.policy.context.context import DisruptionContext
from unmoor.sim import virtual_time
from unmoor.sim.replay.world import Restored
from unmoor.snapshot.instance_types import PriceSource
from unmoor.snapshot.loader import assemble

VIRTUAL_S = 300
AUTO = "eks.amazonaws.com/instance-"
BIG_DISK = [{"deviceName": "/dev/xvda", "ebs": {"volumeSize": "200Gi"}}]
TAGS = [{"tags": {"net": "a"}}]
SUBNETS = [
    {"id": "subnet-b", "zone": "eu-west-1b", "zoneID": "euw1-az2"},
    {"id": "subnet-c", "zone": "eu-west-1c", "zoneID": "euw1-az3"},
]


def node_class(name="class", alias="al2023@latest", status=None, **spec):
    terms = {"subnetSelectorTerms": TAGS, "securityGroupSelectorTerms": TAGS}
    spec = {"amiSelectorTerms": [{"alias": alias}], **terms, **spec}
    return obj("EC2NodeClass", name, spec=spec, status=status or {})


def pool(*requirements, name="main", kind="EC2NodeClass", ref="class"):
    terms = [(names.CAPACITY_TYPE, "In", "on-demand"), *requirements]
    claim = {
        "nodeClassRef": {"kind": kind, "name": ref},
        "requirements": [{"key": k, "operator": op, "values": values} for k, op, *values in terms],
    }
    disruption = {"budgets": [{"nodes": "100%"}]}
    return obj("NodePool", name, spec={"template": {"spec": claim}, "disruption": disruption})


def node_with_claim(name, *conditions, labels=None, capacity=None):
    pool_node, claim = kubectl_dumps.node_with_claim(name, *conditions)
    labels = {names.INSTANCE_FAMILY: "m5"} | (labels or {})
    for item in (pool_node, claim):
        item["metadata"]["labels"] = item["metadata"]["labels"] | labels
    capacity = kubectl_dumps.CAPACITY | (capacity or {})
    pool_node["status"] |= {"capacity": capacity, "allocatable": capacity}
    return [pool_node, claim]


def pod_requesting(name, node_name, requests, **spec):
    item = pod(name, node_name, **spec)
    item["spec"]["containers"][0]["resources"]["requests"] |= requests
    return item


def with_volume(name, node_name):
    source = {"csi": {"driver": names.EBS_DRIVER, "volumeHandle": name}}
    bound = {"annotations": {names.BIND_COMPLETED: "yes"}}
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]
    return [
        obj("PersistentVolume", name, spec=source),
        obj("PersistentVolumeClaim", name, bound, spec={"volumeName": name}),
        pod(name, node_name, cpu="100m", volumes=volumes),
    ]


def csi_node(name, count):
    driver = {"name": names.EBS_DRIVER, "nodeID": name, "allocatable": {"count": count}}
    return obj("CSINode", name, spec={"drivers": [driver]})


def pool_types(*items, pool_name="main"):
    return resolve_for_pool(load_snapshot(*items).store, pool_name)


def main_template(snapshot):
    return DisruptionContext(snapshot.store.freeze(), snapshot.moment).simulation.get_template(
        "main"
    )


@pytest.fixture
def plan(tmp_path):
    def run(*items, options=("--steps=1",)):
        (path := tmp_path / "dump.json").write_bytes(encode_list(*items))
        return run_plan(path, *options)

    return run


def replacements(document):
    return [new for command in document["commands"] for new in command["replacements"]]


TWO_FAMILIES = (names.INSTANCE_FAMILY, "In", "m5", "c6a")
ONE_NODE_ONE_POD = (*node_with_claim("a"), pod("p", "a"))


@pytest.mark.parametrize(
    ("edits", "code", "expected"),
    [
        ("amiSelector.aws-ids=ami-1", 0, "1. consolidation: "),
        ('subnetSelector={"net":"b"}', 0, "1. consolidation: "),
        ("securityGroupSelector.team=x", 0, "1. consolidation: "),
        ("amiFamily=AL2023", 0, "1. consolidation: "),
        ("amiFamily=Bottlerocket", 0, "1. drift"),
        ("amiFamily=Ubuntu", 0, "1. drift"),
        ("launchTemplate=own amiFamily=null securityGroupSelector=null", 0, "1. drift"),
        ("instanceProfile=own", 0, "1. drift"),
        ("tags.team=x", 0, "1. drift"),
        ("amiSelectorTerms[0].alias=al2023@v20260101", 0, "1. consolidation: "),
        ("amiFamily=AL7", 2, "spec.amiFamily"),
        ("subnetSelector=null", 2, "spec.subnetSelectorTerms"),
    ],
)
def test_ec2_node_class_is_edited_by_the_fields_of_either_version(edits, code, expected):
    flags = [f"--set=ec2nodeclass/class.spec.{edit}" for edit in edits.split()]
    dump = encode_list(pool(TWO_FAMILIES), node_class(), *ONE_NODE_ONE_POD)

    result = CliRunner().invoke(main, ["plan", "--from", "-", "--steps=1", "-v", *flags], dump)

    assert result.exit_code == code, result.output
    assert expected in result.output


def test_no_replacement_gets_more_pods_than_max_pods():
    pods = [
        pod(f"{node_name}{number}", node_name, cpu="10m")
        for node_name in "ab"
        for number in range(3)
    ]
    nodes = [
        item for node_name in "ab" for item in node_with_claim(node_name, capacity={"pods": "4"})
    ]
    command = propose(
        load_snapshot(pool(TWO_FAMILIES), node_class(kubelet={"maxPods": 4}), *nodes, *pods)
    )
    assert [len(new.pods) for new in command.command.replacements] == [3, 3]  # not one with 6


def test_max_pods_above_the_eni_limit_allows_a_small_type(plan):
    pods = [pod_requesting(f"p{number}", "a", {"cpu": "10m"}) for number in range(45)]
    [new] = replacements(
        plan(pool(TWO_FAMILIES), node_class(kubelet={"maxPods": 110}), *node_with_claim("a"), *pods)
    )
    assert new["instanceTypes"][0] == "c6a.large"


def test_node_pool_kubelet_configuration_and_inline_provider_apply():
    provider = {"subnetSelector": {"a": "b"}, "securityGroupSelector": {"a": "b"}}
    spec = {
        "provider": provider | {"blockDeviceMappings": BIG_DISK},
        "kubeletConfiguration": {"maxPods": 12},
    }
    instance_type = pool_types(obj("Provisioner", "main", spec=spec), node("a"))["c6a.large"]
    assert (instance_type.capacity["pods"], instance_type.capacity["ephemeral-storage"]) == (
        12,
        200 * GIB,
    )


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ({}, []),
        ({"blockDeviceMappings": BIG_DISK}, ["c6a.large"]),
        ({"blockDeviceMappings": [BIG_DISK[0] | {"deviceName": "/dev/z"}]}, []),
        (
            {"blockDeviceMappings": [BIG_DISK[0] | {"deviceName": "/dev/z", "rootVolume": True}]},
            ["c6a.large"],
        ),
        ({"instanceStorePolicy": "RAID0"}, ["m5d.large"]),
    ],
)
def test_a_pod_that_needs_disk_moves_to_a_node_that_has_it(plan, spec, expected):
    families = (names.INSTANCE_FAMILY, "In", "m5", "m5d", "c6a")
    old = node_with_claim("a", capacity={"ephemeral-storage": "179Gi"})
    disk_pod = pod_requesting("p", "a", {"ephemeral-storage": "50Gi"})
    document = plan(pool(families), node_class(**spec), *old, disk_pod)
    assert [new["instanceTypes"][0] for new in replacements(document)] == expected


def test_pool_without_node_class_uses_disk_size_of_its_nodes():
    snapshot = load_snapshot(pool(), *node_with_claim("a", capacity={"ephemeral-storage": "99Gi"}))
    assert (
        resolve_for_pool(snapshot.store, "main")["c6a.large"].capacity["ephemeral-storage"]
        == 99 * GIB
    )
    assert "EC2NodeClass" in {gap.kind for gap in snapshot.unread}


def test_a_drifted_node_does_not_hide_an_enlarged_disk():
    old = node_with_claim("a", "Drifted", capacity={"ephemeral-storage": "17Gi"})
    instance_type = pool_types(pool(), node_class(blockDeviceMappings=BIG_DISK), *old)["m5.2xlarge"]
    assert instance_type.allocatable["ephemeral-storage"] == 179 * GIB


def test_raising_max_pods_in_a_what_if_is_not_capped_by_the_old_nodes(plan):
    pods = [
        pod(f"{node_name}{number}", node_name, cpu="10m")
        for node_name in "ab"
        for number in range(3)
    ]
    nodes = [
        item for node_name in "ab" for item in node_with_claim(node_name, capacity={"pods": "3"})
    ]
    only = pool((names.INSTANCE_TYPE, "In", "m5.2xlarge"))
    edit = "--set=provisioner/main.spec.kubeletConfiguration.maxPods=9"
    items = (only, node_class(kubelet={"maxPods": 3}), *nodes, *pods)
    assert len(replacements(plan(*items, options=(edit,)))) == 1


@pytest.mark.parametrize(
    ("requirements", "zone"),
    [
        ((), "eu-west-1b"),
        (((names.ZONE_ID, "In", "euw1-az3"),), "eu-west-1c"),
        (((names.ZONE_ID, "NotIn", "euw1-az2"),), "eu-west-1c"),
    ],
)
def test_a_replacement_is_in_a_zone_with_a_subnet(plan, requirements, zone):
    items = (
        pool(TWO_FAMILIES, *requirements),
        node_class(status={"subnets": SUBNETS}),
        *ONE_NODE_ONE_POD,
    )
    assert [new["zone"] for new in replacements(plan(*items))] == [zone]


def test_a_pod_tied_to_a_zone_without_a_subnet_blocks_drift():
    tied = pod("p", "a", nodeSelector={names.ZONE: "eu-west-1a"})
    items = (pool(TWO_FAMILIES), *node_with_claim("a", "Drifted"), tied)
    assert propose(load_snapshot(*items, node_class())).command is not None
    assert propose(load_snapshot(*items, node_class(status={"subnets": SUBNETS}))).command is None


def test_a_class_without_status_does_not_get_the_zones_of_another():
    other = node_class("other", status={"subnets": SUBNETS})
    instance_type = pool_types(pool(), node_class(), other, *ONE_NODE_ONE_POD)["c6a.large"]
    assert {offering.zone for offering in instance_type.offerings} == {"eu-west-1a"}


@pytest.mark.parametrize(
    ("broken", "expected"),
    [
        (node_class("another"), "ec2nodeclass/class does not exist"),
        (node_class(status={"subnets": []}), "status.subnets is empty"),
        (node_class(status={"amis": []}), "status.amis is empty"),
        (
            node_class(
                status={"conditions": [{"type": "Ready", "status": "False", "reason": "X"}]}
            ),
            "not ready (X)",
        ),
        (node_class(blockDeviceMappings=[{"ebs": {"volumeSize": "lots"}}]), "'lots'"),
    ],
)
def test_invalid_node_class_launches_nothing_and_check_reports_it(broken, expected):
    items = (pool(TWO_FAMILIES), broken, *ONE_NODE_ONE_POD)
    snapshot = load_snapshot(*items)
    assert propose(snapshot).command is None
    assert any(expected in note for note in snapshot.warnings())
    result = CliRunner().invoke(
        main, ["check", "--from=-", "-o", "json"], input=encode_list(*items)
    )
    assert result.exit_code == 1
    assert expected in result.stdout


def test_an_unknown_zone_id_is_reported():
    snapshot = load_snapshot(
        pool((names.ZONE_ID, "In", "euw1-az2")), node_class(), *ONE_NODE_ONE_POD
    )
    assert "cannot be evaluated" in main_template(snapshot).problem


@pytest.mark.parametrize(
    "key",
    ["karpenter.k8s.aws/placement-group-id", f"{AUTO}shine", "karpenter.azure.com/sku-x"],
)
def test_an_unknown_provider_label_allows_only_types_seen_with_it(key):
    snapshot = load_snapshot(
        pool((key, "In", "x")), node_class(), *node_with_claim("a", labels={key: "x"})
    )
    assert [kind.name for kind in main_template(snapshot).types] == ["m5.2xlarge"]
    assert [key in entry.problem for entry in snapshot.left_out] == [True]


def test_a_requirement_that_a_missing_label_satisfies_restricts_nothing():
    key = "karpenter.k8s.aws/capacity-reservation-id"
    plain, required = (
        main_template(load_snapshot(pool(*terms), node_class(), *ONE_NODE_ONE_POD))
        for terms in ((), [(key, "DoesNotExist")])
    )
    assert (required.problem, required.types) == ("", plain.types)


def auto_mode(*requirements, conditions=()):
    labels = {names.COMPUTE_TYPE: "auto", f"{AUTO}category": "m", f"{AUTO}family": "m5"}
    return (
        pool(*requirements, kind="NodeClass"),
        obj("NodeClass", "class", spec={"ephemeralStorage": {"size": "120Gi"}}),
        *node_with_claim("a", *conditions, labels=labels),
    )


def test_auto_mode_requirements_select_instance_types():
    template = main_template(load_snapshot(*auto_mode((f"{AUTO}family", "In", "m5"))))
    assert {kind.name.partition(".")[0] for kind in template.types} == {"m5"}
    assert {kind.capacity["ephemeral-storage"] for kind in template.types} == {120 * GIB}


def test_a_pod_that_selects_auto_mode_labels_gets_a_replacement():
    selective_pod = pod("p", "a", nodeSelector={names.COMPUTE_TYPE: "auto", f"{AUTO}category": "m"})
    [new] = propose(
        load_snapshot(*auto_mode(conditions=["Drifted"]), selective_pod)
    ).command.replacements
    assert {name[0] for name in new.instance_types} == {"m"}


@pytest.mark.parametrize("kind", ["g6e.xlarge", "uncatalogued.xlarge"])
def test_node_reported_resources_apply_only_to_own_pool(kind):
    labels = {names.NODE_POOL: "sliced", names.INSTANCE_TYPE: kind}
    sliced = node_with_claim("s", labels=labels, capacity={names.GPU: "4"})
    items = (pool(), pool(name="sliced"), node_class(), *sliced)
    assert pool_types(*items, pool_name="sliced")[kind].allocatable[names.GPU] == 4
    assert pool_types(*items)[kind].allocatable.get(names.GPU, 0) <= 1


def test_small_disk_in_another_pool_has_no_effect():
    small = node_with_claim(
        "s", labels={names.NODE_POOL: "small"}, capacity={"ephemeral-storage": "17Gi"}
    )
    classes = (node_class(blockDeviceMappings=BIG_DISK), node_class("small"))
    instance_type = pool_types(pool(), pool(name="small", ref="small"), *classes, *small)[
        "m5.2xlarge"
    ]
    assert instance_type.allocatable["ephemeral-storage"] == 179 * GIB


def test_no_node_of_a_long_plan_exceeds_the_pools_attach_limit(plan):
    items = [pool(TWO_FAMILIES), node_class()]
    for node_name in "ab":
        items += [
            *node_with_claim(node_name),
            csi_node(node_name, 3),
            *with_volume(f"{node_name}0", node_name),
        ]
        items += with_volume(f"{node_name}1", node_name)
    document = plan(*items, options=("--wait=6h",))
    destinations = {
        move["pod"]: move["to"] for step in document["commands"] for move in step["moves"]
    }
    assert len(destinations) == 4
    assert len(set(destinations.values())) == 2


@pytest.mark.parametrize("classes", [[node_class(alias="windows2022@latest")], []])
def test_a_windows_pool_replaces_its_nodes_and_notes_the_price(classes):
    labels = {names.OS: "windows", names.WINDOWS_BUILD: "10.0.20348"}
    old = node_with_claim("a", "Drifted", labels=labels)
    windows = pool(TWO_FAMILIES, (names.OS, "In", "windows"))
    snapshot = load_snapshot(windows, *classes, *old, pod("p", "a", nodeSelector=labels))
    assert propose(snapshot).command.action == "drift/replace"
    assert any("Windows license" in note for note in snapshot.price_notes)


def test_a_linux_class_cannot_serve_a_windows_pool():
    snapshot = load_snapshot(pool((names.OS, "In", "windows")), node_class(), *ONE_NODE_ONE_POD)
    assert "options: linux" in main_template(snapshot).problem


def test_managed_group_nodes_beside_a_node_pool_are_priced():
    key = "eks.amazonaws.com/capacityType"
    nodes = [node(kind.lower(), NODE_LABELS | {key: kind}) for kind in ("ON_DEMAND", "SPOT")]
    snapshot = load_snapshot(pool(), node_class(), *node_with_claim("a"), *nodes)
    types = {kind.name: kind for kind in snapshot.types}
    pool_price, on_demand, spot = (
        price_for_labels(types, pool_node.metadata.labels)
        for pool_node in snapshot.store.sorted(kinds.NODES)
    )
    assert 0 < spot < on_demand == pool_price
    assert not any("unknown" in note for note in snapshot.price_notes)


@pytest.mark.parametrize("options", [(), ("--anonymise",)])
def test_dump_keeps_node_class_fields_and_drops_secrets(options):
    mappings = [BIG_DISK[0] | {"deviceName": "/dev/z", "rootVolume": True}]
    spec = {"blockDeviceMappings": mappings, "instanceStorePolicy": "RAID0", "userData": "hunter2"}
    data = {"aws.reservedENIs": "1", "aws.tags": '{"a": "hunter2"}'}
    config = obj("ConfigMap", "karpenter-global-settings", {"namespace": NAMESPACE}, data=data)
    items = (
        pool(TWO_FAMILIES),
        node_class(status={"subnets": SUBNETS}, **spec),
        config,
        *ONE_NODE_ONE_POD,
    )
    text = run_dump(encode_list(*items), *options, "--verify-steps=1")
    copy = assemble(kubectl_dumps.read_inventory(text), PriceSource())
    [renamed] = copy.store.sorted(kinds.PROVISIONERS)
    assert resolve_for_pool(copy.store, renamed.name) == pool_types(*items)
    assert b"hunter2" not in text


def test_a_replay_starts_nodes_as_the_plan_models_them():
    spec = {"kubelet": {"maxPods": 12}, "blockDeviceMappings": BIG_DISK}
    classes = node_class(status={"subnets": SUBNETS}, **spec)
    snapshot = load_snapshot(pool(TWO_FAMILIES), classes, *node_with_claim("a"), csi_node("a", 3))
    [owner] = snapshot.store.sorted(kinds.PROVISIONERS)
    request = LaunchRequest(
        token="t",
        cluster="c",
        node_claim="m",
        requirements=((names.INSTANCE_TYPE, "In", ("c6a.large",)),),
        node_class=for_node_pool(snapshot.store, owner).node_class,
    )

    async def launch():
        async with Restored(snapshot) as env:
            instance = await env.cloud.create(request)
            await env.clock.sleep(VIRTUAL_S)
            [started] = env.ctx.store.nodes_by_provider_id(instance.provider_id)
            return instance, started, env.ctx.store.get(kinds.CSI_NODES, started.name)

    instance, started, volumes = virtual_time.run(launch())
    assert instance.allocatable == resolve_for_pool(snapshot.store, "main")["c6a.large"].allocatable
    assert started.status.allocatable["pods"] == "12"
    assert started.metadata.labels[names.ZONE_ID] in {"euw1-az2", "euw1-az3"}
    assert volumes.volume_limits == {names.EBS_DRIVER: 3}


FUSE, MIG = "example.com/fuse", "nvidia.com/mig-1g.5gb"
FAULT_RULE = '[{"type": "MemoryFault", "status": "True", "for": "10m"}]'


def sized_node(name, instance_type, capacity, allocatable=None, condition=None):
    labels = {names.INSTANCE_TYPE: instance_type}
    items = node_with_claim(name, labels=labels, capacity=capacity)
    status = items[0]["status"]
    status["allocatable"] = status["capacity"] | (allocatable or {})
    if condition:
        kind, value = condition.split("=")
        failed = {"type": kind, "status": value, "lastTransitionTime": kubectl_dumps.NOW}
        status["conditions"] = [*(c for c in status["conditions"] if c["type"] != kind), failed]
    return items


@pytest.mark.parametrize("has_healthy_node", [True, False])
@pytest.mark.parametrize(
    ("name", "whole", "capacity", "allocatable", "condition"),
    [
        (names.GPU, 4, 4, 3, "AcceleratedHardwareReady=False"),
        (names.GPU, 4, 4, 0, None),
        (names.GPU, 4, 3, 3, None),
        (names.GPU, 4, 0, 0, None),
        (names.GPU, 16, 16, 12, "Ready=Unknown"),
        (FUSE, 10, 10, 0, None),
        ("memory", 160 * GIB, GIB, GIB, "MemoryFault=True"),
        ("cpu", 47, 24, 24, "Ready=False"),
    ],
)
def test_a_broken_node_does_not_make_its_type_smaller(
    name, whole, capacity, allocatable, condition, has_healthy_node
):
    repairing = pool()
    repairing["metadata"]["annotations"] = {names.REPAIR: FAULT_RULE}
    nodes = sized_node("bad", "g5.12xlarge", {name: capacity}, {name: allocatable}, condition)
    nodes += sized_node("good", "g5.12xlarge", {name: whole}) * has_healthy_node
    amount = pool_types(repairing, node_class(), *nodes)["g5.12xlarge"].allocatable[name]
    expected = whole * 1000 if name == "cpu" else whole

    # Without a healthy node, CPU and memory are those of the catalog.
    assert amount == expected if has_healthy_node or "/" in name else amount > expected


def test_partitioned_gpus_are_not_taken_for_lost_ones():
    nodes = sized_node("a", "p4d.24xlarge", {names.GPU: 6, MIG: 14})
    allocatable = pool_types(pool(), node_class(), *nodes)["p4d.24xlarge"].allocatable

    assert (allocatable[names.GPU], allocatable[MIG]) == (6, 14)


@pytest.mark.parametrize(
    ("limit", "kubelet", "expected"),
    [(44, {}, 20), (58, {}, 29), (110, {}, 29), (44, {"maxPods": 44}, 29)],
)
def test_reserved_enis_are_derived_from_the_pod_limits_of_nodes(limit, kubelet, expected):
    items = [pool(), pool(name="empty", ref="other"), node_class(kubelet=kubelet)]
    items += [node_class("other"), *sized_node("a", "m6i.xlarge", {"pods": str(limit)})]
    own, other = (pool_types(*items, pool_name=name)["m6i.large"] for name in ("main", "empty"))

    assert own.allocatable["pods"] == kubelet.get("maxPods", expected)
    assert other.allocatable["pods"] == expected


@pytest.mark.parametrize("terms", [TAGS, [{"id": "subnet-b"}, {"id": "subnet-c"}]])
def test_a_replay_keeps_the_status_of_a_node_class(terms):
    """Another status would be another revision, which discards a rollout's canary."""
    status = {"subnets": SUBNETS, "amis": [{"id": "ami-1"}], "securityGroups": [{"id": "sg-1"}]}
    classes = node_class(status=status, subnetSelectorTerms=terms)
    snapshot = load_snapshot(pool(TWO_FAMILIES), classes, *node_with_claim("a"))

    async def read_status():
        async with Restored(snapshot, mode="karpenter") as env:
            await env.karpenter().start()
            await env.clock.sleep(90)
            return (await env.api.list(kinds.NODE_CLASSES)).items[0].status

    found = virtual_time.run(read_status())
    resources = (*found.subnets, *found.amis, *found.security_groups)
    assert [resource.id for resource in resources] == ["subnet-b", "subnet-c", "ami-1", "sg-1"]
