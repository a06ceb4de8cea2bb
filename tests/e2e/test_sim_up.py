"""``unmoor sim up`` with the real ``kubectl``.

Nodes are listed, drained, deleted and watched, and a kubectl dump seeds a second cluster. ``make
tutorial`` runs the README's tutorial.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests import ending
from tests.controlplane import binaries_or_skip, eventually
from tests.e2e.deployed import UNMOOR
from unmoor.app import manifests

TIMEOUT_S = 60.0
MAX_STOP_S = 2.0
SHOP = manifests.find_example("quickstart") / "3-shop.yaml"
DUMPED = "nodes,machines,instances,provisioners,namespaces,deployments,replicasets,pods,pdb"

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(240)]


class SimCluster:
    """A simulated cluster with a kubectl for it."""

    def __init__(self, process: subprocess.Popen[str], kubeconfig: Path) -> None:
        self.process = process
        self._env = {"KUBECONFIG": str(kubeconfig), "HOME": str(kubeconfig.parent)}
        self._kubectl = binaries_or_skip() / "kubectl"

    def kubectl(self, *args: str) -> str:
        result = subprocess.run(
            [self._kubectl, *args],
            env=self._env,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            timeout=TIMEOUT_S,
        )
        assert result.returncode == 0, f"kubectl {' '.join(args)}: {result.stderr}"
        return result.stdout

    def get(self, *args: str) -> list[dict[str, Any]]:
        items: list[dict[str, Any]] = json.loads(self.kubectl("get", *args, "-o=json"))["items"]
        return items

    @contextmanager
    def watching(self, *args: str) -> Iterator[subprocess.Popen[str]]:
        """Start ``kubectl get --watch`` and wait for its first line."""
        with subprocess.Popen(
            [self._kubectl, "get", *args, "--watch"],
            env=self._env,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        ) as watch:
            assert watch.stdout is not None
            watch.stdout.readline()
            yield watch
            watch.kill()


@contextmanager
def start_sim(directory: Path, *args: str, stdin: str = "") -> Iterator[SimCluster]:
    """Start a cluster at speed 10 on a free port."""
    directory.mkdir()
    kubeconfig = directory / "kubeconfig"
    with (directory / "log").open("w") as log:
        process = subprocess.Popen(
            [UNMOOR, "sim", "up", "--port=0", "--speed=10", f"--kubeconfig={kubeconfig}", *args],
            env={**os.environ, "HOME": str(directory)},
            stdin=subprocess.PIPE,
            stdout=log,
            text=True,
        )
    try:
        assert process.stdin is not None
        process.stdin.write(stdin)
        process.stdin.close()
        eventually("kubeconfig", lambda: kubeconfig.exists() and kubeconfig.stat().st_size)
        yield SimCluster(process, kubeconfig)
        code, duration_s = ending.signal_and_wait_sync(process, signal.SIGTERM)
        assert code == 0
        assert duration_s < MAX_STOP_S
        assert not kubeconfig.exists()
    finally:
        process.kill()
        process.wait()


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
        assert "general-c-1" in cluster.kubectl("get", "machines")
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
        evicted = f"evicted from node {deleted}, which is being drained"
        eventually("event", lambda: evicted in cluster.kubectl(*events))

        patch = '{"spec":{"ttlSecondsAfterEmpty":30}}'
        cluster.kubectl("patch", "provisioner", "general", "--type=merge", f"--patch={patch}")
        cluster.kubectl("wait", "--for=delete", f"node/{drained}", "--timeout=50s")
        assert drained in cluster.kubectl("get", "disruptions")

    output = (tmp_path / "one" / "log").read_text()
    assert "you     kubectl creates deployment shop/cart" in output
    assert f"you     kubectl deletes node {deleted}" in output
    assert "its budget says not yet" in output
    assert "The cluster was up for" in output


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
