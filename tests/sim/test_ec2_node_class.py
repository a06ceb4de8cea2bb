"""The controller takes an EC2NodeClass from creation to deletion, on the simulated cloud."""

import pytest

from tests.support.model import v1_manifests
from tests.support.scenarios import objects
from tests.support.scenarios.virtual_cluster import FAST_DELAYS
from tests.support.sim.cluster import TYPES_BY_NAME
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import kinds, names
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.ports import DeleteOptions
from unmoor.sim.apiserver.options import ServerFeatures
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.virtual_time import run

CLASS, CLAIM = kinds.NODE_CLASSES.ref("default"), kinds.NODE_CLAIMS.ref("claim")


def test_a_class_becomes_ready_sizes_a_node_and_outlives_its_claim():
    run(scenario())


def environment():
    features = ServerFeatures(karpenter_api="v1", evaluates_cel=True)
    return Environment(
        0, cloud=SimulatedCloud, types=TYPES_BY_NAME, delays=FAST_DELAYS, features=features
    )


async def scenario():
    env = environment()
    node_class = v1_manifests.ec2_node_class(
        amiSelectorTerms=[{"alias": "al2023@v7"}], kubelet={"maxPods": "vcpus * 8"}
    )
    only_type = {"key": names.INSTANCE_TYPE, "operator": "In", "values": ["m5.large"]}
    claim = v1_manifests.node_claim("claim", requirements=[only_type])
    claim["metadata"] |= {
        "labels": {names.NODE_POOL: "default"},
        "annotations": {names.MANAGED_BY: "demo"},
    }
    pool = v1_manifests.node_pool(disruption={"consolidateAfter": "Never"})
    async with env:
        process = ControllerProcess(env, OperatorOptions(cluster="demo"))
        await env.api.create(*objects.namespace("karpenter"))
        await process.start()
        await env.api.create(CLASS, node_class)
        await env.api.create(kinds.NODE_POOLS.ref("default"), pool)
        await env.api.create(CLAIM, claim)
        await env.clock.sleep(30)

        status = env.server.get(CLASS)["status"]
        assert {condition["status"] for condition in status["conditions"]} == {"True"}
        assert (status["amis"][0]["id"], status["instanceProfile"]) == ("ami-al2023-v7", "node")
        assert env.server.get(CLAIM)["status"]["allocatable"]["pods"] == "16"

        await env.api.delete(CLASS, DeleteOptions())
        await env.clock.sleep(30)
        assert env.server.has(CLASS)
        await env.api.delete(CLAIM, DeleteOptions())
        await env.clock.sleep(120)
        assert not env.server.has(CLAIM)
        assert not env.server.has(CLASS)
        await process.stop()


@pytest.mark.parametrize("selected", [None, "dedicated"])
def test_a_pod_chooses_among_the_tenancies_of_its_pool_and_the_node_does_not_drift(selected):
    run(tenancy_scenario(selected))


async def tenancy_scenario(selected):
    key = names.INSTANCE_TENANCY
    both = {"key": key, "operator": "In", "values": ["dedicated", "default"]}
    pool = v1_manifests.node_pool()
    pool["spec"]["template"]["spec"]["requirements"] = [both]
    selector = {key: selected} if selected else {}
    async with environment() as env:
        process = ControllerProcess(env, OperatorOptions(cluster="demo"))
        await env.api.create(*objects.namespace("karpenter"))
        await process.start()
        await env.api.create(CLASS, v1_manifests.ec2_node_class())
        await env.api.create(kinds.NODE_POOLS.ref("default"), pool)
        await env.api.create(
            *objects.deployment("web", namespace="karpenter", replicas=1, nodeSelector=selector)
        )
        await env.clock.sleep(90)

        (claim,) = (await env.api.list(kinds.NODE_CLAIMS)).items
        (pod,) = (await env.api.list(kinds.PODS)).items
        assert claim.metadata.labels[key] == (selected or "default")
        assert pod.node_name == claim.node_name != ""
        assert claim.since("Drifted") is None
        await process.stop()
