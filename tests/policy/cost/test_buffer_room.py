"""Every method keeps the room of CapacityBuffers. A node has 8 cores, and a virtual pod needs 3."""

import pytest
from click.testing import CliRunner

from tests.support.app.kubectl_dumps import (
    encode_list,
    first_command,
    load_snapshot,
    node_with_claim,
    obj,
    pod,
    pool,
    propose,
    read_inventory,
    true_conditions,
)
from tests.support.capacity_buffers import capacity_buffer, pod_template
from unmoor.analysis.plan.build import build_plan
from unmoor.analysis.plan.planner import PlanScope
from unmoor.app.cli import main
from unmoor.model import names
from unmoor.policy.provisioning.buffers import MAX_PODS_PER_BUFFER, read_buffers
from unmoor.reports.dump.writer import build_anonymizer, encode_dump
from unmoor.snapshot.instance_types import PriceSource
from unmoor.snapshot.loader import assemble
from unmoor.steps.verdict import Reason

POLICIES = ["WhenEmpty", "WhenEmptyOrUnderutilized"]
WEB = {"apiGroup": "apps", "kind": "Deployment", "name": "web"}


def limited_to(*types, **disruption):
    requirements = [
        {"key": names.INSTANCE_TYPE, "operator": "In", "values": types or ["m5.2xlarge"]},
        {"key": names.CAPACITY_TYPE, "operator": "In", "values": ["on-demand"]},
    ]
    return pool({"requirements": requirements}, budgets=[{"nodes": "100%"}], **disruption)


def nodes(node_names, *conditions):
    return [item for name in node_names for item in node_with_claim(name, *conditions)]


def spare(replicas, **template):
    return capacity_buffer(replicas=replicas), pod_template(**template)


def plan(*items, **scope):
    snapshot = load_snapshot(*items)
    return build_plan(snapshot.store, snapshot.moment, PlanScope(**scope))


def get_messages(snapshot):
    verdicts = propose(snapshot, 60).verdicts
    return {v.subject.name: v.message for v in verdicts if v.reason is Reason.CAPACITY_BUFFER}


def workload(kind, name, replicas, cpu="3", **meta):
    spec = {"replicas": replicas, "template": pod_template(cpu)["template"]}
    return obj(kind, name, meta, spec=spec)


@pytest.mark.parametrize("policy", POLICIES)
@pytest.mark.parametrize(("replicas", "kept"), [(0, 0), (2, 1), (3, 2), (100, 3)])
def test_only_the_empty_nodes_that_a_buffer_needs_are_kept(policy, replicas, kept):
    result = plan(limited_to(consolidationPolicy=policy), *nodes("abc"), *spare(replicas))
    assert result.after.nodes == kept
    assert not any(command.moves or command.replacements for command in result.commands)


@pytest.mark.parametrize("policy", POLICIES)
@pytest.mark.parametrize(("cpu", "kept"), [("1", 1), ("3", 2)])
def test_an_empty_node_goes_if_a_busy_one_has_the_room(policy, cpu, kept):
    protected = pod("p", "b", {"karpenter.sh/do-not-disrupt": "true"}, cpu)
    items = (limited_to(consolidationPolicy=policy), *nodes("ab"), protected, *spare(2))
    assert plan(*items).after.nodes == kept
    if kept == 2:
        assert "CapacityBuffer shop/spare would lose" in get_messages(load_snapshot(*items))["a"]


@pytest.mark.parametrize(("replicas", "kept"), [(1, 1), (2, 2)])
def test_pods_are_not_consolidated_into_the_room(replicas, kept):
    pods = pod("p", "a", cpu="2"), pod("q", "b", cpu="2")
    assert plan(limited_to(), *nodes("ab"), *pods, *spare(replicas)).after.nodes == kept


def test_a_node_stays_if_the_scheduler_would_split_up_the_room():
    """The pod of ``c`` fits beside the buffer on ``b``, but would be bound to the emptier ``a``."""
    protected = {"karpenter.sh/do-not-disrupt": "true"}
    pods = pod("p", "a", protected), pod("q", "b", protected, "4"), pod("r", "c", cpu="3")
    snapshot = load_snapshot(limited_to(), *nodes("abc"), *pods, *spare(1, cpu="6"))
    assert first_command(snapshot) == ""
    assert "c" in get_messages(snapshot)


@pytest.mark.parametrize("condition", ["Ready", "Drifted"])
@pytest.mark.parametrize("pods", [[], [pod("p", "a", cpu="100m")]])
def test_a_replacement_is_sized_for_the_room(condition, pods):
    owner = limited_to("m5.large", "m5.xlarge", "m5.2xlarge")
    [command] = plan(owner, *nodes("a", condition), *pods, *spare(1)).commands
    assert [new.instance_types[0] for new in command.replacements] == ["m5.xlarge"]
    assert len(command.moves) == len(pods)


def test_drift_waits_if_no_replacement_could_have_the_room():
    items = (limited_to("m5.large"), *nodes("a", "Drifted"), pod("p", "a"), *spare(1))
    assert first_command(load_snapshot(*items)) == ""
    assert "a" in get_messages(load_snapshot(*items))
    result = CliRunner().invoke(main, ["explain", "node/a", "--from", "-"], encode_list(*items))
    assert "CapacityBuffer shop/spare" in " ".join(result.output.split())


def test_the_pods_of_a_deleted_node_may_take_the_room():
    items = (limited_to(), *nodes("ab"), pod("p", "b", cpu="7"), *spare(2))
    [command] = plan(*items, deleted=("b",), steps=1).commands
    assert ([move.to for move in command.moves], command.replacements) == (["a"], ())


def host_term(side):
    term = {"topologyKey": names.HOSTNAME, "labelSelector": {"matchLabels": {"app": "web"}}}
    return {side: {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}


def test_virtual_pods_keep_their_anti_affinity_and_lose_their_claims():
    volumes = [{"name": "v", "persistentVolumeClaim": {"claimName": "absent"}}]
    affinity = host_term("podAntiAffinity")
    buffer = spare(2, cpu="1", labels={"app": "web"}, affinity=affinity, volumes=volumes)
    assert plan(limited_to(), *nodes("abc"), *buffer).after.nodes == 2


def test_a_virtual_pod_satisfies_no_affinity_of_a_real_one():
    follower = pod("p", "b", affinity=host_term("podAffinity"))
    items = (limited_to(), *nodes("a"), *nodes("b", "Drifted"), follower)
    commands = plan(*items, *spare(1, labels={"app": "web"})).commands
    assert not any(command.moves for command in commands)


def ready(status="True", **fields):
    return [true_conditions("ReadyForProvisioning")[0] | {"status": status, **fields}]


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"replicas": 5, "status": {"replicas": 2, "conditions": ready()}}, 2),
        ({"replicas": 5, "status": {"replicas": 2, "conditions": ready("False")}}, 0),
        ({"replicas": 5, "status": {"replicas": 2, "conditions": ready(observedGeneration=1)}}, 5),
        ({"replicas": 5, "limits": {"cpu": "10"}}, 3),
        ({"limits": {"cpu": "7", "memory": "1Gi"}}, 2),
        ({"scalableRef": WEB, "percentage": 21}, 3),
        ({"scalableRef": WEB, "percentage": 21, "replicas": 4}, 4),
        ({"replicas": 5, "provisioningStrategy": "buffer.gke.io/standby-capacity"}, 0),
        ({"replicas": -1}, 0),
        ({"replicas": 2**31 - 1}, MAX_PODS_PER_BUFFER),
    ],
)
def test_the_number_of_virtual_pods(fields, expected):
    buffer = capacity_buffer(meta={"generation": 2}, **fields)
    snapshot = load_snapshot(buffer, pod_template(), workload("Deployment", "web", 10))
    found = read_buffers(snapshot.store)
    assert (len(found.pods), found.problems) == (expected, ())


def test_replica_sets_stand_in_for_their_deployment():
    owners = [{"kind": "Deployment", "name": "web", "uid": "web", "controller": True}]
    sets = (
        workload(
            "ReplicaSet",
            f"web-{revision}",
            2,
            revision,
            ownerReferences=owners,
            annotations={"deployment.kubernetes.io/revision": revision},
        )
        for revision in ("9", "10")
    )
    found = read_buffers(
        load_snapshot(capacity_buffer(scalableRef=WEB, percentage=50), *sets).store
    )
    assert [p.spec.containers[0].resources.requests for p in found.pods] == [{"cpu": "10"}] * 2


@pytest.mark.parametrize("policy", POLICIES)
@pytest.mark.parametrize(
    ("items", "remedy"),
    [
        ([capacity_buffer(replicas=1)], "PodTemplate 'shape' was not found; create it"),
        ([capacity_buffer(scalableRef=WEB, replicas=1)], "Deployment 'web' was not found"),
        ([capacity_buffer(scalableRef=WEB | {"kind": "Rollout"})], "use one of Deployment"),
        ([capacity_buffer(podTemplateRef=None)], "set one"),
        ([capacity_buffer(replicas="two")], "correct or delete it"),
        ([capacity_buffer(limits={"cpu": "lots"}), pod_template()], "spec.limits"),
        (spare(1, cpu="lots"), "the requests of its pod template"),
    ],
)
def test_an_unreadable_buffer_keeps_empty_nodes(policy, items, remedy):
    snapshot = load_snapshot(limited_to(consolidationPolicy=policy), *nodes("a"), *items)
    assert first_command(snapshot, 60) == ""
    assert remedy in get_messages(snapshot)["a"]
    assert remedy in str(snapshot.notes)


def test_consolidation_fills_no_room_while_a_buffer_is_unreadable():
    items = (limited_to(), *nodes("ab"), pod("p", "a"), pod("q", "b"))
    assert first_command(load_snapshot(*items), 60) != ""

    snapshot = load_snapshot(*items, capacity_buffer(replicas=1))

    assert first_command(snapshot, 60) == ""
    assert "PodTemplate 'shape' was not found" in get_messages(snapshot)["a"]


@pytest.mark.parametrize("version", ["v1alpha1", "v1beta1"])
@pytest.mark.parametrize("ref", [{}, {"scalableRef": WEB}])
def test_an_anonymized_dump_keeps_the_buffer(version, ref):
    strategy = "buffer.x-k8s.io/active-capacity"
    buffer = capacity_buffer(replicas=3, provisioningStrategy=strategy, **ref)
    buffer["apiVersion"] = f"autoscaling.x-k8s.io/{version}"
    template = pod_template(labels={"team": "secret"})
    template["template"]["spec"]["containers"][0]["env"] = [{"name": "A", "value": "secret"}]
    items = (limited_to(), *nodes("abc"), buffer, template, workload("Deployment", "web", 0))
    original = read_inventory(encode_list(*items))

    dump = encode_dump(original, build_anonymizer(original))

    assert not any(word in dump for word in (b"spare", b"shape", b"secret", b"shop", b"web"))
    snapshot = assemble(read_inventory(dump), PriceSource())
    assert build_plan(snapshot.store, snapshot.moment).after.nodes == 2
