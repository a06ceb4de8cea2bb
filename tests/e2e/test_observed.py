"""Observe mode changes nothing, as verified by a proxy that records every write.

``unmoor run`` runs on a real and on the simulated cluster, with --observe, with the per-method
setting, and with the Provisioner annotation.
"""

from __future__ import annotations

import asyncio
import http.client
import json
import subprocess
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests import ports
from tests.controlplane import ControlPlane, binaries_or_skip, eventually
from tests.e2e.recording import OBSERVER_WRITABLE, RecordingProxy, WriteRequest
from tests.e2e.test_processes import (
    DEPLOY,
    TIMEOUT_S,
    machine,
    provisioner,
    run_process,
    service_account_kubeconfig,
    wait_for_node,
)
from tests.e2e.test_sim_up import start_sim
from unmoor.model import names
from unmoor.model.crds import all_crds

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(300)]

RUN = ("run", "--cloud=simulated", "--cluster-name=shop", "--log-level=debug", "--health-port=0")
FAST_POLLING = {"cadence.deprovisioningPoll": "500ms", "cadence.drainPoll": "200ms"}
OBSERVATION_S = 6.0
"""How long to keep watching after the last command is recorded: a dozen passes."""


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
        crds = [f"crd/{crd['metadata']['name']}" for crd in all_crds()]
        plane.kubectl("wait", "--for=condition=Established", *crds)
        for file in ("namespace.yaml", "rbac.yaml", "rbac-simulated.yaml"):
            plane.kubectl("apply", f"--filename={DEPLOY / file}")
        account = service_account_kubeconfig(plane)
        with run_process(plane.kubeconfig, directory / "sim.log", "sim", "nodes", "--speed=20"):
            yield KubectlCluster(plane.kubeconfig, account, binaries_or_skip() / "kubectl")


@contextmanager
def embedded_cluster(directory: Path) -> Iterator[KubectlCluster]:
    kubectl = binaries_or_skip() / "kubectl"
    with start_sim(directory / "up", "--no-controller", "--empty") as cluster:
        del cluster
        kubeconfig = directory / "up" / "kubeconfig"
        embedded = KubectlCluster(kubeconfig, kubeconfig, kubectl)
        yield embedded


CLUSTERS: dict[str, Callable[[Path], AbstractContextManager[KubectlCluster]]] = {
    "real": real_cluster,
    "embedded": embedded_cluster,
}
OBSERVE_SCOPES = ("process", "methods", "provisioners")


def for_provisioner(name: str, manifest: dict[str, Any]) -> dict[str, Any]:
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
    large = for_provisioner("dear", machine("dear-1"))
    large["spec"]["requirements"] = [
        {"key": names.INSTANCE_TYPE, "operator": "In", "values": ["m5.4xlarge"]},
        {"key": names.CAPACITY_TYPE, "operator": "In", "values": [names.ON_DEMAND]},
    ]
    cluster.apply(
        settings(), for_provisioner("idle", provisioner()), for_provisioner("dear", provisioner())
    )
    cluster.apply(for_provisioner("idle", machine("idle-1")), large, web_deployment())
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


def enable_observed_disruption(cluster: KubectlCluster, scope: str) -> tuple[str, ...]:
    """Make both nodes candidates in observe mode; return the extra flags for ``run``."""
    annotations = {names.OBSERVE: "true"} if scope == "provisioners" else {}
    idle = for_provisioner("idle", provisioner(ttlSecondsAfterEmpty=1))
    oversized = for_provisioner("dear", provisioner(consolidation={"enabled": True}))
    for obj in (idle, oversized):
        obj["metadata"]["annotations"] = annotations
    observed = {"unmoor.observe": "emptiness,consolidation"} if scope == "methods" else {}
    cluster.apply(settings(**observed), idle, oversized)
    return ("--observe",) if scope == "process" else ()


def methods_observed(cluster: KubectlCluster) -> set[str]:
    disruptions = cluster.get("disruptions", "--selector=unmoor.dev/observed=true")["items"]
    return {
        obj["spec"]["method"]
        for obj in disruptions
        if obj.get("status", {}).get("phase") == "Observed"
    }


def snapshot_objects(cluster: KubectlCluster) -> dict[str, Any]:
    """Return the state of the nodes, machines and pods, which must not change."""
    objects: dict[str, Any] = {}
    for kind in ("nodes", "machines", "pods"):
        for obj in cluster.get(kind, "--all-namespaces")["items"]:
            kept = {key: obj["metadata"].get(key) for key in ("uid", "annotations", "labels")}
            kept["deleted"] = obj["metadata"].get("deletionTimestamp")
            kept["spec"] = obj["spec"]
            objects[f"{kind}/{obj['metadata']['name']}"] = kept
    return objects


def observed_metrics(port: int) -> dict[str, float]:
    """Return the observe-mode metrics, by name and method."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)
    connection.request("GET", "/metrics")
    lines = connection.getresponse().read().decode().splitlines()
    connection.close()
    prefix = "karpenter_deprovisioning_observed_"
    samples = (
        line.removeprefix(prefix).rsplit(" ", 1) for line in lines if line.startswith(prefix)
    )
    return {name: float(value) for name, value in samples}


@pytest.mark.parametrize("scope", OBSERVE_SCOPES)
@pytest.mark.parametrize("cluster_kind", sorted(CLUSTERS))
def test_observe_mode_does_not_write_to_nodes_pods_or_machines(
    cluster_kind: str, scope: str, tmp_path: Path
) -> None:
    """Exactly two commands are recorded."""
    with CLUSTERS[cluster_kind](tmp_path) as cluster:
        set_up_idle_and_oversized_nodes(cluster)
        before = snapshot_objects(cluster)

        writes = asyncio.run(run_observing(cluster, scope))

        assert snapshot_objects(cluster) == before
        assert {obj["spec"]["method"] for obj in cluster.get("disruptions")["items"]} == {
            "emptiness",
            "consolidation",
        }
    assert [write for write in writes if not is_allowed(write, scope)] == []


def is_allowed(write: WriteRequest, scope: str) -> bool:
    """Without --observe, the controller still updates Machine and Provisioner statuses."""
    if write.kind in OBSERVER_WRITABLE:
        return True
    return (
        scope != "process" and write.kind in {"machines", "provisioners"} and write.is_status_update
    )


async def run_observing(cluster: KubectlCluster, scope: str) -> list[WriteRequest]:
    """Run behind the proxy until both commands are recorded, and longer; return the writes."""
    flags = enable_observed_disruption(cluster, scope)
    port = ports.free()
    log = cluster.directory / "observed.log"
    async with RecordingProxy(cluster.token_kubeconfig) as proxy:
        proxy_kubeconfig = proxy.kubeconfig(cluster.directory / "through.kubeconfig")
        with run_process(proxy_kubeconfig, log, *RUN, f"--metrics-port={port}", *flags):
            recorded = partial(is_recorded, cluster)
            await asyncio.to_thread(eventually, "both recorded", recorded, timeout_s=TIMEOUT_S)
            reads = proxy.reads
            await asyncio.sleep(OBSERVATION_S)
            samples = await asyncio.to_thread(observed_metrics, port)
    assert "disruptions" in {write.kind for write in proxy.writes}, "the proxy saw nothing of it"
    assert "forbidden" not in log.read_text()
    assert reads > 0
    for method in ("emptiness", "consolidation"):
        assert samples[f'commands{{deprovisioner="{method}"}}'] == 1
        assert samples[f'machines{{deprovisioner="{method}"}}'] == 1
    assert samples['saving_usd_per_hour{deprovisioner="consolidation"}'] > 0
    return proxy.writes


def is_recorded(cluster: KubectlCluster) -> bool:
    return methods_observed(cluster) == {"emptiness", "consolidation"}
