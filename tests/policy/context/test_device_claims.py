"""Pods with resource claims move only to free devices that their selectors accept."""

import json
import re
from pathlib import Path
from random import Random

import msgspec
import pytest
import yaml
from click.testing import CliRunner

from tests.support.app.kubectl_dumps import (
    CREATED_AT,
    NOW,
    encode_list,
    load_snapshot,
    node_with_claim,
    pod,
    pool,
    read_inventory,
    true_conditions,
)
from tests.support.devices import (
    DRIVER,
    POD_CLAIMS,
    allocated_claim,
    by_attribute,
    claim_spec,
    claim_template,
    device_class,
    get_uuid,
    pod_with_claim,
    resource_slice,
    selectors,
)
from unmoor.analysis.plan.build import build_plan
from unmoor.app.cli import main
from unmoor.engine.node_classes import resolve_for_pool
from unmoor.lifecycle.node_claim.registration import initialization_blocker
from unmoor.model import kinds, names
from unmoor.model.device_resources import CATALOG_GPU, NVIDIA_DRIVER, only_devices
from unmoor.model.handover import ZERO_BUDGET
from unmoor.model.state.expected_devices import get_pool_devices, update_record
from unmoor.policy.repair.node_health import list_unhealthy
from unmoor.reports.dump.writer import build_anonymizer, encode_dump
from unmoor.runtime.cache.store import Store
from unmoor.snapshot.instance_types import PriceSource
from unmoor.snapshot.loader import assemble

ON_DEMAND = {"key": names.CAPACITY_TYPE, "operator": "In", "values": ["on-demand"]}
POOL = pool({"requirements": [ON_DEMAND]}, budgets=[{"nodes": "100%"}])
PINNED = pod("pinned", "b", {"karpenter.sh/do-not-disrupt": "true"})


def cluster(*others, spec=None, own=None, conditions=(), **pod_options):
    """Return node ``a`` with a pod that holds one device, and node ``b``, which must stay."""
    return [
        *(POOL, device_class(), claim_template(spec), own or resource_slice("a")),
        *node_with_claim("a", *conditions),
        *pod_with_claim("p", "a", spec=spec, **pod_options),
        *(*node_with_claim("b"), PINNED, *others),
    ]


def plan(items, mode=""):
    snapshot = load_snapshot(*items, mode=mode)
    return build_plan(snapshot.store, snapshot.moment)


def get_targets(result):
    return [move.to for command in result.commands for move in command.moves]


def run(items, *arguments):
    result = CliRunner().invoke(main, [*arguments, "--from", "-"], encode_list(*items))
    return " ".join(result.output.split())


@pytest.mark.parametrize(
    ("others", "moves"),
    [
        ([resource_slice("b")], True),
        ([resource_slice("b", release="2")], True),
        ([resource_slice("b"), *pod_with_claim("q", "b")], True),
        ([resource_slice("b", taints=[{"key": "k", "effect": "None"}])], True),
        ([], False),
        ([resource_slice("b", product="t4")], True),
        ([resource_slice("b", slices=2)], False),
        ([resource_slice("b"), resource_slice("b", 0, generation=2)], False),
        ([resource_slice("b", taints=[{"key": "k", "effect": "NoSchedule"}])], False),
        ([resource_slice("b", allowMultipleAllocations=True)], False),
        ([resource_slice("b", 1), *pod_with_claim("q", "b")], False),
        ([resource_slice("b"), allocated_claim("idle", "b", (0, 1))], False),
        ([resource_slice("b"), pod_with_claim("unknown", "b")[0]], False),
    ],
)
def test_a_pod_moves_only_to_a_free_device(others, moves):
    assert get_targets(plan(cluster(*others))) == (["b"] if moves else [])


A10 = by_attribute("productName == 'a10'")
SMALL = {"capacity": {"memory": {"value": "16Gi"}}}
MEMORY = f"device.capacity['{DRIVER}'].memory"


def load_anonymized(items):
    inventory = read_inventory(encode_list(*items))
    dump = encode_dump(inventory, build_anonymizer(inventory))
    for word in ("productName", "a10", "gpus", get_uuid("a")):
        assert word not in dump.decode()
    return assemble(read_inventory(dump), PriceSource())


def summarize(snapshot):
    commands = build_plan(snapshot.store, snapshot.moment).commands
    return [(len(c.moves), [r.instance_types for r in c.replacements]) for c in commands]


@pytest.mark.parametrize(
    ("spec", "other", "moves"),
    [
        (A10, {"release": "2", **SMALL}, True),
        (A10, {"product": "t4"}, False),
        (by_attribute("driverVersion.major() < 2"), {"release": "2"}, False),
        (by_attribute(f"uuid != '{get_uuid('b')}'"), {}, True),
        (by_attribute(f"uuid == '{get_uuid('a')}'"), {}, False),
        (by_attribute("profile == '1g.5gb'"), {}, False),
        (claim_spec(**selectors(f"{MEMORY}.isGreaterThan(quantity('10Gi'))")), SMALL, True),
        (claim_spec(**selectors(f"{MEMORY}.isGreaterThan(quantity('20Gi'))")), SMALL, False),
        (claim_spec(capacity={"requests": {"memory": "16Gi"}}), SMALL, True),
        (claim_spec(capacity={"requests": {"memory": "20Gi"}}), SMALL, False),
    ],
)
def test_a_pod_moves_to_a_device_that_it_selects_also_in_an_anonymized_dump(spec, other, moves):
    items = cluster(resource_slice("b", **other), spec=spec)

    assert get_targets(plan(items)) == (["b"] if moves else [])
    assert summarize(load_anonymized(items)) == summarize(load_snapshot(*items))


@pytest.mark.parametrize(
    ("tests", "moves"),
    [
        (["index >= 0", "productName == 'a10'", "index < 9", "index != 9"], False),
        (["index == 0", "index < 1"], False),
        (["index in [0, 2]", "index in [1, 2]"], True),
        (["index >= 0", "index <= 1", "index == 2"], True),
        (["index == 0", "index >= 0"], False),  # The second pod may take device 0 first.
        (["index in [0, 1]", "index in [1, 2]", "index in [0, 2]", "index in [0, 1, 3]"], False),
    ],
)
def test_overlapping_selectors_are_never_promised_the_same_device(tests, moves):
    """Node ``b`` has the devices 0, 1 and 2."""
    items = [POOL, device_class(), *node_with_claim("a"), *node_with_claim("b"), PINNED]
    items += [resource_slice("a", 4), resource_slice("b", 3)]
    for index, spec in enumerate(map(by_attribute, tests)):
        claims = [{"name": "gpu", "resourceClaimTemplateName": f"t{index}"}]
        items += [claim_template(spec, f"t{index}")]
        items += pod_with_claim(f"p{index}", "a", (index,), spec, claims)

    assert get_targets(plan(items)) == ["b"] * len(tests) * moves


@pytest.mark.parametrize("spare", [[], [resource_slice("b")]], ids=["new node", "existing node"])
@pytest.mark.parametrize("narrow", [0, 1])
def test_drift_waits_until_the_deadline_if_a_pod_may_take_another_ones_device(narrow, spare):
    """The broad claim takes device 0 if its pod is scheduled first."""
    spec = by_attribute(f"index == {narrow}")
    claims = [{"name": "gpu", "resourceClaimTemplateName": "narrow"}]
    other = (claim_template(spec, "narrow"), *pod_with_claim("q", "a", (narrow,), spec, claims))
    items = cluster(*other, *spare, indices=(1 - narrow,), conditions=["Drifted"])

    [command] = json.loads(run(items, "plan", "--at", NOW, "--wait=80h", "-o", "json"))["commands"]

    assert command["startSeconds"] // 3600 == (0 if narrow else 72)


def test_a_device_is_not_promised_twice_in_a_plan():
    third = (*node_with_claim("c"), resource_slice("c", 1), *pod_with_claim("r", "c"))
    items = cluster(resource_slice("b", 1), *third, own=resource_slice("a", 1))
    assert get_targets(plan(items)) == ["b"]


FIRST_AVAILABLE = {"name": "gpu", "firstAvailable": [{"name": "any", "deviceClassName": DRIVER}]}


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        ({"spec": claim_spec(allocationMode="All")}, "uses allocationMode All"),
        ({"spec": claim_spec(adminAccess=True)}, "uses adminAccess"),
        ({"spec": claim_spec([{"matchAttribute": "a/b"}])}, "uses constraints"),
        ({"spec": {"devices": {"requests": [FIRST_AVAILABLE]}}}, "uses firstAvailable"),
        ({"spec": by_attribute("index ==")}, "shop/gpus has an invalid selector (Syntax error"),
        ({"spec": by_attribute("profile == 'a'")}, f"driver {DRIVER} (no such key: profile)"),
        ({"spec": by_attribute("index.isPrime()")}, "function: 'isPrime'"),
        ({"spec": by_attribute("index > 9")}, "no known device satisfies the selectors"),
        ({"spec": claim_spec(deviceClassName="gone")}, "DeviceClass gone was not found"),
        ({"claims": [{"name": "gpu", "resourceClaimName": "p-gpu"}]}, "pods can share"),
        ({"claims": [{"name": "gpu", "resourceClaimTemplateName": "x"}]}, "shop/x was not found"),
        ({"own": resource_slice("a", slices=2)}, f"pool a of driver {DRIVER} is incomplete"),
        ({"own": resource_slice("a", consumesCounters=[{"counterSet": "c"}])}, "not a whole"),
    ],
)
def test_other_claims_keep_their_node_with_the_reason(options, cause):
    items = cluster(resource_slice("b"), **options)
    assert plan(items).commands == ()
    assert cause in run(items, "explain", "node/a")


def test_a_new_node_is_expected_to_have_the_devices_that_other_claims_hold():
    items = cluster(spec=claim_spec([{"matchAttribute": "a/b"}]), own=resource_slice("a", 1))
    view = load_snapshot(*items).store

    assert get_pool_devices(view)["main"].by_type["m5.2xlarge"][f"{DRIVER}/dra-any"] == 1


def test_check_reports_only_the_claims_that_keep_a_node():
    assert "adminAccess" in run(cluster(spec=claim_spec(adminAccess=True)), "check")
    assert "resourceClaims" not in run(cluster(), "check")


def test_a_drifted_node_is_replaced_by_a_type_that_is_known_to_have_the_devices():
    [command] = plan(cluster(conditions=["Drifted"])).commands
    [replacement] = command.replacements
    assert replacement.instance_types == ("m5.2xlarge",)
    assert only_devices(replacement.requests) == {f"{DRIVER}/dra-any": "1"}


def newer_node(name, *conditions):
    node, claim = node_with_claim(name)
    node["metadata"]["creationTimestamp"] = NOW
    node["status"]["conditions"] += true_conditions(*conditions)
    return node, claim


@pytest.mark.parametrize(
    ("spec", "is_replaced"),
    [
        (claim_spec(), True),
        (A10, True),
        (by_attribute("driverVersion.major() == 1"), False),
        (by_attribute(f"uuid == '{get_uuid('a')}'"), False),
    ],
)
@pytest.mark.parametrize("load", [lambda items: load_snapshot(*items), load_anonymized])
def test_a_new_image_stops_a_rollout_only_for_a_claim_that_rejects_it(spec, is_replaced, load):
    full = (resource_slice("c", 1, release="2"), *pod_with_claim("q", "c", spec=spec))
    own = resource_slice("a", 1)
    items = cluster(*newer_node("c"), *full, spec=spec, own=own, conditions=["Drifted"])

    assert summarize(load(items)) == [(1, [("m5.2xlarge",)])] * is_replaced


@pytest.mark.parametrize("command", ["plan -v", "explain node/a", "explain pod/shop/p"])
def test_messages_name_the_claim_that_rejects_a_new_image_and_no_resource(command):
    spec = by_attribute("driverVersion.major() == 1")
    newer = (*newer_node("c"), resource_slice("c", release="2"))

    output = run(cluster(*newer, spec=spec, conditions=["Drifted"]), *command.split())

    assert ("devices 1" if "pod/" in command else "satisfy its claim gpu") in output
    assert "/dra-" not in output


def test_an_unknown_field_does_not_make_a_pool_look_skipped():
    output = run([pool({"requirements": [ON_DEMAND]}, novelty=1), *node_with_claim("a")], "plan")

    assert "spec.disruption.novelty is unknown" in output
    assert "! standard input (" in output
    assert "Skipped" not in output


def test_no_node_is_launched_for_a_claim_on_the_uuid_of_the_newest_node():
    items = cluster(spec=by_attribute(f"uuid == '{get_uuid('a')}'"), conditions=["Drifted"])
    assert plan(items).commands == ()
    assert summarize(load_anonymized(items)) == []


@pytest.mark.parametrize(
    ("newest", "faults", "count"),
    [
        (resource_slice("c", 3), [], 4),
        (resource_slice("c", taints=[{"key": "k", "effect": "NoSchedule"}]), [], 4),
        (resource_slice("c", 3, **SMALL), ["GpuFailed"], 4),
        (resource_slice("c", 3, **SMALL), ["KernelDeadlock"], 4),
        (resource_slice("c", 3, **SMALL), [], 3),
    ],
)
def test_a_node_that_is_broken_or_has_lost_devices_does_not_define_its_type(newest, faults, count):
    rules = '[{"type": "GpuFailed", "status": "True", "for": "1h"}]'
    _, *items = cluster(*newer_node("c", *faults), newest, own=resource_slice("a", 4))

    view = load_snapshot(with_annotations(POOL, {names.REPAIR: rules}), *items).store

    assert get_pool_devices(view)["main"].by_type == {"m5.2xlarge": {f"{DRIVER}/dra-any": count}}


def test_the_record_keeps_a_device_that_the_only_node_has_lost():
    def record(*items):
        view = load_snapshot(*items, *node_with_claim("a")).store
        return msgspec.json.encode(update_record(view, view.node_pool("main"))).decode()

    before = record(POOL, resource_slice("a", 4))

    assert record(with_annotations(POOL, {names.DEVICES: before}), resource_slice("a", 3)) == before
    assert get_uuid("a") not in before


def pending_pod(name, **spec):
    body = pod(name, "", **spec)
    condition = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
    return body | {"status": {"phase": "Pending", "conditions": [condition]}}


def list_scale_ups(items):
    """Plan standalone, since Karpenter by default launches no node for a pod with a claim."""
    steps = plan(items, "standalone").scale_ups
    return [new.instance_types for step in steps for new in step.launched]


def test_pending_pods_share_a_node_whose_devices_all_differ():
    own = resource_slice("a", 4)
    for index, device in enumerate(own["spec"]["devices"]):
        device["capacity"] = {f"memorySlice{index}": {"value": "1"}}
    running = [item for i in (1, 2, 3) for item in pod_with_claim(f"q{i}", "a", (i,), A10)]
    pending = [pending_pod(f"r{index}", resourceClaims=POD_CLAIMS) for index in range(4)]

    assert list_scale_ups(cluster(*running, *pending, spec=A10, own=own)) == [("m5.2xlarge",)]


def test_the_record_of_release_0_3_still_lets_a_pool_scale_up_from_zero():
    amounts = {f"{DRIVER}/dra-1a2b3c4d": 1, f"{DRIVER}/dra-any": 1}
    record = json.dumps({"types": {"m5.xlarge": amounts}, "claims": {"958ad345f63f734d": amounts}})
    items = [with_annotations(POOL, {names.DEVICES: record}), device_class(), claim_template(A10)]
    items += [*node_with_claim("b"), PINNED, pending_pod("p", resourceClaims=POD_CLAIMS)]

    assert list_scale_ups(items) == [("m5.xlarge",)]


def with_annotations(body, annotations):
    return body | {"metadata": body["metadata"] | {"annotations": annotations}}


def broken_cluster(*slices, is_broken=True, record="{}", spec=None):
    """Return a pool with a repair rule, and its only node, whose pod holds device ``gpu-1``."""
    rules = '[{"type": "AcceleratedHardwareReady", "status": "False", "for": "1s"}]'
    node, claim = node_with_claim("a")
    [ready] = node["status"]["conditions"]
    fault = ready | {"type": "AcceleratedHardwareReady", "status": str(not is_broken)}
    node["status"]["conditions"] = [ready, fault]
    return [
        with_annotations(POOL, {names.REPAIR: rules, names.DEVICES: record}),
        *(device_class(), claim_template(spec), node, claim, *slices),
        *pod_with_claim("p", "a", (1,), spec),
    ]


@pytest.mark.parametrize("slices", [[], [resource_slice("a", 1)], [resource_slice("a", slices=2)]])
def test_a_broken_node_whose_devices_vanished_is_replaced_by_its_own_type(slices):
    [command] = plan(broken_cluster(*slices)).commands
    [replacement] = command.replacements

    assert (command.method, replacement.instance_types) == ("repair", ("m5.2xlarge",))
    assert only_devices(replacement.requests) == {f"{DRIVER}/dra-any": "1"}
    assert plan(broken_cluster(*slices, is_broken=False)).commands == ()


@pytest.mark.parametrize("load", [lambda items: load_snapshot(*items), load_anonymized])
def test_a_type_whose_only_node_has_lost_a_gpu_has_those_of_the_catalog(load):
    main, served, *others = broken_cluster(
        resource_slice("a", 3, attributes=CATALOG_GPU.attributes)
    )
    whole = f"device.attributes['{NVIDIA_DRIVER}'].type == 'gpu'"
    text = json.dumps([main, served | {"spec": selectors(whole)}, *others])
    items = json.loads(text.replace(DRIVER, NVIDIA_DRIVER).replace("m5.2xlarge", "g5.12xlarge"))

    view = load(items).store
    [main] = view.sorted(kinds.NODE_POOLS)

    allocatable = resolve_for_pool(view, main.name)["g5.12xlarge"].allocatable
    assert allocatable[f"{NVIDIA_DRIVER}/dra-any"] == 4


def test_the_pod_of_a_broken_node_does_not_move_to_a_device_that_it_rejects():
    node, claim = node_with_claim("b")
    node["metadata"]["labels"] |= {names.INSTANCE_TYPE: "m5.4xlarge"}
    others = (node, claim, PINNED, resource_slice("b", product="t4"))

    [command] = plan(broken_cluster(*others, spec=A10)).commands

    assert [r.instance_types for r in command.replacements] == [("m5.2xlarge",)]


def dead_cluster(*pods, repair_after="1s", **disruption):
    """Return an adopted pool with an empty node that has failed, and a node that is full."""
    rules = json.dumps([{"type": "GpuFailed", "status": "True", "for": repair_after}])
    main = pool({"requirements": [ON_DEMAND]}, budgets=[ZERO_BUDGET], **disruption)
    node, claim = node_with_claim("dead")
    node["status"]["conditions"] += true_conditions("GpuFailed")
    node["spec"]["taints"] = [{"key": "gpu-failed", "effect": "NoSchedule"}]
    claim["status"]["lastPodEventTime"] = CREATED_AT
    return [
        with_annotations(main, {names.REPAIR: rules, names.ADOPTED: "true"}),
        *(device_class(), claim_template(), node, claim, resource_slice("dead", 1), *pods),
        *(*node_with_claim("b"), PINNED, resource_slice("b", 1), *pod_with_claim("q", "b")),
    ]


WAITING = pending_pod("p", resourceClaims=POD_CLAIMS)


@pytest.mark.parametrize(
    ("pods", "replacements"),
    [
        ([WAITING], 1),
        ([WAITING, pending_pod("second", resourceClaims=POD_CLAIMS)], 1),
        ([pending_pod("p", resourceClaims=POD_CLAIMS, nodeSelector={"no": "node"})], 0),
        ([], 0),
    ],
)
def test_beside_karpenter_a_repair_replaces_devices_that_a_pending_pod_needs(pods, replacements):
    result = plan(dead_cluster(*pods))

    assert [(c.method, len(c.replacements)) for c in result.commands] == [("repair", replacements)]
    assert not [new for step in result.scale_ups for new in step.launched]


@pytest.mark.parametrize("policy", ["WhenEmpty", "WhenEmptyOrUnderutilized"])
def test_a_failed_node_that_a_pending_pod_needs_is_not_deleted_as_empty(policy):
    options = {"repair_after": "100000h", "consolidationPolicy": policy, "consolidateAfter": "1s"}

    assert plan(dead_cluster(WAITING, **options)).commands == ()
    assert len(plan(dead_cluster(**options)).commands) == 1


@pytest.mark.parametrize(
    "record",
    [
        "",
        "[]",
        '{"nodes": {"a": {"devices": [{}]}}}',
        '{"types": {"m5.large": {"cpu": 1}}}',
        '{"types": {"a": {"d/dra-any": -1}}}',
    ],
)
def test_a_malformed_record_of_devices_is_ignored(record):
    assert list(
        get_pool_devices(load_snapshot(*broken_cluster(record=record)).store)["main"].by_type
    ) == ["m5.2xlarge"]


def test_the_order_of_events_does_not_change_the_devices():
    pending = pod_with_claim("p", "")[0]
    pending["metadata"] |= {"name": "pending", "uid": "pending"}
    items = cluster(resource_slice("b"), allocated_claim("idle", "b", (0,)), pending)
    inventory = read_inventory(encode_list(*items))
    resources = (kinds.NODES, kinds.PODS, *kinds.DEVICE_RESOURCES)
    events = [(resource, obj) for resource in resources for obj in inventory.sorted(resource)]
    for seed in range(30):
        store = Store()
        for event in Random(seed).sample(events, len(events)):
            store.put(*event)
        amounts = [only_devices(node.status.allocatable) for node in store.sorted(kinds.NODES)]
        assert [list(devices.values()) for devices in amounts] == [[2], [1]]
        [claim] = store.get(kinds.PODS, "pending", "shop").spec.resource_claims
        assert dict(claim.devices) == {f"{DRIVER}/dra-any": 1}

    store.drop(kinds.CLAIM_TEMPLATES, inventory.sorted(kinds.CLAIM_TEMPLATES)[0])
    problem = store.get(kinds.PODS, "p", "shop").spec.resource_claims[0].problem
    assert "was not found" in str(problem)


EXTENDED = "example.com/gpu"


def extended_pod(body):
    body["spec"]["containers"][0]["resources"]["limits"] = {EXTENDED: "1"}
    if body["spec"]["nodeName"]:
        mapping = {"containerName": "c", "resourceName": EXTENDED, "requestName": "gpu"}
        status = {"resourceClaimName": "p-gpu", "requestMappings": [mapping]}
        body["status"]["extendedResourceClaimStatus"] = status
    return body


def extended_cluster(*others, conditions=()):
    """Return a cluster whose pod gets its only device through an extended resource."""
    served = device_class()
    served["spec"]["extendedResourceName"] = EXTENDED
    return [
        *(POOL, served, *node_with_claim("a", *conditions), resource_slice("a", 1)),
        *(extended_pod(pod("p", "a")), allocated_claim("p", "a", (0,), consumers=["p"])),
        *(*node_with_claim("b"), PINNED, *others),
    ]


def test_an_extended_resource_that_a_driver_serves_counts_as_a_claim():
    drifted = extended_cluster(conditions=["Drifted"])
    [replacement] = plan(drifted).commands[0].replacements

    assert replacement.requests.keys() == {"cpu", "pods", f"{DRIVER}/dra-any"}
    assert summarize(load_anonymized(drifted)) == [(1, [("m5.2xlarge",)])]
    assert get_targets(plan(extended_cluster(resource_slice("b")))) == ["b"]
    assert plan(extended_cluster()).commands == ()
    assert list_scale_ups(extended_cluster(extended_pod(pending_pod("q")))) == [("m5.2xlarge",)]


def with_plugin(node):
    node["status"]["allocatable"] = node["status"]["allocatable"] | {EXTENDED: "1"}
    return node


def test_a_pod_follows_its_pool_from_a_device_plugin_to_a_driver():
    main, served, node, claim, _, running, _, *others = extended_cluster(conditions=["Drifted"])
    del running["status"]["extendedResourceClaimStatus"]
    items = [main, served, with_plugin(node), claim, running, *others, *newer_node("c")]
    items.append(resource_slice("c", 1))

    [command] = plan([*items, *pod_with_claim("q", "c"), claim_template()]).commands

    assert [r.requests.keys() for r in command.replacements] == [
        {"cpu", "pods", f"{DRIVER}/dra-any"}
    ]
    assert get_targets(plan(items)) == ["c"]


def test_a_pod_follows_its_pool_from_a_driver_to_a_device_plugin():
    node, claim = newer_node("c")
    items = extended_cluster(with_plugin(node), claim, conditions=["Drifted"])

    assert get_targets(plan(items)) == ["c"]


@pytest.mark.parametrize(
    ("requested", "source", "waiting", "is_initialized"),
    [
        (EXTENDED, "driver", "q", True),
        (EXTENDED, "none", "q", False),
        (f"{DRIVER}/dra-any", "driver", "q", True),
        (f"{DRIVER}/dra-any", "none", "q", False),
        (f"{DRIVER}/dra-any", "plugin", "q", True),
        (f"{DRIVER}/dra-any", "plugin", "claim", False),
    ],
)
def test_a_node_is_initialized_once_it_serves_an_extended_resource_in_either_way(
    requested, source, waiting, is_initialized
):
    node, claim = node_with_claim("c", resources={"requests": {requested: "1"}})
    items = extended_cluster(
        with_plugin(node) if source == "plugin" else node,
        with_annotations(claim, {names.CREATED_FOR: f"shop/{waiting}"}),
        *[resource_slice("c", 1)] * (source == "driver"),
        *(extended_pod(pending_pod("q")), pending_pod("claim", resourceClaims=POD_CLAIMS)),
    )
    view = load_snapshot(*items).store

    blocker = initialization_blocker(view, view.node_claim("claim-c"), view.node("c"))

    assert (blocker and blocker[0]) == (None if is_initialized else "ResourceNotRegistered")


def test_a_node_that_karpenter_cannot_initialize_for_an_extended_resource_is_not_broken():
    _, served, node, *others = extended_cluster()
    del node["metadata"]["labels"][names.INITIALIZED]
    repaired = with_annotations(POOL, {names.REPAIR: "[]"})
    view = load_snapshot(repaired, served, node, *others).store
    without_pod = load_snapshot(repaired, served, node).store

    assert (list(list_unhealthy(view)), list(list_unhealthy(without_pod))) == ([], ["a"])


def test_the_template_of_the_guide_lets_its_pod_move():
    guide = (Path(__file__).parents[3] / "docs/disruption/kept-nodes.md").read_text()
    template, deployment = yaml.safe_load_all(re.search(r"```yaml\n(.*?)```", guide, re.DOTALL)[1])
    claims = deployment["spec"]["template"]["spec"]["resourceClaims"]
    nvidia = device_class()
    nvidia["metadata"] |= {"name": "gpu.nvidia.com", "uid": "nvidia"}
    others = (template, nvidia, resource_slice("b"))

    items = cluster(*others, spec=template["spec"]["spec"], claims=claims)

    assert get_targets(plan(items)) == ["b"]


def test_missing_device_kinds_are_named_only_if_a_pod_has_claims():
    without = (POOL, *node_with_claim("a"))
    snapshot = load_snapshot(*without, pod_with_claim("p", "a")[0])

    assert "ResourceSlice" in str(snapshot.unread)
    assert "ResourceSlice" not in str(load_snapshot(*without, pod("p", "a")).unread)


@pytest.mark.slow
@pytest.mark.parametrize("build", [cluster, extended_cluster])
@pytest.mark.parametrize("conditions", [[], ["Drifted"]])
def test_a_replay_moves_the_pod_as_the_plan_does(build, conditions):
    others = [] if conditions else [resource_slice("b")]
    items = build(*others, conditions=conditions)
    arguments = ["sim", "replay", "--from", "-", "--hours", "0.3", "-o", "json"]

    result = CliRunner().invoke(main, arguments, encode_list(*items))

    assert result.exit_code == 0, result.output
    assert '"evictions":1,' in "".join(result.output.split()), result.output
