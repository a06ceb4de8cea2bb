"""``unmoor sim up --mode beside`` on the dumps of clusters that Karpenter manages."""

import gzip
import json

import pytest

from tests.support import karpenter_dump
from tests.support.builders import pod_manifest
from tests.support.real_time import wait_until
from tests.support.sim.sim_up import start_sim
from unmoor.app.bundled import find_example
from unmoor.model import kinds, names

pytestmark = pytest.mark.slow

SAMPLE = find_example("sample-eks.json.gz")


def pod_for(instance_type):
    # Otherwise Karpenter may evict the pod, and remove its node, before the test has read them.
    meta = {"annotations": {names.DO_NOT_DISRUPT: "true"}}
    return pod_manifest("a", meta, nodeSelector={names.INSTANCE_TYPE: instance_type})


def list_conditions(obj):
    return [c["type"] for c in obj["status"]["conditions"] if c["status"] == "True"]


@pytest.mark.parametrize(
    ("dump", "flags", "unused_type"),
    [
        pytest.param(SAMPLE, (), "r6i.4xlarge", id="sample-in-another-region"),
        pytest.param(
            karpenter_dump.DUMP,
            (f"--prices={karpenter_dump.TYPES}",),
            "c-1x-amd64-linux",
            id="kwok",
        ),
    ],
)
async def test_model_keeps_the_loaded_nodes_and_launches_more(dump, flags, unused_type, tmp_path):
    text = gzip.decompress(dump.read_bytes()).replace(b"us-east-1", b"eu-west-1")
    loaded = [item for item in json.loads(text)["items"] if item["kind"] == "NodeClaim"]
    pod, args = kinds.PODS.ref("a", "default"), ("--mode=beside", "--load=-", "--speed=20")

    async with start_sim(tmp_path / "kubeconfig", *args, *flags, stdin=text) as cluster:
        await cluster.api.create(pod, pod_for(unused_type))

        async def find_node():
            return (await cluster.api.get(pod))["spec"].get("nodeName")

        node = await cluster.api.get(kinds.NODES.ref(await wait_until("a node", find_node)))
        pools = await cluster.list_all(kinds.NODE_POOLS)
        claims = await cluster.list_all(kinds.NODE_CLAIMS)
        await cluster.stop()

    started_with = {node["name"] for node in cluster.up_event["nodes"]}
    assert {claim["status"]["nodeName"] for claim in loaded} <= started_with
    assert node["metadata"]["name"] not in started_with
    zones = {started["zone"] for started in cluster.up_event["nodes"]}
    assert node["metadata"]["labels"][names.ZONE] in zones
    for pool in pools:
        assert "Ready" in list_conditions(pool)
        assert names.KARPENTER_POOL_HASH in pool["metadata"]["annotations"]
    assert [c for c in claims if "status" in c and "Drifted" in list_conditions(c)] == []
    assert sum("deletionTimestamp" not in c["metadata"] for c in claims) > len(loaded) / 2
    assert cluster.messages_from("unmoor") == []
    assert cluster.events[-1]["crashes"] == cluster.events[-1]["unpriced_before"] == 0
    assert "--speed 20: `unmoor run` follows your clock" in cluster.stderr
