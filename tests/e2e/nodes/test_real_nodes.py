"""The image, the chart, drains and the agent on real kubelets. `make e2e-nodes` runs this."""

import asyncio
import json
import subprocess
from pathlib import Path

import pytest
import yaml

from hack.release.manifests import CHART
from tests.support.e2e import chart, karpenter
from tests.support.e2e.beside import FAST_SETTINGS
from tests.support.e2e.deployment import DEPLOY, UNMOOR
from tests.support.e2e.real_nodes import (
    POD_IMAGE,
    TIMEOUT_S,
    get_state,
    is_in_service,
    real_cluster,
)
from tests.support.e2e.traffic import PORT, send_requests
from tests.support.host.agent import AgentHost
from tests.support.host.logind import real_logind
from unmoor.app.connect import connect
from unmoor.model import handover, names
from unmoor.runtime.clock import SystemClock

pytestmark = pytest.mark.timeout(1500)

POOLS = Path(__file__).parents[3] / "examples/quickstart/1-nodepools.yaml"
SYSTEM_NODES, SYSTEM = ("system-1", "system-2"), {"role": "system"}
IN_NAMESPACE = "--namespace=karpenter"
VALUES = {
    "image": {"repository": "localhost/unmoor", "tag": "test", "pullPolicy": "Never"},
    "mode": "standalone",
    "cloud": "simulated",
    "clusterName": "shop",
    "nodeSelector": SYSTEM,
    "surge": {"enabled": True},
    "settings": FAST_SETTINGS,
}


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    """Two nodes outside every pool, and the chart under the `restricted` Pod Security level."""
    with real_cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        plane = cluster.plane
        for name in SYSTEM_NODES:
            cluster.start_node(name, "--node-labels=role=system", images="pod unmoor")
        crds = subprocess.check_output([UNMOOR, "crds", "--api=v1"], text=True)
        plane.kubectl("apply", "--filename=-", input=crds)
        plane.wait_for_crds()
        cluster.watch_instances()
        plane.kubectl("create", "namespace", "karpenter")
        level = "pod-security.kubernetes.io/enforce=restricted"
        plane.kubectl("label", "namespace/karpenter", level)
        options = (IN_NAMESPACE, f"--kubeconfig={plane.kubeconfig}", "--values=-")
        result = chart.run_tool(
            "helm", "install", "unmoor", CHART, *options, stdin=json.dumps(VALUES)
        )
        assert result.returncode == 0, result.stderr
        yield cluster


@pytest.fixture
def cluster(installed):
    yield installed
    print(installed.describe())  # noqa: T201 - pytest shows it only for a failed test


@pytest.fixture
def controllers(cluster):
    return cluster.wait_for_pods("unmoor-", 2)


def name_of(item):
    return item["metadata"]["name"]


def build_pod_spec(mode, **spec):
    return {"containers": [{"name": "main", "image": POD_IMAGE, "args": [mode]}], **spec}


def deploy_server(cluster, name, node_selector, *, replicas=2, **spec):
    """Run replicas with a PDB and a Service, and return them once they receive requests."""
    spec = build_pod_spec("serve", nodeSelector=node_selector, **spec)
    spec["containers"][0] |= {
        "readinessProbe": {"tcpSocket": {"port": PORT}, "periodSeconds": 2, "timeoutSeconds": 10},
        # As in production, this covers the time until clients learn that the pod is terminating.
        "lifecycle": {"preStop": {"sleep": {"seconds": 5}}},
    }
    plane = cluster.plane
    plane.create(karpenter.deployment(name, pool="", replicas=replicas, **spec))
    plane.kubectl("create", "pdb", name, f"--selector=app={name}", "--min-available=1")
    plane.kubectl("create", "service", "clusterip", name, f"--tcp={PORT}")
    pods = cluster.wait_for_pods(name, replicas)
    with send_requests(cluster.endpoints, name) as traffic:
        cluster.until("first response", lambda: traffic.served)
    return pods


def find_leader(cluster):
    def read_holder():
        args = ("lease/unmoor", IN_NAMESPACE, "--output=jsonpath={.spec.holderIdentity}")
        return cluster.pods.current().get(cluster.plane.kubectl("get", *args, check=False).stdout)

    return cluster.until("leader", read_holder)


def test_controller_runs_as_a_pod_and_logs_only_json(cluster, controllers):
    assert name_of(find_leader(cluster)) in map(name_of, controllers)
    for pod in controllers:
        log = cluster.plane.kubectl("logs", name_of(pod), IN_NAMESPACE).stdout
        messages = [json.loads(line)["message"] for line in log.splitlines()]

        assert {"starting", "metrics on port 8000, health on 8081"} <= set(messages)
        assert pod["status"]["containerStatuses"][0]["restartCount"] == 0


@pytest.mark.usefixtures("controllers")
def test_controller_replaces_a_drifted_node_and_no_request_fails(cluster, record_property):
    node_class, pool, _ = yaml.safe_load_all(POOLS.read_text())
    cluster.plane.create(node_class, pool)
    pods = deploy_server(cluster, "shop", {names.NODE_POOL: name_of(pool)})
    [old] = {pod["spec"]["nodeName"] for pod in pods}

    with send_requests(cluster.endpoints, "shop") as traffic:
        drift = json.dumps({"spec": {"template": {"metadata": {"labels": {"revision": "2"}}}}})
        cluster.plane.kubectl("patch", "nodepool", name_of(pool), "--type=merge", "--patch", drift)
        cluster.until("removal of the node", lambda: old not in cluster.nodes.current())
        [new] = {pod["spec"]["nodeName"] for pod in cluster.wait_for_pods("shop", 2)}

    record_property("traffic", traffic)
    assert (traffic.failed, set(traffic.served)) == ({}, {old, new})
    assert [cluster.wait_for_exit_code(name_of(pod)) for pod in pods] == [0, 0]
    assert set(cluster.running) == {*SYSTEM_NODES, new}
    assert cluster.nodes.current()[new]["metadata"]["labels"]["revision"] == "2"


@pytest.mark.usefixtures("controllers")
def test_drain_moves_both_replicas_and_the_leader_and_no_request_fails(cluster, record_property):
    plane, leader = cluster.plane, find_leader(cluster)
    node = leader["spec"]["nodeName"]
    [other] = set(SYSTEM_NODES) - {node}
    plane.kubectl("cordon", other)
    pods = deploy_server(cluster, "blog", SYSTEM)
    plane.kubectl("uncordon", other)

    with send_requests(cluster.endpoints, "blog") as traffic:
        command = [
            UNMOOR,
            "drain",
            node,
            "--delete-emptydir-data",
            f"--kubeconfig={plane.kubeconfig}",
        ]
        subprocess.run(command, check=True, timeout=TIMEOUT_S)
        # A drain does not wait for the kubelet to remove the object of a pod that has exited.
        left = f"--field-selector=spec.nodeName={node},status.phase!=Succeeded"
        assert plane.get("pods", "-A", left)["items"] == []
        cluster.wait_for_pods("blog", 2)

    record_property("traffic", traffic)
    assert (traffic.failed, set(traffic.served)) == ({}, {node, other})
    assert [cluster.wait_for_exit_code(name_of(pod)) for pod in (*pods, leader)] == [0, 0, 0]
    assert find_leader(cluster)["spec"]["nodeName"] == other
    plane.kubectl("uncordon", node)


def move_single_replica(cluster, name, *prepare, pool_annotations=None):
    """Have the controller replace the node of one replica, and return the traffic meanwhile."""
    plane = cluster.plane
    node_class, pool, _ = yaml.safe_load_all(POOLS.read_text())
    node_class["metadata"]["name"] = pool["metadata"]["name"] = name
    pool["spec"]["template"]["spec"]["nodeClassRef"]["name"] = name
    pool["metadata"]["annotations"] = pool_annotations or {}
    taint = {"key": name, "effect": "NoSchedule"}
    pool["spec"]["template"]["spec"]["taints"] = [taint]
    plane.create(node_class, pool)
    [pod] = deploy_server(cluster, name, {names.NODE_POOL: name}, replicas=1, tolerations=[taint])
    plane.kubectl(*prepare)

    with send_requests(cluster.endpoints, name) as traffic:
        drift = json.dumps({"spec": {"template": {"metadata": {"labels": {"revision": "2"}}}}})
        plane.kubectl("patch", "nodepool", name, "--type=merge", "--patch", drift)
        old = pod["spec"]["nodeName"]
        cluster.until("removal of the node", lambda: old not in cluster.nodes.current())
        cluster.wait_for_pods(name, 1)

    before = set(cluster.running)
    plane.kubectl("delete", "deployment,pdb,nodepool", name, "--ignore-not-found")
    cluster.until("removal of the pool's node", lambda: set(cluster.running) < before)
    return traffic


@pytest.mark.usefixtures("controllers")
def test_surge_moves_a_single_replica_past_its_pdb_and_no_request_fails(cluster, record_property):
    traffic = move_single_replica(
        cluster, "admin", "annotate", "deployment/admin", f"{names.SURGE}=true"
    )

    record_property("traffic", traffic)
    assert (traffic.failed, len(traffic.served)) == ({}, 2)


@pytest.mark.usefixtures("controllers")
def test_a_single_replica_surges_by_default_and_no_request_fails(cluster, record_property):
    """This cluster has no Karpenter to adopt from, so the pool gets only the mark of `adopt`."""
    mark = handover.get_mark_changes({}, surge=True)

    traffic = move_single_replica(cluster, "mail", "delete", "pdb/mail", pool_annotations=mark)

    record_property("traffic", traffic)
    assert (traffic.failed, len(traffic.served)) == ({}, 2)


@pytest.mark.usefixtures("controllers")
def test_control_moving_a_single_replica_without_a_surge_loses_requests(cluster, record_property):
    traffic = move_single_replica(cluster, "forum", "delete", "pdb/forum")

    record_property("traffic", traffic)
    assert traffic.served
    assert traffic.failed


def test_control_deleting_both_replicas_loses_requests(cluster, record_property):
    deploy_server(cluster, "wiki", SYSTEM)

    with send_requests(cluster.endpoints, "wiki") as traffic:
        cluster.plane.kubectl("delete", "pods", "--selector=app=wiki", timeout_s=TIMEOUT_S)
        cluster.wait_for_pods("wiki", 2)

    record_property("traffic", traffic)
    assert traffic.served
    assert traffic.failed


def test_controller_that_is_deleted_while_it_starts_is_not_killed(cluster, controllers):
    def delete(pod):
        cluster.plane.kubectl("delete", "pod", name_of(pod), IN_NAMESPACE, "--wait=false")

    def find_starting():
        pods = (pod for pod in cluster.find_pods("unmoor-") if "running" in get_state(pod))
        return next((pod for pod in pods if name_of(pod) not in map(name_of, controllers)), None)

    delete(controllers[0])
    starting = cluster.until("new controller container", find_starting)
    delete(starting)

    # Before the interpreter has started, the signal itself ends the process.
    assert cluster.wait_for_exit_code(name_of(starting)) in {0, 143}


async def test_agent_stops_pods_in_phases_and_cleans_up_after_the_reboot(cluster):
    async def until(what, probe):
        # logind needs the event loop meanwhile, for its calls to the stub of systemd.
        return await asyncio.to_thread(cluster.until, what, probe)

    plane = cluster.plane
    plane.kubectl("apply", f"--filename={DEPLOY}/agent/rbac.yaml")
    cluster.start_node("a")
    await until("node", lambda: "a" in cluster.nodes.current())
    periods = ("--shutdown-grace-period=90s", "--shutdown-grace-period-critical-pods=60s")
    async with real_logind() as harness, connect(str(plane.kubeconfig), "", SystemClock()) as api:
        host = AgentHost(harness, api, cluster.build_kubeconfig("unmoor:agent:a", "unmoor:agents"))
        await host.add_pod("a-web", **build_pod_spec("serve"))
        lingering = build_pod_spec("linger", terminationGracePeriodSeconds=3600)
        await host.add_pod("a-batch", **lingering)
        critical = build_pod_spec("serve", priorityClassName=names.SYSTEM_NODE_CRITICAL)
        await host.add_pod("a-dns", **critical)
        await asyncio.to_thread(cluster.wait_for_pods, "a-", 3)

        agent = await host.start(*periods)
        await harness.request_reboot()
        await until("reboot", lambda: harness.started)
        assert plane.get("pods", "--field-selector=metadata.name=a-dns")["items"] == []
        assert await host.is_marked()
        assert_stopped_in_phases(cluster)

        agent.terminate()
        await agent.communicate()
        cluster.stop_node("a")
        await harness.restart_bus()
        cluster.start_node("a")
        agent = await host.start(*periods)
        await host.add_pod("a-next", **build_pod_spec("serve"))
        await asyncio.to_thread(cluster.wait_for_pods, "a-next", 1)
        await until("node without marks", lambda: is_in_service(cluster.nodes.current()["a"]))
        agent.terminate()
        await agent.communicate()

    assert agent.returncode == 0


def assert_stopped_in_phases(cluster):
    def find_first(name, is_match):
        versions = enumerate(cluster.pods.history())
        return next((i, pod) for i, pod in versions if name_of(pod) == name and is_match(pod))

    def is_deleting(pod):
        return "deletionTimestamp" in pod["metadata"]

    # The pod that ignores SIGTERM is killed after the phase, not after its own hour.
    codes = [cluster.wait_for_exit_code(name) for name in ("a-web", "a-batch", "a-dns")]
    assert codes == [0, 137, 0]
    _, batch = find_first("a-batch", is_deleting)
    assert batch["metadata"]["deletionGracePeriodSeconds"] <= 30
    assert karpenter.conditions(batch)["DisruptionTarget"] == "True"
    web_stopped, _ = find_first("a-web", lambda pod: "terminated" in get_state(pod))
    dns_deleted, _ = find_first("a-dns", is_deleting)
    assert web_stopped < dns_deleted
