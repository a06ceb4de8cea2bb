"""The three runs of a case. They use only the API, so both forms share them."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

from tests.promise import manifests
from tests.promise.observer import Observer, measure
from tests.promise.rulings import MANUAL_DRAIN, Change, list_forbidden
from tests.support.e2e.karpenter import conditions
from unmoor.app.drain.runner import DrainPorts, NodeDrainer
from unmoor.model import handover, kinds, names
from unmoor.model.config.timing import Timing
from unmoor.runtime.ports import Api, Clock, Query
from unmoor.runtime.recorder import EventRecorder
from unmoor.sim import fixtures

JUDGED_ACTORS = {"unmoor", "webhook"}
POLL_S = 2.0
TIMEOUT_S = 3600
MAX_SETUPS = 8
"""More at once can overload the API server of a small machine, and cost Karpenter its Lease."""
REFERENCE_PATIENCE_S = 420
"""A rolling update or Karpenter is stuck if no pod has changed for this long.

It outlasts the six minutes after which Kubernetes detaches the volume of a node that is gone.
"""
KARPENTER_LIFETIME_S = 420
"""Karpenter does nothing before a node expires, so this only has to outlast the setup."""


class SetupError(Exception):
    """The workload did not reach the state in which a run starts."""


@dataclass(frozen=True)
class BadDayTimes:
    """The durations that stand for five minutes and five days, and unmoor.maxWait."""

    short_s: float
    long_s: float
    max_wait_s: float
    skip: Callable[[float], Awaitable[None]] | None = None
    """Advances the clock of the whole cluster, if that is simulated."""


@dataclass
class Cluster:
    api: Api
    clock: Clock
    observer: Observer
    node_class: dict
    lifetime_s: int
    """The expireAfter of the nodes that expire under unmoor."""
    patience_s: int
    """unmoor is stuck if no pod has changed for this long."""
    bad_days: BadDayTimes
    settings_namespace: str
    has_argo_rollouts: bool = False
    delay_replica_sets: Callable[[float], None] | None = None
    """Makes the ReplicaSet controller see each change this late, if that is simulated."""
    claim_annotations: dict = field(default_factory=dict)
    setups: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(MAX_SETUPS))


@asynccontextmanager
async def in_background(coroutine):
    """Run the coroutine until the block ends. Its failure ends the block too."""
    async with asyncio.TaskGroup() as tasks:
        task = tasks.create_task(coroutine)
        yield task
        task.cancel()


class Run:
    """One workload in a NodePool of its own. ``actor`` is a field of ``judge.Runs``."""

    def __init__(self, cluster, case, actor, name):
        self.cluster = cluster
        self.api = cluster.api
        self.case = case
        self.actor = actor
        self.name = name
        self.now = cluster.observer.now
        self.history = cluster.observer.histories[name]
        self.pool = kinds.NODE_POOLS.ref(name)
        self.workload = manifests.get_workload_kind(case).ref(name, name)
        self.expires_at = 0.0
        self.started_at = 0.0
        self.findings = {}

    async def perform(self):
        async with self.cluster.setups:
            if not await self._attempt(self._set_up(), self.cluster.patience_s):
                raise SetupError(f"the pods of {self.name} did not become available")
        if self.actor in JUDGED_ACTORS:
            await self.cluster.clock.sleep(self.cluster.observer.rulings.settle_s)
        desired_healthy = await self._read_desired_healthy()
        skew = self.history.get_zone_skew(manifests.ZONES)
        self.started_at = self.now()
        has_finished = await self._run()
        if self.actor in JUDGED_ACTORS:
            self.findings = self.cluster.observer.rulings.find(self)
        result = self._measure(self.case, self.history)
        result.faults = list_forbidden(self.findings)
        result.has_finished = has_finished
        result.duration_s = self.now() - self.started_at
        result.due_for_s = max(self.now() - max(self.started_at, self.expires_at), 0.0)
        result.pdb_desired_healthy = desired_healthy
        result.zone_skews = (skew, self.history.get_zone_skew(self._list_zones()))
        return result

    def _list_zones(self):
        """Return the zones over which the pods must still be spread in the end."""
        return manifests.ZONES

    async def _run(self):
        """Return whether all pods have moved."""
        patience_s = self.cluster.patience_s if self.actor == "unmoor" else REFERENCE_PATIENCE_S
        return await self._attempt(self._move_pods(), patience_s)

    def _measure(self, case, history):
        return measure(case, history.changes, self.started_at, self.findings)

    def _get_changed_at(self):
        return self.history.pod_changed_at

    async def _attempt(self, coroutine, patience_s):
        """Return the coroutine's result, or False if it is stuck or never ends."""
        begins_at = max(self.now(), self.expires_at)
        move_s = self.case.start_s + self.case.stop_s if self.case.is_slow else 0

        def is_hopeless():
            idle_s = self.now() - max(begins_at, self._get_changed_at())
            is_overdue = self.now() > begins_at + TIMEOUT_S + 2 * self.case.replicas * move_s
            return idle_s > patience_s + move_s or is_overdue

        async with in_background(coroutine) as task:
            await self._until(lambda: task.done() or is_hopeless())
            return task.done() and task.result()

    async def _until(self, condition):
        while not condition():
            await self.cluster.clock.sleep(POLL_S)

    async def _read_when(self, ref, condition):
        while not condition(body := await self.api.get(ref)):
            await self.cluster.clock.sleep(POLL_S)
        return body

    def _is_available(self):
        return self.history.count_available(self.case, self.now()) >= self.case.replicas

    async def _set_up(self):
        await self.api.create(*fixtures.manifest(kinds.NAMESPACES, self.name))
        await self.api.create(*manifests.build_pool(self.case, self.name, self.cluster.node_class))
        pool = await self._read_when(self.pool, manifests.get_hashes)
        await self._launch_nodes(pool)
        await self._create_workloads()
        await self._until(self._is_available)
        await self._wait_for_status()
        return True

    async def _wait_for_status(self):
        await self._read_when(
            self.workload,
            lambda body: body["status"].get("availableReplicas") == self.case.replicas,
        )

    async def _create_workloads(self):
        for manifest in self._build_application():
            await self.api.create(*manifest)

    def _build_application(self):
        return manifests.build_application(self.case, self.name, self.name)

    async def _launch_nodes(self, pool):
        """Only these nodes expire, so their replacements stay and nothing drifts."""
        expire_after = "Never"
        if self.case.method == "expiration" and self.actor != "restart":
            lifetime_s = self.cluster.lifetime_s if self.actor == "unmoor" else KARPENTER_LIFETIME_S
            self.expires_at = self.now() + lifetime_s
            expire_after = f"{lifetime_s}s"
        refs = []
        for index, zone in enumerate(manifests.list_node_zones(self.case)):
            ref = kinds.NODE_CLAIMS.ref(f"{self.name}-{index}")
            claim = manifests.build_node_claim(ref.name, pool, zone, expire_after)
            claim["metadata"]["annotations"] |= self.cluster.claim_annotations
            await self.api.create(ref, claim)
            refs.append(ref)
        for ref in refs:
            await self._read_when(ref, lambda body: conditions(body).get("Initialized") == "True")

    async def _read_desired_healthy(self):
        pdbs = await self.api.list(kinds.PDBS.raw(), Query(namespace=self.name))
        return sum(pdb["status"]["desiredHealthy"] for pdb in pdbs.items)

    async def _move_pods(self):
        old_pods = self.history.get_pod_uids()
        nodes = sorted({pod["spec"]["nodeName"] for pod in self.history.list_ready()})
        if self.actor == "unmoor":
            await self._adopt()
        if self.actor == "restart":
            await self._restart(self.workload)
        elif self.case.method == "drain":
            for node in nodes:
                if not await self._drain(node):
                    return False
        else:
            await self._disrupt(nodes)
            await self._until(lambda: self.history.nodes.keys().isdisjoint(nodes))
        await self._wait_until_replaced(old_pods)
        return True

    async def _wait_until_replaced(self, old_pods):
        await self._until(lambda: old_pods.isdisjoint(self.history.get_pod_uids()))
        await self._until(self._is_available)

    async def _adopt(self):
        patch = handover.adopt_patch(await self.api.get(self.pool))
        if self.case.mode == "standalone":
            patch = {"metadata": {"annotations": handover.get_mark_changes({}, surge=True)}}
        await self.api.patch(self.pool, patch)

    async def _restart(self, workload):
        """Send the patch of ``kubectl rollout restart``."""
        now = self.cluster.clock.now().wall.isoformat()
        template = {"metadata": {"annotations": {"kubectl.kubernetes.io/restartedAt": now}}}
        await self.api.patch(workload, {"spec": {"template": template}})

    async def _disrupt(self, nodes):
        """Karpenter has no ``replace``. Its drift also launches first and obeys the budget."""
        match self.case.method:
            case "replace" if self.actor == "unmoor":
                request = {"metadata": {"annotations": {names.REPLACE: names.TRUE}}}
                for node in nodes:
                    await self.api.patch(kinds.NODES.ref(node), request)
            case "drift" | "replace":
                template = {"metadata": {"labels": {"image": "new"}}}
                await self.api.patch(self.pool, {"spec": {"template": template}})
            case "consolidation":
                await self.api.patch(self.pool, manifests.build_consolidation_patch())

    async def _drain(self, node):
        """Run ``unmoor drain``, or delete the node so that Karpenter drains it."""
        if self.actor == "karpenter":
            await self.api.delete(kinds.NODES.ref(node))
            await self._until(lambda: node not in self.history.nodes)
            return True
        clock = self.cluster.clock
        recorder = EventRecorder(self.api, clock, component="unmoor-drain")
        drainer = NodeDrainer(DrainPorts(self.api, clock, recorder), node, lambda _event: None)
        drainer.enable_surges("all", Timing().surge_timeout_s)
        metadata = (await self.api.get(kinds.NODES.ref(node)))["metadata"]
        start = {"metadata": metadata, "deadline_s": self.case.node_grace_s}
        version = int(metadata["resourceVersion"])
        self.cluster.observer.rulings.add(Change(version, self.now(), MANUAL_DRAIN, start))
        async with in_background(recorder.run()):
            result = await drainer.run(deadline_s=self.case.node_grace_s, timeout_s=None)
        return result.is_drained
