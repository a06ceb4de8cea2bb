"""A StatefulSet with a volume on one of two nodes, on any stage, and what happens to that node."""

from __future__ import annotations

from typing import NamedTuple

from tests.scenarios import objects
from tests.scenarios.stage import Stage
from unmoor.model import kinds
from unmoor.policy.shutdown.taint_record import taints_of
from unmoor.sim import manifests


class Database(NamedTuple):
    """``node``: where its pod ran first."""

    stage: Stage
    field: str
    node: str

    async def power(self, *, is_on: bool) -> None:
        body = {"spec": {"poweredOff": not is_on}}
        await self.stage.api.patch(kinds.INSTANCES.ref(self.node), body)

    async def has_moved(self) -> bool:
        pods = await self.stage.pods(self.field)
        return any(pod.is_ready and pod.node_name != self.node for pod in pods)

    async def is_untainted(self) -> bool:
        node = await self.stage.node(self.node)
        return node is not None and not taints_of(node)

    async def until_ready(self, *, is_ready: bool) -> None:
        async def is_so() -> bool:
            node = await self.stage.node(self.node)
            return node is not None and node.is_ready == is_ready

        await self.stage.eventually(f"Ready is {is_ready}", is_so)


async def database(stage: Stage, name: str) -> Database:
    """Bring it up, in a namespace and with a Provisioner called ``name``."""
    field = await stage.field(name)
    for node in await stage.nodes_up(field, f"{name}-1", f"{name}-2"):
        drivers = [{"name": objects.DRIVER, "nodeID": node}]
        await stage.apply(manifests.make(kinds.CSI_NODES, node, {"drivers": drivers}))
    volume, claim, _ = objects.claimed_volume(name, namespace=field, node="")
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]
    await stage.apply(
        volume, claim, objects.stateful_set("db", namespace=field, replicas=1, volumes=volumes)
    )
    (pod,) = await stage.ready(field, "db", 1)
    return Database(stage, field, pod.node_name)
