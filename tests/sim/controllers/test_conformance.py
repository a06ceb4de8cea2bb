"""The simulated controllers behave like the real ones.

Each case runs in virtual time against the simulated controllers and, as an end-to-end test, against
a real controller manager and scheduler with only the kubelets simulated.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager
from random import Random
from typing import Any

import pytest

from tests.support import controlplane
from tests.support.builders import node_manifest
from tests.support.sim.cluster import TYPES_BY_NAME, workload
from tests.support.sim.storage import FOREVER_S
from tests.support.virtual_time import wait_in_any_time
from unmoor.drain.surges import surge_patches
from unmoor.kube.client import KubeApi
from unmoor.kube.config import loader as config_loader
from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON
from unmoor.model.core.pod import Pod
from unmoor.model.crds.definitions import all_crds
from unmoor.model.kinds import Resource
from unmoor.model.state.snapshot import View
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import Api, ApiError, Clock, Query
from unmoor.sim import virtual_time
from unmoor.sim.apiserver import ApiServer
from unmoor.sim.apiserver.client import DirectApi
from unmoor.sim.controller import ControllerContext
from unmoor.sim.controllers.daemonset import DaemonSetController
from unmoor.sim.controllers.deployment import DeploymentController, ReplicaSetController
from unmoor.sim.controllers.garbage_collector import GarbageCollector
from unmoor.sim.controllers.job import JobController
from unmoor.sim.controllers.node_lifecycle import NodeLifecycleController
from unmoor.sim.controllers.pdb import PdbController
from unmoor.sim.controllers.pod_gc import PodGCController
from unmoor.sim.controllers.scheduler import SimScheduler
from unmoor.sim.controllers.statefulset import StatefulSetController
from unmoor.sim.node.kubelet import HOLLOW_LABEL, RUN_SECONDS, HollowKubelets, KubeletDelays
from unmoor.steps.effects import Patch
from unmoor.steps.verdict import Method

QUICK = KubeletDelays(start_s=(0.1, 0.2), stop_s=(0.1, 0.2), lease_every_s=1.0)
GRACE_S = 8.0
TIMEOUT_S = 100.0
POLL_INTERVAL_S = 0.2
CLOSING_S = 0.1


class ConformanceHarness:
    """A cluster with hollow nodes, and a namespace for one case."""

    def __init__(self, api: Api, clock: Clock, kubelets: HollowKubelets, namespace: str) -> None:
        self.api = api
        self.clock = clock
        self.kubelets = kubelets
        self.namespace = namespace

    async def node(self, name: str) -> None:
        capacity = {"cpu": "8", "memory": "16Gi", "pods": "100"}
        conditions = [{"type": "Ready", "status": "True", "reason": "KubeletReady"}]
        meta = {"labels": {HOLLOW_LABEL: "true", "case": self.namespace}}
        body = node_manifest(name, meta, capacity=capacity, conditions=conditions)
        await self.api.create(kinds.NODES.ref(name), body)

    async def create(self, resource: Resource[Any], name: str, spec: JSON) -> None:
        ref = resource.ref(name, self.namespace)
        meta = {"name": name, "namespace": self.namespace}
        body = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": meta}
        await self.api.create(ref, {**body, "spec": spec})

    def workload(self, app: str, replicas: int | None = None, **template: Any) -> JSON:
        """Return a workload spec restricted to this case's nodes."""
        return workload(app, replicas, nodeSelector={"case": self.namespace}, **template)

    async def status(self, resource: Resource[Any], name: str) -> JSON:
        status: JSON = (await self.api.get(resource.ref(name, self.namespace))).get("status") or {}
        return status

    async def pods(self, app: str) -> list[Pod]:
        """Return the app's pods that are not terminating."""
        pods = (await self.api.list(kinds.PODS, Query(self.namespace, labels=f"app={app}"))).items
        return [pod for pod in pods if not pod.is_deleting]

    async def until_ready(self, app: str, count: int) -> list[Pod]:
        """Wait until the app has exactly this many pods and all are ready, and return them."""

        async def readiness() -> list[bool]:
            return [pod.is_ready for pod in await self.pods(app)]

        await self.until(f"the readiness of {app}", readiness, [True] * count)
        return await self.pods(app)

    async def patch(self, resource: Resource[Any], name: str, body: JSON) -> None:
        await self.api.patch(resource.ref(name, self.namespace), body)

    async def set_hash(self, pod: Pod, value: str | None) -> None:
        """Set or remove the label by which the pod's ReplicaSet selects it."""
        labels = {names.POD_TEMPLATE_HASH: value}
        await self.patch(kinds.PODS, pod.name, {"metadata": {"labels": labels}})

    async def until(
        self, description: str, probe: Callable[[], Awaitable[Any]], expected: Any
    ) -> None:
        async def is_expected() -> bool:
            return await probe() == expected

        await wait_in_any_time(self.api, f"{description} is {expected!r}", is_expected, TIMEOUT_S)


Case = Callable[[ConformanceHarness], Awaitable[None]]
CASES: dict[str, Case] = {}


def case(function: Case) -> Case:
    CASES[function.__name__] = function
    return function


EXPECTED: dict[str, tuple[JSON, tuple[int, int, int, int]]] = {
    "two-stay": ({"minAvailable": 2}, (5, 5, 2, 3)),
    "half-stay": ({"minAvailable": "50%"}, (5, 5, 3, 2)),
    "one-goes": ({"maxUnavailable": 1}, (5, 5, 4, 1)),
    "a-third-goes": ({"maxUnavailable": "30%"}, (5, 5, 3, 2)),
    "none-goes": ({"maxUnavailable": 0}, (5, 5, 5, 0)),
    "all-go": ({"maxUnavailable": "100%"}, (5, 5, 0, 5)),
    "too-many-stay": ({"minAvailable": 9}, (5, 5, 9, 0)),
}


@case
async def pdb_status_counts(harness: ConformanceHarness) -> None:
    await harness.node(f"{harness.namespace}-a")
    # One workload per PDB: with several PDBs on a pod, the real controller updates only one.
    for name, (spec, _) in EXPECTED.items():
        await harness.create(kinds.DEPLOYMENTS, name, harness.workload(name, 5))
        selector = {"matchLabels": {"app": name}}
        await harness.create(kinds.PDBS, name, {"selector": selector, **spec})

    async def counts() -> dict[str, tuple[int, ...]]:
        fields = ("expectedPods", "currentHealthy", "desiredHealthy", "disruptionsAllowed")
        statuses = {name: await harness.status(kinds.PDBS, name) for name in EXPECTED}
        return {
            name: tuple(status.get(field, -1) for field in fields)
            for name, status in statuses.items()
        }

    await harness.until(
        "counts", counts, {name: expected for name, (_, expected) in EXPECTED.items()}
    )


@case
async def min_ready_seconds_delay_availability(harness: ConformanceHarness) -> None:
    await harness.node(f"{harness.namespace}-a")
    workloads = {"web": kinds.DEPLOYMENTS, "db": kinds.STATEFUL_SETS}

    async def counts() -> list[tuple[int, int]]:
        statuses = [await harness.status(resource, name) for name, resource in workloads.items()]
        return [(s.get("readyReplicas", 0), s.get("availableReplicas", 0)) for s in statuses]

    for name, resource in workloads.items():
        await harness.create(resource, name, harness.workload(name, 2) | {"minReadySeconds": 500})
    await harness.until("ready and available pods", counts, [(2, 0), (1, 0)])

    for name, resource in workloads.items():
        await harness.patch(resource, name, {"spec": {"minReadySeconds": 2}})
    await harness.until("ready and available pods", counts, [(2, 2), (2, 2)])


@case
async def pdb_over_owner_without_scale(harness: ConformanceHarness) -> None:
    """The sync fails, even if the pod has finished, until minAvailable is an integer."""
    await harness.node(f"{harness.namespace}-a")
    for name, timing in (("running", {}), ("finished", {RUN_SECONDS: "0.1"})):
        spec = harness.workload(name, annotations=timing, restartPolicy="Never")
        await harness.create(kinds.JOBS, name, {"template": spec["template"]})

    async def succeeded() -> Any:
        return (await harness.status(kinds.JOBS, "finished")).get("succeeded")

    async def observed() -> list[tuple[Any, ...]]:
        statuses = [await harness.status(kinds.PDBS, name) for name in ("running", "finished")]
        return [
            (status["disruptionsAllowed"], status["expectedPods"], c["reason"], c["message"])
            for status in statuses
            for c in status.get("conditions") or ()
        ]

    await harness.until("succeeded", succeeded, 1)
    for name in ("running", "finished"):
        selector = {"matchLabels": {"app": name}}
        await harness.create(kinds.PDBS, name, {"selector": selector, "maxUnavailable": "30%"})
    failed = (0, 0, "SyncFailed", "jobs.batch does not implement the scale subresource")
    await harness.until("PDBs", observed, [failed, failed])
    for name in ("running", "finished"):
        patch = {"spec": {"maxUnavailable": None, "minAvailable": 0}}
        await harness.api.patch(kinds.PDBS.ref(name, harness.namespace), patch)
    await harness.until(
        "PDBs", observed, [(1, 1, "SufficientPods", ""), (0, 1, "InsufficientPods", "")]
    )


@case
async def pdb_without_amount_allows_nothing(harness: ConformanceHarness) -> None:
    await harness.node(f"{harness.namespace}-a")
    await harness.create(kinds.DEPLOYMENTS, "web", harness.workload("web", 2))
    await harness.create(kinds.PDBS, "web", {"selector": {"matchLabels": {"app": "web"}}})

    async def counts() -> list[Any]:
        status = await harness.status(kinds.PDBS, "web")
        return [status.get(key) for key in ("currentHealthy", "expectedPods", "disruptionsAllowed")]

    await harness.until("counts", counts, [2, 0, 0])


@case
async def stateful_pods_get_their_claims(harness: ConformanceHarness) -> None:
    """The pod stays pending, because its volume is never provisioned."""
    spec: JSON = {"accessModes": ["ReadWriteOnce"], "storageClassName": "none"}
    spec |= {"resources": {"requests": {"storage": "1Gi"}}}
    claim = {"metadata": {"name": "data", "labels": {"tier": "slow"}}, "spec": spec}
    scratch: list[JSON] = [{"name": name, "emptyDir": {}} for name in ("data", "tmp")]
    db = {**harness.workload("db", 2, volumes=scratch), "serviceName": "db"}
    await harness.create(kinds.STATEFUL_SETS, "db", {**db, "volumeClaimTemplates": [claim]})

    async def observed() -> tuple[Any, ...]:
        claims, pods = [
            (await harness.api.list(kind.raw(), Query(harness.namespace))).items
            for kind in (kinds.PVCS, kinds.PODS)
        ]
        volumes = [volume for pod in pods for volume in pod["spec"].get("volumes", ())]
        claims_by_volume = {
            volume["name"]: volume.get("persistentVolumeClaim") for volume in volumes
        }
        claims_by_volume = {
            name: claim_source
            for name, claim_source in claims_by_volume.items()
            if not name.startswith("kube-api-access")
        }
        meta = [pvc["metadata"] for pvc in claims]
        return [
            (claim_meta["name"], claim_meta["labels"], claim_meta.get("ownerReferences"))
            for claim_meta in meta
        ], claims_by_volume

    labels = {"app": "db", "tier": "slow"}
    expected = {"data": {"claimName": "data-db-0"}, "tmp": None}
    await harness.until("claims", observed, ([("data-db-0", labels, None)], expected))


@case
async def workload_statuses(harness: ConformanceHarness) -> None:
    await harness.node(f"{harness.namespace}-a")
    await harness.node(f"{harness.namespace}-b")
    await harness.create(kinds.DEPLOYMENTS, "web", harness.workload("web", 3))
    stateful = {**harness.workload("db", 2), "serviceName": "db"}
    await harness.create(kinds.STATEFUL_SETS, "db", stateful)
    await harness.create(kinds.DAEMON_SETS, "log", harness.workload("log"))
    task = harness.workload("sum", annotations={RUN_SECONDS: "0.5"}, restartPolicy="Never")
    await harness.create(kinds.JOBS, "sum", {"completions": 2, "template": task["template"]})

    async def statuses() -> tuple[Any, ...]:
        web = await harness.status(kinds.DEPLOYMENTS, "web")
        db = await harness.status(kinds.STATEFUL_SETS, "db")
        log = await harness.status(kinds.DAEMON_SETS, "log")
        job = await harness.status(kinds.JOBS, "sum")
        job_conditions = [
            condition["type"]
            for condition in job.get("conditions", [])
            if condition["status"] == "True"
        ]
        return (
            [web.get(key) for key in ("replicas", "updatedReplicas", "readyReplicas")],
            [db.get(key) for key in ("replicas", "readyReplicas", "availableReplicas")],
            [log.get(key) for key in ("desiredNumberScheduled", "numberReady", "numberAvailable")],
            job.get("succeeded"),
            "Complete" in job_conditions,
        )

    await harness.until("said", statuses, ([3, 3, 3], [2, 2, 2], [2, 2, 2], 2, True))


async def taints(harness: ConformanceHarness, name: str) -> list[str]:
    body = await harness.api.get(kinds.NODES.ref(name))
    return sorted(f"{taint['key']}:{taint['effect']}" for taint in body["spec"].get("taints", []))


@case
async def cordon_adds_taint(harness: ConformanceHarness) -> None:
    name = f"{harness.namespace}-a"
    await harness.node(name)
    await harness.until("taints", lambda: taints(harness, name), [])
    await harness.api.patch(kinds.NODES.ref(name), {"spec": {"unschedulable": True}})
    cordon = ["node.kubernetes.io/unschedulable:NoSchedule"]
    await harness.until("taints", lambda: taints(harness, name), cordon)
    await harness.api.patch(kinds.NODES.ref(name), {"spec": {"unschedulable": None}})
    await harness.until("taints", lambda: taints(harness, name), [])


@case
async def node_without_heartbeat_is_unreachable(harness: ConformanceHarness) -> None:
    name = f"{harness.namespace}-a"
    await harness.node(name)
    await harness.node(f"{harness.namespace}-b")
    await harness.create(kinds.DAEMON_SETS, "log", harness.workload("log"))

    async def ready() -> dict[str, bool]:
        pods = await harness.api.list(kinds.PODS, Query(harness.namespace))
        return {pod.node_name[-1:]: pod.is_ready for pod in pods.items}

    await harness.until("ready", ready, {"a": True, "b": True})
    # It stays down until all is observed: a zone gets at most one NoExecute taint in ten seconds.
    harness.kubelets.crash(name, for_s=FOREVER_S)
    unreachable = [
        f"node.kubernetes.io/unreachable:{effect}" for effect in ("NoExecute", "NoSchedule")
    ]
    await harness.until("taints", lambda: taints(harness, name), unreachable)
    await harness.until("ready", ready, {"a": False, "b": True})
    node = await harness.api.get(kinds.NODES.ref(name))
    conditions = {
        condition["type"]: (condition["status"], condition["reason"])
        for condition in node["status"]["conditions"]
    }
    assert conditions["Ready"] == ("Unknown", "NodeStatusUnknown")

    harness.kubelets.crash(name, for_s=0)
    await harness.until("taints", lambda: taints(harness, name), [])
    await harness.until("ready", ready, {"a": True, "b": True})


@case
async def pods_of_a_deleted_node_are_removed(harness: ConformanceHarness) -> None:
    name = f"{harness.namespace}-a"
    await harness.node(name)
    await harness.create(kinds.DAEMON_SETS, "log", harness.workload("log"))

    async def ready() -> list[bool]:
        pods = await harness.api.list(kinds.PODS, Query(harness.namespace))
        return [pod.is_ready for pod in pods.items]

    await harness.until("ready", ready, [True])
    await harness.api.delete(kinds.NODES.ref(name))
    await harness.until("ready", ready, [])


@case
async def released_pod_is_replaced_and_adopted_again(harness: ConformanceHarness) -> None:
    """The patches of a surge, under a PDB that allows nothing."""
    api, name = harness.api, f"{harness.namespace}-node"
    await harness.node(name)
    await harness.create(kinds.DEPLOYMENTS, "web", harness.workload("web", 1))
    selector = {"matchLabels": {"app": "web"}}
    await harness.create(kinds.PDBS, "web", {"selector": selector, "maxUnavailable": 0})

    async def list_pods() -> list[Any]:
        pods = (await api.list(kinds.PODS, Query(harness.namespace))).items
        return [pod for pod in pods if not pod.is_deleting]

    async def state() -> tuple[list[tuple[bool, bool]], int]:
        """Return whether each pod is ready and has a controller, and the allowed disruptions."""
        pods = sorted((pod.is_ready, not pod.is_unmanaged) for pod in await list_pods())
        return pods, (await harness.status(kinds.PDBS, "web")).get("disruptionsAllowed", 0)

    async def send(patch: Patch) -> None:
        await api.patch(patch.ref, patch.body)

    async def release(pod: Any) -> None:
        [deployment] = (await api.list(kinds.DEPLOYMENTS, Query(harness.namespace))).items
        view, now = View.from_objects(), harness.clock.now()
        await send(surge_patches.release(view, pod, deployment, Method.DRAIN, now))

    await harness.until("state", state, ([(True, True)], 0))
    [old] = await list_pods()
    await api.patch(kinds.NODES.ref(name), {"spec": {"unschedulable": True}})
    await release(old)
    await harness.until("state", state, ([(False, True), (True, False)], 0))
    [released] = (pod for pod in await list_pods() if pod.is_released)
    await send(surge_patches.restore(released, harness.clock.now()))
    await harness.until("state", state, ([(True, True)], 0))
    await send(surge_patches.remove_marks(*await list_pods()))
    [restored] = await list_pods()
    assert (restored.uid, restored.metadata.labels) == (old.uid, old.metadata.labels)

    await api.patch(kinds.NODES.ref(name), {"spec": {"unschedulable": None}})
    await release(restored)
    await harness.until("state", state, ([(True, False), (True, True)], 1))
    await api.delete(kinds.DEPLOYMENTS.ref("web", harness.namespace))
    await harness.until("pods", list_pods, [])


@case
async def second_rollout_drops_the_replica_set_of_a_released_pod(
    harness: ConformanceHarness,
) -> None:
    """The ReplicaSet looks unhealthy, is scaled to zero, and deletes what it adopts."""
    await harness.node(f"{harness.namespace}-a")
    await harness.create(kinds.DEPLOYMENTS, "web", harness.workload("web", 1))
    [old] = await harness.until_ready("web", 1)
    revision = old.metadata.labels[names.POD_TEMPLATE_HASH]

    async def sizes() -> tuple[int, int, int]:
        """Return the number of ReplicaSets, and the desired and ready pods of the first."""
        sets = (await harness.api.list(kinds.REPLICA_SETS, Query(harness.namespace))).items
        [first] = (rs for rs in sets if rs.name.endswith(revision))
        return len(sets), first.spec.desired, first.status.ready_replicas

    async def has_old_pod() -> bool:
        return old.uid in {pod.uid for pod in await harness.pods("web")}

    await harness.api.patch(kinds.NODES.ref(old.node_name), {"spec": {"unschedulable": True}})
    await harness.set_hash(old, None)
    await harness.until("sizes", sizes, (1, 1, 0))
    await harness.clock.sleep(1.0)  # ReplicaSets are sorted by creation time, in whole seconds.
    for restart, expected in (("1", (2, 1, 0)), ("2", (3, 0, 0))):
        template = {"metadata": {"annotations": {"restart": restart}}}
        await harness.patch(kinds.DEPLOYMENTS, "web", {"spec": {"template": template}})
        await harness.until("sizes", sizes, expected)
    assert await has_old_pod()
    await harness.set_hash(old, revision)
    await harness.until("the old pod", has_old_pod, False)


@case
async def daemon_set_adopts_and_deletes_a_released_pod(harness: ConformanceHarness) -> None:
    await harness.node(f"{harness.namespace}-a")
    await harness.create(kinds.DEPLOYMENTS, "agent", harness.workload("agent", 1))
    [old] = await harness.until_ready("agent", 1)
    await harness.clock.sleep(1.0)  # Creation times have a resolution of one second.
    await harness.create(kinds.DAEMON_SETS, "agent", harness.workload("agent"))
    await harness.until_ready("agent", 2)

    async def has_old_pod() -> bool:
        return old.uid in {pod.uid for pod in await harness.pods("agent")}

    await harness.set_hash(old, None)
    await harness.until("the old pod", has_old_pod, False)
    await harness.until_ready("agent", 2)


@case
async def scale_down_follows_cost_and_then_shared_nodes(harness: ConformanceHarness) -> None:
    """Both count before age: the youngest pod is alone on its node, and stays."""
    shared, other = f"{harness.namespace}-a", f"{harness.namespace}-b"

    async def scale(replicas: int) -> list[Pod]:
        await harness.patch(kinds.DEPLOYMENTS, "web", {"spec": {"replicas": replicas}})
        return await harness.until_ready("web", replicas)

    await harness.node(shared)
    await harness.create(kinds.DEPLOYMENTS, "web", harness.workload("web", 2))
    await harness.until_ready("web", 2)
    await harness.api.patch(kinds.NODES.ref(shared), {"spec": {"unschedulable": True}})
    await harness.node(other)
    await harness.clock.sleep(1.0)
    [youngest] = (pod for pod in await scale(3) if pod.node_name == other)
    await harness.clock.sleep(1.0)  # The controller's cache must show the pod as ready.
    assert sorted(pod.node_name for pod in await scale(2)) == [shared, other]

    await scale(3)
    [alone] = (pod for pod in await harness.pods("web") if pod.node_name == shared)
    cost = {"metadata": {"annotations": {names.POD_DELETION_COST: "-1"}}}
    await harness.patch(kinds.PODS, alone.name, cost)
    await harness.clock.sleep(1.0)
    assert [pod.node_name for pod in await scale(2)] == [youngest.node_name] * 2


@case
async def refused_replacement_is_retried_while_the_pdb_expects_no_pod(
    harness: ConformanceHarness,
) -> None:
    """Admission refuses a pod while its PriorityClass is missing."""
    api, priority = harness.api, kinds.PRIORITY_CLASSES.ref(harness.namespace)
    body = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "value": 0}
    priority_class = {**body, "metadata": {"name": priority.name}}
    await api.create(priority, priority_class)
    await harness.node(f"{harness.namespace}-a")
    spec = harness.workload("web", 1, priorityClassName=priority.name)
    await harness.create(kinds.DEPLOYMENTS, "web", spec)
    await harness.create(kinds.PDBS, "web", {"selector": spec["selector"], "maxUnavailable": 1})
    [old] = await harness.until_ready("web", 1)

    async def conditions() -> list[JSON]:
        [rs] = (await api.list(kinds.REPLICA_SETS.raw(), Query(harness.namespace))).items
        return list(rs["status"].get("conditions") or ())

    async def state() -> tuple[Any, ...]:
        pdb = await harness.status(kinds.PDBS, "web")
        failures = [(condition["type"], condition["reason"]) for condition in await conditions()]
        return failures, pdb.get("expectedPods"), pdb.get("disruptionsAllowed")

    await harness.until("state", state, ([], 1, 1))
    await api.delete(priority)
    await harness.clock.sleep(1.0)  # Admission reads the classes from a cache.
    await harness.set_hash(old, None)
    await harness.until("state", state, ([("ReplicaFailure", "FailedCreate")], 0, 0))
    [first] = await conditions()
    await harness.clock.sleep(1.5)
    assert [c["lastTransitionTime"] for c in await conditions()] == [first["lastTransitionTime"]]
    await api.create(priority, priority_class)
    await harness.until("state", state, ([], 1, 2))


async def start_job(harness: ConformanceHarness, **spec: int) -> list[Pod]:
    """Create a Job whose pods have an hour of work, and return them once they are ready."""
    await harness.node(f"{harness.namespace}-a")
    pods = harness.workload("job", annotations={RUN_SECONDS: "3600"}, restartPolicy="Never")
    await harness.create(kinds.JOBS, "job", {**spec, "template": pods["template"]})
    return await harness.until_ready("job", spec.get("parallelism", 1))


async def job_outcome(harness: ConformanceHarness) -> tuple[int, list[str]]:
    """Return the Job's successes, and the reason for which it has ended."""
    status = await harness.status(kinds.JOBS, "job")
    ended = (c for c in status.get("conditions") or () if c["type"] in {"Complete", "Failed"})
    return status.get("succeeded", 0), [condition["reason"] for condition in ended]


@case
async def work_queue_does_not_replace_a_worker_after_a_success(harness: ConformanceHarness) -> None:
    done, running = await start_job(harness, parallelism=2)
    await harness.patch(kinds.PODS, done.name, {"metadata": {"annotations": {RUN_SECONDS: "0.1"}}})
    await harness.until("outcome", lambda: job_outcome(harness), (1, []))
    await harness.api.delete(kinds.object_ref(running))
    await harness.until("outcome", lambda: job_outcome(harness), (1, ["CompletionsReached"]))
    assert [pod.name for pod in await harness.pods("job")] == [done.name]


@case
async def job_fails_at_its_deadline_despite_retries(harness: ConformanceHarness) -> None:
    [first] = await start_job(harness, activeDeadlineSeconds=8)
    await harness.api.delete(kinds.object_ref(first))
    await harness.until("outcome", lambda: job_outcome(harness), (0, ["DeadlineExceeded"]))
    assert await harness.pods("job") == []


async def namespace(api: Api, name: str) -> None:
    meta = {"name": name}
    body = {"apiVersion": "v1", "kind": "Namespace", "metadata": meta}
    await api.create(kinds.NAMESPACES.ref(name), body)


@asynccontextmanager
async def run_controllers(ctx: ControllerContext, *controllers: Any) -> AsyncIterator[None]:
    task = asyncio.create_task(ctx.run(controllers))
    try:
        yield
    finally:
        task.cancel()
        (result,) = await asyncio.gather(task, return_exceptions=True)
    if isinstance(result, Exception):
        raise result


@pytest.mark.parametrize("name", CASES)
def test_simulated_controllers(name: str) -> None:
    async def main() -> None:
        clock = virtual_time.VirtualClock()
        server = ApiServer(clock=clock.wall)
        api = DirectApi(server)
        collector = asyncio.create_task(GarbageCollector(api, clock, resources=server.kinds).run())
        ctx = ControllerContext(api, clock, Random(0))
        kubelets = HollowKubelets(ctx, TYPES_BY_NAME, QUICK)
        controller_types = (
            SimScheduler,
            DeploymentController,
            ReplicaSetController,
            StatefulSetController,
            DaemonSetController,
            JobController,
            PdbController,
        )
        controllers = [controller_type(ctx) for controller_type in controller_types]
        async with run_controllers(
            ctx, kubelets, NodeLifecycleController(ctx, GRACE_S), PodGCController(ctx), *controllers
        ):
            await namespace(api, "case")
            await CASES[name](ConformanceHarness(api, clock, kubelets, "case"))
        collector.cancel()

    virtual_time.run(main())


@pytest.fixture(scope="module")
def plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[controlplane.ControlPlane]:
    monitor = controlplane.NodeMonitor(period_s=0.5, grace_s=GRACE_S, startup_grace_s=GRACE_S)
    directory = tmp_path_factory.mktemp("plane")
    with controlplane.ControlPlane(directory=directory, node_monitor=monitor) as up:
        up.create(*all_crds())
        up.wait_for_crds()
        yield up


async def wait_for_service_account(api: Api, clock: Clock, name: str) -> None:
    """Wait for the service account without which no pod is admitted."""
    while True:
        try:
            await api.list(kinds.PODS, Query(name))
            raw = Resource("ServiceAccount", "serviceaccounts", "", "v1", True, dict[str, Any])
            if (await api.list(raw, Query(name))).items:
                return
        except ApiError as error:
            if error.code != 404:
                raise
        await clock.sleep(POLL_INTERVAL_S)


@pytest.mark.e2e
@pytest.mark.parametrize("name", CASES)
async def test_real_controllers(name: str, plane: controlplane.ControlPlane) -> None:
    clock = SystemClock()
    kubeconfig = config_loader.load(path=str(plane.kubeconfig))
    case_namespace = name.replace("_", "-")[:30].strip("-")
    async with KubeApi(kubeconfig, clock=clock, random=Random(0)) as api:
        ctx = ControllerContext(api, clock, Random(0), workers=16)
        kubelets = HollowKubelets(ctx, TYPES_BY_NAME, QUICK)
        async with run_controllers(ctx, kubelets):
            await namespace(api, case_namespace)
            await wait_for_service_account(api, clock, case_namespace)
            await CASES[name](ConformanceHarness(api, clock, kubelets, case_namespace))
    # A cancelled watch closes its TLS connection in the background; the loop must outlive that.
    await clock.sleep(CLOSING_S)
