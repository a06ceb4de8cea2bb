"""Volumes, pods and pools may name the zone or the capacity type by a driver's or cloud's key."""

import json

import pytest

from tests.support.app.kubectl_dumps import load_snapshot, obj, pod
from tests.support.app.v1_dumps import ON_DEMAND, member, node_pool, plan, requirement, run
from unmoor.analysis.plan.projection import Projection
from unmoor.model import names
from unmoor.model.label_aliases import translate_topology_key

AZURE, GKE = "topology.disk.csi.azure.com/zone", "topology.gke.io/zone"
OTHER = "csi.example.com/site"
PRIORITY = "kubernetes.azure.com/scalesetpriority"
AKS_CLASS = {"nodeClassRef": {"group": "karpenter.azure.com", "kind": "AKSNodeClass", "name": "c"}}


def pool(*requirements):
    return node_pool(requirements=requirements or [ON_DEMAND], template=AKS_CLASS)


def zonal_node(name, zone, labels, *conditions, topology_keys=None):
    driver = {"name": "csi.example.com", "nodeID": name, "topologyKeys": topology_keys}
    return [
        *member(name, *conditions, labels={names.ZONE: zone, **labels}),
        obj("CSINode", name, spec={"drivers": [driver]}),
    ]


def with_volume(name, node_name, key, value):
    affinity = {
        "required": {"nodeSelectorTerms": [{"matchExpressions": [requirement(key, value)]}]}
    }
    csi = {"driver": "csi.example.com", "volumeHandle": name}
    bound = {"annotations": {names.BIND_COMPLETED: "yes"}}
    volumes = [{"name": "v", "persistentVolumeClaim": {"claimName": name}}]
    return [
        obj("PersistentVolume", name, spec={"csi": csi, "nodeAffinity": affinity}),
        obj("PersistentVolumeClaim", name, bound, spec={"volumeName": name}),
        pod(name, node_name, cpu="7", volumes=volumes),
    ]


def cluster(key, zone, value, topology_keys):
    """Node "b" is drifted and has a volume. The zone of node "a" would be chosen otherwise."""
    return [
        pool(),
        *zonal_node("a", "+", {}),
        *zonal_node("b", zone, {key: value}, "Drifted", topology_keys=topology_keys),
        *with_volume("db", "b", key, value),
    ]


def get_replacements(result, field="zone"):
    drifts = (command for command in result["commands"] if command["method"] == "drift")
    return [new[field] for command in drifts for new in command["replacements"]]


@pytest.mark.parametrize(
    ("key", "zone", "value", "topology_keys"),
    [
        (AZURE, "westeurope-1", "westeurope-1", [names.ZONE, AZURE]),
        (AZURE, "0", "", [AZURE]),
        (GKE, "europe-west1-b", "europe-west1-b", None),
        (OTHER, "north", "north", [OTHER]),
    ],
)
def test_a_node_with_a_zonal_volume_is_replaced_in_its_zone(key, zone, value, topology_keys):
    result = plan(cluster(key, zone, value, topology_keys))

    assert get_replacements(result) == [zone]
    assert "may-stay-pending" not in str(result)


@pytest.mark.parametrize(
    ("value", "topology_keys"), [("rack-7", [OTHER]), ("north", None)], ids=["rack", "user's"]
)
def test_a_label_that_no_driver_derives_from_the_zone_is_no_alias(value, topology_keys):
    assert get_replacements(plan(cluster(OTHER, "north", value, topology_keys))) == []


def test_one_node_that_disagrees_rules_an_alias_out():
    items = [*zonal_node("a", "x", {GKE: "x"}), *zonal_node("b", "y", {GKE: "x"})]

    assert load_snapshot(*items).store.label_aliases == {}
    assert list(load_snapshot(*items[:3]).store.label_aliases) == [GKE]


def test_in_a_plan_the_alias_outlasts_the_node_that_showed_it():
    snapshot = load_snapshot(*cluster(OTHER, "north", "north", [OTHER]))
    projection = Projection(snapshot.store.freeze(), snapshot.moment)

    projection.drop(projection.node("b"))

    assert list(projection.freeze().label_aliases) == [OTHER]


def test_a_pool_and_a_pod_may_name_the_alias():
    items = [pool(ON_DEMAND, requirement(AZURE, "z-2", "z-3"))]
    items += [*zonal_node("a", "z-1", {AZURE: "z-1"}), *zonal_node("c", "z-2", {AZURE: "z-2"})]
    items += [
        *zonal_node("b", "z-3", {AZURE: "z-3"}, "Drifted"),
        pod("p", "b", nodeSelector={AZURE: "z-3"}),
    ]

    assert get_replacements(plan(items)) == ["z-3"]


def test_the_priority_of_an_azure_node_is_its_capacity_type():
    items = [pool(requirement(PRIORITY, "regular", "spot"))]
    items += zonal_node("a", "z", {PRIORITY: "regular"}, "Drifted")
    items += [pod("p", "a", nodeSelector={PRIORITY: "regular"})]

    assert get_replacements(plan(items), "capacityType") == [names.ON_DEMAND]


@pytest.mark.parametrize(("bound", "count"), [("7", 1), ("8", 0)])
def test_a_bound_on_azures_cpu_label_selects_instance_types(bound, count):
    items = [pool(requirement("kubernetes.azure.com/sku-cpu", bound, operator="Gt"))]
    items += [*zonal_node("a", "z", {}, "Drifted"), pod("p", "a")]
    items[0]["spec"]["template"]["spec"]["requirements"] += [
        requirement(names.INSTANCE_TYPE, "m5.large", "m5.2xlarge")
    ]

    assert get_replacements(plan(items), "instanceTypes") == [["m5.2xlarge"]] * count


def test_an_anonymized_dump_keeps_the_alias(tmp_path):
    path = tmp_path / "dump.json"

    run(cluster(OTHER, "north", "north", [OTHER]), "dump", "--anonymize", str(path))

    assert get_replacements(plan(path.read_text())) == ["north"]


@pytest.mark.slow
def test_a_replay_starts_the_pod_on_the_replacement():
    items = cluster(AZURE, "z-1", "z-1", [AZURE])

    report = json.loads(run(items, "sim", "replay", "--hours", "0.2", "--churn", "0", "-o", "json"))

    assert ("drift/replace", "Succeeded") in {(c["action"], c["phase"]) for c in report["commands"]}
    assert report["figures"]["pendingPodsAfter"] == 0


def spread_over(key, *, labelled="abc"):
    """The pod of drifted node "c" is the only one in z-3. The other nodes are full."""
    spread = {"topologyKey": key, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
    spread["labelSelector"] = {"matchLabels": {"app": "web"}}
    items = [pool()]
    for name, zone in zip("abc", ("z-1", "z-2", "z-3"), strict=True):
        conditions = ["Drifted"] if name == "c" else []
        web = pod(name, name, cpu="7", topologySpreadConstraints=[spread])
        web["metadata"]["labels"] = {"app": "web"}
        items += [
            *zonal_node(name, zone, {key: zone} if name in labelled else {}, *conditions),
            web,
        ]
    return items


@pytest.mark.parametrize("key", [AZURE, "topology.ebs.csi.aws.com/zone"])
def test_an_alias_may_be_a_topology_key(key):
    result = plan(spread_over(key))

    assert get_replacements(result) == ["z-3"]
    assert "may-stay-pending" not in str(result)


def test_an_alias_that_a_node_lacks_divides_the_nodes_in_another_way_than_the_zone():
    aliases = load_snapshot(*spread_over(AZURE, labelled="bc")).store.label_aliases

    assert translate_topology_key(AZURE, aliases) == AZURE


@pytest.mark.parametrize("key", ["karpenter.azure.com/sku-family", "kubernetes.azure.com/os-sku"])
def test_a_pod_may_select_a_providers_label_that_its_pool_does_not_name(key):
    items = [
        pool(),
        *zonal_node("a", "z", {key: "x"}, "Drifted"),
        pod("p", "a", nodeSelector={key: "x"}),
    ]

    result = plan(items)

    assert get_replacements(result, "instanceTypes") == [["m5.2xlarge"]]
    assert "may-stay-pending" not in str(result)


def test_a_providers_label_is_not_predicted_if_nodes_of_one_kind_differ():
    key = "kubernetes.azure.com/os-sku"
    items = [
        pool(),
        *zonal_node("a", "z", {key: "x"}, "Drifted"),
        *zonal_node("b", "z", {key: "y"}),
    ]

    assert get_replacements(plan([*items, pod("p", "a", nodeSelector={key: "x"})])) == []


@pytest.mark.parametrize("sign", ["budget", "claim", None])
def test_nvidia_types_have_the_gpu_label_only_with_a_sign_of_karpenter_1_16(sign):
    selector = {"nvidia.com/gpu.present": "true"}
    labels = {names.INSTANCE_TYPE: "g5.2xlarge", names.INSTANCE_GPU_MANUFACTURER: "nvidia"}
    types = requirement(names.INSTANCE_TYPE, "m5.large", "g5.xlarge")
    gpu_pool = node_pool(requirements=[ON_DEMAND, types])
    if sign == "budget":
        budget = {"nodes": "10%", "reasons": ["Empty", "Drifted", "Underutilized"]}
        gpu_pool["spec"].setdefault("disruption", {})["budgets"] = [budget]
    objects = member("a", "Drifted", labels=labels)
    for item in objects:
        if item["kind"] == "Node" or sign == "claim":
            item["metadata"]["labels"] = item["metadata"]["labels"] | selector

    result = plan([gpu_pool, *objects, pod("p", "a", nodeSelector=selector)])

    assert get_replacements(result, "instanceTypes") == ([["g5.xlarge"]] if sign else [])
