"""``unmoor run`` and ``unmoor sim nodes`` as two processes on a real control plane.

With only the permissions of ``deploy/rbac.yaml``, nodes are launched, a deleted one is drained
within a PDB, and an empty one is removed after its TTL. A second test runs ``unmoor drain`` on a
hollow node.
"""

import json
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.builders import node_manifest
from tests.support.controlplane import ControlPlane, binaries_or_skip
from tests.support.e2e.deployment import DEPLOY, UNMOOR, service_account_kubeconfig
from tests.support.e2e.processes import TIMEOUT_S, machine, provisioner, run_process, wait_for_node
from tests.support.real_time import eventually
from unmoor.model import names

FAST_POLLING = {"timing.disruptionInterval": "500ms", "timing.drainPollInterval": "200ms"}

pytestmark = pytest.mark.e2e


@pytest.fixture
def plane(tmp_path: Path) -> Iterator[ControlPlane]:
    binaries_or_skip()
    with ControlPlane(directory=tmp_path) as started:
        started.wait_for_service_account()
        printed = subprocess.run([UNMOOR, "crds"], capture_output=True, text=True, check=True)
        started.kubectl("apply", "--filename=-", input=printed.stdout)
        started.wait_for_crds()
        for file in ("namespace.yaml", "rbac.yaml", "rbac-simulated.yaml"):
            started.kubectl("apply", f"--filename={DEPLOY / file}")
        yield started


def workload(replicas: int, available: int) -> tuple[dict[str, Any], dict[str, Any]]:
    labels = {"app": "web"}
    template = {
        "metadata": {"labels": labels},
        "spec": {
            "terminationGracePeriodSeconds": 5,
            "containers": [{"name": "web", "image": "web"}],
        },
    }
    return (
        {
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": {"name": "web", "namespace": "default"},
            "spec": {
                "replicas": replicas,
                "selector": {"matchLabels": labels},
                "template": template,
            },
        },
        {
            "apiVersion": "policy/v1",
            "kind": "PodDisruptionBudget",
            "metadata": {"name": "web", "namespace": "default"},
            "spec": {"minAvailable": available, "selector": {"matchLabels": labels}},
        },
    )


def ready_pod_nodes(plane: ControlPlane) -> dict[str, str]:
    """Map each ready pod to its node."""
    return {
        pod["metadata"]["name"]: pod["spec"]["nodeName"]
        for pod in plane.get("pods")["items"]
        if any(
            condition["type"] == "Ready" and condition["status"] == "True"
            for condition in pod["status"].get("conditions", [])
        )
    }


def is_gone(plane: ControlPlane, *resource: str) -> bool:
    return not plane.kubectl("get", *resource, "--ignore-not-found").stdout


def test_controller_and_hollow_nodes_work_with_bundled_rbac(plane: ControlPlane) -> None:
    settings = {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "karpenter-global-settings", "namespace": "karpenter"},
        "data": {"aws.clusterName": "shop", **FAST_POLLING},
    }
    plane.create(settings, provisioner(), machine("m1"), machine("m2"))
    account = service_account_kubeconfig(plane)
    log = plane.directory / "run.log"
    run = ("run", "--cloud=simulated", "--metrics-port=0", "--health-port=0", "--log-level=debug")
    with (
        run_process(plane.kubeconfig, plane.directory / "sim.log", "sim", "nodes", "--speed=20"),
        run_process(account, log, *run) as unmoor,
    ):
        first, second = wait_for_node(plane, "m1"), wait_for_node(plane, "m2")
        plane.create(*workload(replicas=4, available=3))
        eventually("four pods", lambda: len(ready_pod_nodes(plane)) == 4, timeout_s=TIMEOUT_S)

        plane.kubectl("delete", "node", first, timeout_s=TIMEOUT_S)

        assert is_gone(plane, "node", first)
        eventually("m1 is gone", lambda: is_gone(plane, "machine", "m1"), timeout_s=TIMEOUT_S)
        eventually("pods moved", lambda: len(ready_pod_nodes(plane)) == 4, timeout_s=TIMEOUT_S)
        assert set(ready_pod_nodes(plane).values()) == {second}

        plane.kubectl("delete", "deployment", "web")
        plane.kubectl("patch", "provisioner", "default", "--type=merge", "--patch",
                      '{"spec": {"ttlSecondsAfterEmpty": 5}}')  # fmt: skip
        eventually("m2 is gone", lambda: is_gone(plane, "machine", "m2"), timeout_s=TIMEOUT_S)
        assert is_gone(plane, "node", second)

        unmoor.terminate()
        assert unmoor.wait(TIMEOUT_S) == 0

    lines = [json.loads(line) for line in log.read_text().splitlines()]
    assert [line for line in lines if line["level"] == "error"] == []
    assert "forbidden" not in log.read_text()
    lease = plane.get("lease", "unmoor", "--namespace=karpenter")
    assert lease["spec"].get("holderIdentity", "") == ""


def test_drain_command_works_on_any_cluster(plane: ControlPlane) -> None:
    labels = {"sim.unmoor.dev/hollow": "true", names.INSTANCE_TYPE: "m5.large"}
    for name in ("a", "b"):
        plane.create(node_manifest(name, {"labels": labels}))
    with run_process(plane.kubeconfig, plane.directory / "sim.log", "sim", "nodes", "--speed=20"):
        # Otherwise all pods go to the node that is ready first, and a may have none to drain.
        plane.kubectl("cordon", "b")
        plane.create(*workload(replicas=4, available=3))
        eventually("four pods", lambda: len(ready_pod_nodes(plane)) == 4, timeout_s=TIMEOUT_S)
        plane.kubectl("uncordon", "b")
        plane.kubectl("wait", "pdb/web", "--for=jsonpath={.status.disruptionsAllowed}=1")
        on_a = [pod for pod, node in ready_pod_nodes(plane).items() if node == "a"]
        drain = (UNMOOR, "drain", "node/a", "--kubeconfig", str(plane.kubeconfig), "-o", "json")

        dry = subprocess.run([*drain, "--dry-run"], capture_output=True, text=True, check=True)
        still_on_a = [pod for pod, node in ready_pod_nodes(plane).items() if node == "a"]
        result = subprocess.run(
            [*drain, "--timeout=4m"], capture_output=True, text=True, check=True, timeout=TIMEOUT_S
        )

        dry_run = json.loads(dry.stdout)
        # The Deployment can spare one pod, and a further one surges meanwhile.
        assert {pod["what"] for pod in dry_run["pods"]} == {"evicted", "surged"}
        assert still_on_a == on_a
        summary = json.loads(result.stdout.splitlines()[-1])
        assert summary["drained"] == ["a"]
        assert summary["nodes"][0]["moved"] == len(on_a)
        eventually("pods moved", lambda: len(ready_pod_nodes(plane)) == 4, timeout_s=TIMEOUT_S)
        assert set(ready_pod_nodes(plane).values()) == {"b"}
        assert plane.get("node", "a")["spec"]["unschedulable"] is True

        plane.kubectl("uncordon", "a")
        kubeconfig = f"--kubeconfig={plane.kubeconfig}"
        kubectl = shlex.join((str(plane.binaries / "kubectl"), kubeconfig))
        reboot = f'--exec={kubectl} annotate node "$NODE_NAME" sim.unmoor.dev/shutdown=reboot'
        patch = (UNMOOR, "drain", "b", reboot, "--wait-for-reboot", kubeconfig)
        subprocess.run(patch, check=True, timeout=TIMEOUT_S)

        rebooted = plane.get("node", "b")
        assert rebooted["status"]["nodeInfo"]["bootID"]
        assert "unschedulable" not in rebooted["spec"]
        assert names.MAINTENANCE not in rebooted["metadata"].get("annotations", {})
        assert [*ready_pod_nodes(plane).values()] == ["a"] * 4
