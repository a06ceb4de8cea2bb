"""Replaces three real nodes under the applications, with unmoor or with `kubectl drain`."""

import json
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from time import monotonic  # noqa: TID251 - the clients run in real time

import pytest
import yaml

from tests.support.e2e.account import Account
from tests.support.e2e.apps import prestop, webhook, workloads
from tests.support.e2e.apps.clients import LAG_S, Clients
from tests.support.e2e.apps.results import Results
from tests.support.e2e.deployment import UNMOOR
from tests.support.e2e.real_nodes import TIMEOUT_S, is_in_service, real_cluster, run_ip
from unmoor.model import handover, names
from unmoor.model.config.settings import CONFIG_MAP_NAME

CONTROLLER = os.environ.get("UNMOOR_APPS_CONTROLLER", UNMOOR)
POOLS = Path(__file__).parents[4] / "examples/quickstart/1-nodepools.yaml"
NODE_COUNT, SYSTEM_NODE, NAMESPACE = 3, "system", "karpenter"
VALUES = {"cloud": "simulated", "clusterName": "shop", "surge": {"enabled": True}}
# Each of these belongs to the network namespace, and not to the machine.
NETWORK_SETTINGS = {
    "ipv4/ip_forward": "1",
    "ipv4/conf/all/send_redirects": "0",
    "ipv4/conf/cluster/send_redirects": "0",
    "bridge/bridge-nf-call-iptables": "0",
}


@contextmanager
def cluster_with_services(directory, images="pod nginx"):
    """Start a cluster with one node. One kube-proxy serves the clients, pods and API server."""
    if "UNMOOR_NODES_APPS" not in os.environ:
        pytest.skip("real applications need namespaces of their own: run `make e2e-apps` as root")
    with real_cluster(directory, images=images) as cluster:
        for name, value in NETWORK_SETTINGS.items():
            if (path := Path("/proc/sys/net", name)).exists():
                path.write_text(value)
        run_ip("route add 10.0.0.0/24 dev cluster")
        # This Service has no endpoints, so kube-proxy would reject connections to the API server.
        ignored = "service.kubernetes.io/service-proxy-name=none"
        cluster.plane.kubectl("label", "service/kubernetes", ignored)
        _start_nodes(cluster, [SYSTEM_NODE])
        command = [
            Path(os.environ["UNMOOR_NODES_CACHE"], "kube-proxy"),
            f"--kubeconfig={cluster.plane.kubeconfig}",
            f"--hostname-override={SYSTEM_NODE}",
            "--proxy-mode=iptables",
            "--masquerade-all",
            # With these values, it leaves the machine's settings alone.
            "--conntrack-max-per-core=0",
            "--conntrack-tcp-timeout-established=0",
            "--conntrack-tcp-timeout-close-wait=0",
            f"--oom-score-adj={Path('/proc/self/oom_score_adj').read_text().strip()}",
        ]
        try:
            with _running(cluster, "kube-proxy", command):
                yield cluster
        finally:
            print(cluster.describe())  # noqa: T201 - pytest shows it only for a failed test


def roll_with_unmoor(cluster, budget):
    """Let a pool drift. Apart from a shorter bake time, all settings have their defaults."""
    plane = cluster.plane
    crds = subprocess.check_output([CONTROLLER, "crds", "--api=v1"], text=True)
    plane.kubectl("create", "--filename=-", input=crds)
    plane.wait_for_crds()
    cluster.watch_instances()
    plane.kubectl("create", "namespace", NAMESPACE)
    setting = "--from-literal=unmoor.driftBakeTime=10s"
    plane.kubectl("create", "configmap", CONFIG_MAP_NAME, f"--namespace={NAMESPACE}", setting)
    account = Account.from_chart(plane, "standalone", VALUES, namespace=NAMESPACE)
    options = (f"--kubeconfig={account.kubeconfig}", "--identity=unmoor", "--log-format=text")

    def replace(nodes):
        def count_left():
            return len(set(nodes) & set(cluster.nodes.current()))

        drift = json.dumps({"spec": {"template": {"metadata": {"labels": {"revision": "2"}}}}})
        plane.kubectl("patch", "nodepool/general", "--type=merge", "--patch", drift)
        while left := count_left():
            cluster.until("removal of a drifted node", lambda: count_left() < left)

    with _running(cluster, "unmoor", [CONTROLLER, *account.args, *options]):
        plane.create(*_build_pool(budget))
        return _measure(cluster, _deploy(cluster), replace)


def roll_with_kubectl(cluster):
    """Start all new nodes first, and drain each old one as soon as the previous one is empty."""

    def replace(nodes):
        _start_pool(cluster, "new")
        _drain(cluster.plane, nodes)

    _start_pool(cluster, "old")
    return _measure(cluster, _deploy(cluster), replace)


def roll_with_webhook(cluster):
    """Drain in the same way under the eviction webhook, and renew its certificate meanwhile."""

    def is_held():
        nodes = cluster.nodes.current().values()
        return any(names.WAITING_FOR in node["metadata"].get("annotations", {}) for node in nodes)

    def replace(nodes):
        failed_calls = webhook.count_failed_calls(cluster.plane)
        with ThreadPoolExecutor(1) as executor:
            drains = executor.submit(_drain, cluster.plane, nodes)
            cluster.until("a refused eviction", is_held)
            webhook.renew_certificate(cluster)
            assert not drains.done(), "the drains ended before the renewal"
            drains.result()
        assert webhook.count_failed_calls(cluster.plane) == failed_calls

    _start_pool(cluster, "old")
    old = _deploy(cluster)
    webhook.install(cluster)
    _start_pool(cluster, "new")
    return _measure(cluster, old, replace)


def patch_in_turn(cluster):
    """Run `unmoor drain --exec`, kill it during the second node's command, and resume it.

    The nodes share the kernel of the host, and with it one boot ID, so none is rebooted.
    """
    plane, log = cluster.plane, cluster.plane.directory / "patched"
    script = (
        'echo "$NODE_NAME" >> patched; until [ "$NODE_NAME" != old-1 ] || [ -e killed ]; '
        "do sleep 1; done"
    )
    selector = ",".join(f"{key}={value}" for key, value in workloads.POOL_LABELS.items())
    command = [UNMOOR, "drain", f"--selector={selector}", f"--exec={script}", "--no-reboot"]
    command.append(f"--kubeconfig={plane.kubeconfig}")

    def patch(_replaced):
        log.touch()
        with subprocess.Popen(command, cwd=plane.directory) as first:
            try:
                cluster.until(
                    "the second command", lambda: first.poll() or "old-1" in log.read_text()
                )
                assert first.poll() is None
            finally:
                first.kill()
                (plane.directory / "killed").touch()
        subprocess.run(
            [*command, "--rerun"], cwd=plane.directory, check=True, timeout=2 * TIMEOUT_S
        )
        assert log.read_text().split() == ["old-0", "old-1", "old-1", "old-2"]
        for node in plane.get("nodes")["items"]:
            assert is_in_service(node)
            assert names.MAINTENANCE not in node["metadata"].get("annotations", {})

    _start_pool(cluster, "old")
    _deploy(cluster)
    plane.kubectl("delete", "deployments", *(f"placeholder-{i}" for i in range(NODE_COUNT)))
    return _measure(cluster, (), patch)


def _start_pool(cluster, prefix):
    labels = [f"--node-labels={key}={value}" for key, value in workloads.POOL_LABELS.items()]
    _start_nodes(cluster, [f"{prefix}-{i}" for i in range(NODE_COUNT)], *labels)


def _drain(plane, nodes):
    plane.kubectl("taint", "nodes", *nodes, "old:PreferNoSchedule")
    for node in nodes:
        plane.kubectl("drain", node, timeout_s=TIMEOUT_S)


@contextmanager
def _running(cluster, name, command):
    log = cluster.plane.directory / f"{name}.log"
    process = cluster.plane.spawn(command, log, PATH=os.environ["PATH"])
    try:
        yield
        assert process.poll() is None, f"{name} has ended"
    finally:
        process.kill()
        process.wait()
        print(f"{log}:\n{log.read_text()}")  # noqa: T201 - pytest shows it only for a failed test


def _start_nodes(cluster, nodes, *flags):
    def are_in_service():
        current = cluster.nodes.current()
        return all(name in current and is_in_service(current[name]) for name in nodes)

    for name in nodes:
        cluster.start_node(name, *flags)
    cluster.until("ready nodes", are_in_service)


def _build_pool(budget):
    """This cluster has no Karpenter to adopt from, so the pool gets only the marks of `adopt`."""
    node_class, pool, _ = yaml.safe_load_all(POOLS.read_text())
    marks = handover.adopt_patch(pool, surge=True)["metadata"]["annotations"]
    del marks[names.ADOPTED]
    pool["metadata"]["annotations"] = marks
    pool["spec"]["disruption"]["budgets"] = [{"nodes": str(budget)}]
    template = pool["spec"]["template"]
    template["metadata"] = {"labels": workloads.POOL_LABELS}
    instance_type = {"key": names.INSTANCE_TYPE, "operator": "In", "values": ["m5.large"]}
    template["spec"]["requirements"].append(instance_type)
    return node_class, pool


def _deploy(cluster):
    """Start the applications in their fixed layout, and return the nodes to replace."""
    plane = cluster.plane
    plane.create(*(workloads.build_placeholder(f"placeholder-{i}") for i in range(NODE_COUNT)))
    prestop.install(plane)
    placeholders = cluster.wait_for_pods("placeholder-", NODE_COUNT)
    nodes = sorted(pod["spec"]["nodeName"] for pod in placeholders)
    plane.stop_component("kube-scheduler")
    workloads.create_apps(plane)
    targets = [*nodes, SYSTEM_NODE]
    plane.create(
        *(item for app in workloads.APPS for item in _build_bindings(cluster, app, targets))
    )
    plane.start_component("kube-scheduler")
    _wait_for_apps(cluster)
    return nodes


def _build_bindings(cluster, app, nodes):
    count = len(app.layout)
    cluster.until(f"pods of {app.name}", lambda: len(cluster.find_pods(app.name)) == count)
    for pod, index in zip(cluster.find_pods(app.name), app.layout, strict=True):
        yield {
            "apiVersion": "v1",
            "kind": "Binding",
            "metadata": {"name": pod["metadata"]["name"], "namespace": app.namespace},
            "target": {"kind": "Node", "name": nodes[index]},
        }


def _wait_for_apps(cluster):
    for app in workloads.APPS:
        cluster.wait_for_pods(app.name, len(app.layout))


def _measure(cluster, nodes, replace):
    """Count from when every client is served until every client is served by the new pods."""
    with Clients(cluster).running() as clients:
        cluster.until("responses to every client", clients.are_served)
        start = monotonic()
        replace(nodes)
        _wait_for_apps(cluster)
        finished = monotonic()
        cluster.until("end of the lag", lambda: monotonic() > finished + LAG_S)
        cluster.until("responses from the new pods", clients.are_served)
        end = monotonic()
    assert not {pod["spec"].get("nodeName") for pod in cluster.find_pods("")} & set(nodes)
    members = {app.name: clients.members[app.name] for app in workloads.ETCDS}
    return Results(clients.streams, members, start, end, rollout_s=finished - start)
