"""The webhook's objects, permissions, policies and certificate on a real API server."""

import json
import os
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from hack.release.manifests import CHART
from tests.support import ports
from tests.support.builders import node_manifest
from tests.support.controlplane import KUBECTL_POLL_S
from tests.support.e2e import chart, karpenter
from tests.support.e2e.account import Account, audited_plane
from tests.support.e2e.apps.webhook import count_failed_calls
from tests.support.e2e.deployment import UNMOOR
from tests.support.e2e.processes import run_process
from tests.support.real_time import TIMEOUT_S, eventually
from unmoor.app.webhook.registration import build_webhook, decode
from unmoor.model import names
from unmoor.model.crds.definitions import all_crds
from unmoor.sim.node.kubelet import HOLLOW_LABEL

pytestmark = pytest.mark.e2e

CONFIGURATION = "validatingwebhookconfiguration/unmoor-webhook"
IN_NAMESPACE, AS_UNMOOR = "--namespace=unmoor", "--as=system:serviceaccount:unmoor:unmoor"
ENV = {"PYTHONPATH": os.environ.get("PYTHONPATH", "")}
PORT = ports.free()
NODE_LABELS = {HOLLOW_LABEL: names.TRUE, names.INSTANCE_TYPE: "m5.large", names.OS: "linux"}
WEBHOOK = {"port": PORT, "exemptUsers": ["ansible"], "excludedNamespaces": ["left-out"]}
VALUES = {"replicas": 1, "webhook": WEBHOOK}


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    with audited_plane(tmp_path_factory.mktemp("plane")) as started:
        yield started


def helm(plane, *args):
    options = (IN_NAMESPACE, f"--kubeconfig={plane.kubeconfig}")
    result = chart.run_tool("helm", *args, *options, stdin=json.dumps(VALUES))
    assert result.returncode == 0, result.stderr
    return result.stdout


def install(plane, *options):
    values = (chart.values_option("webhook"), "--values=-")
    helm(plane, "upgrade", "unmoor", CHART, "--install", *values, *options)


@pytest.fixture(scope="module", autouse=True)
def account(plane):
    install(plane, "--create-namespace")
    plane.kubectl("create", "namespace", "left-out")
    plane.create(node_manifest("a", {"labels": NODE_LABELS, "annotations": {"team": "shop"}}))
    relabel = ("label", "node/a", "a=b", "--dry-run=server", AS_UNMOOR)
    until("the policies", lambda: "unmoor may" in plane.kubectl(*relabel, check=False).stderr)
    return Account.from_chart(plane, "webhook", VALUES, namespace="unmoor")


def until(what, probe):
    return eventually(what, probe, poll_s=KUBECTL_POLL_S)


@contextmanager
def running(plane, name, *args):
    """Run the controller, and yield a function that waits for a line of its log."""
    log = plane.directory / f"{name}.log"
    process = plane.spawn([UNMOOR, *args, f"--identity={name}"], log, **ENV)

    def wait_for(message):
        eventually(message, lambda: message in log.read_text() or process.poll() is not None)
        assert process.poll() is None

    try:
        yield wait_for
    finally:
        process.send_signal(signal.SIGTERM)
        code = process.wait(TIMEOUT_S)
        print(log.read_text())  # noqa: T201 - pytest shows it only for a failed test
    assert code == 0


def is_held(plane, namespace="default", *options):
    """Send the dry run of the self-check."""
    name = names.WEBHOOK_CHECK_POD
    body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
    path = f"--raw=/api/v1/namespaces/{namespace}/pods/{name}/eviction?dryRun=All"
    args = ("create", path, "--filename=-", *options)
    error = plane.kubectl(*args, input=json.dumps(body), check=False).stderr
    assert names.WEBHOOK_CHECK_REPLY in error or "NotFound" in error
    return names.WEBHOOK_CHECK_REPLY in error


def run_command(plane, *args):
    log = plane.directory / "command.log"
    log.write_text("")
    command = [UNMOOR, *args, IN_NAMESPACE, f"--kubeconfig={plane.kubeconfig}"]
    assert plane.spawn(command, log, **ENV).wait(TIMEOUT_S) == 0, log.read_text()
    return log.read_text()


def test_the_account_can_change_only_the_bundle_and_the_wait_of_a_node(plane):
    def patch(target, path, value):
        change = json.dumps([{"op": "add", "path": path, "value": value}])
        args = (target, "--type=json", f"--patch={change}", "--dry-run=server", AS_UNMOOR)
        return plane.kubectl("patch", *args, check=False).stderr

    def can(request):
        args = ("auth", "can-i", *request.split(), IN_NAMESPACE, AS_UNMOOR)
        return plane.kubectl(*args, check=False).returncode == 0

    [entry] = plane.get(CONFIGURATION)["webhooks"]
    assert patch(CONFIGURATION, "/webhooks/0/clientConfig/caBundle", "YQ==") == ""
    for path, value in {
        "/webhooks/0/clientConfig": {"url": "https://127.0.0.1"},
        "/webhooks/0/clientConfig/service/name": "other",
        "/webhooks/0/rules/0/resources/-": "secrets",
        "/webhooks/0/failurePolicy": "Fail",
        "/webhooks/0/matchConditions": [],
        "/webhooks/0/namespaceSelector": {},
        "/webhooks/-": entry | {"name": "other.unmoor.dev"},
        "/metadata/finalizers": ["example.com/keep"],
    }.items():
        assert "may change only the caBundle" in patch(CONFIGURATION, path, value), path
    assert patch("node/a", "/metadata/annotations/unmoor.dev~1waiting-for", "{}") == ""
    for path, value in {
        "/metadata/annotations/a": "b",
        "/spec/unschedulable": True,
        "/spec/taints": [{"key": "a", "effect": "NoExecute"}],
    }.items():
        assert "may change only the annotation unmoor.dev/" in patch("node/a", path, value), path
    assert can("patch secret/unmoor-webhook")
    denied = ("delete nodes", "list secrets", "get secret/other", "create secrets")
    assert [*filter(can, (*denied, f"delete {CONFIGURATION}", f"patch {CONFIGURATION}-2"))] == []


def test_the_chart_and_the_flag_register_the_same_webhook(plane):
    [entry] = plane.get(CONFIGURATION)["webhooks"]

    del entry["matchConditions"], entry["objectSelector"]
    entry["namespaceSelector"]["matchExpressions"][0]["values"].remove("left-out")
    assert entry == build_webhook(entry["clientConfig"])


def apply(plane, server_side, change):
    """Apply the rendered chart, as Argo CD and Flux's kustomize-controller do."""
    rendered = helm(
        plane, "template", "unmoor", CHART, chart.values_option("webhook"), "-f-", change
    )
    conflicts = ("--force-conflicts",) if server_side.endswith("true") else ()
    plane.kubectl("apply", server_side, *conflicts, "--filename=-", input=rendered)


@pytest.mark.parametrize("is_server_side", ["true", "false"])
@pytest.mark.parametrize("upgrade", [install, apply], ids=["helm", "kubectl"])
def test_an_upgrade_keeps_the_certificate(plane, upgrade, is_server_side):
    bundle = [{"op": "add", "path": "/webhooks/0/clientConfig/caBundle", "value": "YQ=="}]
    plane.kubectl("patch", CONFIGURATION, "--type=json", f"--patch={json.dumps(bundle)}", AS_UNMOOR)
    data = '--patch={"data":{"tls.crt":"YQ=="}}'
    plane.kubectl("patch", "secret/unmoor-webhook", IN_NAMESPACE, data, AS_UNMOOR)

    user = f"{upgrade.__name__}-{is_server_side}"
    upgrade(
        plane, f"--server-side={is_server_side}", f"--set=webhook.exemptUsers={{ansible,{user}}}"
    )

    [entry] = plane.get(CONFIGURATION)["webhooks"]
    assert user in entry["matchConditions"][1]["expression"]
    assert decode(entry["clientConfig"]["caBundle"]) == "a"
    assert decode(plane.get("secret/unmoor-webhook", IN_NAMESPACE)["data"]["tls.crt"]) == "a"


@contextmanager
def two_replicas(plane, account):
    """The API server calls only the standby, which must verify the leader's certificate.

    Without kube-proxy, it reaches a Service only if that is an alias of a host.
    """
    alias = json.dumps({"spec": {"type": "ExternalName", "externalName": "localhost"}})
    plane.kubectl("patch", "service/unmoor-webhook", IN_NAMESPACE, f"--patch={alias}")
    port = [{"op": "add", "path": "/webhooks/0/clientConfig/service/port", "value": PORT}]
    plane.kubectl("patch", CONFIGURATION, "--type=json", f"--patch={json.dumps(port)}")
    args = (*account.args, f"--kubeconfig={account.kubeconfig}")
    with running(plane, "leader", *args, "--webhook-port=0") as wait_for_leader:
        wait_for_leader("leading")
        assert not is_held(plane), "it fails open while nothing listens"
        with running(plane, "standby", *args) as wait_for_standby:
            wait_for_leader("the webhook is reachable")
            yield wait_for_leader, wait_for_standby


def list_pods_on(plane, node):
    return [
        p["metadata"] for p in plane.get("pods", "-A")["items"] if p["spec"].get("nodeName") == node
    ]


@pytest.fixture(scope="module")
def nodes(plane):
    plane.create(*(crd for crd in all_crds() if crd["spec"]["group"] == names.SIM_GROUP))
    plane.wait_for_crds()
    with run_process(plane.kubeconfig, plane.directory / "sim.log", "sim", "nodes", "--speed=20"):
        yield


@pytest.mark.usefixtures("nodes")
def test_a_drain_is_held_throughout_a_renewal_of_the_certificate(plane, account):
    """The new pod has no room until node b exists. unmoor's own pod is not held."""
    assert "no controller serves" in run_command(plane, "status")
    plane.create(karpenter.deployment("web", pool="", nodeSelector={}))
    with two_replicas(plane, account) as replicas, ThreadPoolExecutor(1) as executor:
        plane.kubectl("rollout", "status", "deployment/web")
        plane.kubectl("rollout", "status", "deployment/unmoor", IN_NAMESPACE)
        plane.kubectl("label", "namespace/kube-public", f"{names.WEBHOOK}=false")
        until("the label", lambda: not is_held(plane, "kube-public"))
        assert is_held(plane, "kube-system")
        assert not is_held(plane, "left-out")
        assert not is_held(plane, "default", "--as=ansible", "--as-group=system:masters")
        failed_calls = count_failed_calls(plane)

        drain = executor.submit(plane.kubectl, "drain", "a")
        until("the surge", lambda: names.SURGING in str(list_pods_on(plane, "a")))
        plane.kubectl("patch", "secret/unmoor-webhook", IN_NAMESPACE, '--patch={"data":null}')
        status = run_command(plane, "status")
        for wait_for in replicas:
            wait_for("serves its new certificate")
        assert is_held(plane)
        held = [pod["labels"].get("app") for pod in list_pods_on(plane, "a")]
        plane.create(node_manifest("b", {"labels": NODE_LABELS}))

        assert "keep retrying" in drain.result().stderr
        assert held == ["web"]
        assert plane.get("deployment/web")["status"]["readyReplicas"] == 1
        assert count_failed_calls(plane) == failed_calls > 0
        assert "Webhook:    reachable" in status
        assert "node a is being drained after a cordon" in status
    assert account.find_forbidden() == set()


@pytest.mark.usefixtures("nodes")
def test_uninstall_removes_the_webhook_and_a_url_is_registered_until_the_end(plane):
    """At its end, the process also restores a pod whose surge has no room."""
    plane.create(node_manifest("c", {"labels": NODE_LABELS | {"team": "solo"}}))
    plane.create(karpenter.deployment("solo", pool="", nodeSelector={"team": "solo"}))
    plane.kubectl("annotate", "node/a", "--overwrite", f"{names.HELD_SINCE}=2027-01-01T00:00:00Z")

    assert f"{CONFIGURATION}: delete" in run_command(plane, "uninstall", "--yes")
    assert names.HELD_SINCE not in str(plane.get("node/a"))
    assert names.WAITING_FOR not in str(plane.get("node/a"))
    assert plane.get("validatingwebhookconfigurations")["items"] == []

    local = ("--address=127.0.0.1", "--metrics-port=0", "--health-port=0", "--webhook-port=0")
    args = ("--mode=webhook", "--webhook-url=https://127.0.0.1", f"--kubeconfig={plane.kubeconfig}")
    with running(plane, "outside", "run", IN_NAMESPACE, *args, *local) as wait_for:
        wait_for("the webhook is reachable")
        assert is_held(plane, "kube-system")
        plane.kubectl("rollout", "status", "deployment/solo")
        drain = ("drain", "c", "--pod-selector=app=solo", "--timeout=1s")
        assert "keep retrying" in plane.kubectl(*drain, check=False).stderr
        until("the surge", lambda: names.SURGING in str(list_pods_on(plane, "c")))
        # kubectl refuses to start if a pod has no controller.
        assert "until its replacement is ready" in plane.kubectl(*drain, check=False).stderr
        # The PDB counts the replicas of the Deployment once, for the released and the new pod.
        plane.kubectl("create", "pdb", "solo", "--selector=app=solo", "--max-unavailable=1")
        until("the PDB", lambda: plane.get("pdb/solo")["status"]["disruptionsAllowed"] == 1)
        assert plane.get("pdb/solo")["status"]["expectedPods"] == 1
    assert plane.get("validatingwebhookconfigurations")["items"] == []
    assert names.SURGING not in str(list_pods_on(plane, "c"))
    assert plane.get("deployment/solo")["status"]["readyReplicas"] == 1
