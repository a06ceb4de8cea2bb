"""Simulated kubelets that join the cluster from the user data that EC2 received."""

import asyncio
from contextlib import suppress
from random import Random

from tests.support.aws import bootstrap_parser
from tests.support.aws.fake import REGION
from tests.support.scenarios.virtual_cluster import FAST_DELAYS
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.kinds import NODES
from unmoor.runtime.ports import ApiError
from unmoor.sim.controller import ControllerContext
from unmoor.sim.node import kubelet_status
from unmoor.sim.node.kubelet import HOLLOW_LABEL, HollowKubelets

POLL_S = 0.2
MIB = 2**20
ARCHITECTURES = {"x86_64": "amd64", "arm64": "arm64"}


class Kubelets:
    """Registers a Node for each running instance, and silences it when the instance is gone."""

    def __init__(self, api, clock, account):
        self._api, self._clock, self._account = api, clock, account
        self._running = set()

    async def run(self):
        ctx = ControllerContext(self._api, self._clock, Random(1), workers=16)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(ctx.run([HollowKubelets(ctx, {}, FAST_DELAYS.kubelet)]))
            while True:
                await self._sync()
                await self._clock.sleep(POLL_S)

    async def _sync(self):
        launches = dict(self._account.aws.fleets.launches)
        live = await asyncio.to_thread(self._account.live_instances)
        for instance_id in sorted((live.keys() & launches.keys()) - self._running):
            self._running.add(instance_id)
            await self._api.create(NODES.ref(instance_id), self._node(launches[instance_id]))
        for instance_id in sorted(self._running - live.keys()):
            self._running.remove(instance_id)
            with suppress(ApiError):  # The Node may be gone already.
                await self._api.patch(
                    NODES.ref(instance_id), {"metadata": {"labels": {HOLLOW_LABEL: None}}}
                )

    def _node(self, launch):
        """Only what a kubelet and the cloud controller manager know: no labels from the Machine."""
        from moto.ec2.models.instance_types import INSTANCE_TYPES  # noqa: PLC0415 - slow

        bootstrap, eks = bootstrap_parser.parse(launch.user_data), self._account.eks
        assert (bootstrap.cluster_name, bootstrap.endpoint, bootstrap.ca_bundle) == (
            eks["name"],
            eks["endpoint"],
            eks["certificateAuthority"]["data"],
        ), "this node would not find its cluster"
        name, zone = launch.override["InstanceType"], launch.override["AvailabilityZone"]
        type_info = INSTANCE_TYPES[name]
        arch = ARCHITECTURES[type_info["ProcessorInfo"]["SupportedArchitectures"][-1]]
        cpu, memory = (
            type_info["VCpuInfo"]["DefaultVCpus"] * 1000,
            type_info["MemoryInfo"]["SizeInMiB"] * MIB,
        )
        capacity = {"cpu": cpu, "memory": memory, "pods": bootstrap.max_pods}
        capacity["ephemeral-storage"] = 20 * 1024 * MIB
        allocatable = capacity | {"cpu": cpu - 70, "memory": memory - 700 * MIB}
        hardware = InstanceType(name=name, arch=arch, capacity=capacity, allocatable=allocatable)
        labels = {
            **bootstrap.labels,
            names.OS: "linux",
            names.ARCH: arch,
            names.HOSTNAME: launch.instance_id,
            names.INSTANCE_TYPE: name,
            names.ZONE: zone,
            names.REGION: REGION,
            HOLLOW_LABEL: "true",
        }
        taints = [
            {"key": taint.key, "value": taint.value, "effect": taint.effect}
            for taint in bootstrap.taints
        ]
        return {
            "apiVersion": "v1",
            "kind": "Node",
            "metadata": {"name": launch.instance_id, "labels": labels},
            "spec": {"providerID": f"aws:///{zone}/{launch.instance_id}", "taints": taints},
            **kubelet_status.initial_node_status(
                launch.instance_id, hardware, self._clock.now().wall
            ),
        }
