"""The node lifecycle and taint eviction controllers.

A cordoned node gets the unschedulable taint. A lease that is not renewed for 50 s sets Ready to
Unknown and marks the node's pods not ready. Ready False or Unknown adds NoSchedule and NoExecute
taints, and NoExecute evicts pods according to their tolerations. Force deletion is in ``pod_gc``.

Leases are not watched. Each is read when it would expire, which detects failure just as early. Zone
outage handling and its reduced eviction rate are not simulated.
"""

from datetime import datetime
from typing import Any, ClassVar

import msgspec

from unmoor.model import names
from unmoor.model.cluster import Lease
from unmoor.model.core import taint
from unmoor.model.core.meta import JSON, TimedCondition, find_condition
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.taint import NO_EXECUTE, NO_SCHEDULE, Taint
from unmoor.model.kinds import LEASES, NODES, PODS, object_ref
from unmoor.model.moment import Moment, earliest, rfc3339
from unmoor.runtime.ports import ApiError
from unmoor.runtime.reconcile.reconciler import new_or_old
from unmoor.sim.controller import NOT_FOUND, ControllerContext, Key, SimController
from unmoor.sim.controllers.pod_gc_rules import build_disruption_target
from unmoor.steps.effects import Publish

NODE_MONITOR_GRACE_S = 50.0
"""The default of ``--node-monitor-grace-period`` since Kubernetes 1.32."""

_MANAGED_TAINTS = (
    (names.UNSCHEDULABLE, NO_SCHEDULE),
    (names.NOT_READY, NO_SCHEDULE),
    (names.NOT_READY, NO_EXECUTE),
    (names.UNREACHABLE, NO_SCHEDULE),
    (names.UNREACHABLE, NO_EXECUTE),
)
"""The taints that only this controller adds and removes."""


class NodeLifecycleController(SimController):
    """Monitors node health, taints nodes and evicts pods."""

    kinds: ClassVar[tuple[str, ...]] = (NODES.kind, PODS.kind)

    def __init__(self, ctx: ControllerContext, grace_s: float = NODE_MONITOR_GRACE_S) -> None:
        """Mark a node Unknown after ``grace_s`` without a heartbeat."""
        super().__init__(ctx)
        self.grace_s = grace_s
        self._last_heartbeat_at: dict[str, float] = {}
        self._last_renew_time: dict[str, datetime | None] = {}

    def on_event(self, kind: str, old: Any | None, new: Any | None) -> None:
        """Enqueue a changed node, and its pods if its NoExecute taints changed."""
        if kind == PODS.kind:
            self._on_pod_event(old, new)
            return
        name = new_or_old(old, new).name
        if new is None:
            self._last_heartbeat_at.pop(new_or_old(old, new).uid, None)
            self._last_renew_time.pop(new_or_old(old, new).uid, None)
        elif old is None or _watched_fields(old) != _watched_fields(new):
            if old is not None and new.is_ready and not old.is_ready:
                # A Ready status update counts as a heartbeat, whatever the lease shows.
                self._last_heartbeat_at[new.uid] = self.ctx.clock.now().mono
            self.enqueue(("node", name))
        if old is None or new is None or _no_execute_taints(old) != _no_execute_taints(new):
            for pod in self.store.pods_on(name):
                self.enqueue(("pod", *pod.key))

    def _on_pod_event(self, old: Pod | None, new: Pod | None) -> None:
        if new and new.node_name and (old is None or not old.node_name or old.uid != new.uid):
            self.enqueue(("pod", *new.key))

    async def sync(self, key: Key, moment: Moment) -> float | None:
        match key:
            case ("node", name):
                node = self.store.node(name)
                return None if node is None else await self._sync_node(node, moment)
            case (_, namespace, name):
                pod = self.store.get(PODS, name, namespace)
                return None if pod is None else await self._sync_pod(pod, moment)
            case _:
                raise AssertionError(f"unknown queue key: {key}")

    # Nodes.

    async def _sync_node(self, node: Node, moment: Moment) -> float | None:
        stale_at = await self._monitor_health(node, moment)
        node = self.store.node(node.name) or node
        taints = _desired_taints(node, moment)
        if taints != node.spec.taints:
            body = {"spec": {"taints": msgspec.to_builtins(taints)}}
            await self.ctx.patch(node, body, precondition="this version")
        return stale_at

    async def _monitor_health(self, node: Node, moment: Moment) -> float | None:
        """Mark the node Unknown if its lease has expired; return when to check again."""
        heartbeat_at = self._last_heartbeat_at.get(node.uid)
        if heartbeat_at is None:
            heartbeat_at = self._last_heartbeat_at[node.uid] = moment.mono
        due = heartbeat_at + self.grace_s
        if moment.mono < due:
            return due
        renewed_at = await self._read_renew_time(node)
        if renewed_at is not None and renewed_at != self._last_renew_time.get(node.uid):
            # The lease records the renewal time, so reading it late loses nothing.
            self._last_renew_time[node.uid] = renewed_at
            age_s = min(moment.since_s(renewed_at), self.grace_s)
            self._last_heartbeat_at[node.uid] = moment.mono - age_s
            if age_s < self.grace_s:
                return self._last_heartbeat_at[node.uid] + self.grace_s
        await self._mark_unknown(node, moment)
        return moment.after(self.grace_s / 10)

    async def _read_renew_time(self, node: Node) -> datetime | None:
        if node.name in self.ctx.renewals:
            return self.ctx.renewals[node.name]
        try:
            body = await self.api.get(LEASES.ref(node.name, names.NODE_LEASES))
        except ApiError as error:
            if error.code == NOT_FOUND:
                return None
            raise
        return msgspec.convert(body, Lease, strict=False).spec.renew_time

    async def _mark_unknown(self, node: Node, moment: Moment) -> None:
        ready = find_condition(node.status.conditions, "Ready")
        if ready is not None and ready.status == "Unknown":
            return
        condition = {
            "type": "Ready",
            "status": "Unknown",
            "reason": "NodeStatusUnknown",
            "message": "Kubelet stopped posting node status.",
            "lastTransitionTime": rfc3339(moment.wall),
        }
        body = {"status": {"conditions": [condition]}}
        await self.ctx.patch(node, body, how="strategic", subresource="status")
        for pod in self.store.pods_on(node.name):
            if pod.is_ready:
                await self._mark_pod_not_ready(pod, moment)

    async def _mark_pod_not_ready(self, pod: Pod, moment: Moment) -> None:
        stamp = rfc3339(moment.wall)
        condition = {"type": "Ready", "status": "False", "lastTransitionTime": stamp}
        body: JSON = {"status": {"conditions": [condition]}}
        try:
            await self.ctx.patch(pod, body, how="strategic", subresource="status")
        except ApiError as error:
            if error.code != NOT_FOUND:
                raise

    # Pods.

    async def _sync_pod(self, pod: Pod, moment: Moment) -> float | None:
        node = self.store.node(pod.node_name)
        if node is None or pod.is_deleting:
            return None
        evict_at = _eviction_time(pod, node, moment)
        if evict_at is None or moment.mono < evict_at:
            return evict_at
        event_message = f"Marking for deletion Pod {pod.namespace}/{pod.name}"
        self.ctx.record_event(
            Publish(regarding=object_ref(pod), reason="TaintManagerEviction", message=event_message)
        )
        message = "Taint manager: deleting due to NoExecute taint"
        status = {
            "conditions": [build_disruption_target("DeletionByTaintManager", message, moment.wall)]
        }
        await self.ctx.patch(pod, {"status": status}, how="strategic", subresource="status")
        await self.ctx.delete(pod)
        return None


def _desired_taints(node: Node, moment: Moment) -> tuple[Taint, ...]:
    """Return the node's taints with the managed ones brought up to date."""
    desired: list[tuple[str, str]] = []
    if node.spec.unschedulable:
        desired.append((names.UNSCHEDULABLE, NO_SCHEDULE))
    ready = find_condition(node.status.conditions, "Ready")
    key = _not_ready_key(ready)
    if key:
        desired.append((key, NO_SCHEDULE))
        # A node that never reported its status has no pods to evict.
        if ready is not None:
            desired.append((key, NO_EXECUTE))
    kept = tuple(
        t for t in node.spec.taints if t.identity not in _MANAGED_TAINTS or t.identity in desired
    )
    now = moment.wall.replace(microsecond=0)
    added = tuple(
        Taint(key=key, effect=effect, time_added=now)
        for key, effect in desired
        if not taint.has(kept, Taint(key=key, effect=effect))
    )
    return (*kept, *added)


def _not_ready_key(ready: TimedCondition | None) -> str:
    if ready is not None and ready.is_true:
        return ""
    return names.UNREACHABLE if ready and ready.status == "Unknown" else names.NOT_READY


def _eviction_time(pod: Pod, node: Node, moment: Moment) -> float | None:
    """Return when the NoExecute taints evict the pod, or None if they do not.

    As in Kubernetes, the first matching toleration counts, and a pod created after the taint gets
    its full ``tolerationSeconds``.
    """
    evict_at: float | None = None
    for node_taint in node.spec.taints:
        if node_taint.effect != NO_EXECUTE:
            continue
        toleration = next((t for t in pod.spec.tolerations if taint.tolerates(t, node_taint)), None)
        if toleration is None:
            return moment.mono
        if toleration.toleration_seconds is not None:
            since = node_taint.time_added or moment.wall
            since = max(since, pod.metadata.creation_timestamp or since)
            remaining_s = max(toleration.toleration_seconds, 0) - moment.since_s(since)
            evict_at = earliest(evict_at, moment.after(remaining_s))
    return evict_at


def _no_execute_taints(node: Node) -> list[Taint]:
    return [node_taint for node_taint in node.spec.taints if node_taint.effect == NO_EXECUTE]


def _watched_fields(node: Node) -> tuple[Any, ...]:
    ready = find_condition(node.status.conditions, "Ready")
    return (node.spec, ready.status if ready is not None else "")
