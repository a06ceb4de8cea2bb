"""The Unconsolidatable events in ``kubectl describe node``, on a real control plane.

One node has a pod that a PDB blocks. The other is of the cheapest type, and its pod fits nowhere
else.
"""

from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.support.e2e.observe_mode import (
    RUN,
    KubectlCluster,
    for_node_pool,
    ready_pods,
    real_cluster,
    settings,
    web_deployment,
)
from tests.support.e2e.processes import TIMEOUT_S, machine, provisioner, run_process, wait_for_node
from tests.support.real_time import eventually
from unmoor.model import names

pytestmark = pytest.mark.e2e

LARGE_CPU_REQUEST = "1500m"
"""Two such pods do not fit on the two cores of an m5.large."""


def cheapest_node_pool(name: str) -> dict[str, Any]:
    """Build a Provisioner that allows no cheaper type than the current one."""
    keys = {names.INSTANCE_TYPE: "m5.large", names.CAPACITY_TYPE: names.ON_DEMAND}
    requirements = [
        {"key": key, "operator": "In", "values": [value]} for key, value in keys.items()
    ]
    return for_node_pool(
        name, provisioner(consolidation={"enabled": True}, requirements=requirements)
    )


def workload(name: str) -> dict[str, Any]:
    """Build a Deployment whose pod selects the Provisioner of the same name."""
    deployment = web_deployment()
    deployment["metadata"]["name"] = name
    spec = deployment["spec"]
    spec["selector"]["matchLabels"] = spec["template"]["metadata"]["labels"] = {"app": name}
    pod_spec = spec["template"]["spec"]
    pod_spec["nodeSelector"] = {names.PROVISIONER_NAME: name}
    pod_spec["containers"][0]["resources"] = {"requests": {"cpu": LARGE_CPU_REQUEST}}
    return deployment


def pdb(name: str) -> dict[str, Any]:
    return {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": {"name": f"{name}-pdb", "namespace": "default"},
        "spec": {"minAvailable": 1, "selector": {"matchLabels": {"app": name}}},
    }


def unconsolidatable_events(cluster: KubectlCluster, node: str) -> list[list[str]]:
    """Return the node's Unconsolidatable events as [type, reason, age, message]."""
    lines = cluster.kubectl("describe", "node", node).splitlines()
    rows = [line.split(maxsplit=2) for line in lines if "Unconsolidatable" in line]
    return [[kind, reason, *tail.rsplit("unmoor", 1)] for kind, reason, tail in rows]


def has_event(cluster: KubectlCluster, node: str, message: str) -> bool:
    return any(
        event[-1].strip().startswith(message) for event in unconsolidatable_events(cluster, node)
    )


def test_describe_node_shows_pdb_and_no_cheaper_node_events(tmp_path: Path) -> None:
    with real_cluster(tmp_path) as cluster:
        cluster.apply(
            settings(),
            cheapest_node_pool("inflate"),
            cheapest_node_pool("plain"),
            pdb("inflate"),
        )
        for name in ("inflate", "plain"):
            single = for_node_pool(name, machine(f"{name}-1"))
            on_demand = {"key": names.CAPACITY_TYPE, "operator": "In", "values": ["on-demand"]}
            single["spec"]["requirements"].append(on_demand)
            cluster.apply(single, workload(name))
        log = tmp_path / "run.log"
        with run_process(cluster.token_kubeconfig, log, *RUN, "--metrics-port=0"):
            nodes = {name: wait_for_node(cluster, f"{name}-1") for name in ("inflate", "plain")}
            eventually("pods", lambda: len(ready_pods(cluster)) == 2, timeout_s=TIMEOUT_S)
            expected = {
                "inflate": "pdb default/inflate-pdb prevents pod evictions",
                "plain": "can't replace with a cheaper node; pod default/plain-",
            }
            for name, message in expected.items():
                is_published = partial(has_event, cluster, nodes[name], message)
                eventually(f"events of {name}", is_published, timeout_s=TIMEOUT_S)
            events = [
                event for node in nodes.values() for event in unconsolidatable_events(cluster, node)
            ]
            assert {(kind, reason) for kind, reason, *_ in events} == {
                ("Normal", "Unconsolidatable")
            }
