"""``unmoor sim up --mode webhook`` protects a drain without a second process."""

import asyncio

import pytest

from tests.support.app.loopback_cluster import UNMOOR
from tests.support.sim.sim_up import start_sim
from unmoor.model import kinds, names
from unmoor.runtime.clock import SystemClock
from unmoor.sim import kubectl_drain

pytestmark = pytest.mark.slow


async def test_the_only_replica_is_evicted_after_its_successor_is_ready(tmp_path):
    kubeconfig = tmp_path / "kubeconfig"
    async with start_sim(kubeconfig, "--mode=webhook", "--speed=5", api_version=None) as cluster:
        [old] = await cluster.list_all(kinds.PODS)
        await kubectl_drain.drain(cluster.api, SystemClock(), "node-1")
        [new] = await cluster.list_all(kinds.PODS)
        opt_out = {"metadata": {"annotations": {names.WEBHOOK: names.FALSE}}}
        await cluster.api.patch(kinds.NODES.ref("node-1"), opt_out)
        status = await asyncio.create_subprocess_exec(
            UNMOOR, "status", f"--kubeconfig={kubeconfig}", stdout=asyncio.subprocess.PIPE
        )
        printed, _ = await status.communicate()
        assert await cluster.stop() == 0

    texts = [event.get("text") for event in cluster.events]
    ready = texts.index(f"pod default/{new['metadata']['name']} is ready on node-2")
    assert ready < texts.index(f"evicted default/{old['metadata']['name']}")
    assert b"The eviction webhook is reachable" in printed
    assert b"aws.clusterName" not in printed
    assert b"or older" not in b" ".join(printed.split())
    assert cluster.stderr == ""


async def test_the_record_of_a_manual_drain_is_not_shown_as_a_command(tmp_path):
    async with start_sim(tmp_path / "kubeconfig", "--mode=webhook", api_version=None) as cluster:
        ref = kinds.DISRUPTIONS.ref("drain-1")
        spec = {"method": "drain", "nodes": [], "summary": "node-1"}
        kind = {"apiVersion": kinds.DISRUPTIONS.api_version, "kind": ref.kind}
        await cluster.api.create(ref, {**kind, "metadata": {"name": ref.name}, "spec": spec})
        await cluster.api.patch(ref, {"status": {"phase": "Succeeded"}}, subresource="status")
        await cluster.api.patch(kinds.NODES.ref("node-1"), {"spec": {"unschedulable": True}})
        assert await cluster.stop() == 0

    texts = [event.get("text", "") for event in cluster.events]
    assert "node node-1 is cordoned" in texts
    assert [text for text in texts if "drain-1" in text or "0 nodes" in text] == []
