"""All components together: fault tolerance, determinism and cost."""

import hashlib
from random import Random
from typing import Any

import msgspec
import pytest

from tests.support.sim.cluster import TYPES_BY_NAME, Cluster, workload
from tests.support.sim.components import API_FAULTS
from tests.support.virtual_time import in_virtual_time
from unmoor.model import names
from unmoor.model.cloudprovider.types import LaunchRequest
from unmoor.model.kinds import DAEMON_SETS, DEPLOYMENTS, PDBS, STATEFUL_SETS, Resource
from unmoor.runtime.ports import Api, Clock
from unmoor.sim import virtual_time
from unmoor.sim.apiserver import WriteRecord
from unmoor.sim.components import all_components
from unmoor.sim.controller import SimController
from unmoor.sim.faults.injectors import FaultyApi
from unmoor.sim.node.instances import InstanceController, InstanceDelays
from unmoor.sim.node.kubelet import HollowKubelets, KubeletDelays

SEEDS = range(4)


def components(cluster: Cluster, *, with_failures: bool = False) -> tuple[SimController, ...]:
    ctx = cluster.ctx
    instance_delays = InstanceDelays(mean_life_h=6.0 if with_failures else None)
    kubelet_delays = KubeletDelays(mean_h_between_crashes=3.0 if with_failures else None)
    node_claims, kubelets = (
        InstanceController(ctx, instance_delays),
        HollowKubelets(ctx, TYPES_BY_NAME, kubelet_delays),
    )
    return all_components(node_claims, kubelets, cluster.server.resources)


async def populate(cluster: Cluster, nodes: int) -> None:
    large = ((names.INSTANCE_TYPE, "In", ("m5.xlarge",)),)
    for number in range(nodes):
        await cluster.cloud.create(
            LaunchRequest(token=f"t-{number}", cluster="c", node_claim="m", requirements=large)
        )
    await cluster.create(DEPLOYMENTS, "web", workload("web", 4 * nodes))
    await cluster.create(STATEFUL_SETS, "db", {**workload("db", 3), "serviceName": "db"})
    await cluster.create(DAEMON_SETS, "log", workload("log"))
    pdb = {"maxUnavailable": "30%", "selector": {"matchLabels": {"app": "web"}}}
    await cluster.create(PDBS, "web", pdb)


def is_complete(cluster: Cluster, nodes: int) -> bool:
    running = [len(cluster.running(app)) for app in ("web", "db", "log")]
    return running == [4 * nodes, 3, nodes] and len(cluster.pods()) == sum(running)


@pytest.mark.parametrize("seed", SEEDS)
@in_virtual_time
async def test_components_tolerate_api_faults(seed: int) -> None:
    faulty: list[FaultyApi] = []

    def wrap(api: Api, clock: Clock) -> Api:
        faulty.append(FaultyApi(api, Random(seed), clock, API_FAULTS))
        return faulty[0]

    cluster = Cluster(seed, wrap)
    async with cluster.run_controllers(*components(cluster)):
        await populate(cluster, 5)
        await cluster.until(lambda: is_complete(cluster, 5), within_s=1800)
        await cluster.wait(1800)
        faulty[0].disable_faults()
        await cluster.wait(120)

        assert is_complete(cluster, 5)
        assert set(faulty[0].counts) == {
            name for name, value in msgspec.structs.asdict(API_FAULTS).items() if value == (1, 20)
        }


async def write_digest(seed: int) -> str:
    """Return a hash of every write, in order."""
    cluster = Cluster(seed)
    digest = hashlib.sha256()

    def observe(_resource: Resource[Any], entry: WriteRecord) -> None:
        digest.update(f"{entry.type} {msgspec.json.encode(entry.obj)!r}".encode())

    cluster.server.observers.append(observe)
    async with cluster.run_controllers(*components(cluster, with_failures=True)):
        await populate(cluster, 3)
        await cluster.wait(2 * 3600)
    return digest.hexdigest()


def test_same_seed_gives_the_same_writes() -> None:
    digests = [virtual_time.run(write_digest(seed)) for seed in (1, 1, 2)]

    assert digests[0] == digests[1] != digests[2]


def test_two_hours_of_five_nodes_are_cheap() -> None:
    """The swarm runs 200 such clusters. A run costs as much as its wake-ups and writes."""
    wake_ups, writes = [], []

    async def run_cluster() -> None:
        cluster = Cluster()
        cluster.server.observers.append(lambda _resource, entry: writes.append(entry))
        async with cluster.run_controllers(*components(cluster)):
            await populate(cluster, 5)
            await cluster.until(lambda: is_complete(cluster, 5))
            await cluster.wait(2 * 3600)

    virtual_time.run(run_cluster(), on_jump=wake_ups.append)

    assert len(wake_ups) < 5_000
    assert len(writes) < 8_000
