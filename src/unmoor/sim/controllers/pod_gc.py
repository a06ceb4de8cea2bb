"""The pod garbage collector.

It force deletes terminated pods, pods whose node is gone (orphans), and terminating pods that are
unscheduled or on an out-of-service node. Kubernetes scans all pods every 20 s. Here an event
schedules the affected pods for the next multiple of that period, so an idle cluster costs nothing.
Orphans are deleted as soon as their node has been missing for the quarantine period, which is the
earliest that Kubernetes would.
"""

from typing import Any, ClassVar

from unmoor.model.core.pod import Pod
from unmoor.model.kinds import NODES, PODS
from unmoor.model.moment import Moment
from unmoor.policy.shutdown.controller_manager import is_out_of_service
from unmoor.runtime.ports import PortError
from unmoor.runtime.reconcile.reconciler import new_or_old
from unmoor.sim.controller import ControllerContext, Key, SimController
from unmoor.sim.controllers import pod_gc_rules
from unmoor.sim.controllers.pod_gc_rules import GCReason

_TERMINATED: Key = ("terminated",)


class PodGCController(SimController):
    """Force deletes pods according to ``ctx.options``."""

    kinds: ClassVar[tuple[str, ...]] = (NODES.kind, PODS.kind)

    def __init__(self, ctx: ControllerContext) -> None:
        super().__init__(ctx)
        self._terminated: dict[Key, Pod] = {}
        self._due: dict[Key, float] = {}
        self._selected: dict[str, GCReason] = {}
        """By UID: the pods to delete because there are too many terminated pods, or because their
        node was still missing after the quarantine.
        """

    def on_event(self, kind: str, old: Any | None, new: Any | None) -> None:
        """Schedule the deletion of the pods that Kubernetes' next periodic scan would delete."""
        obj = new_or_old(old, new)
        if kind == NODES.kind:
            self._due.pop(("node", obj.name), None)
            if new is None or is_out_of_service(new, self.ctx.options):
                for pod in self.store.pods_on(obj.name):
                    self._schedule(pod)
            return
        self._terminated.pop(obj.key, None)
        if new is None:
            self._selected.pop(obj.uid, None)
            return
        if new.is_terminal:
            self._terminated[new.key] = new
        self._schedule(new)

    def _reason(self, pod: Pod) -> GCReason | None:
        return pod_gc_rules.get_gc_reason(pod, self.store.node(pod.node_name), self.ctx.options)

    def _schedule(self, pod: Pod) -> None:
        options = self.ctx.options
        if pod.is_terminal and 0 < options.terminated_pod_gc_threshold < len(self._terminated):
            self._schedule_next_pass(_TERMINATED)
        reason = self._reason(pod)
        if reason is GCReason.ORPHANED:
            self._schedule_at(
                ("node", pod.node_name), self.ctx.clock.now().after(options.quarantine_s)
            )
        elif reason is not None:
            self._schedule_next_pass(("pod", *pod.key))

    def _schedule_next_pass(self, key: Key) -> None:
        period_s = self.ctx.options.pod_gc_period_s
        self._schedule_at(key, (self.ctx.clock.now().mono // period_s + 1) * period_s)

    def _schedule_at(self, key: Key, at: float) -> None:
        self.enqueue_at(key, self._due.setdefault(key, at))

    def _select(self, pod: Pod, reason: GCReason, moment: Moment) -> None:
        self._selected[pod.uid] = reason
        self._due["pod", *pod.key] = moment.mono
        self.enqueue(("pod", *pod.key))

    async def sync(self, key: Key, moment: Moment) -> float | None:
        due = self._due.get(key)
        if due is None or moment.mono < due:
            return due
        if key[0] == "node":
            return await self._end_quarantine(key, moment)
        del self._due[key]
        if key == _TERMINATED:
            threshold = self.ctx.options.terminated_pod_gc_threshold
            for excess in pod_gc_rules.select_over_threshold(self._terminated.values(), threshold):
                self._select(excess, GCReason.TERMINATED, moment)
        elif pod := self.store.get(PODS, key[2], key[1]):
            selected = self._selected.pop(pod.uid, None)
            reason = selected if selected is GCReason.TERMINATED else self._reason(pod)
            if reason is not None and (reason is not GCReason.ORPHANED or selected):
                await self._force_delete(pod, reason, moment)
        return None

    async def _end_quarantine(self, key: Key, moment: Moment) -> float | None:
        """Select the pods of a missing node for deletion, unless a live read finds the node after
        all.
        """
        if any(self._reason(pod) for pod in self.store.pods_on(key[1])):
            await self.ctx.read(NODES.ref(key[1]))
        self._due.pop(key, None)
        for pod in self.store.pods_on(key[1]):
            if self._reason(pod) is GCReason.ORPHANED:
                self._select(pod, GCReason.ORPHANED, moment)
        return None

    async def _force_delete(self, pod: Pod, reason: GCReason, moment: Moment) -> None:
        labels = {"namespace": pod.namespace, "reason": reason.value}
        self.ctx.increment(pod_gc_rules.DELETIONS_METRIC, **labels)
        try:
            if body := pod_gc_rules.build_status_patch(pod, reason, moment.wall):
                await self.ctx.patch(pod, body, how="strategic", subresource="status")
            if not await self.ctx.delete(pod, grace_s=0):
                self.ctx.increment(pod_gc_rules.ERRORS_METRIC, **labels)
        except PortError:
            self.ctx.increment(pod_gc_rules.ERRORS_METRIC, **labels)
            self._schedule(pod)
            raise
