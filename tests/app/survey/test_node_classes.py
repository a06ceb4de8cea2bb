"""Plans model a new node as its pool's node class makes it."""

import pytest
from click.testing import CliRunner

from tests.app.survey import dumps
from tests.app.survey.dumps import SHAPE, listed, node, obj, pod, proposed, surveyed
from tests.app.survey.test_dump import dumped
from tests.plans.dumps import planned
from unmoor.app.cli import main
from unmoor.app.replay.world import Restored
from unmoor.app.survey import assemble
from unmoor.app.survey.offerings import Prices
from unmoor.engine.node_classes import for_provisioner, resolve_for_pool
from unmoor.model import kinds, names
from unmoor.model.ec2_capacity import GIB
from unmoor.model.instance import LaunchRequest, price_at
from unmoor.model.settings import NAMESPACE
from unmoor.policy.look import Look
from unmoor.sim import virtual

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


def claimed(name, *conditions, labels=None, room=None):
    member, claim = dumps.claimed(name, *conditions)
    labels = {names.INSTANCE_FAMILY: "m5"} | (labels or {})
    for item in (member, claim):
        item["metadata"]["labels"] = item["metadata"]["labels"] | labels
    room = dumps.ROOM | (room or {})
    member["status"] |= {"capacity": room, "allocatable": room}
    return [member, claim]


def asking(name, on, requests, **spec):
    item = pod(name, on, **spec)
    item["spec"]["containers"][0]["resources"]["requests"] |= requests
    return item


def with_volume(name, on):
    source = {"csi": {"driver": names.EBS_DRIVER, "volumeHandle": name}}
    bound = {"annotations": {names.BIND_COMPLETED: "yes"}}
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]
    return [
        obj("PersistentVolume", name, spec=source),
        obj("PersistentVolumeClaim", name, bound, spec={"volumeName": name}),
        pod(name, on, cpu="100m", volumes=volumes),
    ]


def csi_node(name, count):
    driver = {"name": names.EBS_DRIVER, "nodeID": name, "allocatable": {"count": count}}
    return obj("CSINode", name, spec={"drivers": [driver]})


def types_of(*items, of="main"):
    return resolve_for_pool(surveyed(*items).store, of)


def template_of(survey):
    return Look(survey.store.freeze(), survey.moment).simulation.template_for("main")


@pytest.fixture
def plan(tmp_path):
    def run(*items, options=("--steps=1",)):
        (path := tmp_path / "dump.json").write_bytes(listed(*items))
        return planned(path, *options)

    return run


def replacements(document):
    return [new for command in document["commands"] for new in command["replacements"]]


FEW = (names.INSTANCE_FAMILY, "In", "m5", "c6a")
LONELY = (*claimed("a"), pod("p", "a"))


def test_no_replacement_gets_more_pods_than_max_pods():
    pods = [pod(f"{on}{number}", on, cpu="10m") for on in "ab" for number in range(3)]
    nodes = [item for on in "ab" for item in claimed(on, room={"pods": "4"})]
    command = proposed(surveyed(pool(FEW), node_class(kubelet={"maxPods": 4}), *nodes, *pods))
    assert [len(new.pods) for new in command.command.replacements] == [2]  # one fits on b


def test_max_pods_above_the_eni_limit_allows_a_small_type(plan):
    pods = [asking(f"p{number}", "a", {"cpu": "10m"}) for number in range(45)]
    [new] = replacements(
        plan(pool(FEW), node_class(kubelet={"maxPods": 110}), *claimed("a"), *pods)
    )
    assert new["instanceTypes"][0] == "c6a.large"


def test_a_provisioners_kubelet_configuration_and_inline_provider_apply():
    provider = {"subnetSelector": {"a": "b"}, "securityGroupSelector": {"a": "b"}}
    spec = {
        "provider": provider | {"blockDeviceMappings": BIG_DISK},
        "kubeletConfiguration": {"maxPods": 12},
    }
    kind = types_of(obj("Provisioner", "main", spec=spec), node("a"))["c6a.large"]
    assert (kind.capacity["pods"], kind.capacity["ephemeral-storage"]) == (12, 200 * GIB)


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
    old = claimed("a", room={"ephemeral-storage": "179Gi"})
    hungry = asking("p", "a", {"ephemeral-storage": "50Gi"})
    document = plan(pool(families), node_class(**spec), *old, hungry)
    assert [new["instanceTypes"][0] for new in replacements(document)] == expected


def test_without_its_class_a_pool_has_the_disk_of_its_nodes():
    survey = surveyed(pool(), *claimed("a", room={"ephemeral-storage": "99Gi"}))
    assert (
        resolve_for_pool(survey.store, "main")["c6a.large"].capacity["ephemeral-storage"]
        == 99 * GIB
    )
    assert "EC2NodeClass" in {gap.kind for gap in survey.unread}


def test_a_drifted_node_does_not_hide_an_enlarged_disk():
    old = claimed("a", "Drifted", room={"ephemeral-storage": "17Gi"})
    kind = types_of(pool(), node_class(blockDeviceMappings=BIG_DISK), *old)["m5.2xlarge"]
    assert kind.allocatable["ephemeral-storage"] == 179 * GIB


def test_raising_max_pods_in_a_what_if_is_not_capped_by_the_old_nodes(plan):
    pods = [pod(f"{on}{number}", on, cpu="10m") for on in "ab" for number in range(3)]
    nodes = [item for on in "ab" for item in claimed(on, room={"pods": "3"})]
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
    items = (pool(FEW, *requirements), node_class(status={"subnets": SUBNETS}), *LONELY)
    assert [new["zone"] for new in replacements(plan(*items))] == [zone]


def test_a_pod_tied_to_a_zone_without_a_subnet_blocks_drift():
    tied = pod("p", "a", nodeSelector={names.ZONE: "eu-west-1a"})
    items = (pool(FEW), *claimed("a", "Drifted"), tied)
    assert proposed(surveyed(*items, node_class())).command is not None
    assert proposed(surveyed(*items, node_class(status={"subnets": SUBNETS}))).command is None


def test_a_class_without_status_does_not_get_the_zones_of_another():
    other = node_class("other", status={"subnets": SUBNETS})
    kind = types_of(pool(), node_class(), other, *LONELY)["c6a.large"]
    assert {offering.zone for offering in kind.offerings} == {"eu-west-1a"}


@pytest.mark.parametrize(
    ("broken", "why"),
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
def test_a_broken_class_launches_nothing_and_check_says_why(broken, why):
    items = (pool(FEW), broken, *LONELY)
    survey = surveyed(*items)
    assert proposed(survey).command is None
    assert any(why in note for note in survey.warnings())
    result = CliRunner().invoke(main, ["check", "--from=-", "-o", "json"], input=listed(*items))
    assert result.exit_code == 1
    assert why in result.stdout


def test_an_unknown_zone_id_is_reported():
    survey = surveyed(pool((names.ZONE_ID, "In", "euw1-az2")), node_class(), *LONELY)
    assert "cannot be evaluated" in template_of(survey).problem


@pytest.mark.parametrize(
    "key",
    ["karpenter.k8s.aws/capacity-reservation-id", f"{AUTO}shine", "karpenter.azure.com/sku-x"],
)
def test_an_unknown_provider_label_allows_only_types_seen_with_it(key):
    survey = surveyed(pool((key, "In", "x")), node_class(), *claimed("a", labels={key: "x"}))
    assert [kind.name for kind in template_of(survey).types] == ["m5.2xlarge"]
    assert [key in entry.problem for entry in survey.left_out] == [True]


def test_a_requirement_that_a_missing_label_satisfies_restricts_nothing():
    key = "karpenter.k8s.aws/capacity-reservation-id"
    plain, required = (
        template_of(surveyed(pool(*terms), node_class(), *LONELY))
        for terms in ((), [(key, "DoesNotExist")])
    )
    assert (required.problem, required.types) == ("", plain.types)


def auto_mode(*requirements, conditions=()):
    labels = {names.COMPUTE_TYPE: "auto", f"{AUTO}category": "m", f"{AUTO}family": "m5"}
    return (
        pool(*requirements, kind="NodeClass"),
        obj("NodeClass", "class", spec={"ephemeralStorage": {"size": "120Gi"}}),
        *claimed("a", *conditions, labels=labels),
    )


def test_auto_mode_requirements_select_instance_types():
    template = template_of(surveyed(*auto_mode((f"{AUTO}family", "In", "m5"))))
    assert {kind.name.partition(".")[0] for kind in template.types} == {"m5"}
    assert {kind.capacity["ephemeral-storage"] for kind in template.types} == {120 * GIB}


def test_a_pod_that_selects_auto_mode_labels_gets_a_replacement():
    picky = pod("p", "a", nodeSelector={names.COMPUTE_TYPE: "auto", f"{AUTO}category": "m"})
    [new] = proposed(surveyed(*auto_mode(conditions=["Drifted"]), picky)).command.replacements
    assert {name[0] for name in new.instance_types} == {"m"}


@pytest.mark.parametrize("kind", ["g6e.xlarge", "uncatalogued.xlarge"])
def test_what_a_node_reports_applies_to_its_own_pool_only(kind):
    labels = {names.NODE_POOL: "sliced", names.INSTANCE_TYPE: kind}
    sliced = claimed("s", labels=labels, room={names.GPU: "4"})
    items = (pool(), pool(name="sliced"), node_class(), *sliced)
    assert types_of(*items, of="sliced")[kind].allocatable[names.GPU] == 4
    assert types_of(*items)[kind].allocatable.get(names.GPU, 0) <= 1


def test_a_small_disk_in_another_pool_does_not_shrink_this_ones():
    small = claimed("s", labels={names.NODE_POOL: "small"}, room={"ephemeral-storage": "17Gi"})
    classes = (node_class(blockDeviceMappings=BIG_DISK), node_class("small"))
    kind = types_of(pool(), pool(name="small", ref="small"), *classes, *small)["m5.2xlarge"]
    assert kind.allocatable["ephemeral-storage"] == 179 * GIB


def test_no_node_of_a_long_plan_exceeds_the_pools_attach_limit(plan):
    items = [pool(FEW), node_class()]
    for on in "ab":
        items += [*claimed(on), csi_node(on, 3), *with_volume(f"{on}0", on)]
        items += with_volume(f"{on}1", on)
    document = plan(*items, options=("--wait=6h",))
    homes = {move["pod"]: move["to"] for step in document["commands"] for move in step["moves"]}
    assert len(homes) == 4
    assert len(set(homes.values())) == 2


@pytest.mark.parametrize("classes", [[node_class(alias="windows2022@latest")], []])
def test_a_windows_pool_replaces_its_nodes_and_notes_the_price(classes):
    labels = {names.OS: "windows", names.WINDOWS_BUILD: "10.0.20348"}
    old = claimed("a", "Drifted", labels=labels)
    windows = pool(FEW, (names.OS, "In", "windows"))
    survey = surveyed(windows, *classes, *old, pod("p", "a", nodeSelector=labels))
    assert proposed(survey).command.action == "drift/replace"
    assert any("Windows license" in note for note in survey.price_notes)


def test_a_linux_class_cannot_serve_a_windows_pool():
    survey = surveyed(pool((names.OS, "In", "windows")), node_class(), *LONELY)
    assert "there is linux" in template_of(survey).problem


def test_managed_group_nodes_beside_a_node_pool_are_priced():
    key = "eks.amazonaws.com/capacityType"
    nodes = [node(kind.lower(), SHAPE | {key: kind}) for kind in ("ON_DEMAND", "SPOT")]
    survey = surveyed(pool(), node_class(), *claimed("a"), *nodes)
    types = {kind.name: kind for kind in survey.types}
    own, on_demand, spot = (
        price_at(types, member.metadata.labels) for member in survey.store.sorted(kinds.NODES)
    )
    assert 0 < spot < on_demand == own
    assert not any("unknown" in note for note in survey.price_notes)


@pytest.mark.parametrize("options", [(), ("--anonymise",)])
def test_a_dump_keeps_what_the_model_needs_and_no_secret(options):
    mappings = [BIG_DISK[0] | {"deviceName": "/dev/z", "rootVolume": True}]
    spec = {"blockDeviceMappings": mappings, "instanceStorePolicy": "RAID0", "userData": "hunter2"}
    data = {"aws.reservedENIs": "1", "aws.tags": '{"a": "hunter2"}'}
    config = obj("ConfigMap", "karpenter-global-settings", {"namespace": NAMESPACE}, data=data)
    items = (pool(FEW), node_class(status={"subnets": SUBNETS}, **spec), config, *LONELY)
    text = dumped(listed(*items), *options, "--verify-steps=1")
    copy = assemble(dumps.inventory(text), Prices())
    [renamed] = copy.store.sorted(kinds.PROVISIONERS)
    assert resolve_for_pool(copy.store, renamed.name) == types_of(*items)
    assert b"hunter2" not in text


def test_a_replay_starts_nodes_as_the_plan_models_them():
    spec = {"kubelet": {"maxPods": 12}, "blockDeviceMappings": BIG_DISK}
    classes = node_class(status={"subnets": SUBNETS}, **spec)
    survey = surveyed(pool(FEW), classes, *claimed("a"), csi_node("a", 3))
    [owner] = survey.store.sorted(kinds.PROVISIONERS)
    request = LaunchRequest(
        token="t",
        cluster="c",
        machine="m",
        requirements=((names.INSTANCE_TYPE, "In", ("c6a.large",)),),
        node_class=for_provisioner(survey.store, owner).node_class,
    )

    async def launch():
        async with Restored(survey) as world:
            instance = await world.cloud.create(request)
            await world.clock.sleep(VIRTUAL_S)
            [started] = world.stage.store.nodes_of(instance.provider_id)
            return instance, started, world.stage.store.get(kinds.CSI_NODES, started.name)

    instance, started, volumes = virtual.run(launch())
    assert instance.allocatable == resolve_for_pool(survey.store, "main")["c6a.large"].allocatable
    assert started.status.allocatable["pods"] == "12"
    assert started.metadata.labels[names.ZONE_ID] in {"euw1-az2", "euw1-az3"}
    assert volumes.volume_limits == {names.EBS_DRIVER: 3}
