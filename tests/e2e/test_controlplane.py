"""The real control plane fixture behaves as expected and leaves no processes behind."""

import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support import controlplane
from tests.support.builders import node_manifest
from tests.support.controlplane import ControlPlane
from tests.support.real_time import WaitTimeoutError, eventually

pytestmark = pytest.mark.e2e

ROOT = Path(__file__).parents[2]


@pytest.fixture(scope="module")
def plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    with ControlPlane(directory=tmp_path_factory.mktemp("controlplane")) as started:
        started.wait_for_service_account()
        yield started


def ready_node(name: str) -> dict[str, object]:
    """Build a Ready node as a kubelet would register it."""
    capacity = {"cpu": "4", "memory": "8Gi", "pods": "110"}
    condition = {"type": "Ready", "status": "True", "reason": "KubeletReady"}
    meta = {"labels": {"kubernetes.io/hostname": name}}
    return node_manifest(name, meta, capacity=capacity, conditions=[condition])


def deployment(name: str, *, replicas: int) -> dict[str, object]:
    labels = {"app": name}
    container = {"name": "main", "image": "none", "resources": {"requests": {"cpu": "100m"}}}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}},
        },
    }


def disruption_budget(name: str, *, min_available: int) -> dict[str, object]:
    return {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": {"name": name},
        "spec": {"minAvailable": min_available, "selector": {"matchLabels": {"app": name}}},
    }


def taints(plane: ControlPlane, node: str) -> set[str]:
    node_taints: list[dict[str, str]] = plane.get("node", node)["spec"].get("taints", [])
    return {f"{taint['key']}:{taint['effect']}" for taint in node_taints}


def bound_pods(plane: ControlPlane, app: str) -> list[dict[str, Any]]:
    items: list[dict[str, Any]] = plane.get("pods", f"--selector=app={app}")["items"]
    return [pod for pod in items if "nodeName" in pod["spec"]]


def test_server_and_client_are_the_pinned_version(plane: ControlPlane) -> None:
    versions = json.loads(plane.kubectl("version", "--output=json").stdout)

    assert versions["serverVersion"]["gitVersion"] == "v1.36.3"
    assert versions["serverVersion"]["minor"] == "36"
    assert versions["clientVersion"]["gitVersion"] == "v1.36.3"


def test_ready_node_loses_not_ready_taint(plane: ControlPlane) -> None:
    plane.create(ready_node("fresh"))

    eventually("node without taints", lambda: not taints(plane, "fresh"))

    plane.kubectl("delete", "node", "fresh")


def test_deployment_pods_are_bound_and_counted_by_pdb(plane: ControlPlane) -> None:
    plane.create(
        ready_node("roomy"),
        deployment("web", replicas=3),
        disruption_budget("web", min_available=2),
    )

    pods = eventually(
        "three bound pods",
        lambda: bound if len(bound := bound_pods(plane, "web")) == 3 else None,
    )
    assert pods is not None
    assert {pod["spec"]["nodeName"] for pod in pods} == {"roomy"}

    # There is no kubelet, so the test marks the pods ready.
    ready = json.dumps({"status": {"conditions": [{"type": "Ready", "status": "True"}]}})
    for pod in pods:
        name = pod["metadata"]["name"]
        plane.kubectl("patch", "pod", name, "--subresource=status", f"--patch={ready}")
    eventually(
        "budget that allows one disruption",
        lambda: plane.get("pdb", "web").get("status", {}).get("disruptionsAllowed") == 1,
    )

    status = plane.get("pdb", "web")["status"]
    assert (status["currentHealthy"], status["desiredHealthy"], status["expectedPods"]) == (3, 2, 3)


def test_an_apiserver_restart_keeps_address_and_data(plane: ControlPlane) -> None:
    plane.kubectl("create", "configmap", "keepsake", "--from-literal=word=stays")
    before = plane.pids()

    plane.restart_apiserver()

    after = plane.pids()
    assert [name for name in before if before[name] != after[name]] == ["kube-apiserver"]
    assert plane.get("configmap", "keepsake")["data"] == {"word": "stays"}
    # The controller manager reconnects on its own.
    plane.kubectl("create", "namespace", "later")
    plane.wait_for_service_account("later")


def test_namespace_gets_no_service_account_without_controller_manager(plane: ControlPlane) -> None:
    plane.stop_component("kube-controller-manager")
    plane.kubectl("create", "namespace", "orphan")

    with pytest.raises(WaitTimeoutError, match="service account orphan/default: not within"):
        eventually(
            "service account orphan/default",
            lambda: plane.get("serviceaccounts", "--namespace=orphan")["items"],
            timeout_s=1,
        )

    plane.start_component("kube-controller-manager")
    plane.wait_for_service_account("orphan")


@pytest.mark.parametrize(
    ("context", "user", "allowed"),
    [
        (controlplane.TOKEN, "admin", "yes"),
        (controlplane.CERTIFICATE, "certificate-admin", "yes"),
        (controlplane.UNPRIVILEGED, "nobody", "no"),
    ],
)
def test_each_context_authenticates_as_its_user(
    plane: ControlPlane, context: str, user: str, allowed: str
) -> None:
    whoami = plane.kubectl("auth", "whoami", f"--context={context}", "--output=json").stdout
    can_i = plane.kubectl("auth", "can-i", "delete", "nodes", f"--context={context}", check=False)

    assert json.loads(whoami)["status"]["userInfo"]["username"] == user
    assert can_i.stdout.strip() == allowed


def test_failed_kubectl_raises_with_reason(plane: ControlPlane) -> None:
    with pytest.raises(controlplane.ControlPlaneError, match="Forbidden"):
        plane.kubectl("get", "nodes", f"--context={controlplane.UNPRIVILEGED}")


def test_node_without_heartbeat_is_tainted_after_configured_grace() -> None:
    monitor = controlplane.NodeMonitor(period_s=0.5, grace_s=3, startup_grace_s=3)
    with ControlPlane(components=["kube-controller-manager"], node_monitor=monitor) as plane:
        plane.create(ready_node("silent"))

        # NoExecute would need a second node that is ready.
        eventually(
            "unreachable taint",
            lambda: "node.kubernetes.io/unreachable:NoSchedule" in taints(plane, "silent"),
        )

    assert not plane.directory.exists()


def test_failed_component_start_shows_log(tmp_path: Path) -> None:
    extra: dict[controlplane.Component, list[str]] = {"kube-apiserver": ["--no-such-flag"]}
    plane = ControlPlane(directory=tmp_path, components=["kube-apiserver"], extra_args=extra)

    with pytest.raises(controlplane.ControlPlaneError) as failure:
        plane.start()

    assert "kube-apiserver is ended with 1" in str(failure.value)
    assert str(plane.log_file("kube-apiserver")) in str(failure.value)
    assert "unknown flag: --no-such-flag" in str(failure.value)
    assert plane.pids() == {}


def test_without_controllers_pods_need_no_service_account() -> None:
    with ControlPlane(components=[]) as plane:
        plane.kubectl("run", "alone", "--image=none")


def test_a_killed_test_run_leaves_no_process(tmp_path: Path) -> None:
    controlplane.binaries_or_skip()
    script = (
        "import json, pathlib, sys\n"
        "from tests.support.controlplane import ControlPlane\n"
        "plane = ControlPlane(directory=pathlib.Path(sys.argv[1]))\n"
        "plane.start()\n"
        "print(json.dumps(plane.pids()), flush=True)\n"
        "sys.stdin.read()\n"
    )
    with subprocess.Popen(
        [sys.executable, "-c", script, tmp_path],
        cwd=ROOT,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as run:
        assert run.stdout is not None
        pids: dict[str, int] = json.loads(run.stdout.readline())
        assert set(pids) == set(controlplane.ALL)

        os.kill(run.pid, signal.SIGKILL)

    eventually("exit of all processes", lambda: not any(is_alive(p) for p in pids.values()))
    shutil.rmtree(tmp_path / "etcd")  # 128 MB that pytest would keep for three runs


def is_alive(pid: int) -> bool:
    """A zombie process counts as dead."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except FileNotFoundError, ProcessLookupError:
        return False
