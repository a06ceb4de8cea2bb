"""The pod garbage collector: force deletes terminated, out-of-service, orphaned, unscheduled pods.

Kubernetes scans all pods every 20 s. Here a change marks the pods that it concerns, and they wait
for the next multiple of that period, so an idle cluster costs nothing. Orphans go as soon as the
quarantine ends, which is the earliest that Kubernetes deletes them.

Must not: decide. That is ``policy.shutdown.pod_gc``.
"""

from __future__ import annotations

from typing import Any, ClassVar

from unmoor.model.kinds import NODES, PODS
from unmoor.model.moment import Moment
from unmoor.model.pod import Pod
from unmoor.policy.shutdown import pod_gc
from unmoor.policy.shutdown.controller_manager import is_out_of_service
from unmoor.policy.shutdown.pod_gc import GCReason
from unmoor.runtime.ports import PortError
from unmoor.runtime.reconciler import either
from unmoor.sim.actors.actor import Actor, Key, Stage

_TERMINATED: Key = ("terminated",)


class PodGC(Actor):
    """Follows ``stage.options`` and counts in ``stage.metrics``."""

    kinds: ClassVar[tuple[str, ...]] = (NODES.kind, PODS.kind)

    def __init__(self, stage: Stage) -> None:
        """Start with no pod under suspicion."""
        super().__init__(stage)
        self._terminated: dict[Key, Pod] = {}
        self._due: dict[Key, float] = {}
        self._chosen: dict[str, GCReason] = {}
        """By uid, the pods that the threshold or a finished quarantine has selected."""

    def look(self, kind: str, old: Any | None, new: Any | None) -> None:
        """Schedule the pods that a pass would take."""
        one = either(old, new)
        if kind == NODES.kind:
            self._due.pop(("node", one.name), None)
            if new is None or is_out_of_service(new, self.stage.options):
                for pod in self.store.pods_on(one.name):
                    self._schedule(pod)
            return
        self._terminated.pop(one.key, None)
        if new is None:
            self._chosen.pop(one.uid, None)
            return
        if new.is_terminal:
            self._terminated[new.key] = new
        self._schedule(new)

    def _reason(self, pod: Pod) -> GCReason | None:
        return pod_gc.reason_for(pod, self.store.node(pod.node_name), self.stage.options)

    def _schedule(self, pod: Pod) -> None:
        options = self.stage.options
        if pod.is_terminal and 0 < options.terminated_pod_gc_threshold < len(self._terminated):
            self._at_next_pass(_TERMINATED)
        reason = self._reason(pod)
        if reason is GCReason.ORPHANED:
            self._at(("node", pod.node_name), self.stage.clock.now().after(options.quarantine_s))
        elif reason is not None:
            self._at_next_pass(("pod", *pod.key))

    def _at_next_pass(self, key: Key) -> None:
        period_s = self.stage.options.pod_gc_period_s
        self._at(key, (self.stage.clock.now().mono // period_s + 1) * period_s)

    def _at(self, key: Key, at: float) -> None:
        self.mark_at(key, self._due.setdefault(key, at))

    def _choose(self, pod: Pod, reason: GCReason, moment: Moment) -> None:
        self._chosen[pod.uid] = reason
        self._due["pod", *pod.key] = moment.mono
        self.mark(("pod", *pod.key))

    async def play(self, key: Key, moment: Moment) -> float | None:
        """The threshold, a node in quarantine, or a pod."""
        due = self._due.get(key)
        if due is None or moment.mono < due:
            return due
        if key[0] == "node":
            return await self._end_quarantine(key, moment)
        del self._due[key]
        if key == _TERMINATED:
            threshold = self.stage.options.terminated_pod_gc_threshold
            for one in pod_gc.over_threshold(self._terminated.values(), threshold):
                self._choose(one, GCReason.TERMINATED, moment)
        elif pod := self.store.get(PODS, key[2], key[1]):
            chosen = self._chosen.pop(pod.uid, None)
            reason = chosen if chosen is GCReason.TERMINATED else self._reason(pod)
            if reason is not None and (reason is not GCReason.ORPHANED or chosen):
                await self._force_delete(pod, reason, moment)
        return None

    async def _end_quarantine(self, key: Key, moment: Moment) -> float | None:
        """A node that the live read finds is in the mirror afterwards, and has no orphans."""
        if any(self._reason(pod) for pod in self.store.pods_on(key[1])):
            await self.stage.read(NODES.ref(key[1]))
        self._due.pop(key, None)
        for pod in self.store.pods_on(key[1]):
            if self._reason(pod) is GCReason.ORPHANED:
                self._choose(pod, GCReason.ORPHANED, moment)
        return None

    async def _force_delete(self, pod: Pod, reason: GCReason, moment: Moment) -> None:
        labels = {"namespace": pod.namespace, "reason": reason.value}
        self.stage.count(pod_gc.DELETIONS_METRIC, **labels)
        try:
            if body := pod_gc.status_patch(pod, reason, moment.wall):
                await self.stage.patch(pod, body, how="strategic", subresource="status")
            if not await self.stage.delete(pod, grace_s=0):
                self.stage.count(pod_gc.ERRORS_METRIC, **labels)
        except PortError:
            self.stage.count(pod_gc.ERRORS_METRIC, **labels)
            self._schedule(pod)
            raise
