"""The runs of a case in which new pods fail, neighbours share the pool, or the workload changes.

The cause and the change begin once the first pod moves. At the end, the user repairs everything:
the image and a bad deploy are reverted, a PDB that allows nothing is removed, and the holder of a
lock gets the annotation that ``unmoor status`` advises.
"""

from contextlib import suppress
from math import inf
from typing import NamedTuple

from tests.promise import manifests
from tests.promise.cases import Case
from tests.promise.observer import BadDay, History
from tests.promise.owners import OwnerCase, OwnerRun
from tests.promise.runs import Run, in_background
from unmoor.analysis.rollout.schema import RolloutState
from unmoor.app.rollout import StatusRequest, read_status
from unmoor.model import kinds, names
from unmoor.model.config.settings import CONFIG_MAP_NAME
from unmoor.model.core.meta import Ref
from unmoor.model.moment import HOUR, MINUTE
from unmoor.runtime.ports import ApiError, Query
from unmoor.sim import fixtures
from unmoor.sim.node.pod_start import LOCK, STUCK
from unmoor.snapshot import loader
from unmoor.snapshot.instance_types import PriceSource
from unmoor.snapshot.sources import live
from unmoor.snapshot.types import Inventory

FIRST_MOVE_S = 2 * MINUTE
"""unmoor moves a pod within this time once a node is due, unless it keeps the node."""
STUCK_UPDATE_S = 45
"""A rolling update has gone as far as it can if no pod has changed for this long."""
RESUME_AT = (1 / 30, 2 / 3, 1)
"""The shares of five days at which a simulation goes on: before unmoor.maxWait, and twice after."""
SETTLE_S = 30
TICK_S = MINUTE
"""Once nothing has changed for ``SETTLE_S``, a simulated clock advances in steps of this size.

A drain that waits is reconciled every second, which would take most of the CPU time.
"""
QUIET_S = 11 * MINUTE
"""Days are skipped once no pod has changed for this long, which outlasts a canary's timeout."""
QUIET_COMMAND_S = 21 * MINUTE
"""The same while a command runs. It outlasts the first surge of a pod that shows no error."""
MAX_BUSY_S = HOUR
MAX_BACKOFF_S = 8 * HOUR
"""The longest documented time until unmoor tries again, which is that of a circuit breaker."""


def create_run(cluster, case, actor, name):
    if isinstance(case, OwnerCase):
        return OwnerRun(cluster, case, actor, name)
    if not case.is_bad_day:
        return Run(cluster, case, actor, name)
    if actor == "unmoor":
        return BadDayRun(cluster, case, actor, name)
    smallest = case.at_smallest
    run_class = FailingUpdate if actor == "restart" else Run
    return run_class(cluster, smallest, actor, name)


class Workload(NamedTuple):
    case: Case
    ref: Ref
    history: History


class RunWithNeighbours(Run):
    def __init__(self, cluster, case, actor, name):
        super().__init__(cluster, case, actor, name)
        self.neighbours = {}
        for role, neighbour in case.list_neighbours().items():
            ref = manifests.get_workload_kind(neighbour).ref(f"{name}-{role}", name)
            self.neighbours[role] = Workload(neighbour, ref, cluster.observer.histories[ref.name])
        cluster.observer.neighbours[name] = [w.ref.name for w in self.neighbours.values()]
        self.own = Workload(case, self.workload, self.history)
        self.workloads = [self.own, *self.neighbours.values()]
        self.replicas = case.replicas

    async def perform(self):
        result = await super().perform()
        for role, (case, _, history) in self.neighbours.items():
            result.neighbours[role] = self._measure(case, history)
        return result

    async def _create_workloads(self):
        await super()._create_workloads()
        for role, (case, ref, _) in self.neighbours.items():
            [(_, body)] = manifests.build_application(case, ref.name, self.name)
            if role == "locked" and self.actor == "unmoor":
                annotations = body["spec"]["template"]["metadata"]["annotations"]
                annotations[LOCK] = manifests.STUCK_REASONS[case.symptom]
            await self.api.create(ref, body)

    def _are_neighbours_available(self):
        return all(
            history.count_available(case, self.now()) >= case.replicas
            for case, _, history in self.neighbours.values()
        )

    def _is_available(self):
        has_own = self.history.count_available(self.case, self.now()) >= self.replicas
        return has_own and self._are_neighbours_available()

    def _get_changed_at(self):
        return max(workload.history.pod_changed_at for workload in self.workloads)

    async def _set_failure(self, workload, reason):
        """Let the workload's new pods fail wherever they run, without a rollout. None ends that."""
        patch = {"metadata": {"annotations": {STUCK: reason}}}
        await self.api.patch(workload.ref, patch)
        # Kubernetes copies a Deployment's annotations to its ReplicaSets, and never removes them.
        query = Query(namespace=self.name, labels=f"app={workload.ref.name}")
        for replica_set in (await self.api.list(kinds.REPLICA_SETS, query)).items:
            await self.api.patch(kinds.object_ref(replica_set), patch)


class FailingUpdate(RunWithNeighbours):
    """Rolling updates whose new pods fail until the updates have stopped, and then recover."""

    async def _restart(self, _workload):
        for workload in self.workloads:
            await self._set_failure(workload, manifests.STUCK_REASONS[self.case.symptom])
            await super()._restart(workload.ref)
        began_at = self.now()
        await self._until(
            lambda: self.now() > max(began_at, self._get_changed_at()) + STUCK_UPDATE_S
        )
        for workload in self.workloads:
            await self._set_failure(workload, None)


class BadDayRun(RunWithNeighbours):
    def __init__(self, cluster, case, actor, name):
        super().__init__(cluster, case, actor, name)
        self.times = cluster.bad_days
        self.day = BadDay()
        self.reason = manifests.STUCK_REASONS[case.symptom]
        self.pdb = kinds.PDBS.ref(name, name)
        self.old_nodes = set()
        self.acted_at = 0.0
        self.is_bad_rollout = (case.origin, case.method) == ("image", "drift")

    async def perform(self):
        result = await super().perform()
        # Scaling changes what the PDB needs, and a late one was missing at the start.
        needed = (result.pdb_desired_healthy, await self._read_desired_healthy())
        result.pdb_desired_healthy = needed[1] if self.case.change == "pdb" else min(needed)
        result.pdb_desired_at_end = needed[1]
        result.due_for_s = min(result.due_for_s, self._get_age_s() - self.day.ended_after_s)
        result.day = self.day
        return result

    def _get_age_s(self):
        return self.now() - self.started_at

    async def _set_up(self):
        await super()._set_up()
        if self.case.quota != "none":
            await self.api.create(*self._build_quota())
        if broken := self.neighbours.get("broken"):
            await self._set_failure(broken, self.reason)
            await self.api.delete(kinds.PODS.ref(min(broken.history.pods), self.name))
            await self._until(broken.history.list_unready)
            await self.cluster.clock.sleep(self.times.short_s)
        return True

    def _build_quota(self):
        pods = self.replicas + sum(w.case.replicas for w in self.neighbours.values())
        return manifests.build_quota(self.name, pods + (self.case.quota == "one-spare"))

    async def _run(self):
        self.old_nodes = set(self.history.nodes)
        old_pods = [(w.history, w.history.get_pod_uids()) for w in self.workloads]
        due_at = self.acted_at = self.now()
        if self.expires_at:
            due_at = max(due_at, self.expires_at - self.cluster.lifetime_s / 4)
        if self.case.origin == "workload":
            await self._set_failure(self.own, self.reason)
        async with in_background(self._move_pods()) as moving, in_background(self._tick()):
            await self._until(
                lambda: (
                    any(history.has_departure(uids) for history, uids in old_pods)
                    or self.now() > due_at + FIRST_MOVE_S
                )
            )
            if self.case.change == "scale-down":
                # The other evictions of the first batch are already on their way.
                await self.cluster.clock.sleep(0.1)
            self.acted_at, self.day.changed_after_s = self.now(), self._get_age_s()
            await self._change_workload()
            await self._let_time_pass()
            await self._inspect()
            self.acted_at, self.day.ended_after_s = self.now(), self._get_age_s()
            await self._repair()
            return await self._await_recovery(moving)

    async def _tick(self):
        while self.times.skip:
            await self.cluster.clock.sleep(1)
            changed_at = max(self._get_changed_at(), self.cluster.observer.command_changed_at)
            if self.now() > max(changed_at, self.acted_at) + SETTLE_S:
                await self.times.skip(TICK_S - 1)

    async def _adopt(self):
        await super()._adopt()
        if self.case.origin == "image":
            await self._set_image(self.reason)

    async def _set_image(self, reason):
        """Let every pod fail on the pool's new nodes. None restores the first template."""
        await self.api.patch(
            self.pool, {"spec": {"template": {"metadata": {"labels": {STUCK: reason}}}}}
        )

    async def _disrupt(self, nodes):
        if not self.is_bad_rollout:
            await super()._disrupt(nodes)

    async def _drain(self, node):
        """Run a drain that has failed once more after the repair."""
        for is_retry in (False, True):
            if is_retry:
                await self._until(lambda: self.day.ended_after_s < inf and self._is_available())
            if node not in self.history.nodes or await super()._drain(node):
                return True
        return False

    async def _change_workload(self):
        match self.case.change:
            case "scale-up" | "scale-down":
                self.replicas = self.case.final_replicas
                if self.case.quota != "none":
                    await self.api.patch(*self._build_quota())
                await self.api.patch(self.workload, {"spec": {"replicas": self.replicas}})
            case "pdb":
                await self._set_pdb(manifests.build_pdb_spec(self.case))
            case "pdb-max-0":
                await self._set_pdb({"maxUnavailable": 0})
            case "deploy":
                await self._deploy(2)
        if self.case.origin == "deploy":
            await self._deploy(3, self.reason)

    async def _set_pdb(self, spec):
        patch = {"spec": {"minAvailable": None, "maxUnavailable": None} | spec}
        if (await self.api.list(kinds.PDBS, Query(namespace=self.name))).items:
            await self.api.patch(self.pdb, patch)
        else:
            await self.api.create(*fixtures.pdb(self.name, self.name, self.name, **spec))

    async def _deploy(self, version, stuck_reason=None):
        patch = manifests.build_deploy_patch(self.name, version, stuck_reason)
        await self.api.patch(self.workload, patch, patch_type="strategic")

    async def _let_time_pass(self):
        if not self.case.lasts_days:
            await self.cluster.clock.sleep(self.times.short_s)
        elif self.times.skip is None:
            await self.cluster.clock.sleep(self.times.long_s)
        else:
            await self._until(lambda: self.now() > self.expires_at)
            await self._until_quiet()
            for share in RESUME_AT:
                await self.times.skip(share * self.times.long_s - self._get_age_s())
                await self._until_quiet()

    async def _until_quiet(self):
        began_at = self.now()

        def is_quiet():
            changed_at = self._get_changed_at()
            if self.cluster.observer.running_phases:
                return self.now() > max(began_at, changed_at) + QUIET_COMMAND_S
            return self.now() > max(began_at + FIRST_MOVE_S, changed_at + QUIET_S)

        await self._until(lambda: is_quiet() or self.now() > began_at + MAX_BUSY_S)

    async def _inspect(self):
        """Record what the rollout has done, before the repair changes the cluster."""
        failing = [self.own] if self.case.origin in {"workload", "deploy"} else []
        failing += [w for role, w in self.neighbours.items() if role in {"broken", "locked"}]
        working = [workload for workload in self.workloads if workload not in failing]
        halted_at = self.cluster.observer.halted_at.get(self.name, inf)
        self.day.halted_after_s = halted_at - self.started_at
        if self.case.origin == "image":
            self._inspect_bad_image(working, halted_at)
            return
        is_rollout = self.case.method == "drift" and self.case.lasts_days
        if is_rollout and all(self._is_own_fault(workload, working) for workload in failing):
            self.day.halt_despite_evidence = await self._read_halt()

    @staticmethod
    def _list_nodes(pods):
        return {pod["spec"].get("nodeName") for pod in pods}

    def _inspect_bad_image(self, working, halted_at):
        times = (time for w in working for time in w.history.list_pod_times(self.started_at))
        failed_at = min((at for at, node in times if node not in self.old_nodes), default=inf)
        self.day.failed_after_s = failed_at - self.started_at
        self.day.later_nodes = sorted(
            node
            for node, at in self.history.get_cordon_times().items()
            if node in self.old_nodes and failed_at < at < halted_at
        )

    def _is_own_fault(self, workload, working):
        """Return whether the cluster shows that the workload, and not the template, is at fault."""
        history = workload.history
        was_broken = workload is self.neighbours.get("broken")
        if was_broken or self._list_nodes(history.list_unready()) & self.old_nodes:
            return True
        has_only_surged = len(history.list_ready()) >= max(
            workload.case.replicas, workload.case.final_replicas
        )
        do_others_work = any(
            self._list_nodes(w.history.list_ready()) - self.old_nodes for w in working
        )
        return has_only_surged and do_others_work

    async def _read_halt(self):
        """Return the cause of a halt as ``unmoor rollout status`` gives it, or ""."""
        inventory = Inventory((self.cluster.settings_namespace, CONFIG_MAP_NAME))
        await live.read_cluster(self.api, self.cluster.clock, inventory)
        snapshot = loader.assemble(inventory, PriceSource(), "")
        [rollout] = read_status(snapshot, StatusRequest([self.name])).pools
        return rollout.cause if rollout.state is RolloutState.HALTED else ""

    async def _repair(self):
        match self.case.origin:
            case "image":
                await self._set_image(None)
            case "workload":
                await self._set_failure(self.own, None)
            case "deploy":
                await self._roll_back()
        if self.case.change == "pdb-max-0" and self.case.pdb == "none":
            await self.api.delete(self.pdb)
        elif self.case.change == "pdb-max-0":
            await self._set_pdb(manifests.build_pdb_spec(self.case))
        if broken := self.neighbours.get("broken"):
            await self._set_failure(broken, None)
        if locked := self.neighbours.get("locked"):
            await self.api.patch(
                locked.ref, {"metadata": {"annotations": {names.SURGE: names.FALSE}}}
            )

    async def _roll_back(self):
        await self._deploy(2 if self.case.change == "deploy" else 1)
        if self.case.is_deployment:
            return
        # A StatefulSet waits for the pods of a bad revision until they are deleted.
        await self._read_when(
            self.workload,
            lambda body: body["status"]["observedGeneration"] == body["metadata"]["generation"],
        )
        for name, pod in list(self.history.pods.items()):
            if STUCK in pod["metadata"].get("annotations", {}):
                with suppress(ApiError):  # It may be gone already.
                    await self.api.delete(kinds.PODS.ref(name, self.name))

    async def _await_recovery(self, moving):
        """A reverted rollout must end at once. Any other node may wait for its next attempt."""
        can_wait = self.times.skip is not None or not self.case.has_failing_pods
        must_move = can_wait and not self.is_bad_rollout

        async def recover():
            await self._until(
                lambda: (
                    (moving.done() or not must_move)
                    and not any(
                        STUCK in n["metadata"]["labels"] for n in self.history.nodes.values()
                    )
                    and self._is_available()
                )
            )
            return not must_move or moving.result()

        if await self._attempt(recover(), self.cluster.patience_s):
            return True
        if self.is_bad_rollout or self.times.skip is None:
            return False
        # A skip over the deadline of a running drain would be like an outage of unmoor.
        if self.case.has_deadline and await self._attempt(recover(), self.case.node_grace_s):
            return True
        await self.times.skip(MAX_BACKOFF_S)
        return await self._attempt(recover(), self.cluster.patience_s)
