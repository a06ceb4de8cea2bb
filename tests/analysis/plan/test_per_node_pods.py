"""Every kind of per-node pod stays on its node, and has its real size on each new node."""

import json

import pytest

from tests.support.analysis.random_dumps import run_plan
from tests.support.app import kubectl_dumps as dumps
from tests.support.app.kubectl_dumps import obj
from tests.support.e2e.karpenter import requirement
from tests.support.model.v1_manifests import ec2_node_class
from tests.support.sim.simulated_cluster import BESIDE, with_cluster
from unmoor.engine.pods.requests import pod_requests
from unmoor.engine.snapshot.builder import ClusterStateBuilder
from unmoor.model import kinds, names
from unmoor.sim.replay.world import Restored
from unmoor.sim.virtual_time import run
from unmoor.snapshot.loader import SnapshotOptions, from_files

DECLARED = {names.DAEMON_SET_POD: "true"}
KINDS = ("custom", "declared", "declared-bare", "static", "sidecar", "new-template")
TYPES = ("m5.large", "m5.xlarge", "m5.2xlarge")


def container(name, cpu, **fields):
    return {"name": name, "image": name, "resources": {"requests": {"cpu": cpu}}, **fields}


def with_owner(pod, api_version, kind, name="agent"):
    owner = {"apiVersion": api_version, "kind": kind, "name": name, "uid": f"{kind}-{name}"}
    pod["metadata"]["ownerReferences"] = [owner | {"controller": True}] if kind else []
    return pod


def per_node(kind, node="a"):
    """Return a per-node pod whose next copy requests 1 CPU, after its DaemonSet if it has one."""
    term = {"matchFields": [requirement("metadata.name", node)]}
    pinned = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}
    pod = dumps.pod(f"agent-{node}", node, affinity={"nodeAffinity": pinned})
    pod["metadata"] |= {"namespace": "system", "labels": {"app": "agent"}}
    if kind == "custom":
        return [with_owner(pod, "apps.kruise.io/v1alpha1", "DaemonSet")]
    if kind == "static":
        pod["metadata"]["annotations"] = {names.MIRROR_POD: "1"}
        return [with_owner(pod, "v1", "Node", node)]
    if kind.startswith("declared"):
        pod["metadata"]["annotations"] = DECLARED
        return [with_owner(pod, "example.com/v1", "NodeAgent" * (kind == "declared"), node)]
    pod["spec"]["containers"] = [container("c", "200m")]
    template = {"metadata": {"labels": {"app": "agent"}}, "spec": {}}
    template["spec"]["containers"] = [container("c", "200m" if kind == "sidecar" else "1")]
    if kind == "sidecar":
        pod["spec"]["initContainers"] = [container("proxy", "800m", restartPolicy="Always")]
    pod["metadata"]["labels"][names.POD_TEMPLATE_GENERATION] = "2" if kind == "sidecar" else "1"
    meta = {"namespace": "system", "annotations": {names.TEMPLATE_GENERATION: "2"}}
    spec = {"selector": {"matchLabels": {"app": "agent"}}, "template": template}
    return [obj("DaemonSet", "agent", meta, spec=spec), with_owner(pod, "apps/v1", "DaemonSet")]


def build_cluster(*items, nodes="a"):
    required = [
        requirement(names.INSTANCE_TYPE, *TYPES),
        requirement(names.CAPACITY_TYPE, "on-demand"),
    ]
    pool = dumps.pool(
        {"requirements": required}, consolidateAfter="0s", budgets=[{"nodes": "100%"}]
    )
    members = [item for name in nodes for item in dumps.node_with_claim(name)]
    web = dumps.pod("web", "a", cpu="1500m")
    return [
        obj("PodDisruptionBudget", "none"),
        ec2_node_class("class"),
        pool,
        *members,
        web,
        *items,
    ]


def write(tmp_path, items):
    (tmp_path / "dump.json").write_bytes(dumps.encode_list(*items))
    return tmp_path / "dump.json"


def build_state(*items, nodes="a"):
    snapshot = dumps.load_snapshot(*build_cluster(*items, nodes=nodes))
    return ClusterStateBuilder().build(snapshot.store.freeze(), snapshot.types)


def get_overhead(state, instance_type, pool="main"):
    [template] = (t for t in state.templates if t.node_pool == pool)
    return template.add_extra_overhead(template.daemon_overhead, (instance_type,)).get("cpu", 0)


@pytest.mark.parametrize("kind", KINDS)
def test_a_plan_launches_one_node_with_room_for_the_pod(kind, tmp_path):
    plan = run_plan(write(tmp_path, build_cluster(*per_node(kind))), "--wait=2h")

    assert len(plan["commands"]) == 1
    assert [node["instanceType"] for node in plan["nodes"]] == ["m5.2xlarge", "m5.xlarge"]


@pytest.mark.parametrize("kind", KINDS)
def test_a_replay_gives_the_new_node_a_pod_of_that_size(kind, tmp_path):
    path = write(tmp_path, build_cluster(*per_node(kind)))

    async def replay():
        async with Restored(from_files([path], SnapshotOptions(keeps_raw=True))) as env:
            process = env.unmoor()
            await process.start()
            await env.clock.sleep(300)
            await process.stop()
            [node] = env.ctx.store.sorted(kinds.NODES)
            return node, env.ctx.store.pods_on(node.name)

    node, pods = run(replay())

    assert node.metadata.labels[names.INSTANCE_TYPE] == "m5.xlarge"
    assert sorted((pod_requests(p)["cpu"], p.is_daemon_or_static) for p in pods) == [
        (1000, True),
        (1500, False),
    ]


@with_cluster(BESIDE)
async def test_a_node_claim_for_karpenter_requests_the_pod_of_a_custom_controller(cluster):
    cluster.add_pool()
    cluster.add_node("a")
    cluster.deploy(cpu="1500m")
    [pod] = per_node("custom")
    pod["metadata"] |= {"namespace": "default"}
    cluster.server.create(kinds.PODS.ref("agent-a", "default"), json.loads(json.dumps(pod)))
    await cluster.start()
    await cluster.until(lambda: cluster.created)

    assert cluster.created[0]["spec"]["resources"]["requests"]["cpu"] == "2500m"


@pytest.mark.parametrize(("owner", "is_empty"), [("NodeAgent", True), ("StatefulSet", False)])
def test_a_node_group_node_with_only_a_declared_pod_is_empty(owner, is_empty):
    labels = dumps.NODE_LABELS | {"eks.amazonaws.com/nodegroup": "workers"}
    pods = [with_owner(per_node("declared", name)[0], "apps/v1", owner) for name in "ab"]
    nodes = [dumps.node(name, labels) for name in "ab"]
    snapshot = dumps.load_snapshot(*nodes, *pods, dumps.pod("web", "a", cpu="6"))

    assert dumps.first_command(snapshot, 3600).endswith("/delete b") is is_empty


@pytest.mark.parametrize(("nodes", "expected"), [("a", 1000), ("ab", 1000), ("abc", 0)])
def test_a_pod_is_expected_if_half_of_the_nodes_have_it(nodes, expected):
    state = build_state(*per_node("custom"), nodes=nodes)

    assert [get_overhead(state, name) for name in TYPES] == [expected] * 3
    assert [node.daemon_reserved for node in state.nodes] == [{}] * len(nodes)


def test_a_pod_is_not_expected_on_a_type_whose_nodes_lack_it():
    node, claim = dumps.node_with_claim("b")
    node["metadata"]["labels"] |= {names.INSTANCE_TYPE: "m5.large"}

    state = build_state(*per_node("custom"), node, claim)

    assert [get_overhead(state, name) for name in TYPES] == [0, 1000, 1000]


def test_a_pod_on_a_minority_of_the_nodes_is_not_expected_on_types_that_the_pool_lacks():
    smaller = [item for name in "bc" for item in dumps.node_with_claim(name)]
    for node in smaller[::2]:
        node["metadata"]["labels"] |= {names.INSTANCE_TYPE: "m5.large"}

    state = build_state(*per_node("static"), *smaller)

    assert [get_overhead(state, name) for name in TYPES] == [0, 0, 1000]


@pytest.mark.parametrize(("kind", "expected"), [("declared", 1000), ("static", 0)])
def test_a_pool_without_nodes_gets_no_static_pod_of_another_pool(kind, expected):
    other = build_cluster()[2]
    other["metadata"] |= {"name": "other", "uid": "other"}

    assert get_overhead(build_state(*per_node(kind), other), "m5.large", "other") == expected


def test_pods_that_look_alike_add_up_on_a_node_but_not_across_nodes():
    second = per_node("declared")[0]
    second["metadata"] |= {"name": "second", "uid": "second"}
    one_each = (*per_node("declared"), *per_node("declared", "b"))

    assert get_overhead(build_state(*one_each, nodes="ab"), "m5.xlarge") == 1000
    assert get_overhead(build_state(*per_node("declared"), second), "m5.xlarge") == 2000


def test_a_pod_that_does_not_fit_on_its_node_counts():
    [pending] = per_node("custom")
    pending["spec"]["nodeName"], pending["status"] = "", {"phase": "Pending"}

    assert get_overhead(build_state(pending), "m5.xlarge") == 1000
