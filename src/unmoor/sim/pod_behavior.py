"""Reads from a dump how pods start, and tells the simulated components through annotations.

This is the ground truth against which a replay tests unmoor's own judgement of a workload's health,
so the two share no code. A pod on a node that is not Ready says nothing about its workload.

- New pods of a workload need the median of the times that its pods needed, and at least the initial
  delay of their probes.
- A pod that has an error, or is unready past that time, stays so, and so does its replacement.
- If an image or a configuration is missing, or a ReplicaSet's pod has never been ready, no new pod
  of the workload starts, unless a newer one is ready already.
- The pods of a ReplicaSet with the condition ReplicaFailure are refused. If the cause is a full
  quota, it can replace a pod once that is gone.
- No pod starts on a node where those of several workloads get no sandbox. They start if they move.
- So does a pod that crashes in an injected container, if a newer pod with that container is ready.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from datetime import datetime
from math import inf
from statistics import median_low
from typing import NamedTuple

import msgspec

from unmoor.model import names
from unmoor.model.core.meta import JSON, Ref, Struct, without_nulls
from unmoor.model.core.quota import parse_quota_refusal
from unmoor.model.moment import HOUR, MINUTE, to_utc
from unmoor.sim.apiserver.pod_admission import POD_QUOTA, REFUSE_PODS
from unmoor.sim.controllers.controller_revision import REVISION_HASH_LABEL
from unmoor.sim.node import pod_start
from unmoor.sim.node.kubelet import READY
from unmoor.sim.node.pod_start import NO_SANDBOX, START_SECONDS, STUCK

QUICK_START_S = 10.0
"""A start that takes no longer than this is left to the kubelet's usual delay."""
PLAUSIBLE_START_S = HOUR
"""A pod that became ready later than this, and than its startup probe allows, has flapped."""
LONGEST_START_S = 6 * HOUR
STUCK_AFTER_S = 10 * MINUTE
"""A Pending pod without an error is stuck once it is this much later than its siblings were."""
MIN_STUCK_WORKLOADS = 2
"""If the pods of this many workloads get no sandbox on a node, the node is at fault."""
_STARTING_REASONS = frozenset({"", NO_SANDBOX, "PodInitializing"})


class _Condition(Struct):
    type: str = ""
    status: str = ""
    reason: str = ""
    message: str = ""
    last_transition_time: datetime | None = None


class _StateDetails(Struct):
    reason: str = ""
    started_at: datetime | None = None


class _ContainerStatus(Struct):
    name: str = ""
    state: dict[str, _StateDetails] = {}
    restart_count: int = 0


class _Status(Struct):
    phase: str = "Pending"
    start_time: datetime | None = None
    conditions: tuple[_Condition, ...] = ()
    container_statuses: tuple[_ContainerStatus, ...] = ()
    init_container_statuses: tuple[_ContainerStatus, ...] = ()

    def get(self, condition_type: str) -> _Condition:
        return next((c for c in self.conditions if c.type == condition_type), _Condition())


class _Probe(Struct):
    initial_delay_seconds: int = 0
    period_seconds: int = 10
    failure_threshold: int = 3


class _Container(Struct):
    name: str = ""
    image: str = ""
    startup_probe: _Probe = _Probe()
    readiness_probe: _Probe = _Probe()


class _Spec(Struct):
    node_name: str = ""
    host_network: bool = False
    containers: tuple[_Container, ...] = ()
    init_containers: tuple[_Container, ...] = ()


class _DumpedPod(NamedTuple):
    """A pod on a Ready node. Times are Unix times, and are None if the dump lacks them."""

    ref: Ref
    owner: Ref
    """The pod's controller, or the pod itself if it has none."""
    revision: str
    spec: _Spec
    status: _Status
    started_at: float | None
    node_ready_at: float | None

    @property
    def is_ready(self) -> bool:
        return self.status.get("Ready").status == "True"

    @property
    def waiting_reasons(self) -> list[str]:
        statuses = (*self.status.init_container_statuses, *self.status.container_statuses)
        return [s.state["waiting"].reason for s in statuses if "waiting" in s.state]

    @property
    def images(self) -> dict[str, tuple[str, str]]:
        """Each container's image, with the namespace whose credentials pull it."""
        containers = (*self.spec.init_containers, *self.spec.containers)
        return {c.name: (self.ref.namespace, c.image) for c in containers}


def annotate(objects: dict[Ref, JSON], now: datetime) -> None:
    """Replace the objects that need annotations or labels. Those that they have already win."""
    revisions: defaultdict[Ref, defaultdict[str, list[_DumpedPod]]]
    revisions = defaultdict(lambda: defaultdict(list))
    for pod in _list_pods(objects):
        revisions[pod.owner][pod.revision].append(pod)
    groups = [(owner, pods) for owner, by_hash in revisions.items() for pods in by_hash.values()]
    start_s = [_estimate_start_s(pods) for _, pods in groups]
    stuck = {
        pod.ref: reason
        for (_, pods), usual_s in zip(groups, start_s, strict=True)
        for pod in pods
        if (reason := _find_stuck_reason(pod, usual_s, now.timestamp()))
    }
    all_pods = [pod for _, pods in groups for pod in pods]
    lost_images = dict(_find_lost_images(all_pods))
    broken = _find_crashing_nodes(all_pods, stuck) | _find_broken_nodes(all_pods, stuck)
    for node, victims in broken.items():
        _add(objects, Ref(kind="Node", name=node), "labels", {STUCK: stuck[victims[0].ref]})
        for victim in victims:  # It would start on another node.
            del stuck[victim.ref]
    for ref in [*_find_lost_races(objects, all_pods, stuck)]:
        del stuck[ref]
    for ref, reason in stuck.items():
        own = {READY: names.FALSE} if reason == pod_start.UNREADY else {STUCK: reason}
        _add(objects, ref, "annotations", own)
    for (owner, pods), usual_s in zip(groups, start_s, strict=True):
        shared = {START_SECONDS: f"{usual_s:.0f}"} if usual_s > QUICK_START_S else {}
        pulls = (lost_images[i] for pod in pods for i in pod.images.values() if i in lost_images)
        if reason := next(pulls, "") or _find_reason_of_successors(pods, stuck):
            shared[STUCK] = reason
        is_whole = owner.kind in pod_start.OWNER_KINDS and len(revisions[owner]) == 1
        for ref in [owner] if is_whole and owner in objects else [pod.ref for pod in pods]:
            _add(objects, ref, "annotations", shared)
    _annotate_refusals(objects)


def _list_pods(objects: dict[Ref, JSON]) -> Iterator[_DumpedPod]:
    nodes = {
        ref.name: _read(body.get("status"), _Status).get("Ready")
        for ref, body in objects.items()
        if ref.kind == "Node"
    }
    for ref, body in objects.items():
        meta = body["metadata"]
        if ref.kind != "Pod" or not meta.get("uid"):
            continue
        spec, status = _read(body.get("spec"), _Spec), _read(body.get("status"), _Status)
        node = nodes.get(spec.node_name, _Condition())
        if node.status == "True" and status.phase in {"Pending", "Running"}:
            started = status.start_time or status.get("PodScheduled").last_transition_time
            times = (_to_unix(started), _to_unix(node.last_transition_time))
            revision = (meta.get("labels") or {}).get(REVISION_HASH_LABEL, "")
            yield _DumpedPod(ref, _get_owner(ref, meta), revision, spec, status, *times)


def _get_owner(ref: Ref, meta: JSON) -> Ref:
    for owner in meta.get("ownerReferences") or ():
        if owner.get("controller") and owner.get("kind") != "Node":
            kind, name = owner.get("kind", ""), owner.get("name", "")
            return Ref(kind=kind, name=name, namespace=ref.namespace)
    return ref


def _estimate_start_s(pods: list[_DumpedPod]) -> float:
    """Return the median start time, and at least the initial delay of the probes."""
    containers = [c for pod in pods for c in (*pod.spec.init_containers, *pod.spec.containers)]
    probes = (probe for c in containers for probe in (c.startup_probe, c.readiness_probe))
    delays = (probe.initial_delay_seconds for probe in probes)
    allowed = (
        probe.initial_delay_seconds + probe.period_seconds * probe.failure_threshold
        for probe in (container.startup_probe for container in containers)
    )
    limit_s = min(max((PLAUSIBLE_START_S, *allowed)), LONGEST_START_S)
    samples = [s for pod in pods if (s := _measure_start_s(pod)) is not None and 0 <= s <= limit_s]
    start_s: float = max((median_low(samples or [0.0]), *delays))
    return min(start_s, LONGEST_START_S)


def _measure_start_s(pod: _DumpedPod) -> float | None:
    ready_at = _to_unix(pod.status.get("Ready").last_transition_time)
    started_at = pod.started_at
    if not pod.is_ready or ready_at is None or started_at is None:
        return None
    for status in pod.status.container_statuses:
        if status.restart_count and "running" in status.state:
            started_at = max(started_at, _to_unix(status.state["running"].started_at) or 0.0)
    # When a node recovers, all of its pods become ready again.
    has_node_flapped = started_at < (pod.node_ready_at or 0.0) <= ready_at
    return None if has_node_flapped else ready_at - started_at


def _find_stuck_reason(pod: _DumpedPod, usual_s: float, now: float) -> str:
    """Return why a pod will not become ready, or "" if it is ready or still starting."""
    if pod.is_ready:
        return ""
    if errors := [reason for reason in pod.waiting_reasons if reason not in _STARTING_REASONS]:
        return errors[0]
    age_s = None if pod.started_at is None else now - pod.started_at
    if pod.status.phase == "Running":
        is_starting = age_s is not None and usual_s > QUICK_START_S and 0 <= age_s < 2 * usual_s
        return "" if is_starting else pod_start.UNREADY
    if age_s is None or age_s < usual_s + STUCK_AFTER_S:
        return ""
    has_sandbox = pod.status.get("PodReadyToStartContainers").status == "True"
    is_initializing = any("running" in s.state for s in pod.status.init_container_statuses)
    return "PodInitializing" if has_sandbox or is_initializing else NO_SANDBOX


def _find_broken_nodes(
    pods: Iterable[_DumpedPod], stuck: dict[Ref, str]
) -> dict[str, list[_DumpedPod]]:
    """Return the nodes that give no pod a sandbox, each with the pods that wait for one."""
    waiting: defaultdict[str, list[_DumpedPod]] = defaultdict(list)
    last_start: defaultdict[str, float] = defaultdict(float)
    for pod in pods:
        node = pod.spec.node_name
        if stuck.get(pod.ref) == NO_SANDBOX:
            waiting[node].append(pod)
        elif pod.status.phase == "Running" and not pod.spec.host_network:
            last_start[node] = max(last_start[node], pod.started_at or 0.0)
    return {
        node: victims
        for node, victims in waiting.items()
        if len({pod.owner for pod in victims if (pod.started_at or 0.0) >= last_start[node]})
        >= MIN_STUCK_WORKLOADS
    }


def _find_crashing_nodes(
    pods: list[_DumpedPod], stuck: dict[Ref, str]
) -> dict[str, list[_DumpedPod]]:
    """Return the nodes on which no pod is ready, and DaemonSets crash that work elsewhere."""
    ready = [pod for pod in pods if pod.is_ready]
    working = {pod.spec.node_name for pod in ready if not pod.spec.host_network}
    agents = {pod.owner for pod in ready if pod.owner.kind == "DaemonSet"}
    crashing: defaultdict[str, list[_DumpedPod]] = defaultdict(list)
    for pod in pods:
        if stuck.get(pod.ref) == pod_start.CRASH_LOOP and pod.spec.node_name not in working:
            crashing[pod.spec.node_name].append(pod)
    return {
        node: victims
        for node, victims in crashing.items()
        if len(agents & {pod.owner for pod in victims}) >= MIN_STUCK_WORKLOADS
    }


def _find_lost_races(
    objects: dict[Ref, JSON], pods: list[_DumpedPod], stuck: dict[Ref, str]
) -> Iterator[Ref]:
    """Yield the pods that crash only in injected containers which work in a newer pod."""
    for pod in (pod for pod in pods if stuck.get(pod.ref) == pod_start.CRASH_LOOP):
        template = (objects.get(pod.owner, {}).get("spec") or {}).get("template") or {}
        spec = _read(template.get("spec"), _Spec)
        declared = {container.name for container in (*spec.init_containers, *spec.containers)}
        crashing = {
            status.name
            for status in (*pod.status.init_container_statuses, *pod.status.container_statuses)
            if status.state.get("waiting", _StateDetails()).reason == pod_start.CRASH_LOOP
        }
        # The placeholder for an owner that the dump lacks has none of the pod's containers.
        if declared.isdisjoint(pod.images) or not declared.isdisjoint(crashing):
            continue
        newer = (p for p in pods if p.is_ready and (p.started_at or 0.0) > (pod.started_at or inf))
        if any(_get_images(other, crashing) == _get_images(pod, crashing) for other in newer):
            yield pod.ref


def _get_images(pod: _DumpedPod, containers: set[str]) -> dict[str, str]:
    return {name: image for name, (_, image) in pod.images.items() if name in containers}


def _find_lost_images(pods: list[_DumpedPod]) -> Iterator[tuple[tuple[str, str], str]]:
    """Yield the images that fail to pull, unless a node has since run one for the first time."""
    first_runs: defaultdict[tuple[str, str], dict[str, float]] = defaultdict(dict)
    for pod in sorted((p for p in pods if p.is_ready), key=lambda pod: pod.started_at or 0.0):
        for image in pod.images.values():
            # An old node may have cached the image for a pod that is gone.
            pulled_at = min(pod.started_at or 0.0, (pod.node_ready_at or 0.0) + HOUR)
            first_runs[image].setdefault(pod.spec.node_name, pulled_at)
    for pod in pods:
        for status in (*pod.status.init_container_statuses, *pod.status.container_statuses):
            reason = status.state.get("waiting", _StateDetails()).reason
            if "Image" in reason and (image_key := pod.images.get(status.name)):
                pulls = first_runs[image_key].values()
                if all(pulled_at <= (pod.started_at or pulled_at) for pulled_at in pulls):
                    yield image_key, reason


def _find_reason_of_successors(pods: list[_DumpedPod], stuck: dict[Ref, str]) -> str:
    """Return why every new pod of a workload would be stuck, or "".

    An error about the image or the configuration holds for all pods, unless one has started since.
    Any other failure may be due to one pod's volume or node. It counts only in a ReplicaSet, whose
    pods are alike, and only for a pod that is newer than the ready ones and was never ready.
    """
    last_success = max((pod.started_at or 0.0 for pod in pods if pod.is_ready), default=0.0)
    for pod in pods:
        reason, started_at = stuck.get(pod.ref, ""), pod.started_at or last_success
        if ("Image" in reason or reason == pod_start.BAD_CONFIG) and started_at >= last_success:
            return reason
        unready_at = _to_unix(pod.status.get("Ready").last_transition_time) or started_at
        is_new_failure = started_at > last_success and unready_at < started_at + QUICK_START_S
        if reason and is_new_failure and pod.owner.kind == "ReplicaSet":
            return reason
    return ""


def _annotate_refusals(objects: dict[Ref, JSON]) -> None:
    """Keep refusing the pods of ReplicaSets. Under a full quota, a pod that ends frees room."""
    for ref in [ref for ref in objects if ref.kind == "ReplicaSet"]:
        failure = _read(objects[ref].get("status"), _Status).get("ReplicaFailure")
        if failure.status != "True" or failure.reason == "FailedDelete":
            continue
        refusal = {REFUSE_PODS: failure.message.split(" is forbidden: ", 1)[-1] or "refused"}
        quota = parse_quota_refusal(failure.message)
        if "exceeded quota" in failure.message and (quota is None or quota.fits_after({})):
            count = sum(
                _get_owner(other, body["metadata"]) == ref
                and _read(body.get("status"), _Status).phase in {"Pending", "Running"}
                for other, body in objects.items()
                if other.kind == "Pod" and other.namespace == ref.namespace
            )
            refusal = {POD_QUOTA: str(count)}
        _add(objects, ref, "annotations", refusal)


def _add(objects: dict[Ref, JSON], ref: Ref, field: str, values: dict[str, str]) -> None:
    if values:
        meta = objects[ref]["metadata"]
        objects[ref] = objects[ref] | {"metadata": meta | {field: values | (meta.get(field) or {})}}


def _read[T](value: object, struct: type[T]) -> T:
    """Convert a part of an object. One that is missing or malformed shows nothing."""
    try:
        return msgspec.convert(without_nulls(value), struct)
    except msgspec.ValidationError:
        return struct()


def _to_unix(at: datetime | None) -> float | None:
    return None if at is None else to_utc(at).timestamp()
