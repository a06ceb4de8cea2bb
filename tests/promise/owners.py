"""The cases of owners other than Deployments and StatefulSets, two for each row of their table.

In the real form, the Argo Rollouts controller restarts and then updates its Rollouts, and the lower
count is their bar. Every other owner is imitated, and so is Argo Rollouts on the simulator. An
imitation's own update would prove nothing, so ``get_documented_bar`` takes its place.
"""

import asyncio
from dataclasses import dataclass, replace
from random import Random

from tests.promise import manifests
from tests.promise.cases import DIMENSIONS, Case
from tests.promise.observer import Measurement, measure
from tests.promise.runs import Run, in_background
from tests.support import operators
from unmoor.model import kinds
from unmoor.model.moment import rfc3339
from unmoor.runtime.ports import Query
from unmoor.sim import fixtures
from unmoor.sim.apiserver.json_patch import merge

MAX_UNAVAILABLE = {"default": "25%", "unavailable-0": 0, "unavailable-50%": "50%"}
MIN_INTERCHANGEABLE = 20
"""An unknown owner with this many pods and no claims may move a tenth of them at once."""
DATABASES = {"CloudNativePG": operators.CloudNativePG, "Zalando": operators.Zalando}
POD_OWNERS = {
    "Operator": ("example.com/v1", "Cluster"),
    "Advanced StatefulSet": ("apps.kruise.io/v1beta1", "StatefulSet"),
}
REVISION = "revision"


@dataclass(frozen=True)
class OwnerCase(Case):
    """``replicas`` counts the pods of all revisions."""

    recreate_s: int = 0
    """How long an operator takes to create a pod again."""

    @property
    def is_rollout(self):
        return self.kind.startswith("Rollout/")

    @property
    def is_blue_green(self):
        return self.kind in {"Rollout/blue-green", "Rollout/preview"}

    @property
    def revisions(self):
        """The pods of each revision. A paused update has two."""
        new = {"Rollout/paused": self.replicas // 4, "Rollout/preview": self.replicas // 2}
        if self.kind not in new:
            return {"stable": self.replicas}
        return {"stable": self.replicas - new[self.kind], "new": new[self.kind]}

    @property
    def desired(self):
        """The replicas in the owner's spec. A preview runs in addition to them."""
        return self.revisions["stable"] if self.is_blue_green else self.replicas

    def list_neighbours(self):
        """Each revision may serve other clients, so it is also judged as a workload of its own."""
        if len(self.revisions) == 1:
            return {}
        return {name: replace(self, replicas=count) for name, count in self.revisions.items()}

    def describe(self):
        return f"{super().describe()} recreate_s={self.recreate_s}"


ROWS = (
    (OwnerCase("Rollout/canary", 8), (2, 3, 5)),
    (OwnerCase("Rollout/canary", 8, "unavailable-0"), (3, 5)),
    (OwnerCase("Rollout/blue-green", 3), (2, 8)),
    (OwnerCase("Rollout/preview", 8), (4, 6)),
    (OwnerCase("Rollout/paused", 8), (8, 12)),
    (OwnerCase("Rollout/workloadRef", 4), (3, 8)),
    (OwnerCase("ReplicaSet", 4), (2, 3, 8)),
    (OwnerCase("Operator", 5), (2, 3)),
    (OwnerCase("Operator", MIN_INTERCHANGEABLE, pods_per_node=20), (20, 30)),
    (OwnerCase("Operator", 3, volume="per-pod", recreate_s=45), (3, 5, 20)),
    (OwnerCase("Advanced StatefulSet", 3, volume="per-pod"), (2, 5)),
    (OwnerCase("single StatefulSets", 3, pdb="min-1"), (2, 3, 5)),
    (OwnerCase("CloudNativePG", 3, pods_per_node=1), (2, 3)),
    (OwnerCase("Zalando", 2, pods_per_node=1), (2, 3)),
)
"""Each row's fixed case, and the sizes from which its second case is drawn."""
FIXED_CASES = tuple(case for case, _ in ROWS)


def generate(seed):
    rng = Random(f"owners/{seed}")
    return [*FIXED_CASES, *(_draw(case, rng.choice(sizes), rng) for case, sizes in ROWS)]


def _draw(case, replicas, rng):
    choices = {name: DIMENSIONS[name] for name in ("start_s", "stop_s", "budget", "mode", "method")}
    choices["pods_per_node"] = DIMENSIONS["pods_per_node"] if replicas <= 8 else (8, 20)
    if case.kind in DATABASES:  # Savings do not justify a switchover.
        choices["method"] = tuple(m for m in choices["method"] if m != "consolidation")
    if case.is_rollout or case.kind == "ReplicaSet":
        choices |= {"min_ready_s": DIMENSIONS["min_ready_s"], "pdb": ("none", "min-1")}
    if case.is_rollout and case.strategy == "default":
        choices["strategy"] = ("default", "unavailable-50%")
    drawn = {name: rng.choice(values) for name, values in choices.items()}
    return replace(case, replicas=replicas, **drawn)


def get_documented_bar(case):
    """Return what the owner's restart leaves available, or else the manual's table of owners."""
    if case.is_rollout:
        limit = MAX_UNAVAILABLE[case.strategy]
        percent = int(limit.removesuffix("%")) if limit else 0
    elif case.kind == "ReplicaSet":
        percent = 25
    else:
        percent = 10 if case.kind == "Operator" and case.volume == "none" else 0
    away = max(case.desired * percent // 100, 1)
    total = case.replicas - away
    revisions = {name: max(own.replicas - away, 0) for name, own in case.list_neighbours().items()}
    return Measurement(
        total, total, neighbours={n: Measurement(c, c) for n, c in revisions.items()}
    )


class OwnerRun(Run):
    def __init__(self, cluster, case, actor, name):
        super().__init__(cluster, case, actor, name)
        self.workload = kinds.ROLLOUTS.ref(name, name)
        self.template = manifests.build_template(case, name, name)
        self.operator = self._build_operator()
        self._has_nodes = asyncio.Event()

    async def perform(self):
        is_real = self.case.is_rollout and self.cluster.has_argo_rollouts
        if self.actor == "restart" and not is_real:
            return get_documented_bar(self.case)
        async with in_background(self._run_operator()):
            result = await super().perform()
            if self.actor == "unmoor" and self.case.kind in DATABASES:
                assert not self.operator.failovers, "the leader was deleted before its switchover"
        return result

    async def _run_operator(self):
        if self.operator:
            await self._has_nodes.wait()
            await self.operator.run()

    def _build_operator(self):
        case = self.case
        arguments = (self.api, self.cluster.clock, self.template, case.replicas, self.name)
        if case.kind in DATABASES:
            return DATABASES[case.kind](*arguments)
        if case.kind not in POD_OWNERS:
            return None
        operator = operators.PodSet(*arguments)
        operator.owner = operators.reference(*POD_OWNERS[case.kind], self.name)
        operator.has_claims, operator.recreate_s = case.volume == "per-pod", case.recreate_s
        return operator

    async def _create_workloads(self):
        for manifest in self._list_manifests():
            await self.api.create(*manifest)
        if self.case.is_rollout:
            await self._create_rollout()
        self._has_nodes.set()

    def _list_manifests(self):
        case, name = self.case, self.name
        if case.pdb != "none":
            yield fixtures.pdb(name, name, name, **manifests.build_pdb_spec(case))
        for member in (f"{name}-{index}" for index in range(case.replicas)):
            if case.volume == "per-pod":
                yield from manifests.build_volume(member, name, "ReadWriteOnce")
            if case.kind == "single StatefulSets":
                owners = [operators.reference(*POD_OWNERS["Operator"], name)]
                yield operators.build_stateful_set(member, name, self.template, 1, owners)
        if case.kind == "ReplicaSet":
            spec = {"replicas": case.replicas, "minReadySeconds": case.min_ready_s}
            yield fixtures.workload(kinds.REPLICA_SETS, name, name, self.template, **spec)
        if case.kind == "Rollout/workloadRef":
            template = self._build_template("stable")
            yield fixtures.workload(kinds.DEPLOYMENTS, name, name, template, replicas=0)
        if case.is_blue_green:
            service = {"selector": {"app": name}, "ports": [{"port": 80}]}
            yield fixtures.manifest(kinds.SERVICES, name, service, name)

    def _build_template(self, revision):
        return merge(self.template, {"metadata": {"labels": {REVISION: revision}}})

    def _build_rollout(self):
        case, name = self.case, self.name
        limits = {"maxUnavailable": MAX_UNAVAILABLE[case.strategy]}
        if case.is_blue_green:
            limits |= {"activeService": name, "scaleDownDelaySeconds": 1}
            limits["autoPromotionEnabled"] = case.kind != "Rollout/preview"
        if case.kind == "Rollout/paused":
            limits["steps"] = [{"setWeight": 25}, {"pause": {}}]
        spec = {"replicas": case.desired, "minReadySeconds": case.min_ready_s}
        spec["strategy"] = {"blueGreen" if case.is_blue_green else "canary": limits}
        ref, body = fixtures.workload(
            kinds.ROLLOUTS, name, name, self._build_template("stable"), **spec
        )
        if case.kind == "Rollout/workloadRef":
            reference = {"apiVersion": "apps/v1", "kind": "Deployment", "name": name}
            body = merge(body, {"spec": {"template": None, "workloadRef": reference}})
        return ref, body

    async def _create_rollout(self):
        case = self.case
        if not self.cluster.has_argo_rollouts:
            revisions = [(self._build_template(n), count) for n, count in case.revisions.items()]
            await operators.imitate_rollout(self.api, *self._build_rollout(), revisions)
            return
        await self.api.create(*self._build_rollout())
        await self._wait_for_phase("Healthy")
        if "new" in case.revisions:
            await self._update()
            await self._wait_for_phase("Paused")

    async def _wait_for_phase(self, phase):
        await self._read_when(self.workload, lambda b: b.get("status", {}).get("phase") == phase)

    async def _update(self):
        has_reference = self.case.kind == "Rollout/workloadRef"
        ref = kinds.DEPLOYMENTS.ref(self.name, self.name) if has_reference else self.workload
        await self.api.patch(ref, {"spec": {"template": self._build_template("new")}})

    async def _wait_for_status(self):
        """No pod of an earlier step is left, and the leader's PDB has found its pod."""
        await self._until(lambda: len(self.history.pods) == self.case.replicas)
        await self._until(self._is_available)
        for pdb in (await self.api.list(kinds.PDBS, Query(self.name))).items:
            await self._read_when(kinds.object_ref(pdb), lambda b: b["status"]["currentHealthy"])

    async def _restart(self, workload):
        """Restart the Rollout, and then update it unless an update is paused."""
        old_pods = self.history.get_pod_uids()
        await self.cluster.clock.sleep(1)  # Only pods from an earlier second are restarted.
        now = rfc3339(self.cluster.clock.now().wall.replace(microsecond=0))
        await self.api.patch(workload, {"spec": {"restartAt": now}})
        await self._wait_until_replaced(old_pods)
        if "new" not in self.case.revisions:
            old_pods = self.history.get_pod_uids()
            await self._update()
            await self._wait_until_replaced(old_pods)

    def _measure(self, case, history):
        result = super()._measure(case, history)
        for name, revision in case.list_neighbours().items():
            changes = [
                change
                for change in history.changes
                if change.kind != "Pod" or change.body["metadata"]["labels"][REVISION] == name
            ]
            result.neighbours[name] = measure(revision, changes, self.started_at, self.findings)
        return result
