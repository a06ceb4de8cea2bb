from tests.support.sim.cluster import Cluster
from tests.support.virtual_time import in_virtual_time
from unmoor.model.cloudprovider.types import LaunchRequest
from unmoor.model.kinds import INSTANCES
from unmoor.sim.node.instances import InstanceController, InstanceDelays

FIXED = InstanceDelays(launch_s=(5, 5), shut_down_s=(20, 20), forget_s=(100, 100))


async def launch(cluster: Cluster, number: int = 0) -> str:
    instance = await cluster.cloud.create(
        LaunchRequest(token=f"t-{number}", cluster="c", node_claim="m")
    )
    return instance.provider_id


def phase(cluster: Cluster, provider_id: str) -> str:
    instance = cluster.find(INSTANCES.ref(provider_id.rpartition("/")[2]))
    return "" if instance is None else instance.get("status", {}).get("phase", "Pending")


@in_virtual_time
async def test_instance_lifecycle() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(InstanceController(cluster.ctx, FIXED)):
        provider_id = await launch(cluster)
        seen = []
        for at_s in (4, 6, 1000):
            await cluster.wait(at_s - cluster.now_s)
            seen.append(phase(cluster, provider_id))
        await cluster.cloud.terminate(provider_id)
        for after_s in (1, 18, 2, 97, 3):
            await cluster.wait(after_s)
            seen.append(phase(cluster, provider_id))

    assert seen == [
        "Pending",
        "Running",
        "Running",
        "ShuttingDown",
        "ShuttingDown",
        "Terminated",
        "Terminated",
        "",
    ]


@in_virtual_time
async def test_instance_terminated_while_pending_never_runs() -> None:
    cluster = Cluster()
    async with cluster.run_controllers(InstanceController(cluster.ctx, FIXED)):
        provider_id = await launch(cluster)
        await cluster.wait(1)
        await cluster.cloud.terminate(provider_id)
        await cluster.wait(6)

        assert phase(cluster, provider_id) == "ShuttingDown"


@in_virtual_time
async def test_instance_can_be_killed() -> None:
    cluster = Cluster()
    machines = InstanceController(cluster.ctx, FIXED)
    async with cluster.run_controllers(machines):
        provider_id = await launch(cluster)
        await cluster.wait(6)
        await machines.kill(provider_id.rpartition("/")[2])

        assert phase(cluster, provider_id) == "Terminated"


@in_virtual_time
async def test_instances_fail_at_random_if_configured() -> None:
    cluster = Cluster()
    delays = InstanceDelays(launch_s=(1, 1), mean_life_h=1.0, forget_s=(10**6, 10**6))
    async with cluster.run_controllers(InstanceController(cluster.ctx, delays)):
        provider_ids = [await launch(cluster, number) for number in range(20)]
        await cluster.wait(3600)
        dead = sum(phase(cluster, provider_id) == "Terminated" for provider_id in provider_ids)

        assert 5 < dead < 19
