"""The simulated kube-scheduler: binds each pending pod to the best feasible node.

Filtering and default-profile scoring come from ``unmoor.engine``. A new pod is scheduled
immediately. An unschedulable pod is retried after a relevant change, at most once per second. For a
WaitForFirstConsumer PVC, the selected node is written to the PVC, and the pod is bound once the PVC
is. Pods with another ``schedulerName`` are ignored.

It does not simulate preemption, volumes still attached after their pods are gone, default spreading
for Services and ReplicationControllers, image locality, and percentageOfNodesToScore.
"""

import re
from collections.abc import Iterable
from typing import Any, ClassVar

from msgspec.structs import replace

from unmoor.engine.kube_scheduler.cache import Cache
from unmoor.engine.kube_scheduler.schedule_one import (
    FitError,
    schedule_pod,
)
from unmoor.engine.pods.pod_info import (
    PodInfo,
    build_required_pod_info,
    without_empty_spread_selectors,
)
from unmoor.engine.pods.volumes import get_claim_names
from unmoor.model import names
from unmoor.model.config.settings import LEAST_ALLOCATED
from unmoor.model.core.meta import JSON, find_condition
from unmoor.model.core.node import Node
from unmoor.model.core.node_selector import FIELD_NAME, NodeSelectorTerm
from unmoor.model.core.pod import Pod
from unmoor.model.core.storage import PersistentVolumeClaim
from unmoor.model.kinds import (
    CSI_NODES,
    NAMESPACES,
    NODES,
    PODS,
    PVCS,
    REPLICA_SETS,
    STATEFUL_SETS,
    STORAGE_CLASSES,
    VOLUMES,
    object_ref,
)
from unmoor.model.moment import Moment, rfc3339
from unmoor.model.requirement import IN, NodeSelectorRequirement
from unmoor.runtime.ports import ApiError, PortError
from unmoor.sim.controller import CONFLICT, NOT_FOUND, ControllerContext, Key, SimController
from unmoor.sim.controllers import devices
from unmoor.steps.effects import Publish

ACTIVE_QUEUE: Key = ("fresh pods",)
UNSCHEDULABLE_QUEUE: Key = ("waiting pods",)
"""The two queue keys: one for new pods, and one for all pending pods."""
DEVICE_QUEUE: Key = ("devices",)
"""Once a pod with resource claims has been seen, devices are published under this key."""
RETRY_S = 1.0
"""How long changes are batched before unschedulable pods are retried."""
SCHEDULER_NAMES = frozenset(("", "default-scheduler"))
"""Handled values of ``schedulerName``; "" means not yet defaulted."""
UNSCHEDULABLE = "Unschedulable"
"""The reason of the PodScheduled condition when no node fits."""
GATED_MESSAGE = "Scheduling is blocked due to non-empty scheduling gates"
_NUMBER = re.compile(r"\d+")


class SimScheduler(SimController):
    """Binds pending pods."""

    kinds: ClassVar[tuple[str, ...]] = (
        NODES.kind,
        PODS.kind,
        CSI_NODES.kind,
        NAMESPACES.kind,
        REPLICA_SETS.kind,
        STATEFUL_SETS.kind,
        PVCS.kind,
        VOLUMES.kind,
        STORAGE_CLASSES.kind,
    )

    def __init__(self, ctx: ControllerContext, scoring: str = LEAST_ALLOCATED) -> None:
        super().__init__(ctx)
        self._active: set[tuple[str, str]] = set()
        self._unschedulable: set[tuple[str, str]] = set()
        self._topology_dependent: set[tuple[str, str]] = set()
        self._assumed: dict[str, tuple[str, PodInfo]] = {}
        self._reserved: dict[str, tuple[str, PodInfo]] = {}
        """Capacity reserved for pods whose volumes are being provisioned."""
        self._cache = Cache(self.store)
        self._cache.scoring = scoring
        self._devices = devices.SimDevices(ctx)

    def on_event(self, kind: str, old: Any | None, new: Any | None) -> None:
        if kind == PODS.kind:
            for pod in (old, new):
                if pod is not None and pod.nominated_to:
                    self._cache.invalidate(pod.nominated_to)
                    self._retry_unschedulable()
            if old is None and new is not None and new.spec.resource_claims:
                self.enqueue(DEVICE_QUEUE)
            self._on_pod_event(old, new)
        elif kind in {NODES.kind, CSI_NODES.kind}:
            obj = new or old
            if obj is not None and _has_changed(old, new):
                self._cache.invalidate(obj.name)
                self._retry_unschedulable()
        elif kind == NAMESPACES.kind:
            self._cache.invalidate_all()  # Namespace selectors may match differently.
            self._retry_unschedulable()
        elif kind not in {REPLICA_SETS.kind, STATEFUL_SETS.kind}:
            self._cache.invalidate_volumes()
            self._retry_unschedulable()

    def _on_pod_event(self, old: Pod | None, new: Pod | None) -> None:
        if new is not None and _is_pending(new):
            if new.spec.scheduler_name not in SCHEDULER_NAMES:
                return
            old_pending = old if old is not None and _is_pending(old) else None
            if old_pending is None or old_pending.spec != new.spec:
                self._active.add(new.key)
                self.enqueue(ACTIVE_QUEUE)
            return
        for pod in (old, new):
            if pod is not None:
                self._active.discard(pod.key)
                self._unschedulable.discard(pod.key)
                self._topology_dependent.discard(pod.key)
                self._unreserve(pod)
        if _is_irrelevant_update(old, new):
            return
        changed = new or old
        assert changed is not None
        expected = self._assumed.pop(changed.uid, None)
        as_expected = expected is not None and new is not None and new.node_name == expected[0]
        if not as_expected or changed.is_terminal or changed.is_deleting:
            for name in (changed.node_name, expected[0] if expected is not None else ""):
                self._cache.invalidate(name)
        if new is None or new.is_terminal or self._topology_dependent:
            self._retry_unschedulable()

    def _retry_unschedulable(self) -> None:
        if self._unschedulable:
            self.enqueue_at(UNSCHEDULABLE_QUEUE, self.ctx.clock.now().after(RETRY_S))

    def _add_unschedulable(self, pod: Pod) -> None:
        """Track the pod for retries, noting whether other pods' placement matters to it."""
        self._unschedulable.add(pod.key)
        if pod.spec.topology_spread_constraints or pod.spec.affinity is not None:
            self._topology_dependent.add(pod.key)

    async def sync(self, key: Key, moment: Moment) -> float | None:
        if key == DEVICE_QUEUE:
            await self._devices.publish()
            self._retry_unschedulable()
            return moment.after(devices.POLL_S)
        keys = self._active if key == ACTIVE_QUEUE else self._unschedulable | self._active
        queued = (self.store.get(PODS, name, namespace) for namespace, name in sorted(keys))
        pods = [pod for pod in queued if pod is not None and pod.uid not in self._assumed]
        failures_by_owner: dict[str, list[tuple[Pod, FitError]]] = {}
        for pod in sorted(pods, key=_queue_order):
            self._active.discard(pod.key)
            if pod.is_gated:
                await self._record_failure(pod, "SchedulingGated", GATED_MESSAGE, moment)
                continue
            owner = pod.metadata.controller
            failures = failures_by_owner.setdefault(owner.uid, []) if owner is not None else []
            failure = next((error for other, error in failures if _is_equivalent(pod, other)), None)
            if failure is None or pod.nominated_to:
                failure = await self._schedule_pod(pod)
                if failure is None:
                    continue
                # Nothing in this pass frees capacity, so equivalent pods fail too.
                failures.append((pod, failure))
            self._add_unschedulable(pod)
            await self._record_failure(pod, UNSCHEDULABLE, str(failure), moment)
        return None

    def select_node(self, pod_info: PodInfo, cache: Cache) -> str | FitError:
        """Return the node for a pod, or why there is none. Subclasses may override it."""
        return schedule_pod(pod_info, cache)

    async def _schedule_pod(self, pod: Pod) -> FitError | None:
        """Bind the pod, or select a node for its claims first; return the failure, if any."""
        self._unreserve(pod)
        claiming = self._devices.with_extended_claim(pod)
        entries = claiming.spec.resource_claims
        allocations = await self._devices.find_allocations(claiming) if entries else {}
        self._cache.refresh([*self._assumed.values(), *self._reserved.values()])
        seen = without_empty_spread_selectors(pod)  # The simulated version is older than 1.38.
        pod_info = build_required_pod_info(seen, self.store)
        if allocations:
            extended = tuple(entry for entry in entries if entry.extended_resources)
            without_claims = replace(seen, spec=replace(seen.spec, resource_claims=extended))
            pod_info = _restrict(build_required_pod_info(without_claims, self.store), allocations)
        result = self.select_node(pod_info, self._cache)
        if isinstance(result, FitError):
            return result
        claims = self._unbound_claims(pod)
        if not claims:
            if allocations:
                await self._devices.reserve(claiming, allocations[result])
            await self._bind(pod, pod_info, result)
            return None
        self._add_unschedulable(pod)
        self._reserved[pod.uid] = (result, pod_info)
        self._cache.assume(result, pod_info)
        for claim in claims:
            if names.SELECTED_NODE not in claim.metadata.annotations:
                body = {"metadata": {"annotations": {names.SELECTED_NODE: result}}}
                await self.ctx.patch(claim, body)
        return None

    def _unreserve(self, pod: Pod) -> None:
        reservation = self._reserved.pop(pod.uid, None)
        if reservation is not None:
            self._cache.invalidate(reservation[0])

    def _unbound_claims(self, pod: Pod) -> list[PersistentVolumeClaim]:
        claims = (self.store.get(PVCS, name, pod.namespace) for name in get_claim_names(pod))
        return [claim for claim in claims if claim is not None and not claim.spec.volume_name]

    async def _bind(self, pod: Pod, pod_info: PodInfo, node: str) -> None:
        """Assume and bind the pod, and forget the assumption if the bind fails."""
        ref = object_ref(pod)
        body = {
            "apiVersion": "v1",
            "kind": "Binding",
            "metadata": {"name": pod.name, "namespace": pod.namespace, "uid": pod.uid},
            "target": {"apiVersion": "v1", "kind": "Node", "name": node},
        }
        self._assumed[pod.uid] = (node, pod_info)
        self._cache.assume(node, pod_info)
        try:
            await self.api.create(ref, body, subresource="binding")
        except PortError as error:
            self._assumed.pop(pod.uid, None)
            self._cache.invalidate(node)
            if not isinstance(error, ApiError) or error.code not in {NOT_FOUND, CONFLICT}:
                self._active.add(pod.key)
                raise

    async def _record_failure(self, pod: Pod, reason: str, message: str, moment: Moment) -> None:
        """Write kube-scheduler's condition and event, unless only numbers in them changed."""
        existing = find_condition(pod.status.conditions, "PodScheduled")
        if existing is not None and _NUMBER.sub("#", existing.message) == _NUMBER.sub("#", message):
            return
        condition: JSON = {
            "type": "PodScheduled",
            "status": "False",
            "reason": reason,
            "message": message,
            "lastTransitionTime": rfc3339(moment.wall),
        }
        body = {"status": {"conditions": [condition]}}
        try:
            await self.ctx.patch(pod, body, how="strategic", subresource="status")
        except ApiError as error:
            if error.code not in {NOT_FOUND, CONFLICT}:
                raise
            return
        if reason == UNSCHEDULABLE:
            ref = object_ref(pod)
            self.ctx.record_event(
                Publish(regarding=ref, reason="FailedScheduling", message=message, is_warning=True)
            )


def _restrict(info: PodInfo, nodes: Iterable[str]) -> PodInfo:
    """Return the PodInfo of a pod that may run only on these nodes."""
    named = [NodeSelectorRequirement(key=FIELD_NAME, operator=IN, values=(n,)) for n in nodes]
    terms = tuple(
        replace(term, match_fields=(*term.match_fields, requirement))
        for term in info.required_terms or (NodeSelectorTerm(),)
        for requirement in named
    )
    return replace(info, required_terms=terms)


def _is_pending(pod: Pod) -> bool:
    return not pod.node_name and not pod.is_deleting and not pod.is_terminal


def _queue_order(pod: Pod) -> tuple[int, str, str, str]:
    """Higher priority first, then older, then by name."""
    created = pod.metadata.creation_timestamp
    stamp = created.isoformat() if created else ""
    return (-(pod.spec.priority or 0), stamp, pod.namespace, pod.name)


def _is_equivalent(pod: Pod, other: Pod) -> bool:
    """Return whether two pods schedule alike. Pods with PVCs never do, since each has its own
    volumes.
    """
    return (
        pod.spec == other.spec
        and pod.metadata.labels == other.metadata.labels
        and not get_claim_names(pod)
    )


def _is_irrelevant_update(old: Pod | None, new: Pod | None) -> bool:
    """Return whether the update cannot affect the scheduling of other pods."""
    return (
        old is not None
        and new is not None
        and old.uid == new.uid
        and old.is_terminal == new.is_terminal
        and old.is_deleting == new.is_deleting
        and old.spec == new.spec
        and old.metadata.labels == new.metadata.labels
    )


def _has_changed(old: Any | None, new: Any | None) -> bool:
    """Return whether the change can affect which pods fit on the node."""
    if not isinstance(old, Node) or not isinstance(new, Node):
        return True
    return (
        old.spec != new.spec
        or old.metadata.labels != new.metadata.labels
        or old.status.allocatable != new.status.allocatable
    )
