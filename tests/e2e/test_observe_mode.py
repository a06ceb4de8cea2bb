"""Observe mode changes nothing, as verified by a proxy that records every write.

``unmoor run`` runs on a real and on the simulated cluster, with --observe, with the per-method
setting, and with the Provisioner annotation.
"""

import asyncio
import http.client
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.support import ports
from tests.support.e2e.observe_mode import (
    CLUSTERS,
    RUN,
    KubectlCluster,
    for_node_pool,
    set_up_idle_and_oversized_nodes,
    settings,
)
from tests.support.e2e.processes import TIMEOUT_S, provisioner, run_process
from tests.support.e2e.recording_proxy import OBSERVER_WRITABLE, RecordingProxy, WriteRequest
from tests.support.real_time import eventually
from unmoor.model import names

pytestmark = pytest.mark.e2e

OBSERVATION_S = 6.0
"""How long to keep watching after the last command is recorded: a dozen passes."""


OBSERVE_SCOPES = ("process", "methods", "provisioners")


def enable_observed_disruption(cluster: KubectlCluster, scope: str) -> tuple[str, ...]:
    """Make both nodes candidates in observe mode; return the extra flags for ``run``."""
    annotations = {names.OBSERVE: "true"} if scope == "provisioners" else {}
    idle = for_node_pool("idle", provisioner(ttlSecondsAfterEmpty=1))
    oversized = for_node_pool("dear", provisioner(consolidation={"enabled": True}))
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
def test_observe_mode_does_not_write_to_nodes_pods_or_node_claims(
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
            await asyncio.to_thread(
                eventually, "record of both commands", recorded, timeout_s=TIMEOUT_S
            )
            reads = proxy.reads
            await asyncio.sleep(OBSERVATION_S)
            samples = await asyncio.to_thread(observed_metrics, port)
    assert "disruptions" in {write.kind for write in proxy.writes}, "the proxy recorded no requests"
    assert "forbidden" not in log.read_text()
    assert reads > 0
    for method in ("emptiness", "consolidation"):
        assert samples[f'commands{{deprovisioner="{method}"}}'] == 1
        assert samples[f'machines{{deprovisioner="{method}"}}'] == 1
    assert samples['saving_usd_per_hour{deprovisioner="consolidation"}'] > 0
    return proxy.writes


def is_recorded(cluster: KubectlCluster) -> bool:
    return methods_observed(cluster) == {"emptiness", "consolidation"}
