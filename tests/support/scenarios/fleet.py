"""A NodePool with one workload in virtual time, for tests that replace its nodes."""

from contextlib import asynccontextmanager

import msgspec

from tests.support.model import v1_manifests
from tests.support.scenarios import objects
from tests.support.scenarios.cluster import ScenarioCluster
from tests.support.scenarios.virtual_cluster import FAST_DELAYS, NAMESPACE
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import kinds
from unmoor.model.disruption import Disruption
from unmoor.policy.disruption.health import rollout
from unmoor.policy.disruption.health.rollout import Stage
from unmoor.runtime.operator import OperatorOptions
from unmoor.sim.apiserver import ServerFeatures
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.node.kubelet import READY

POOL, REPLICAS, BAKE_S, TIMEOUT_S = "shop", 5, 60, 120
SETTINGS = {
    "unmoor__driftBakeTime": f"{BAKE_S}s",
    "unmoor__disruptionHistoryLimit": "0",
    "unmoor__workloadMoveCooldown": "0s",
    "timing__workloadRecoveryTimeout": f"{TIMEOUT_S}s",
    "timing__replacementTimeout": f"{TIMEOUT_S}s",
}
CRASHING = {"labels": {READY: "false"}}
NEVER_READY = {"taints": [{"key": "example.com/booting", "effect": "NoSchedule"}]}


class RolloutFleet:
    """A NodePool with one pod on each node, and a budget of two nodes."""

    def __init__(self, env, cluster):
        self.env, self.cluster = env, cluster
        self.commands = {}
        env.server.observers.append(self._record)

    def _record(self, resource, write):
        if resource.kind == "Disruption":
            command = msgspec.convert(write.obj, Disruption)
            self.commands[command.uid] = command

    @property
    def store(self):
        return self.cluster.unmoor.controller.store

    @property
    def sizes(self):
        return [len(command.spec.nodes) for command in self.commands.values()]

    @property
    def nodes(self):
        return {node.name for node in self.store.sorted(kinds.NODES)}

    @property
    def stage(self):
        pool = self.store.node_pool(POOL)
        state = rollout.get_rollout(self.store, pool, self.env.clock.now())
        return state and state.stage

    async def idle(self, delay_s):
        await self.env.clock.sleep(delay_s)

    async def patch(self, body):
        await self.env.api.patch(kinds.NODE_POOLS.ref(POOL), body)

    async def edit(self, edition, labels=(), taints=()):
        metadata = {"labels": {"edition": edition, READY: None} | dict(labels)}
        template = {"metadata": metadata, "spec": {"startupTaints": list(taints)}}
        await self.patch({"spec": {"template": template}})

    async def wait(self, is_done, within_s=1200):
        for _ in range(within_s):
            if is_done():
                return
            await self.idle(1)
            self.cluster.unmoor.raise_if_crashed()
        raise AssertionError((self.stage, [c.status for c in self.commands.values()]))

    async def wait_until_rolled(self, edition):
        def get_editions():
            return [n.metadata.labels.get("edition") for n in self.store.sorted(kinds.NODES)]

        await self.wait(lambda: get_editions() == [edition] * REPLICAS)
        await self.cluster.wait_for_pods(POOL, "web", REPLICAS)

    async def restart(self):
        await self.cluster.unmoor.kill()
        await self.cluster.unmoor.start()
        await self.idle(1)

    async def halt(self, **template):
        await self.edit("bad", **template)
        await self.wait(lambda: self.stage is Stage.HALTED)
        return await self.cluster.eventually(
            "the event", lambda: self.cluster.events("RolloutHalted", POOL)
        )


@asynccontextmanager
async def running_fleet(*others, pod_spec=None, **settings):
    types = {t.name: t for t in ec2_types() if t.name == "m5.large"}
    async with Environment(
        0,
        cloud=lambda api: SimulatedCloud(api, tuple(types.values())),
        types=types,
        delays=FAST_DELAYS,
        features=ServerFeatures(karpenter_api="v1"),
    ) as env:
        unmoor = ControllerProcess(env, OperatorOptions(namespace=NAMESPACE, lease=None))
        cluster = ScenarioCluster(env.api, env.clock, env.cloud, unmoor, None)
        pool = v1_manifests.node_pool(POOL, disruption={"budgets": [{"nodes": "2"}]})
        pool["spec"]["disruption"]["consolidateAfter"] = "0s"
        ref, web = objects.deployment("web", namespace=POOL, replicas=REPLICAS)
        container = {"name": "web", "image": "web", "resources": {"requests": {"cpu": "1500m"}}}
        web["spec"]["template"]["spec"] = {"containers": [container], **(pod_spec or {})}
        await cluster.apply(
            objects.namespace(NAMESPACE),
            objects.settings(
                NAMESPACE, **{k: v for k, v in (SETTINGS | settings).items() if v is not None}
            ),
            objects.namespace(POOL),
            (kinds.NODE_CLASSES.ref("default"), v1_manifests.ec2_node_class()),
            (kinds.NODE_POOLS.ref(POOL), pool),
            *others,
            (ref, web),
        )
        await unmoor.start()
        await cluster.wait_for_pods(POOL, "web", REPLICAS)
        fleet = RolloutFleet(env, cluster)
        await fleet.idle(30)
        try:
            yield fleet
        finally:
            await unmoor.stop()
