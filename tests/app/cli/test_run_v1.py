"""``unmoor run`` on karpenter.sh/v1: the choice of the version, and a running Karpenter."""

import asyncio
from datetime import timedelta

import pytest

from tests.support.app import loopback_cluster
from tests.support.app.run import TIMEOUT_S, run_controller, start
from tests.support.model import v1_manifests
from tests.support.real_time import wait_until
from unmoor.app.connect import detect_api
from unmoor.model import kinds
from unmoor.model.core.meta import Ref
from unmoor.policy.modes.karpenter_lease import LEASE_NAME
from unmoor.runtime.clock import SystemClock
from unmoor.sim.apiserver import ApiServer
from unmoor.sim.apiserver.client import DirectApi

LEASE = kinds.LEASES.ref(LEASE_NAME, "karpenter")
OLD, NEW = (kinds.PROVISIONERS, kinds.MACHINES), (kinds.NODE_POOLS,)
PROVISIONER = (kinds.PROVISIONERS.ref("a"), {"metadata": {"name": "a"}, "spec": {}})
MACHINE = (kinds.MACHINES.ref("a"), {"metadata": {"name": "a"}, "spec": {}})
NODE_POOL = (kinds.NODE_POOLS.ref("default"), v1_manifests.node_pool())


@pytest.mark.parametrize(
    ("served", "objects", "expected"),
    [
        ((), (), "v1alpha5"),
        (OLD, (), "v1alpha5"),
        (NEW, (), "v1"),
        (OLD + NEW, (), "v1alpha5"),
        (OLD + NEW, (NODE_POOL,), "v1"),
        (OLD + NEW, (NODE_POOL, PROVISIONER), "v1alpha5"),
        (OLD + NEW, (NODE_POOL, MACHINE), "v1alpha5"),
    ],
)
async def test_detects_the_version(served, objects, expected):
    clock = SystemClock()
    server = ApiServer(clock=lambda: clock.now().wall, resources=(kinds.NAMESPACES, *served))
    api = DirectApi(server)
    for ref, body in objects:
        await api.create(ref, body)

    assert await detect_api(api) == expected


@pytest.fixture
async def cluster(tmp_path):
    async with loopback_cluster.serve_cluster(tmp_path, "v1") as served:
        await served.api.create(Ref("Namespace", "karpenter"), {"metadata": {"name": "karpenter"}})
        yield served


def lease_spec(cluster, age_s):
    renewed = cluster.clock.now().wall - timedelta(seconds=age_s)
    time = renewed.strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    return {"spec": {"holderIdentity": "k-1_a", "leaseDurationSeconds": 600, "renewTime": time}}


async def test_refuses_to_start_while_karpenter_is_running(cluster):
    await cluster.api.create(LEASE, {"metadata": {"name": LEASE_NAME}} | lease_spec(cluster, 0))

    process = await start(cluster)
    _, err = await asyncio.wait_for(process.communicate(), TIMEOUT_S)

    assert process.returncode == 1
    assert "Karpenter is running" in err.decode()
    assert {request.verb for request in cluster.requests} <= {"get", "list"}


@pytest.mark.slow
async def test_an_observer_suggests_beside_mode_while_karpenter_is_running(cluster):
    await cluster.api.create(LEASE, {"metadata": {"name": LEASE_NAME}} | lease_spec(cluster, 0))

    async with run_controller(cluster, "--observe") as unmoor:
        message = "Karpenter is running, but unmoor observes in standalone mode"
        warning = await unmoor.wait_for_log(message)

    assert "--mode beside" in warning["remedy"]


@pytest.mark.slow
async def test_provisions_until_karpenter_comes_back(cluster):
    await cluster.api.create(LEASE, {"metadata": {"name": LEASE_NAME}} | lease_spec(cluster, 9_000))
    await cluster.api.create(kinds.NODE_CLASSES.ref("default"), v1_manifests.ec2_node_class())
    await cluster.api.create(*NODE_POOL)
    await cluster.create_deployment("web", 1)
    async with run_controller(cluster) as unmoor:
        await wait_until("a node has joined", lambda: cluster.server.list(kinds.NODES).items)

        await cluster.api.patch(LEASE, lease_spec(cluster, 8_000))  # Karpenter's clock is behind.

        assert await asyncio.wait_for(unmoor.process.wait(), TIMEOUT_S) == 1
    assert not cluster.server.get(kinds.LEASES.ref("unmoor", "karpenter"))["spec"]["holderIdentity"]
