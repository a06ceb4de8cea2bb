"""Shared setup for the observe mode tests."""

import json
import subprocess
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from tests.support.controlplane import ControlPlane, binaries_or_skip
from tests.support.e2e.deployment import DEPLOY, service_account_kubeconfig
from tests.support.e2e.processes import TIMEOUT_S, machine, provisioner, run_process, wait_for_node
from tests.support.e2e.sim_up import start_sim
from tests.support.real_time import eventually
from unmoor.model import names
from unmoor.model.crds.definitions import all_crds

RUN = ("run", "--cloud=simulated", "--cluster-name=shop", "--log-level=debug", "--health-port=0")
FAST_POLLING = {"timing.disruptionInterval": "500ms", "timing.drainPollInterval": "200ms"}


class KubectlCluster:
    """Any cluster, accessed through ``kubectl``."""

    def __init__(self, kubeconfig: Path, token_kubeconfig: Path, kubectl: Path) -> None:
        """``token_kubeconfig`` authenticates unmoor with a token."""
        self.kubeconfig, self.token_kubeconfig, self._kubectl = (
            kubeconfig,
            token_kubeconfig,
            kubectl,
        )
        self.directory = kubeconfig.parent

    def kubectl(self, *args: str, input: str | None = None) -> str:  # noqa: A002 - as subprocess
        result = subprocess.run(
            [self._kubectl, f"--kubeconfig={self.kubeconfig}", *args],
            input=input,
            capture_output=True,
            text=True,
            check=False,
            timeout=TIMEOUT_S,
        )
        assert result.returncode == 0, result.stderr
        return result.stdout

    def get(self, *args: str) -> dict[str, Any]:
        objects: dict[str, Any] = json.loads(self.kubectl("get", *args, "-o=json"))
        return objects

    def apply(self, *manifests: object) -> None:
        text = json.dumps({"apiVersion": "v1", "kind": "List", "items": manifests})
        self.kubectl("apply", "--filename=-", input=text)


@contextmanager
def real_cluster(directory: Path) -> Iterator[KubectlCluster]:
    with ControlPlane(directory=directory) as plane:
        plane.wait_for_service_account()
        plane.create(*all_crds())
        plane.wait_for_crds()
        for file in ("namespace.yaml", "rbac.yaml", "rbac-simulated.yaml"):
            plane.kubectl("apply", f"--filename={DEPLOY / file}")
        account = service_account_kubeconfig(plane)
        with run_process(plane.kubeconfig, directory / "sim.log", "sim", "nodes", "--speed=20"):
            yield KubectlCluster(plane.kubeconfig, account, binaries_or_skip() / "kubectl")


@contextmanager
def embedded_cluster(directory: Path) -> Iterator[KubectlCluster]:
    kubectl = binaries_or_skip() / "kubectl"
    with start_sim(directory / "up", "--no-controller", "--empty", "--api=v1alpha5") as cluster:
        del cluster
        kubeconfig = directory / "up" / "kubeconfig"
        embedded = KubectlCluster(kubeconfig, kubeconfig, kubectl)
        yield embedded


CLUSTERS: dict[str, Callable[[Path], AbstractContextManager[KubectlCluster]]] = {
    "real": real_cluster,
    "embedded": embedded_cluster,
}


def for_node_pool(name: str, manifest: dict[str, Any]) -> dict[str, Any]:
    """Assign a Machine to the named Provisioner, or rename a Provisioner."""
    if manifest["kind"] == "Provisioner":
        manifest["metadata"]["name"] = name
    else:
        manifest["metadata"]["labels"][names.PROVISIONER_NAME] = name
    return manifest


def settings(**overrides: str) -> dict[str, Any]:
    return {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "karpenter-global-settings", "namespace": "karpenter"},
        "data": {**FAST_POLLING, **overrides},
    }


def web_deployment() -> dict[str, Any]:
    """Build one small pod for the oversized node."""
    labels = {"app": "web"}
    requests = {"requests": {"cpu": "100m"}}
    spec = {
        "nodeSelector": {names.PROVISIONER_NAME: "dear"},
        "containers": [{"name": "web", "image": "web", "resources": requests}],
    }
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "web", "namespace": "default"},
        "spec": {
            "replicas": 1,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": spec},
        },
    }


def set_up_idle_and_oversized_nodes(cluster: KubectlCluster) -> None:
    """Launch one empty and one oversized node, then stop unmoor."""
    if not cluster.kubectl("get", "namespace", "karpenter", "--ignore-not-found"):
        cluster.kubectl("create", "namespace", "karpenter")
    large = for_node_pool("dear", machine("dear-1"))
    large["spec"]["requirements"] = [
        {"key": names.INSTANCE_TYPE, "operator": "In", "values": ["m5.4xlarge"]},
        {"key": names.CAPACITY_TYPE, "operator": "In", "values": [names.ON_DEMAND]},
    ]
    cluster.apply(
        settings(), for_node_pool("idle", provisioner()), for_node_pool("dear", provisioner())
    )
    cluster.apply(for_node_pool("idle", machine("idle-1")), large, web_deployment())
    log = cluster.directory / "before.log"
    with run_process(cluster.token_kubeconfig, log, *RUN, "--metrics-port=0"):
        for name in ("idle-1", "dear-1"):
            wait_for_node(cluster, name)
        eventually("the pod runs", partial(ready_pods, cluster), timeout_s=TIMEOUT_S)


def ready_pods(cluster: KubectlCluster) -> list[str]:
    pods = cluster.get("pods", "--all-namespaces")["items"]
    return [
        obj["metadata"]["uid"]
        for obj in pods
        if {"type": "Ready", "status": "True"}.items()
        <= next(
            (c for c in obj["status"].get("conditions", []) if c["type"] == "Ready"), {}
        ).items()
    ]
