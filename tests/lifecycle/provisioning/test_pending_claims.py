"""Standalone, a pending pod with a claim gets a node of a type that is known to satisfy it."""

import pytest

from tests.support.devices import (
    POD_CLAIMS,
    claim_spec,
    claim_template,
    device_class,
    resource_slice,
    selectors,
)
from tests.support.sim.simulated_cluster import POOL, STANDALONE, with_cluster
from unmoor.model import kinds, names
from unmoor.model.device_resources import NVIDIA_DRIVER
from unmoor.sim.environment import SimDelays

pytestmark = pytest.mark.slow
WHOLE_GPUS = (
    "device.driver == 'gpu.nvidia.com' && device.attributes['gpu.nvidia.com'].type == 'gpu'"
)
A10 = selectors("device.attributes['gpu.example.com'].productName == 'a10'")
TYPES = ("m5.large", "g4dn.xlarge", "g4dn.12xlarge")


def get_types(cluster):
    nodes = cluster.get_all(kinds.NODES)
    return [node["metadata"]["labels"][names.INSTANCE_TYPE] for node in nodes]


def get_pod_nodes(cluster):
    return [pod["spec"].get("nodeName") for pod in cluster.get_all(kinds.PODS)]


def get_warnings(cluster):
    events = cluster.get_all(kinds.EVENTS)
    failures = (e["message"] for e in events if e["reason"] == "FailedScheduling")
    return [message for message in failures if message.startswith("pod ")]


async def start(cluster):
    cluster.add_pool(disruption={"consolidationPolicy": "WhenEmpty", "consolidateAfter": "30s"})
    await cluster.start()


def create(cluster, body, name=""):
    resource, name = kinds.KINDS[body["kind"]], name or body["metadata"]["name"]
    ref = resource.ref(name, "default" if resource.is_namespaced else "")
    cluster.server.create(ref, body | {"metadata": {"name": name}})


@pytest.mark.parametrize(
    ("class_name", "request_fields", "launched", "warning"),
    [
        (NVIDIA_DRIVER, {}, ["g4dn.xlarge"], ""),
        (NVIDIA_DRIVER, {"count": 3}, ["g4dn.12xlarge"], ""),
        (NVIDIA_DRIVER, {"count": 5}, [], "change the claim, or allow a suitable type"),
        (NVIDIA_DRIVER, A10, [], "start one node with such devices"),
        (NVIDIA_DRIVER, {"adminAccess": True}, [], "start a node for the pod yourself"),
        # The simulated driver starts only for a class with its own name.
        ("no-driver", {}, ["g4dn.xlarge"], "gpu.nvidia.com has published no usable device"),
    ],
)
@with_cluster(STANDALONE, types=TYPES, delays=SimDelays())
async def test_the_first_gpu_node_follows_from_the_catalog(
    cluster, class_name, request_fields, launched, warning
):
    cluster.truth.devices |= {(POOL.name, "g4dn.xlarge"): 1, (POOL.name, "g4dn.12xlarge"): 4}
    await start(cluster)
    create(cluster, device_class(WHOLE_GPUS), class_name)
    create(cluster, claim_template(claim_spec(deviceClassName=class_name, **request_fields)))
    cluster.deploy("gpu", cpu="200m", resourceClaims=POD_CLAIMS)
    await cluster.run_for(1200 if launched and warning else 400)

    assert get_types(cluster) == launched
    assert (get_pod_nodes(cluster) == [None]) is bool(warning)
    assert [warning in text for text in set(get_warnings(cluster))] == [True] * bool(warning)


async def run_first_pod(cluster):
    """Run a pod whose claim selects a model, on a node that another pod has brought up."""
    cluster.deploy("first", cpu="200m")
    await cluster.run_for(180)
    [node] = get_pod_nodes(cluster)
    for body in (device_class(), claim_template(claim_spec(**A10)), resource_slice(node, 1)):
        create(cluster, body)
    cluster.deploy("gpu", cpu="200m", resourceClaims=POD_CLAIMS)
    await cluster.run_for(90)
    cluster.scale("first", 0)
    return node


@with_cluster(STANDALONE, types=TYPES, delays=SimDelays())
async def test_a_pool_scales_up_from_zero_after_a_restart(cluster):
    await start(cluster)
    node = await run_first_pod(cluster)
    cluster.scale("gpu", 0)
    await cluster.run_for(400)
    cluster.server.delete(kinds.RESOURCE_SLICES.ref(f"{node}-1"))
    assert get_types(cluster) == []
    await cluster.process.stop()
    await cluster.process.start()

    cluster.scale("gpu", 1)
    await cluster.run_for(400)

    assert get_types(cluster) == ["m5.large"]
    assert None not in get_pod_nodes(cluster)


@with_cluster(STANDALONE, types=TYPES, delays=SimDelays())
async def test_a_node_whose_slices_vanish_is_replaced_with_the_recorded_devices(cluster):
    await start(cluster)
    node = await run_first_pod(cluster)
    cluster.server.delete(kinds.RESOURCE_SLICES.ref(f"{node}-1"))
    # An incomplete pool keeps the simulated driver from publishing the devices again.
    create(cluster, resource_slice(node, 0, slices=2, generation=2))
    cluster.annotate(kinds.NODES.ref(node), {names.REPLACE: "true"})
    await cluster.until(
        lambda: get_pod_nodes(cluster) == [None] or cluster.phases() == ["Succeeded"], 900
    )

    assert get_types(cluster) == ["m5.large"]
    assert get_pod_nodes(cluster) not in ([node], [])
