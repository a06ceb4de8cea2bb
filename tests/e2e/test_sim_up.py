"""``unmoor sim up`` with the real ``kubectl``.

Nodes are listed, drained, deleted and watched, and a kubectl dump seeds a second cluster. ``make
tutorial`` runs docs/adopt/rehearse.md.
"""

import subprocess
from pathlib import Path
from typing import Any

import pytest

from tests.support.e2e.sim_up import SimCluster, start_sim
from tests.support.real_time import eventually
from unmoor.app.bundled import find_example

SHOP = find_example("quickstart") / "3-shop.yaml"
DUMPED = "nodes,nodeclaims,instances,nodepools,ec2nodeclasses,ns,deploy,rs,pods,pdb"

pytestmark = pytest.mark.e2e


def read_until(watch: subprocess.Popen[str], *expected: str) -> set[str]:
    """Read until all words have appeared or the watch ends; return those seen."""
    assert watch.stdout is not None
    seen: set[str] = set()
    for line in watch.stdout:
        seen |= {*expected} & {*line.split()}
        if len(seen) == len(expected):
            break
    return seen


def node_of_first_pod(cluster: SimCluster) -> str:
    return str(cluster.get("pods", "-n=shop")[0]["spec"]["nodeName"])


def test_kubectl_walkthrough(tmp_path: Path) -> None:
    with start_sim(tmp_path / "one") as cluster:
        table = cluster.kubectl("get", "nodes")
        assert table.count(" Ready ") == 4
        assert "general-c-1" in cluster.kubectl("get", "nodeclaims")
        cluster.kubectl("apply", f"--filename={SHOP}")
        cluster.kubectl("rollout", "status", "--namespace=shop", "deployment/cart")

        drained = node_of_first_pod(cluster)
        assert "drained" in cluster.kubectl("drain", drained, "--ignore-daemonsets")
        described = cluster.kubectl("describe", "node", drained)
        assert "Unschedulable:      true" in described
        assert "Non-terminated Pods:          (0 in total)" in described

        deleted = node_of_first_pod(cluster)
        with cluster.watching("pods", "--namespace=shop") as watch:
            cluster.kubectl("delete", "node", deleted)
            seen = read_until(watch, "Terminating", "Pending")
        assert {"Terminating", "Pending"} <= seen
        events = ("get", "events", "--namespace=shop", "--field-selector=reason=Evicted")
        evicted = f"evicted from node {deleted}: the node was deleted"
        eventually("event", lambda: evicted in cluster.kubectl(*events))

        patch = (
            '{"spec":{"disruption":{"consolidationPolicy":"WhenEmpty","consolidateAfter":"30s"}}}'
        )
        cluster.kubectl("patch", "nodepool", "general", "--type=merge", f"--patch={patch}")
        cluster.kubectl("wait", "--for=delete", f"node/{drained}", "--timeout=50s")
        assert drained in cluster.kubectl("get", "disruptions")

    output = (tmp_path / "one" / "log").read_text()
    assert "you       kubectl creates deployment shop/cart" in output
    assert f"you       kubectl deletes node {deleted}" in output
    assert "blocked by a PDB; retrying" in output
    assert "The cluster ran for" in output


def test_kubectl_dump_can_be_loaded(tmp_path: Path) -> None:
    with start_sim(tmp_path / "one") as cluster:
        cluster.kubectl("apply", f"--filename={SHOP}")
        cluster.kubectl("rollout", "status", "--namespace=shop", "deployment/cart")
        dump = cluster.kubectl("get", DUMPED, "--all-namespaces", "--output=json")
        placements = {
            item["metadata"]["name"]: item["spec"]["nodeName"] for item in shop_pods(cluster)
        }

    with start_sim(tmp_path / "two", "--load=-", stdin=dump) as cluster:
        restored = {
            item["metadata"]["name"]: item["spec"]["nodeName"] for item in shop_pods(cluster)
        }
        assert restored == placements
        cluster.kubectl("delete", "node", node_of_first_pod(cluster))
        cluster.kubectl("rollout", "status", "--namespace=shop", "deployment/cart")


def shop_pods(cluster: SimCluster) -> list[dict[str, Any]]:
    return cluster.get("pods", "--namespace=shop")


def test_kubectl_shows_the_pods_of_a_rebooted_node_as_terminated(tmp_path: Path) -> None:
    with start_sim(tmp_path / "one") as cluster:
        cluster.kubectl("create", "deployment", "web", "--image=web")
        cluster.kubectl("rollout", "status", "deployment/web")
        (pod,) = cluster.get("pods")
        name, node = f"pod/{pod['metadata']['name']}", f"node/{pod['spec']['nodeName']}"
        config = "{shutdownGracePeriod: 30s, shutdownGracePeriodCriticalPods: 10s}"
        reboot = (f"sim.unmoor.dev/kubelet-config={config}", "sim.unmoor.dev/shutdown=reboot")

        cluster.kubectl("annotate", node, *reboot)
        cluster.kubectl("wait", name, "--for=jsonpath={.status.phase}=Failed")

        assert cluster.kubectl("get", name, "--no-headers").split()[1:3] == ["0/1", "Terminated"]
        assert (
            "Status: Failed Reason: Terminated "
            "Message: Pod was terminated in response to imminent node shutdown."
        ) in " ".join(cluster.kubectl("describe", name).split())
        assert "Shutdown manager detected shutdown event" in cluster.kubectl("describe", node)
        cluster.kubectl("rollout", "status", "deployment/web")
        cluster.kubectl("wait", node, "--for=condition=Ready")
        assert sorted(item["status"]["phase"] for item in cluster.get("pods")) == [
            "Failed",
            "Running",
        ]
