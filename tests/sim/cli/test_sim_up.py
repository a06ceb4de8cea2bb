"""``unmoor sim up``: startup, use by clients, and shutdown."""

import asyncio
import fcntl
import json
import os
import re
import signal
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.app.loopback_cluster import UNMOOR
from tests.support.builders import node_manifest
from tests.support.real_time import TIMEOUT_S, wait_until
from tests.support.sim import sim_up
from tests.support.sim.sim_up import SimProcess, run_expecting_failure
from unmoor.app.bundled import find_example
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.model.crds.definitions import all_crds
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.kinds import (
    DEPLOYMENTS,
    DISRUPTIONS,
    KINDS,
    LEASES,
    MACHINES,
    NODE_CLAIMS,
    NODE_POOLS,
    NODES,
    OPTIONAL_KINDS,
    PODS,
    Resource,
    for_api,
)
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import ApiError
from unmoor.sim.apiserver.crd.controller import CRD_RESOURCE
from unmoor.sim.manifests.reader import read_manifests

FAST = "--speed=20"
WHEN_EMPTY = {
    "spec": {"disruption": {"consolidationPolicy": "WhenEmpty", "consolidateAfter": "30s"}}
}
SHOP = find_example("quickstart") / "3-shop.yaml"
CART = DEPLOYMENTS.ref("cart", "shop")


async def deploy(cluster: SimProcess) -> None:
    """Deploy the example shop and wait until it is ready."""
    for ref, body in read_manifests(SHOP):
        await cluster.api.create(ref, body)

    async def is_ready() -> bool:
        status: JSON = (await cluster.api.get(CART)).get("status") or {}
        return status.get("readyReplicas") == 6

    await wait_until("six ready pods", is_ready)


async def busy_node(cluster: SimProcess) -> str:
    pods = await cluster.list_all(PODS)
    return str(pods[0]["spec"]["nodeName"])


async def wait_until_node_gone(cluster: SimProcess, node: str) -> None:
    async def is_gone() -> bool:
        return node not in [obj["metadata"]["name"] for obj in await cluster.list_all(NODES)]

    await wait_until(f"no node {node}", is_gone)


async def test_deleted_node_is_drained_and_reported(tmp_path: Path) -> None:
    path = tmp_path / "kubeconfig"
    async with sim_up.start_sim(path, FAST) as cluster:
        assert cluster.up_event["event"] == "up"
        assert cluster.up_event["kubeconfig"] == str(path)
        assert [obj["is_ready"] for obj in cluster.up_event["nodes"]] == [True] * 4
        assert {obj["zone"][-1] for obj in cluster.up_event["nodes"]} == {"a", "b", "c"}
        await deploy(cluster)
        node = await busy_node(cluster)
        await cluster.api.delete(NODES.ref(node))
        await wait_until_node_gone(cluster, node)

        code = await cluster.stop()

    assert code == 0
    assert not path.exists()
    messages = cluster.messages_from("unmoor")
    assert f"cordoned {node}" in messages
    assert any("blocked by a PDB; retrying" in text for text in messages)
    assert any(text.startswith("terminating instance") and node in text for text in messages)
    assert f"node {node} was removed" in cluster.messages_from("cluster")
    last = cluster.events[-1]
    assert last["event"] == "down"
    assert last["nodes_removed"] == [node]
    assert last["evictions"] > 0
    assert last["usd_per_h_after"] < last["usd_per_h_before"]


async def test_without_api_flag_serves_v1alpha5_as_released(tmp_path: Path) -> None:
    async with sim_up.start_sim(tmp_path / "kubeconfig", api_version=None) as cluster:
        assert len(await cluster.list_all(MACHINES)) == len(await cluster.list_all(NODES)) == 4


async def test_empty_node_is_removed_after_ttl(tmp_path: Path) -> None:
    async with sim_up.start_sim(tmp_path / "kubeconfig", FAST) as cluster:
        await cluster.api.patch(NODE_POOLS.ref("general"), WHEN_EMPTY)

        async def are_gone() -> bool:
            return not await cluster.list_all(NODES)

        await wait_until("no nodes", are_gone)
        methods = {obj["spec"]["method"] for obj in await cluster.list_all(DISRUPTIONS)}
        assert methods == {"emptiness"}


async def test_sigint_stops_cleanly_with_open_watches(tmp_path: Path) -> None:
    path = tmp_path / "kubeconfig"
    async with sim_up.start_sim(path, "--empty", "--speed=100") as cluster:
        assert cluster.up_event["nodes"] == []
        since = (await cluster.api.list(PODS.raw())).resource_version
        watch = aiter(cluster.api.watch(PODS.raw(), since=since))
        next_event = asyncio.ensure_future(anext(watch))
        await wait_until("a lease", lambda: cluster.list_all(LEASES))

        code = await cluster.stop(signal.SIGINT)

        await asyncio.gather(next_event, return_exceptions=True)
    assert code == 0
    assert not path.exists()


async def test_duplicate_signal_is_ignored(tmp_path: Path) -> None:
    """`timeout -s INT` sends two signals."""
    path = tmp_path / "kubeconfig"
    async with sim_up.start_sim(path, "--empty") as cluster:
        cluster.process.send_signal(signal.SIGINT)
        code = await cluster.stop(signal.SIGTERM)

    assert code == 0
    assert cluster.events[-1]["event"] == "down"
    assert not path.exists()


async def test_forced_exit_removes_kubeconfig(tmp_path: Path) -> None:
    """The process blocks on a full stdout pipe; a later second signal ends it."""
    path, nodes = tmp_path / "kubeconfig", tmp_path / "nodes.json"
    items = [node_manifest(f"n{number}") for number in range(100)]
    nodes.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))
    read_fd, write_fd = os.pipe()
    fcntl.fcntl(write_fd, fcntl.F_SETPIPE_SZ, 4096)
    process = await asyncio.create_subprocess_exec(
        UNMOOR, "sim", "up", "--port=0", f"--kubeconfig={path}", f"--load={nodes}", "-ojson",
        stdout=write_fd,
    )  # fmt: skip
    os.close(write_fd)
    try:

        async def is_written() -> bool:
            return path.exists() and bool(path.read_bytes())

        await wait_until("a kubeconfig", is_written)

        async def has_ended() -> bool:
            if process.returncode is None:
                # send_signal may reap the process, and asyncio then reports the exit code 255.
                os.kill(process.pid, signal.SIGINT)
            return process.returncode is not None

        with suppress(ProcessLookupError):
            await wait_until("the process exits", has_ended)
        code = await asyncio.wait_for(process.wait(), TIMEOUT_S)
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
        os.close(read_fd)

    assert code == 128 + signal.SIGINT
    assert not path.exists()


async def test_clusters_run_side_by_side_and_same_seed_gives_same_nodes(tmp_path: Path) -> None:
    async with (
        sim_up.start_sim(tmp_path / "a") as first,
        sim_up.start_sim(tmp_path / "b") as second,
        sim_up.start_sim(tmp_path / "c", "--seed=2") as third,
    ):
        servers = {cluster.up_event["server"] for cluster in (first, second, third)}

        assert len(servers) == 3
        assert first.up_event["nodes"] == second.up_event["nodes"] != third.up_event["nodes"]


@pytest.mark.slow
async def test_controller_can_run_as_separate_process(tmp_path: Path) -> None:
    path = tmp_path / "kubeconfig"
    async with sim_up.start_sim(path, FAST, "--no-controller") as cluster:
        assert cluster.up_event["nodes"] == []
        controller = await asyncio.create_subprocess_exec(
            UNMOOR,
            "run",
            f"--kubeconfig={path}",
            "--cloud=simulated",
            "--metrics-port=0",
            "--health-port=0",
            stdout=asyncio.subprocess.DEVNULL,
            stderr=asyncio.subprocess.DEVNULL,
        )
        try:

            async def are_up() -> bool:
                labels = [obj["metadata"]["labels"] for obj in await cluster.list_all(NODES)]
                return sum(names.INITIALIZED in node_labels for node_labels in labels) == 4

            await wait_until("four initialized nodes", are_up)
            await deploy(cluster)
            node = await busy_node(cluster)
            await cluster.api.delete(NODES.ref(node))
            await wait_until_node_gone(cluster, node)
        finally:
            controller.kill()
            await controller.wait()
        await cluster.stop()

    messages = cluster.messages_from("unmoor")
    assert any(text.startswith("evicted ") for text in messages)
    assert any(text.startswith("terminating instance") and node in text for text in messages)


@pytest.mark.slow
async def test_deletion_at_drain_deadline_is_reported(tmp_path: Path) -> None:
    path = tmp_path / "kubeconfig"
    async with sim_up.start_sim(path) as cluster:
        await deploy(cluster)
        node = await busy_node(cluster)
        pods = [
            f"shop/{pod['metadata']['name']}"
            for pod in await cluster.list_all(PODS)
            if pod["spec"]["nodeName"] == node
        ]
        drain = await asyncio.create_subprocess_exec(
            UNMOOR, "drain", node, f"--kubeconfig={path}", "--deadline=1s"
        )
        assert await asyncio.wait_for(drain.wait(), TIMEOUT_S) == 0
        await cluster.stop()

    messages = cluster.messages_from("unmoor")
    deleted = {f"deleted {pod} to meet the drain deadline" for pod in pods}
    assert deleted
    assert deleted <= set(messages)


async def test_dump_of_one_cluster_seeds_another(tmp_path: Path) -> None:
    """Pods keep their nodes and owners, and nodes and machines keep running."""
    async with sim_up.start_sim(tmp_path / "a", FAST) as first:
        await deploy(first)
        lists = [
            {
                "apiVersion": kind.api_version,
                "kind": f"{name}List",
                "items": await first.list_all(kind),
            }
            for name, kind in for_api(KarpenterApi.V1).items()
            if name not in OPTIONAL_KINDS
        ]
        placements = {
            obj["metadata"]["uid"]: obj["spec"]["nodeName"] for obj in await first.list_all(PODS)
        }
        await first.stop()
    stored: JSON = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}}
    unserved: JSON = {"apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": "web"}}
    dump = "\n---\n".join(json.dumps(obj) for obj in (*lists, stored, unserved))

    async with sim_up.start_sim(tmp_path / "b", FAST, "--load=-", stdin=dump.encode()) as cluster:
        restored = {
            obj["metadata"]["uid"]: obj["spec"]["nodeName"] for obj in await cluster.list_all(PODS)
        }
        assert restored == placements
        assert len(await cluster.list_all(NODE_CLAIMS)) == 4
        node = await busy_node(cluster)
        await cluster.api.delete(NODES.ref(node))
        await wait_until_node_gone(cluster, node)
        await cluster.stop()

    assert "skipped kinds that the cluster does not serve: 1 Endpoints" in cluster.stderr


async def test_crds_in_dump_are_served(tmp_path: Path) -> None:
    """File order does not matter, and unmoor's own CRDs are already installed."""
    widgets: Resource[JSON] = Resource("Widget", "widgets", "example.com", "v1", True, dict)
    schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    version = {"name": "v1", "served": True, "storage": True}
    definition: JSON = {
        "apiVersion": CRD_RESOURCE.api_version,
        "kind": CRD_RESOURCE.kind,
        "metadata": {"name": "widgets.example.com", "uid": "u-1", "resourceVersion": "7"},
        "spec": {
            "group": "example.com",
            "scope": "Namespaced",
            "names": {"plural": "widgets", "kind": "Widget"},
            "versions": [{**version, "schema": {"openAPIV3Schema": schema}}],
        },
    }
    meta = {"name": "a", "namespace": "shop", "uid": "u-2"}
    widget = {"apiVersion": "example.com/v1", "kind": "Widget", "metadata": meta, "size": 3}
    widget_file, crd_file = tmp_path / "one.json", tmp_path / "other.json"
    widget_file.write_text(json.dumps(widget))
    items = [*all_crds(), definition]
    crd_file.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))

    async with sim_up.start_sim(
        tmp_path / "a", f"--load={widget_file}", f"--load={crd_file}"
    ) as cluster:
        (stored,) = await cluster.list_all(widgets)
        defined = await cluster.list_all(CRD_RESOURCE)
        await cluster.stop()

    assert (stored["metadata"]["uid"], stored["size"]) == ("u-2", 3)
    assert len(defined) == len(items)
    assert cluster.stderr == ""


@pytest.mark.slow
async def test_dump_of_another_cloud_gets_simulated_instances(tmp_path: Path) -> None:
    """Real clusters have no Instances; once adopted, their nodes can be drained and removed."""
    async with sim_up.start_sim(tmp_path / "a", FAST) as first:
        await deploy(first)
        lists = [
            {
                "apiVersion": kind.api_version,
                "kind": f"{name}List",
                "items": await first.list_all(kind),
            }
            for name, kind in for_api(KarpenterApi.V1).items()
            if name not in OPTIONAL_KINDS and name != "Instance"
        ]
        await first.stop()
    dump = "\n---\n".join(map(json.dumps, lists)).replace("sim:///", "aws:///")
    dump = dump.replace(names.MANAGED_BY, "karpenter.sh/managed-by")
    dump = re.sub(r'"i-(\w+)"', r'"ip-\1.internal"', dump)  # node names differ from instance names

    async with sim_up.start_sim(tmp_path / "b", FAST, "--load=-", stdin=dump.encode()) as cluster:
        assert cluster.up_event["machines"] == 0
        adopt_patch: JSON = {"metadata": {"annotations": {names.MANAGED_BY: "sim"}}}
        for node_claim in await cluster.list_all(NODE_CLAIMS):
            await cluster.api.patch(NODE_CLAIMS.ref(node_claim["metadata"]["name"]), adopt_patch)
        node = await busy_node(cluster)
        assert node.endswith(".internal")
        await cluster.api.delete(NODES.ref(node))
        await wait_until_node_gone(cluster, node)
        await cluster.api.delete(CART)
        await cluster.api.patch(NODE_POOLS.ref("general"), WHEN_EMPTY)

        async def are_gone() -> bool:
            return not await cluster.list_all(NODES) and not await cluster.list_all(NODE_CLAIMS)

        await wait_until("no nodes, no machines", are_gone)
        await cluster.stop()

    assert "4 NodeClaims use simulated instances instead of aws\n" in cluster.stderr
    adopt_command = f"kubectl annotate nodeclaims --all {names.MANAGED_BY}=sim"
    assert (
        f"no NodeClaim is managed by unmoor; to adopt them, run `{adopt_command}`\n"
        in cluster.stderr
    )
    messages = cluster.messages_from("unmoor")
    assert sum(text.startswith("terminating instance ip-") for text in messages) == 4


async def test_faults_are_injected_and_counted(tmp_path: Path) -> None:
    async with sim_up.start_sim(
        tmp_path / "kubeconfig", "--speed=100", "--faults=api-conflict,server"
    ) as cluster:

        async def is_reported() -> bool:
            return bool(cluster.messages_from("fault"))

        await wait_until("a fault", is_reported)
        await cluster.stop()

    assert cluster.events[-1]["faults"]["server-restart"] >= 1


async def test_cluster_clock_matches_host_clock(tmp_path: Path) -> None:
    """At speed 1, client and server timestamps are comparable."""
    async with sim_up.start_sim(tmp_path / "kubeconfig") as cluster:
        host_clock = SystemClock()
        ref = KINDS["ConfigMap"].ref("a", "default")
        before = host_clock.now().wall
        created = await cluster.api.create(ref, {"metadata": {"name": "a", "namespace": "default"}})
        after = host_clock.now().wall

    stamp = created["metadata"]["creationTimestamp"]
    assert f"{before:%Y-%m-%dT%H:%M:%SZ}" <= stamp <= f"{after:%Y-%m-%dT%H:%M:%SZ}"


async def test_kubeconfig_is_locked_only_while_running(tmp_path: Path) -> None:
    path = tmp_path / "kubeconfig"
    async with sim_up.start_sim(path, "--empty") as cluster:
        port = cluster.up_event["server"].rpartition(":")[2]
        taken = await run_expecting_failure(f"--port={port}", f"--kubeconfig={tmp_path / 'other'}")
        same = await run_expecting_failure("--port=0", f"--kubeconfig={path}")
        assert path.stat().st_mode & 0o777 == 0o600

    assert f"--port: cannot listen on 127.0.0.1:{port}: Address already in use" in taken
    assert not (tmp_path / "other").exists()
    assert "is in use by a running `unmoor sim up`" in same
    # The process was killed, so the file remains but is no longer locked.
    assert path.exists()
    async with sim_up.start_sim(path, "--empty") as cluster:
        assert await cluster.list_all(NODES) == ()
        with pytest.raises(ApiError):
            await cluster.api.get(NODES.ref("missing"))
