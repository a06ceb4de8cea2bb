"""How does a hollow kubelet take part in a graceful shutdown? Admission, kills and Ready.

These are the ports ``LocalNode`` and ``Killer`` of a manager that runs inside the kubelet. A kill
is a request to the kubelet's pod worker, which writes the statuses and retries what fails.

Must not: decide order or time (``lifecycle.shutdown``), or delete a pod.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Protocol

import msgspec

from unmoor.lifecycle.effects import Publish
from unmoor.lifecycle.shutdown import protocol
from unmoor.lifecycle.shutdown.protocol import Notice
from unmoor.model.base import JSON, Object
from unmoor.model.kinds import NODES, PODS, ref_of
from unmoor.model.moment import Moment
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.policy.shutdown import schedule, status
from unmoor.sim.actors import hollow
from unmoor.sim.actors.actor import Key, Stage
from unmoor.sim.actors.mounts import Mounts

ADMISSION_S = 1.0
"""A rejection takes time, or an owner that replaces the pod at once would stop virtual time."""


class Kubelets(Protocol):
    """What a shutdown needs of the hollow kubelets."""

    stage: Stage
    mounts: Mounts

    def mark(self, key: Key) -> None:
        """Play this key soon."""
        ...

    def has_machine(self, node_name: str) -> bool:
        """True for a simulated node whose machine has power."""
        ...

    def plays(self, node_name: str) -> bool:
        """True while that node's kubelet runs."""
        ...

    def crash(self, node_name: str, for_s: float) -> None:
        """Silence one kubelet for a while."""
        ...

    def stops_at(self, pod: Pod, moment: Moment) -> float:
        """When the pod's containers exit after their first SIGTERM, which is now at the latest."""
        ...


class _Kill(msgspec.Struct):
    sigkill_at: float
    done: asyncio.Event = msgspec.field(default_factory=asyncio.Event)


class KubeletShutdown:
    """One node's side of its shutdown manager."""

    def __init__(self, kubelets: Kubelets, name: str) -> None:
        """No pod is being killed yet."""
        self.on_kill: Callable[[str, str], None] = lambda _namespace, _name: None
        """Called when the kill of a pod starts."""
        self._kubelets = kubelets
        self._stage = kubelets.stage
        self._name = name
        self._kills: dict[str, _Kill] = {}
        self._admitted: set[str] = set()
        self._reject_at: dict[str, float] = {}

    # The ports.

    async def active_pods(self) -> Sequence[Pod]:
        """The node's pods that have not finished. Whichever comes later is not admitted."""
        pods = [pod for pod in self._stage.store.pods_on(self._name) if not pod.is_terminal]
        self._admitted = {pod.uid for pod in pods}
        return pods

    async def announce(self) -> None:
        """Set Ready to False (R21)."""
        node = await self._live_node()
        if not status.is_announced_by_kubelet(node):
            await self._post(node, status.not_ready(self._stage.clock.now().wall))
            await self._publish_readiness("NodeNotReady")

    async def withdraw(self) -> None:
        """Set Ready to True, if it is False because of a shutdown."""
        node = await self._live_node()
        if status.is_announced_by_kubelet(node):
            ready = hollow.ready_condition(self._stage.clock.now().wall, is_ready=True)
            await self._post(node, {"status": {"conditions": [ready]}})
            await self._publish_readiness("NodeReady")
        self._kubelets.mark(("node", self._name))

    async def publish(self, notice: Notice) -> None:
        """Hand an event to the stage."""
        about = notice.pod or self._stage.store.node(self._name)
        if about is not None:
            event = Publish(
                regarding=ref_of(about),
                reason=notice.reason,
                message=notice.message,
                is_warning=notice.type == "Warning",
            )
            self._stage.tell(event)

    async def mounted(self, pods: Sequence[Pod]) -> protocol.Mounts:
        """A volume counts as mounted until it has left the node's ``volumesInUse``."""
        return {pod.uid: self._kubelets.mounts.mounted(pod) for pod in pods}

    async def flush(self) -> None:
        """Wait for the final status of every pod that is being killed."""
        for kill in list(self._kills.values()):
            await kill.done.wait()

    async def kill(self, pod: Pod, grace_s: int) -> None:
        """Return when the pod's final status is written. A second kill can only shorten it."""
        current = self._stage.store.get(PODS, pod.name, pod.namespace)
        if current is None or current.uid != pod.uid:
            return
        self.on_kill(pod.namespace, pod.name)
        sigkill_at = self._stage.clock.now().after(schedule.effective_grace_s(current, grace_s))
        kill = self._kills.setdefault(pod.uid, _Kill(sigkill_at))
        kill.sigkill_at = min(kill.sigkill_at, sigkill_at)
        self._kubelets.mark(("pod", *pod.key))
        await kill.done.wait()

    # The pod worker.

    def handles(self, pod: Pod, *, is_shutting_down: bool) -> bool:
        """True for a pod that is being killed, or must be rejected."""
        is_new = pod.status.phase == "Pending" and pod.uid not in self._admitted
        return pod.uid in self._kills or (is_shutting_down and is_new and not pod.is_deleting)

    async def play(self, pod: Pod, moment: Moment) -> float | None:
        """Bring such a pod forward; return when to look again."""
        kill = self._kills.get(pod.uid)
        if kill is None:
            return await self._reject(pod, moment)
        stops_at = self._kubelets.stops_at(pod, moment)
        due = min(stops_at, kill.sigkill_at, moment.at(pod.gone_by) if pod.gone_by else stops_at)
        if moment.mono < due and not pod.is_terminal:
            if pod.is_ready:
                await self._post(pod, status.stopping(pod, moment.wall))
            return due
        body = status.terminated(pod, moment.wall)
        if pod.status.phase == "Running":
            code = hollow.KILLED_CODE if due < stops_at else hollow.INTERRUPTED_CODE
            containers = hollow.ended(pod, code, moment.wall)["status"]["containerStatuses"]
            for one in containers:  # `kubectl get` prefers a container's reason to the pod's
                one["state"]["terminated"]["reason"] = status.TERMINATED_REASON
            body["status"]["containerStatuses"] = containers
        await self._post(pod, body)
        self.forget(pod)
        return moment.mono  # it may be waiting for its deletion too

    def forget(self, pod: Pod) -> None:
        """The pod has ended, or is gone."""
        self._reject_at.pop(pod.uid, None)
        if kill := self._kills.pop(pod.uid, None):
            kill.done.set()

    async def _reject(self, pod: Pod, moment: Moment) -> float | None:
        due = self._reject_at.setdefault(pod.uid, moment.after(ADMISSION_S))
        if moment.mono < due:
            return due
        await self._post(pod, status.rejected())
        await self.publish(Notice("Warning", status.REJECTED_REASON, status.REJECTED_MESSAGE, pod))
        return None

    async def _live_node(self) -> Node:
        """Not the mirror's, which may lack a write whose answer was lost."""
        return msgspec.convert(await self._stage.api.get(NODES.ref(self._name)), Node, strict=False)

    async def _publish_readiness(self, reason: str) -> None:
        await self.publish(Notice("Normal", reason, f"Node {self._name} status is now: {reason}"))

    async def _post(self, obj: Object, body: JSON) -> None:
        await self._stage.patch(obj, body, how="strategic", subresource="status")
