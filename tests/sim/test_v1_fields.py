"""The controller obeys NodeOverlays where they are served, and reports the fields it ignores."""

import pytest

from tests.support.app.v1_dumps import overlay, requirement
from tests.support.model import v1_manifests
from tests.support.scenarios import objects
from tests.support.scenarios.virtual_cluster import FAST_DELAYS
from tests.support.sim.cluster import TYPES_BY_NAME
from tests.support.virtual_time import in_virtual_time
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import kinds, names
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.ports import Query
from unmoor.sim.apiserver.options import ServerFeatures
from unmoor.sim.environment import ControllerProcess, Environment

TYPES = requirement(names.INSTANCE_TYPE, "m5.large", "m5.xlarge")


def build_environment(*, serves_overlays):
    """A server that holds core objects serves every kind, and prunes no field."""
    features = ServerFeatures(karpenter_api="v1", holds_core_objects=serves_overlays)
    return Environment(
        0, cloud=SimulatedCloud, types=TYPES_BY_NAME, delays=FAST_DELAYS, features=features
    )


async def start(env, **spec):
    template = {"spec": v1_manifests.node_claim(requirements=[TYPES])["spec"]}
    process = ControllerProcess(env, OperatorOptions(cluster="demo"))
    await env.api.create(*objects.namespace("karpenter"))
    await env.api.create(kinds.NODE_CLASSES.ref("default"), v1_manifests.ec2_node_class())
    await env.api.create(
        kinds.NODE_POOLS.ref("default"), v1_manifests.node_pool(template=template, **spec)
    )
    await process.start()
    return process


def list_raw(env, kind):
    return env.server.list(kind, Query()).items


@pytest.mark.parametrize(
    ("serves_overlays", "launched"), [(True, "m5.xlarge"), (False, "m5.large")]
)
@in_virtual_time
async def test_an_overlay_decides_what_is_launched(serves_overlays, launched):
    cheap = overlay("cheap", requirement(names.INSTANCE_TYPE, "m5.xlarge"), price="0.001")
    container = {"name": "c", "image": "c", "resources": {"requests": {"cpu": "1"}}}
    pod = {"apiVersion": "v1", "kind": "Pod", "spec": {"containers": [container]}}
    async with build_environment(serves_overlays=serves_overlays) as env:
        process = await start(env, disruption={"consolidateAfter": "Never"})
        if serves_overlays:
            await env.api.create(kinds.NODE_OVERLAYS.ref("cheap"), cheap)
        await env.clock.sleep(5)
        await env.api.create(kinds.PODS.ref("p", "karpenter"), pod | {"metadata": {"name": "p"}})
        await env.clock.sleep(60)

        nodes = list_raw(env, kinds.NODES)
        assert [node["metadata"]["labels"][names.INSTANCE_TYPE] for node in nodes] == [launched]
        await process.stop()


@in_virtual_time
async def test_an_unknown_field_gets_an_event():
    async with build_environment(serves_overlays=True) as env:
        process = await start(env, surge=1)
        await env.clock.sleep(30)

        events = [e for e in list_raw(env, kinds.EVENTS) if e["reason"] == "FieldIgnored"]
        assert [(e["type"], e["message"].partition(" is ")[0]) for e in events] == [
            ("Warning", "nodepool/default: spec.surge")
        ]
        await process.stop()
