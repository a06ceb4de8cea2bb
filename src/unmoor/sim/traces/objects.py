"""The manifests of a trace, and the API calls for its events."""

import asyncio
from collections.abc import Iterator, Sequence
from itertools import starmap
from math import ceil
from string import ascii_lowercase
from typing import NamedTuple

from unmoor.model import kinds, names
from unmoor.model.core.meta import JSON
from unmoor.runtime.ports import Api, ApiError, Clock, DeleteOptions
from unmoor.sim import fixtures
from unmoor.sim.apiserver.pod_admission import REFUSE_PODS
from unmoor.sim.clusters.objects import container
from unmoor.sim.clusters.sizes import PodSize
from unmoor.sim.controller import NOT_FOUND
from unmoor.sim.fixtures import Manifest
from unmoor.sim.node import pod_start
from unmoor.sim.node.kubelet import RUN_SECONDS, STOP_SECONDS
from unmoor.sim.traces.generator import (
    BATCH_POOL,
    DATA_POOL,
    RESIZE_AGE_S,
    Breakage,
    BreakEvent,
    JobDeleteEvent,
    JobStartEvent,
    PodEndEvent,
    PodStartEvent,
    RolloutEvent,
    ScaleEvent,
    Trace,
    TraceEvent,
    TracePool,
    TraceWorkload,
)
from unmoor.sim.traces.spot_market import send_interruptions

NAMESPACE = POOL = "default"
ZONAL_REPLICAS = (3, 1)
"""The StatefulSets with volumes have these sizes in turn, and a PDB if they are replicated."""
STATEFUL_POD_SIZE = PodSize(500, 2048)
DEFAULT_GRACE_S, LONG_GRACE_S = 30, 600
PROBE_PERIOD_S, PROBE_MARGIN = 10, 2
"""A startup probe allows twice the time that its pod needs."""
REVISION = f"{names.SIM_GROUP}/revision"
CONSOLIDATION: JSON = {
    "consolidationPolicy": "WhenEmptyOrUnderutilized",
    "consolidateAfter": "1m",
    "budgets": [{"nodes": "10%"}],
}
"""The NodePool's ``spec.disruption`` from the start of the trace."""
_BREAKAGE_ANNOTATIONS = {
    Breakage.IMAGE_GONE: {pod_start.STUCK: pod_start.IMAGE_PULL},
    Breakage.REFUSED: {REFUSE_PODS: 'violates PodSecurity "restricted:latest"'},
    Breakage.NEVER_READY: {pod_start.STUCK: pod_start.UNREADY},
}


class SetupBatch(NamedTuple):
    """The objects that were created, and the merge patches sent, ``age_s`` before a trace."""

    age_s: float
    created: Sequence[Manifest] = ()
    patched: Sequence[Manifest] = ()


def build_node_pools(trace: Trace, node_class_ref: JSON, labels: dict[str, str]) -> list[Manifest]:
    """Build the NodePools. Consolidation is off until the first workloads are running."""
    pools = trace.profile.pools or [
        TracePool(POOL, 1.0, ascii_lowercase, trace.profile.allows_spot)
    ]
    return [_build_node_pool(trace, pool, node_class_ref, labels) for pool in pools]


def _build_node_pool(
    trace: Trace, pool: TracePool, node_class_ref: JSON, labels: dict[str, str]
) -> Manifest:
    spot = (names.SPOT,) if pool.allows_spot else ()
    allowed = {
        names.INSTANCE_TYPE: tuple(
            t for t in trace.profile.instance_types if t[0] in pool.categories
        ),
        names.CAPACITY_TYPE: (names.ON_DEMAND, *spot),
    }
    requirements = [{"key": k, "operator": "In", "values": list(v)} for k, v in allowed.items()]
    claim = {"nodeClassRef": node_class_ref, "expireAfter": "Never", "requirements": requirements}
    spec = {
        "template": {"metadata": {"labels": labels}, "spec": claim},
        "disruption": CONSOLIDATION | {"consolidateAfter": "Never"},
    }
    return fixtures.manifest(kinds.NODE_POOLS, pool.name, spec)


def build_batches(trace: Trace) -> Iterator[SetupBatch]:
    """Yield the workloads in batches. Apply each when the pods of the previous one are running.

    A cluster that grew this way has nodes of several sizes, unlike one provisioned all at once.
    """
    daemon_sets = [
        fixtures.workload(
            kinds.DAEMON_SETS, name, NAMESPACE, _build_template(name, size, allows_spot=True)
        )
        for name, size in trace.profile.daemon_sets
    ]
    zonal = range(ceil(trace.profile.zonal_share * len(trace.workloads)))
    storage = [fixtures.storage_class(is_zonal=True)] if zonal else []
    yield SetupBatch(trace.workloads[0].age_s, daemon_sets + storage)
    stateful_sets = [*starmap(_build_stateful_set, enumerate(trace.profile.stateful_sets))]
    firsts = range(0, len(trace.workloads), trace.profile.deployments_per_batch)
    for number, first in enumerate(firsts):
        batch = trace.workloads[first : first + firsts.step]
        created = [manifest for workload in batch for manifest in _build_workload(workload)]
        created += stateful_sets[number :: len(firsts)]
        for index in zonal:
            if index * len(firsts) // len(zonal) == number:
                created += _build_zonal_set(index)
        yield SetupBatch(batch[len(batch) // 2].age_s, created)
    for workload in trace.workloads:
        if workload.earlier_size:
            pod = _build_workload_template(workload, workload.size)
            deployment = kinds.DEPLOYMENTS.ref(workload.name, NAMESPACE)
            yield SetupBatch(RESIZE_AGE_S, patched=[(deployment, {"spec": {"template": pod}})])
    # Slow starts and stops begin last, so that the batches need not wait for them.
    slow = [
        (
            kinds.DEPLOYMENTS.ref(workload.name, NAMESPACE),
            {"metadata": {"annotations": _build_delay_annotations(workload)}},
        )
        for workload in trace.workloads
        if workload.start_s or workload.stop_s
    ]
    yield SetupBatch(0, patched=slow)


def _build_delay_annotations(workload: TraceWorkload) -> dict[str, str]:
    delays = {pod_start.START_SECONDS: workload.start_s, STOP_SECONDS: workload.stop_s}
    return {key: str(seconds) for key, seconds in delays.items() if seconds}


def _build_workload(workload: TraceWorkload) -> Iterator[Manifest]:
    name, size = workload.name, workload.earlier_size or workload.size
    pod = _build_workload_template(workload, size)
    yield fixtures.workload(kinds.DEPLOYMENTS, name, NAMESPACE, pod, replicas=workload.replicas)
    if workload.has_pdb:
        yield fixtures.pdb(name, NAMESPACE, name, maxUnavailable=1)
    if workload.blocking_pdb:
        yield fixtures.pdb(name, NAMESPACE, name, **dict([workload.blocking_pdb]))


def _build_zonal_set(index: int) -> Iterator[Manifest]:
    name, replicas = f"database-{index}", ZONAL_REPLICAS[index % len(ZONAL_REPLICAS)]
    pod = _build_template(name, STATEFUL_POD_SIZE, allows_spot=False, pool=DATA_POOL.name)
    yield fixtures.stateful_set(name, NAMESPACE, replicas, pod)
    if replicas > 1:
        yield fixtures.pdb(name, NAMESPACE, name, maxUnavailable=1)


def _build_stateful_set(index: int, replicas: int) -> Manifest:
    name = f"store-{index}"
    pod = _build_template(name, STATEFUL_POD_SIZE, allows_spot=False)
    spec = {"replicas": replicas, "serviceName": name, "podManagementPolicy": "Parallel"}
    return fixtures.workload(kinds.STATEFUL_SETS, name, NAMESPACE, pod, **spec)


def _build_workload_template(workload: TraceWorkload, size: PodSize) -> JSON:
    template = _build_template(
        workload.name, size, allows_spot=workload.allows_spot, pool=workload.pool
    )
    if workload.is_protected:
        template["metadata"]["annotations"] = {names.DO_NOT_DISRUPT: names.TRUE}
    spec, own = template["spec"], {"labelSelector": {"matchLabels": {"app": workload.name}}}
    if workload.has_anti_affinity:
        terms = [{"weight": 100, "podAffinityTerm": own | {"topologyKey": names.HOSTNAME}}]
        preferred = {"preferredDuringSchedulingIgnoredDuringExecution": terms}
        spec["affinity"] = {"podAntiAffinity": preferred}
    if workload.has_soft_spread:
        spread = {"maxSkew": 1, "topologyKey": names.ZONE, "whenUnsatisfiable": "ScheduleAnyway"}
        spec["topologySpreadConstraints"] = [own | spread]
    if workload.start_s:
        spec["containers"][0]["startupProbe"] = {
            "tcpSocket": {"port": 8080},
            "periodSeconds": PROBE_PERIOD_S,
            "failureThreshold": ceil(PROBE_MARGIN * workload.start_s / PROBE_PERIOD_S),
        }
    if workload.stop_s > DEFAULT_GRACE_S:
        spec["terminationGracePeriodSeconds"] = LONG_GRACE_S
    return template


def _build_template(app: str, size: PodSize, *, allows_spot: bool, pool: str = "") -> JSON:
    # A failed pull holds the nodes of every workload with that image.
    image = f"registry.example/{app}:1"
    main = container("main", cpu_milli=size.cpu_milli, memory_mib=size.memory_mib, image=image)
    labels = {} if allows_spot else {names.CAPACITY_TYPE: names.ON_DEMAND}
    labels |= {names.NODE_POOL: pool} if pool else {}
    selector = {"nodeSelector": labels} if labels else {}
    return {"metadata": {"labels": {"app": app}}, "spec": {"containers": [main], **selector}}


async def send_events(trace: Trace, api: Api, clock: Clock) -> None:
    """Send each event and each spot interruption at its time, counted from now."""
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(send_interruptions(trace.interruptions, api, clock))
        await _send_demand(trace, api, clock)


async def _send_demand(trace: Trace, api: Api, clock: Clock) -> None:
    started_at = clock.now().mono
    for event in trace.events:
        await clock.sleep(started_at + event.at_s - clock.now().mono)
        try:
            await _send_event(event, api)
        except ApiError as error:
            # A forced drain or an interruption may have deleted a protected pod before its time.
            if error.code != NOT_FOUND or not isinstance(event, PodEndEvent):
                raise


async def _send_event(event: TraceEvent, api: Api) -> None:
    deployment = kinds.DEPLOYMENTS.ref(event.name, NAMESPACE)
    match event:
        case ScaleEvent():
            await api.patch(deployment, {"spec": {"replicas": event.replicas}})
        case RolloutEvent():
            template = {"metadata": {"annotations": {REVISION: str(event.revision)}}}
            await api.patch(deployment, {"spec": {"template": template}})
        case PodStartEvent():
            spec = _build_template(event.name, event.size, allows_spot=event.allows_spot)["spec"]
            protection = {names.DO_NOT_DISRUPT: names.TRUE}
            await api.create(
                *fixtures.bare_pod(event.name, NAMESPACE, spec, annotations=protection)
            )
        case JobStartEvent():
            job = _build_template(event.name, event.size, allows_spot=True, pool=BATCH_POOL.name)
            job["metadata"]["annotations"] = {RUN_SECONDS: str(event.run_s)}
            await api.create(*fixtures.job(event.name, NAMESPACE, job, event.completions))
        case JobDeleteEvent():
            options = DeleteOptions(propagation="Background")
            await api.delete(kinds.JOBS.ref(event.name, NAMESPACE), options)
        case BreakEvent():
            annotations = _BREAKAGE_ANNOTATIONS[event.breakage]
            await api.patch(deployment, {"metadata": {"annotations": annotations}})
            pods = (await api.list(kinds.PODS)).items
            replicas = [pod for pod in pods if pod.metadata.labels.get("app") == event.name]
            for pod in replicas if event.breakage is Breakage.NEVER_READY else replicas[1:]:
                await api.delete(kinds.object_ref(pod), DeleteOptions())
        case PodEndEvent():
            await api.delete(kinds.PODS.ref(event.name, NAMESPACE), DeleteOptions())
