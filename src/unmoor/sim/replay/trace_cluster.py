"""The simulated cluster of a trace: its state at the start, and the controllers that change it."""

import re
from collections.abc import Callable, Sequence
from datetime import datetime, timedelta

import msgspec

from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.errors import Failure
from unmoor.model import kinds
from unmoor.model.config import settings
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.moment import rfc3339
from unmoor.sim import fixtures, virtual_time
from unmoor.sim.apiserver import ServerFeatures
from unmoor.sim.controller import SimController
from unmoor.sim.controllers.daemonset import DaemonSetController
from unmoor.sim.controllers.deployment import DeploymentController, ReplicaSetController
from unmoor.sim.controllers.job import JobController
from unmoor.sim.controllers.node_lifecycle import NodeLifecycleController
from unmoor.sim.controllers.pdb import PdbController
from unmoor.sim.controllers.pod_gc import PodGCController
from unmoor.sim.controllers.statefulset import StatefulSetController
from unmoor.sim.environment import Environment, SimDelays
from unmoor.sim.karpenter.process import SimKarpenter
from unmoor.sim.node.instances import InstanceDelays
from unmoor.sim.node.kubelet import KubeletDelays
from unmoor.sim.replay.world import Restored
from unmoor.sim.traces import objects
from unmoor.sim.traces.generator import Trace
from unmoor.snapshot import loader
from unmoor.snapshot.instance_types import PriceSource
from unmoor.snapshot.sources.cloud import RegionCatalog
from unmoor.snapshot.types import ClusterSnapshot, InputLocation, Inventory

CLUSTER = "trace"
POLL_S, MAX_POLLS_PER_BATCH = 2.0, 300
SETUP_DELAYS = SimDelays(
    kubelet=KubeletDelays(boot_s=(1, 1), ready_s=(1, 1), start_s=(1, 1), lease_every_s=40),
    machine=InstanceDelays(launch_s=(1, 1), shut_down_s=(0, 0)),
)
"""Nodes start quickly before the trace begins, since simulated time costs CPU time."""
_TIMESTAMP = re.compile(rb'(?<!"lastHeartbeatTime":")\d{4}-\d\d-\d\dT[\d:.]+Z')
_SAVED_KINDS = (
    *(kinds.NODE_CLASSES, kinds.NODE_POOLS, kinds.NODE_CLAIMS, kinds.NODES, kinds.PODS, kinds.PDBS),
    *(kinds.DEPLOYMENTS, kinds.REPLICA_SETS, kinds.DAEMON_SETS, kinds.STATEFUL_SETS),
    *(kinds.STORAGE_CLASSES, kinds.VOLUMES, kinds.PVCS),
)


def build_snapshot(
    trace: Trace,
    seed: int,
    prices: PriceSource,
    progress: Callable[[str], None] = lambda _: None,
    batches: Sequence[objects.SetupBatch] = (),
) -> ClusterSnapshot:
    """Provision the cluster. ``prices`` apply on top of the trace's own. Raises Failure."""
    inventory = loader.SnapshotOptions(keeps_raw=True).inventory(progress)
    virtual_time.run(_provision(trace, seed, inventory, batches))
    prices.listing = RegionCatalog(trace.catalog, ())
    return loader.assemble(inventory, prices)


async def _provision(
    trace: Trace, seed: int, inventory: Inventory, batches: Sequence[objects.SetupBatch]
) -> None:
    """Let the simulated Karpenter provision the workloads, and add the cluster to the inventory.

    ``batches`` replace the trace's own workloads. Requires virtual time. Raises Failure if the pods
    do not start.
    """
    types = tuple(t for t in trace.catalog if t.name in trace.profile.instance_types)
    env = Environment(
        seed,
        cloud=lambda api: SimulatedCloud(api, types),
        types={instance_type.name: instance_type for instance_type in types},
        delays=SETUP_DELAYS,
        features=ServerFeatures(karpenter_api=KarpenterApi.V1),
    )
    assert isinstance(env.cloud, SimulatedCloud)
    env.cloud.spreads_zones = True
    config = {"aws.clusterName": CLUSTER}
    pools = objects.build_node_pools(trace, fixtures.NODE_CLASS_REF, {})
    env.server.create(*fixtures.manifest(kinds.NAMESPACES, settings.NAMESPACE))
    env.server.create(
        *fixtures.settings_config_map(settings.CONFIG_MAP_NAME, settings.NAMESPACE, config)
    )
    env.server.create(*fixtures.node_class(CLUSTER))
    for pool in pools:
        env.server.create(*pool)
    async with env:
        karpenter = SimKarpenter(env)
        await karpenter.start()
        ages: dict[datetime, float] = {}
        for batch in batches or objects.build_batches(trace):
            await env.clock.sleep(1)  # Two batches must not share a timestamp.
            ages[env.clock.wall().replace(microsecond=0)] = batch.age_s
            for manifest in batch.created:
                await env.api.create(*manifest)
            for manifest in batch.patched:
                await env.api.patch(*manifest)
            await _wait_for_pods(env, inventory.progress)
        await karpenter.stop()
        for ref, _ in pools:
            await env.api.patch(ref, {"spec": {"disruption": objects.CONSOLIDATION}})
        for resource in _SAVED_KINDS:
            for body in (await env.api.list(resource.raw())).items:
                typed = {"apiVersion": resource.api_version, "kind": resource.kind, **body}
                encoded = _backdate(msgspec.json.encode(typed), ages)
                inventory.add(msgspec.Raw(encoded), InputLocation(CLUSTER))
        inventory.listed |= inventory.known_kinds
        inventory.taken_at = env.clock.wall()


def _backdate(encoded: bytes, ages: dict[datetime, float]) -> bytes:
    """Move each timestamp back by the age of its batch. ``ages`` is keyed by a batch's start."""

    def move(match: re.Match[bytes]) -> bytes:
        at = datetime.fromisoformat(match[0].decode())
        batch = max((start for start in ages if start <= at), default=next(iter(ages)))
        return rfc3339(at - timedelta(seconds=round(ages[batch]))).encode()

    return _TIMESTAMP.sub(move, encoded) if any(ages.values()) else encoded


async def _wait_for_pods(env: Environment, progress: Callable[[str], None]) -> None:
    store = env.ctx.store
    for _ in range(MAX_POLLS_PER_BATCH):
        await env.clock.sleep(POLL_S)
        progress(f"provisioning the cluster: {pluralize(len(store.all(kinds.NODES)), 'node')}")
        if all(pod.is_ready and not pod.is_deleting for pod in store.all(kinds.PODS).values()):
            return
    raise Failure("internal error, please report this bug: the pods of the trace did not start")


class TraceCluster(Restored):
    """A restored cluster whose workloads have their templates, so that rollouts advance."""

    def cast(self) -> Sequence[SimController]:
        return (
            self.machines,
            self.kubelets,
            NodeLifecycleController(self.ctx),
            PodGCController(self.ctx),
            self.scheduler,
            DeploymentController(self.ctx),
            ReplicaSetController(self.ctx),
            DaemonSetController(self.ctx),
            PdbController(self.ctx),
            StatefulSetController(self.ctx),
            JobController(self.ctx),
            self._agents,
        )
