"""The whole cast together: under faults, deterministic, and cheap."""

import hashlib
import time
from random import Random
from typing import Any

import msgspec
import pytest

from tests.sim.actors.cluster import TYPES_BY_NAME, Cluster, in_virtual_time, workload
from unmoor.model import names
from unmoor.model.instance import LaunchRequest
from unmoor.model.kinds import BUDGETS, DAEMON_SETS, DEPLOYMENTS, STATEFUL_SETS, Resource
from unmoor.runtime.ports import Api, Clock
from unmoor.sim import virtual
from unmoor.sim.actors.actor import Actor
from unmoor.sim.actors.cast import everybody
from unmoor.sim.actors.kubelet import HollowKubelets, KubeletDelays
from unmoor.sim.actors.machines import MachineDelays, Machines
from unmoor.sim.apiserver import Entry
from unmoor.sim.faults import ApiFaults, FaultyApi

SEEDS = range(4)
ROUGH = ApiFaults(
    lost_request=(1, 20),
    lost_answer=(1, 20),
    conflict=(1, 20),
    too_many=(1, 20),
    server_error=(1, 20),
    slow=(1, 20),
    watch_cut=(1, 20),
    watch_expired=(1, 20),
    watch_late=(1, 20),
)


def cast(cluster: Cluster, *, mortal: bool = False) -> tuple[Actor, ...]:
    stage = cluster.stage
    lives = MachineDelays(mean_life_h=6.0 if mortal else None)
    crashes = KubeletDelays(mean_h_between_crashes=3.0 if mortal else None)
    machines, kubelets = Machines(stage, lives), HollowKubelets(stage, TYPES_BY_NAME, crashes)
    return everybody(machines, kubelets, cluster.server.resources)


async def populate(cluster: Cluster, nodes: int) -> None:
    large = ((names.INSTANCE_TYPE, "In", ("m5.xlarge",)),)
    for number in range(nodes):
        await cluster.cloud.create(
            LaunchRequest(token=f"t-{number}", cluster="c", machine="m", requirements=large)
        )
    await cluster.create(DEPLOYMENTS, "web", workload("web", 4 * nodes))
    await cluster.create(STATEFUL_SETS, "db", {**workload("db", 3), "serviceName": "db"})
    await cluster.create(DAEMON_SETS, "log", workload("log"))
    budget = {"maxUnavailable": "30%", "selector": {"matchLabels": {"app": "web"}}}
    await cluster.create(BUDGETS, "web", budget)


def is_complete(cluster: Cluster, nodes: int) -> bool:
    running = [len(cluster.running(app)) for app in ("web", "db", "log")]
    return running == [4 * nodes, 3, nodes] and len(cluster.pods()) == sum(running)


@pytest.mark.parametrize("seed", SEEDS)
@in_virtual_time
async def test_the_cast_copes_with_faults(seed: int) -> None:
    rough: list[FaultyApi] = []

    def wrap(api: Api, clock: Clock) -> Api:
        rough.append(FaultyApi(api, Random(seed), clock, ROUGH))
        return rough[0]

    cluster = Cluster(seed, wrap)
    async with cluster.playing(*cast(cluster)):
        await populate(cluster, 5)
        await cluster.until(lambda: is_complete(cluster, 5), within_s=1800)
        await cluster.wait(1800)
        rough[0].calm()
        await cluster.wait(120)

        assert is_complete(cluster, 5)
        assert set(rough[0].counts) == {
            name for name, value in msgspec.structs.asdict(ROUGH).items() if value == (1, 20)
        }


async def story(seed: int) -> str:
    """A digest of every write, in order."""
    cluster = Cluster(seed)
    digest = hashlib.sha256()

    def note(_resource: Resource[Any], entry: Entry) -> None:
        digest.update(f"{entry.type} {msgspec.json.encode(entry.obj)!r}".encode())

    cluster.server.observers.append(note)
    async with cluster.playing(*cast(cluster, mortal=True)):
        await populate(cluster, 3)
        await cluster.wait(2 * 3600)
    return digest.hexdigest()


def test_the_same_seed_tells_the_same_story() -> None:
    told = [virtual.run(story(seed)) for seed in (1, 1, 2)]

    assert told[0] == told[1] != told[2]


@in_virtual_time
async def test_two_hours_of_five_nodes_are_cheap() -> None:
    """The swarm plays 200 such worlds; this cast may take a third of what one of them may cost."""
    cluster = Cluster()
    async with cluster.playing(*cast(cluster)):
        began_s = time.process_time()
        await populate(cluster, 5)
        await cluster.until(lambda: is_complete(cluster, 5))
        await cluster.wait(2 * 3600)
        spent_s = time.process_time() - began_s

    assert spent_s < 2.0, "0.2 s on the machine this was written on; ten times that is a mistake"
