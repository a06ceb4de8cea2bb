"""``deploy/rbac.yaml`` grants every request that the controller makes."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.app import loopback_cluster
from tests.support.app.loopback_cluster import LoopbackCluster
from tests.support.app.rbac import DEPLOY, is_allowed, read_rules
from tests.support.app.run import run_controller
from tests.support.real_time import wait_until
from unmoor.model.core.meta import Ref
from unmoor.model.kinds import KINDS
from unmoor.runtime.operator import WATCHED_KINDS
from unmoor.sim.http import RequestInfo

NAMESPACES = {"ConfigMap": "karpenter", "Lease": "kube-node-lease"}
"""The namespaces of kinds that are not watched cluster-wide."""


def is_simulated(request: RequestInfo) -> bool:
    """Return True for requests that only the simulated cloud makes."""
    return request.group == "sim.unmoor.dev" or request.namespace == "kube-system"


@pytest.fixture
async def cluster(tmp_path: Path) -> AsyncIterator[LoopbackCluster]:
    async with loopback_cluster.serve_cluster(tmp_path) as served:
        await served.api.create(Ref("Namespace", "karpenter"), {"metadata": {"name": "karpenter"}})
        yield served


@pytest.mark.slow
async def test_node_lifecycle_requests_are_allowed(cluster: LoopbackCluster) -> None:
    await cluster.create_node_claim("m1", cluster_name="shop")
    await cluster.create_deployment("web", 1, available=1)
    async with run_controller(cluster) as unmoor:
        await unmoor.wait_for_log("machine initialized")
        node = cluster.server.get(Ref("Machine", "m1"))["status"]["nodeName"]
        await wait_until("the pod runs", lambda: cluster.running_pods(node))
        await cluster.api.delete(Ref("Node", node))
        await unmoor.wait_for_log("eviction blocked, retrying")
        await cluster.api.delete(Ref("PodDisruptionBudget", "web", namespace="default"))
        await unmoor.wait_for_log("removed finalizer from machine")
        await unmoor.stop()

    simulated = ("rbac.yaml", "rbac-simulated.yaml")
    assert len(cluster.requests) > 30
    # The controller looks for misplaced settings only if an access review allows it, and the
    # simulated server allows everything. The end-to-end tests audit it under the real role.
    denied = [request for request in cluster.requests if not is_allowed(request, *simulated)]
    assert [(r.verb, r.resource, r.namespace) for r in denied] == [("list", "configmaps", "")]
    real = (request for request in cluster.requests if not is_simulated(request))
    assert [request for request in real if not is_allowed(request, "rbac.yaml")] == denied


@pytest.mark.parametrize("resource", WATCHED_KINDS, ids=lambda resource: resource.plural)
@pytest.mark.parametrize("verb", ["list", "watch"])
def test_watched_kinds_can_be_listed_and_watched(resource: Any, verb: str) -> None:
    namespace = NAMESPACES.get(resource.kind, "")
    name = "karpenter-global-settings" if resource.kind == "ConfigMap" else ""

    assert is_allowed(
        RequestInfo(verb, resource.group, resource.plural, namespace, name), "rbac.yaml"
    )


def test_rules_name_only_known_resources_without_wildcards() -> None:
    known_resources = {(resource.group, resource.plural) for resource in KINDS.values()}

    all_rules = list(read_rules("rbac.yaml", "rbac-simulated.yaml"))
    assert len(all_rules) > 10
    for _, rule in all_rules:
        for name in rule["resources"]:
            plural = name.partition("/")[0]
            assert any((group, plural) in known_resources for group in rule["apiGroups"]), name
            assert "*" not in {name, *rule["verbs"], *rule["apiGroups"]}


@pytest.mark.parametrize("file", sorted(DEPLOY.glob("*.yaml")), ids=lambda file: file.name)
def test_manifests_are_complete_documents(file: Path) -> None:
    documents = list(yaml.safe_load_all(file.read_text()))
    assert documents
    for document in documents:
        assert {"apiVersion", "kind", "metadata"} <= document.keys()
