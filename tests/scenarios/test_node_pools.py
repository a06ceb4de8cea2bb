"""The controller on karpenter.sh/v1, in virtual time, against the schemas of the v1 CRDs."""

import pytest

from tests.invariants.ground_truth import is_deleting
from tests.support.model import v1_manifests
from tests.support.scenarios import objects
from tests.support.sim.simulated_cluster import LONG_DRAINS, STANDALONE, with_cluster
from unmoor.model import kinds, names
from unmoor.runtime.ports import DeleteOptions
from unmoor.sim import fixtures

POOL, CLASS = kinds.NODE_POOLS.ref("default"), kinds.NODE_CLASSES.ref("default")
WEB = kinds.DEPLOYMENTS.ref("web", "default")
NO_DISRUPTION = {"consolidateAfter": "Never", "budgets": [{"nodes": "0"}]}


async def create_pool(cluster, types=("m5.large",), claim=None, min_values=None, **spec):
    allowed = {"key": names.INSTANCE_TYPE, "operator": "In", "values": list(types)}
    allowed |= {"minValues": min_values} if min_values else {}
    on_demand = {"key": names.CAPACITY_TYPE, "operator": "In", "values": [names.ON_DEMAND]}
    claim = v1_manifests.node_claim(requirements=[allowed, on_demand], **claim or {})
    spec = {"template": {"spec": claim["spec"]}, "disruption": NO_DISRUPTION} | spec
    cluster.create((CLASS, v1_manifests.ec2_node_class()), (POOL, v1_manifests.node_pool(**spec)))
    await cluster.start(**LONG_DRAINS)


async def deploy_web(cluster, replicas, cpu="1500m", annotations=None):
    cluster.deploy(
        replicas=replicas, cpu=cpu, annotations=annotations, terminationGracePeriodSeconds=10
    )
    await cluster.run_for(30)


def bound_pods(cluster):
    return [pod for pod in cluster.get_all(kinds.PODS) if pod["spec"].get("nodeName")]


def drift_reasons(cluster):
    found = (conditions(claim).get("Drifted") for claim in cluster.get_all(kinds.NODE_CLAIMS))
    return [condition and condition["reason"] for condition in found]


def conditions(obj):
    return {c["type"]: c for c in obj.get("status", {}).get("conditions", ())}


def statuses(obj):
    return {kind: condition["status"] for kind, condition in conditions(obj).items()}


def taint_keys(node):
    return {taint["key"] for taint in node["spec"].get("taints") or ()}


def ref(obj):
    return kinds.KINDS[obj["kind"]].ref(obj["metadata"]["name"])


@with_cluster(STANDALONE, evaluates_cel=True)
async def test_status_labels_and_taints_are_those_of_v1(cluster):
    writes = []
    cluster.server.observers.append(lambda _, entry: writes.append(entry.obj))
    await create_pool(cluster)
    await deploy_web(cluster, 1)

    pool, (claim,), (node,) = (
        cluster.server.get(POOL),
        *map(cluster.get_all, (kinds.NODE_CLAIMS, kinds.NODES)),
    )
    assert statuses(pool) == dict.fromkeys(
        ("ValidationSucceeded", "NodeClassReady", "Ready"), "True"
    )
    assert (pool["status"]["nodes"], pool["status"]["resources"]["nodes"]) == (1, "1")
    steps = ("Launched", "Registered", "Initialized", "Ready")
    history = [statuses(obj) for obj in writes if obj["kind"] == "NodeClaim" and statuses(obj)]
    assert history[0] == dict.fromkeys(steps, "Unknown")
    assert history[-1] == dict.fromkeys(steps, "True")
    for obj in (pool, claim, cluster.server.get(CLASS)):
        assert {c["observedGeneration"] for c in conditions(obj).values()} == {1}
    assert claim["status"]["imageID"].startswith("ami-")
    labels = node["metadata"]["labels"]
    assert (labels[names.NODE_POOL], labels[names.EC2_NODE_CLASS]) == ("default", "default")
    assert names.PROVISIONER_NAME not in labels
    assert names.UNREGISTERED in taint_keys(next(obj for obj in writes if obj["kind"] == "Node"))
    assert not taint_keys(node)

    writes.clear()
    await cluster.run_for(400)
    assert not [obj for obj in writes if obj["kind"] in {"NodePool", "NodeClaim", "EC2NodeClass"}]


@with_cluster(STANDALONE, evaluates_cel=True)
async def test_consolidate_after_counts_from_the_last_pod_that_left(cluster):
    await create_pool(cluster, disruption={"consolidateAfter": "2m"})
    await deploy_web(cluster, 1)
    await cluster.run_for(120)
    (claim,) = cluster.get_all(kinds.NODE_CLAIMS)
    assert statuses(claim)["Consolidatable"] == "True"

    cluster.server.patch(WEB, {"spec": {"replicas": 0}})
    await cluster.run_for(110)

    kept = cluster.server.get(ref(claim))
    assert kept["status"]["lastPodEventTime"] > claim["status"]["lastPodEventTime"]
    assert "Consolidatable" not in statuses(kept)
    assert not cluster.get_all(kinds.DISRUPTIONS)
    await cluster.run_for(90)
    assert not cluster.get_all(kinds.NODE_CLAIMS)


@with_cluster(STANDALONE, evaluates_cel=True)
async def test_provisioning_stops_at_the_node_limit(cluster):
    await create_pool(cluster, limits={"nodes": "2"})
    await deploy_web(cluster, 4)
    assert len(cluster.get_all(kinds.NODE_CLAIMS)) == 2
    assert any("limits.nodes" in event["message"] for event in cluster.get_all(kinds.EVENTS))

    cluster.server.patch(POOL, {"spec": {"limits": {"nodes": "3"}}})
    await cluster.run_for(30)
    assert len(bound_pods(cluster)) == 3


@with_cluster(STANDALONE, evaluates_cel=True)
async def test_pods_are_packed_so_that_min_values_is_met(cluster):
    await create_pool(cluster, ("m5.large", "m5.xlarge", "m5.2xlarge"), min_values=2)
    await deploy_web(cluster, 4)  # Only an m5.2xlarge could hold them all.

    assert len(bound_pods(cluster)) == 4
    offered = [
        req["values"]
        for claim in cluster.get_all(kinds.NODE_CLAIMS)
        for req in claim["spec"]["requirements"]
        if req["key"] == names.INSTANCE_TYPE
    ]
    assert offered == [["m5.xlarge", "m5.2xlarge"]] * 2


@with_cluster(STANDALONE, evaluates_cel=True)
async def test_a_pod_that_fits_too_few_types_stays_pending_with_the_reason(cluster):
    await create_pool(cluster, ("m5.large", "m5.xlarge"), min_values=2)
    await deploy_web(cluster, 1, cpu="3")

    assert not cluster.get_all(kinds.NODE_CLAIMS)
    assert any("minValues is 2" in event["message"] for event in cluster.get_all(kinds.EVENTS))


@with_cluster(STANDALONE, evaluates_cel=True)
async def test_a_pool_launches_nothing_until_its_class_exists(cluster):
    await create_pool(cluster, claim={"nodeClassRef": v1_manifests.CLASS_REF | {"name": "late"}})
    await deploy_web(cluster, 1)
    assert not cluster.get_all(kinds.NODE_CLAIMS)
    assert (
        "ec2nodeclass/late does not exist"
        in conditions(cluster.server.get(POOL))["Ready"]["message"]
    )

    cluster.server.create(kinds.NODE_CLASSES.ref("late"), v1_manifests.ec2_node_class("late"))
    await cluster.run_for(40)
    assert len(bound_pods(cluster)) == 1


@with_cluster(STANDALONE, evaluates_cel=True)
async def test_a_deleted_node_keeps_a_protected_pod_until_its_grace_period_ends(cluster):
    await create_pool(cluster, claim={"terminationGracePeriod": "10m"})
    await deploy_web(cluster, 1, annotations={names.DO_NOT_DISRUPT: "true"})
    (claim,), (node,), (pod,) = map(cluster.get_all, (kinds.NODE_CLAIMS, kinds.NODES, kinds.PODS))

    cluster.server.delete(ref(claim), DeleteOptions())
    await cluster.run_for(560)

    assert names.KARPENTER_DISRUPTED in taint_keys(cluster.server.get(ref(node)))
    assert [p["metadata"] for p in cluster.get_all(kinds.PODS)] == [pod["metadata"]]
    await cluster.run_for(100)
    assert not cluster.server.has(ref(node))


@with_cluster(STANDALONE, evaluates_cel=True)
async def test_editing_expire_after_drifts_nodes_until_the_edit_is_undone(cluster):
    await create_pool(cluster)
    await deploy_web(cluster, 1)
    for value, reason in (("1s", "NodePoolDrifted"), ("720h", None)):
        cluster.server.patch(POOL, {"spec": {"template": {"spec": {"expireAfter": value}}}})
        await cluster.run_for(10)

        assert drift_reasons(cluster) == [reason]
        assert "Expired" not in conditions(cluster.get_all(kinds.NODE_CLAIMS)[0])


@with_cluster(STANDALONE, evaluates_cel=True)
async def test_a_static_pool_keeps_its_size(cluster):
    await create_pool(cluster, replicas=3)
    await deploy_web(cluster, 4)
    assert (len(cluster.get_all(kinds.NODES)), len(bound_pods(cluster))) == (3, 3)

    cluster.server.patch(WEB, {"spec": {"replicas": 0}})
    cluster.server.delete(ref(cluster.get_all(kinds.NODES)[0]), DeleteOptions())
    await cluster.run_for(60)
    assert len(cluster.get_all(kinds.NODES)) == 3

    cluster.server.patch(WEB, {"spec": {"replicas": 1}})
    await cluster.run_for(10)
    (pod,) = bound_pods(cluster)
    cluster.server.patch(POOL, {"spec": {"replicas": 1}})
    await cluster.run_for(60)
    assert [node["metadata"]["name"] for node in cluster.get_all(kinds.NODES)] == [
        pod["spec"]["nodeName"]
    ]


@with_cluster(STANDALONE, evaluates_cel=True)
async def test_a_drifted_static_pool_is_replaced_one_for_one(cluster):
    await create_pool(cluster, replicas=2, disruption={"consolidateAfter": "0s"})
    await deploy_web(cluster, 1)

    cluster.server.patch(POOL, {"spec": {"template": {"metadata": {"labels": {"a": "b"}}}}})
    await cluster.run_for(300)

    assert [n["metadata"]["labels"].get("a") for n in cluster.get_all(kinds.NODES)] == ["b", "b"]
    created = [e for e in cluster.get_all(kinds.DISRUPTIONS) if e["status"]["phase"] == "Succeeded"]
    assert len(created) == 2


def karpenter_hash(value):
    return {names.KARPENTER_POOL_HASH: value, f"{names.KARPENTER_POOL_HASH}-version": "v3"}


def _hand_to_karpenter(cluster):
    """Make the three claims look like Karpenter's: current, Drifted, and with an old hash."""
    cluster.server.patch(POOL, {"metadata": {"annotations": karpenter_hash("1")}})
    claims = cluster.get_all(kinds.NODE_CLAIMS)
    for obj, value in zip((*claims, *cluster.get_all(kinds.NODES)), "112112", strict=True):
        annotations = dict.fromkeys(obj["metadata"]["annotations"]) | karpenter_hash(value)
        cluster.annotate(ref(obj), annotations)
    drifted = v1_manifests.CONDITIONS[0] | {"type": "Drifted", "reason": "AMIDrift"}
    status = {"conditions": [*claims[1]["status"]["conditions"], drifted]}
    cluster.server.patch(ref(claims[1]), {"status": status}, subresource="status")
    for instance in cluster.get_all(kinds.INSTANCES):
        untagged = {"metadata": {"labels": None}, "spec": {"cluster": "", "token": ""}}
        cluster.server.patch(ref(instance), untagged)
    tainted = {"spec": {"taints": [{"key": names.KARPENTER_DISRUPTED, "effect": "NoSchedule"}]}}
    cluster.server.patch(ref(cluster.get_all(kinds.NODES)[0]), tainted)


@with_cluster(STANDALONE, evaluates_cel=True)
async def test_takeover_keeps_instances_and_drifts_only_what_had_drifted(cluster):
    await create_pool(cluster)
    await deploy_web(cluster, 3)
    await cluster.process.stop()
    _hand_to_karpenter(cluster)
    before = cluster.get_all(kinds.NODE_CLAIMS)
    await cluster.process.start()
    await cluster.run_for(60)
    assert cluster.get_all(kinds.NODE_CLAIMS) == before

    for claim in before:
        cluster.annotate(ref(claim), {names.MANAGED_BY: objects.CLUSTER})
    await cluster.run_for(900)

    assert drift_reasons(cluster) == [None, "AMIDrift", "NodePoolDrifted"]
    for old, new in zip(before, cluster.get_all(kinds.NODE_CLAIMS), strict=True):
        assert old["metadata"]["annotations"].items() < new["metadata"]["annotations"].items()
    assert not any(
        instance["spec"].get("terminate") for instance in cluster.get_all(kinds.INSTANCES)
    )
    assert not any(map(taint_keys, cluster.get_all(kinds.NODES)))

    cluster.server.patch(POOL, {"spec": {"disruption": {"budgets": [{"nodes": "1"}]}}})
    await cluster.run_for(600)
    assert drift_reasons(cluster) == [None] * 3
    assert cluster.server.has(ref(before[0]))
    assert len(bound_pods(cluster)) == 3


async def _start_forced_drift(cluster):
    """Drift the only node, and return it and its pods once its drain has begun."""
    (node,), pods = cluster.get_all(kinds.NODES), cluster.get_all(kinds.PODS)
    template = {"metadata": {"labels": {"revision": "2"}}}
    budgets = {"budgets": [{"nodes": "1"}]}
    cluster.server.patch(POOL, {"spec": {"template": template, "disruption": budgets}})
    await cluster.until(lambda: is_deleting(cluster.server.get(ref(node))))
    return node, pods


def is_running(cluster, pod):
    running = (p for p in cluster.get_all(kinds.PODS) if "deletionTimestamp" not in p["metadata"])
    return pod["metadata"]["uid"] in {p["metadata"]["uid"] for p in running}


async def _expect_deletion_at_the_deadline(cluster):
    node, pods = await _start_forced_drift(cluster)
    assert len(cluster.get_all(kinds.NODES)) == 2

    await cluster.run_for(585)
    assert all(is_running(cluster, pod) for pod in pods)
    await cluster.run_for(9)  # The pods have their 10 seconds to stop.
    assert not any(is_running(cluster, pod) for pod in pods)
    await cluster.run_for(60)
    assert not cluster.server.has(ref(node))
    assert [c["status"]["phase"] for c in cluster.get_all(kinds.DISRUPTIONS)] == ["Succeeded"]


@with_cluster(STANDALONE, evaluates_cel=True)
async def test_drift_deletes_a_pod_despite_its_pdb_when_the_grace_period_ends(cluster):
    await create_pool(cluster, claim={"terminationGracePeriod": "10m"})
    cluster.create(fixtures.pdb("web", "default", "web", maxUnavailable=0))
    await deploy_web(cluster, 1)

    await _expect_deletion_at_the_deadline(cluster)


@with_cluster(STANDALONE, evaluates_cel=True)
async def test_drift_keeps_a_protected_pod_until_the_grace_period_ends(cluster):
    await create_pool(cluster, claim={"terminationGracePeriod": "10m"})
    await deploy_web(cluster, 1, annotations={names.DO_NOT_EVICT: "true"})

    await _expect_deletion_at_the_deadline(cluster)


@with_cluster(STANDALONE, evaluates_cel=True)
async def test_drift_keeps_a_node_for_its_protected_daemon_until_the_grace_period_ends(cluster):
    await create_pool(cluster, claim={"terminationGracePeriod": "10m"})
    daemon = fixtures.pod_template("agent", {names.DO_NOT_DISRUPT: "true"})
    cluster.create(fixtures.workload(kinds.DAEMON_SETS, "agent", "default", daemon))
    await deploy_web(cluster, 1)

    node, _ = await _start_forced_drift(cluster)

    await cluster.run_for(560)
    assert cluster.server.has(ref(node))
    await cluster.run_for(60)
    assert not cluster.server.has(ref(node))


@pytest.mark.slow
@with_cluster(STANDALONE, evaluates_cel=True)
async def test_dead_nodes_that_recover_before_their_drain_count_against_the_budget(cluster):
    await create_pool(
        cluster, ["m5.2xlarge"], disruption=NO_DISRUPTION | {"budgets": [{"nodes": "1"}]}
    )
    pod = fixtures.pod_template("web", {})
    pod["spec"]["containers"][0]["ports"] = [{"containerPort": 80, "hostPort": 80}]
    pod["spec"]["tolerations"] = [
        {"key": names.UNREACHABLE, "operator": "Exists", "effect": "NoExecute"}
    ]
    cluster.create(fixtures.workload(kinds.DEPLOYMENTS, "web", "default", pod, replicas=4))
    await cluster.run_for(60)
    old = {node["metadata"]["name"] for node in cluster.get_all(kinds.NODES)}
    for name in sorted(old)[:2]:
        cluster.env.kubelets.crash(name, 500)
    await cluster.run_for(400)
    template = cluster.server.get(POOL)["spec"]["template"]
    template["spec"]["requirements"][0]["values"].append("m5.large")
    cluster.server.patch(
        POOL, {"spec": {"template": template, "disruption": {"consolidateAfter": "0s"}}}
    )
    await cluster.until(lambda: len(cluster.get_all(kinds.NODE_CLAIMS)) > len(old), 60)
    await cluster.process.kill()
    [command] = cluster.get_all(kinds.DISRUPTIONS)
    assert (command["status"]["phase"], len(command["spec"]["nodes"])) == ("Launching", 2)

    await cluster.run_for(120)
    await cluster.process.start()
    await cluster.run_for(30)

    assert len(old - {node["metadata"]["name"] for node in cluster.get_all(kinds.NODES)}) == 1
    [kept] = cluster.server.get(ref(command))["status"]["leftOut"].values()
    assert "disruption budget 1" in kept["message"]
