"""A StatefulSet with a volume on one of two nodes, for power loss tests."""

from typing import NamedTuple

from tests.support.scenarios import objects
from tests.support.scenarios.cluster import ScenarioCluster
from unmoor.model import kinds
from unmoor.policy.shutdown.out_of_service_taint import get_out_of_service_taints
from unmoor.sim import fixtures


class Database(NamedTuple):
    """``node`` is where the pod first ran."""

    cluster: ScenarioCluster
    pool: str
    node: str

    async def set_power(self, *, is_on: bool) -> None:
        body = {"spec": {"poweredOff": not is_on}}
        await self.cluster.api.patch(kinds.INSTANCES.ref(self.node), body)

    async def has_moved(self) -> bool:
        pods = await self.cluster.pods(self.pool)
        return any(pod.is_ready and pod.node_name != self.node for pod in pods)

    async def is_untainted(self) -> bool:
        node = await self.cluster.node(self.node)
        return node is not None and not get_out_of_service_taints(node)

    async def until_ready(self, *, is_ready: bool) -> None:
        async def has_expected_status() -> bool:
            node = await self.cluster.node(self.node)
            return node is not None and node.is_ready == is_ready

        await self.cluster.eventually(f"Ready is {is_ready}", has_expected_status)


async def create_database(cluster: ScenarioCluster, name: str) -> Database:
    """Start the database in a namespace and Provisioner called ``name``."""
    pool = await cluster.create_pool(name)
    for node in await cluster.create_nodes(pool, f"{name}-1", f"{name}-2"):
        drivers = [{"name": objects.DRIVER, "nodeID": node}]
        await cluster.apply(fixtures.manifest(kinds.CSI_NODES, node, {"drivers": drivers}))
    volume, claim, _ = objects.claimed_volume(name, namespace=pool, node="")
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]
    await cluster.apply(
        volume, claim, objects.stateful_set("db", namespace=pool, replicas=1, volumes=volumes)
    )
    (pod,) = await cluster.wait_for_pods(pool, "db", 1)
    return Database(cluster, pool, pod.node_name)
