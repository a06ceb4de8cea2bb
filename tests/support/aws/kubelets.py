"""Simulated kubelets that join the cluster from the user data that EC2 received."""

import asyncio
from contextlib import suppress
from random import Random

from tests.support.aws import bootstrap_parser
from tests.support.aws.fake import REGION
from tests.support.builders import node_manifest
from tests.support.scenarios.virtual_cluster import FAST_DELAYS
from unmoor.cloud.catalog.instance_types import branch_interfaces
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.kinds import NODES
from unmoor.runtime.ports import ApiError
from unmoor.sim.controller import ControllerContext
from unmoor.sim.node import kubelet_status
from unmoor.sim.node.kubelet import HOLLOW_LABEL, HollowKubelets

POLL_S = 0.2
MIB = 2**20
USABLE_MEMORY_RATIO = 0.94
EVICTION_THRESHOLD_MIB = 100
ARCHITECTURES = {"x86_64": "amd64", "arm64": "arm64"}


def _build_hardware(name, bootstrap):
    """Return what a node reports with the reservations of EKS's images and its device plugins."""
    from moto.ec2.models.instance_types import INSTANCE_TYPES  # noqa: PLC0415 - slow

    info = INSTANCE_TYPES[name]
    cores, disks = info["VCpuInfo"]["DefaultVCpus"], info.get("InstanceStorageInfo")
    storage = disks["TotalSizeInGB"] * 10**9 if bootstrap.raid0 and disks else 20 * 1024 * MIB
    capacity = {
        "cpu": cores * 1000,
        "memory": int(info["MemoryInfo"]["SizeInMiB"] * USABLE_MEMORY_RATIO) * MIB,
        "pods": bootstrap.max_pods,
        "ephemeral-storage": storage,
    }
    for gpu in info.get("GpuInfo", {}).get("Gpus", ()):
        capacity[f"{gpu['Manufacturer'].lower()}.com/gpu"] = gpu["Count"]
    if count := branch_interfaces().get(name):
        capacity[names.POD_ENI] = count
    reserved = {
        "cpu": sum((60, 10, 5, 5)[:cores]) + int(2.5 * max(cores - 4, 0)),
        "memory": (255 + 11 * bootstrap.max_pods + EVICTION_THRESHOLD_MIB) * MIB,
        "ephemeral-storage": 1024 * MIB + storage // 10,
    }
    allocatable = {key: value - reserved.get(key, 0) for key, value in capacity.items()}
    arch = ARCHITECTURES[info["ProcessorInfo"]["SupportedArchitectures"][-1]]
    return InstanceType(name=name, arch=arch, capacity=capacity, allocatable=allocatable)


class Kubelets:
    """Registers a Node for each running instance, and silences it when the instance shuts down.

    User data must have ``ca_bundle``, which by default is the one that EKS reports.
    """

    def __init__(self, api, clock, account, ca_bundle="", delays=FAST_DELAYS.kubelet):
        self._api, self._clock, self._account, self._delays = api, clock, account, delays
        self._ca_bundle = ca_bundle or account.eks["certificateAuthority"]["data"]
        self._running = set()

    async def run(self):
        ctx = ControllerContext(self._api, self._clock, Random(1), workers=16)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(ctx.run([HollowKubelets(ctx, {}, self._delays)]))
            while True:
                await self._sync()
                await self._clock.sleep(POLL_S)

    async def _sync(self):
        launches = dict(self._account.aws.fleets.launches)
        live = self._account.aws.find_running()
        for instance_id in sorted((live & launches.keys()) - self._running):
            self._running.add(instance_id)
            await self._api.create(NODES.ref(instance_id), self._node(launches[instance_id]))
        for instance_id in sorted(self._running - live):
            self._running.remove(instance_id)
            with suppress(ApiError):  # The Node may be gone already.
                await self._api.patch(
                    NODES.ref(instance_id), {"metadata": {"labels": {HOLLOW_LABEL: None}}}
                )

    def _node(self, launch):
        """Only what a kubelet and the cloud controller manager know: no labels from the Machine."""
        bootstrap, eks = bootstrap_parser.parse(launch.user_data), self._account.eks
        assert (bootstrap.cluster_name, bootstrap.endpoint, bootstrap.ca_bundle) == (
            eks["name"],
            eks["endpoint"],
            self._ca_bundle,
        ), "this node would not find its cluster"
        name, zone = launch.override["InstanceType"], launch.override["AvailabilityZone"]
        hardware = _build_hardware(name, bootstrap)
        labels = {
            **bootstrap.labels,
            names.OS: "linux",
            names.ARCH: hardware.arch,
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
        host, now = launch.instance_id, self._clock.now().wall
        spec = {"providerID": f"aws:///{zone}/{host}", "taints": taints}
        status = kubelet_status.initial_node_status(host, hardware, now)
        return node_manifest(host, {"labels": labels}, **spec) | status
