"""The hollow kubelet's side of graceful node shutdown: admission, pod kills and Ready.

It implements the ``LocalNode`` and ``Killer`` ports for a shutdown manager inside the kubelet. A
kill is a request to the pod worker, which writes the statuses and retries failures. It never
deletes a pod.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Protocol

import msgspec

from unmoor.lifecycle.shutdown import protocol
from unmoor.lifecycle.shutdown.protocol import Notice
from unmoor.model.core.meta import JSON, Object
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import NODES, PODS, object_ref
from unmoor.model.moment import Moment
from unmoor.policy.shutdown import schedule, status
from unmoor.sim.controller import ControllerContext, Key
from unmoor.sim.node import kubelet_status
from unmoor.sim.node.volume_manager import VolumeManager
from unmoor.steps.effects import Publish

REJECTION_DELAY_S = 1.0
"""The delay before a pod is rejected. Without it, a controller would replace rejected pods
endlessly while virtual time stands still.
"""


class KubeletOperations(Protocol):
    """The kubelet operations that a shutdown needs."""

    ctx: ControllerContext
    mounts: VolumeManager

    def enqueue(self, key: Key) -> None:
        """Sync this key as soon as possible."""
        ...

    def has_power(self, node_name: str) -> bool:
        """Return whether the node is simulated and powered on."""
        ...

    def is_running(self, node_name: str) -> bool:
        """Return whether the node's kubelet is running."""
        ...

    def crash(self, node_name: str, for_s: float) -> None:
        """Stop one kubelet for a while."""
        ...

    def stops_at(self, pod: Pod, moment: Moment) -> float:
        """Return when the pod's containers exit; the first call counts as SIGTERM."""
        ...


class _Kill(msgspec.Struct):
    sigkill_at: float
    done: asyncio.Event = msgspec.field(default_factory=asyncio.Event)


class KubeletShutdown:
    """What the shutdown manager of one node asks of its kubelet: killing pods and reporting
    status.
    """

    def __init__(self, kubelets: KubeletOperations, name: str) -> None:
        self.on_kill: Callable[[str, str], None] = lambda _namespace, _name: None
        """Called when the kill of a pod starts."""
        self._kubelets = kubelets
        self._ctx = kubelets.ctx
        self._name = name
        self._kills: dict[str, _Kill] = {}
        self._admitted: set[str] = set()
        self._reject_at: dict[str, float] = {}

    # The ports.

    async def active_pods(self) -> Sequence[Pod]:
        """Return the node's non-terminal pods. Pods that arrive later are not admitted."""
        pods = [pod for pod in self._ctx.store.pods_on(self._name) if not pod.is_terminal]
        self._admitted = {pod.uid for pod in pods}
        return pods

    async def announce(self) -> None:
        """Set Ready to False."""
        node = await self._live_node()
        if not status.is_announced_by_kubelet(node):
            await self._patch_status(node, status.not_ready(self._ctx.clock.now().wall))
            await self._publish_readiness("NodeNotReady")

    async def withdraw(self) -> None:
        """Set Ready to True, if it is False because of a shutdown."""
        node = await self._live_node()
        if status.is_announced_by_kubelet(node):
            ready = kubelet_status.ready_condition(self._ctx.clock.now().wall, is_ready=True)
            await self._patch_status(node, {"status": {"conditions": [ready]}})
            await self._publish_readiness("NodeReady")
        self._kubelets.enqueue(("node", self._name))

    async def publish(self, notice: Notice) -> None:
        subject = notice.pod or self._ctx.store.node(self._name)
        if subject is not None:
            event = Publish(
                regarding=object_ref(subject),
                reason=notice.reason,
                message=notice.message,
                is_warning=notice.type == "Warning",
            )
            self._ctx.record_event(event)

    async def mounted(self, pods: Sequence[Pod]) -> protocol.Mounts:
        """Return each pod's mounted volumes. A volume counts until it has left the node's
        ``volumesInUse``.
        """
        return {pod.uid: self._kubelets.mounts.mounted(pod) for pod in pods}

    async def flush(self) -> None:
        """Wait for the final status of every pod that is being killed."""
        for kill in list(self._kills.values()):
            await kill.done.wait()

    async def kill(self, pod: Pod, grace_s: int) -> None:
        """Kill the pod and wait for its final status. A second call can only shorten its grace
        period.
        """
        current = self._ctx.store.get(PODS, pod.name, pod.namespace)
        if current is None or current.uid != pod.uid:
            return
        self.on_kill(pod.namespace, pod.name)
        sigkill_at = self._ctx.clock.now().after(schedule.get_effective_grace_s(current, grace_s))
        kill = self._kills.setdefault(pod.uid, _Kill(sigkill_at))
        kill.sigkill_at = min(kill.sigkill_at, sigkill_at)
        self._kubelets.enqueue(("pod", *pod.key))
        await kill.done.wait()

    # The pod worker.

    def handles(self, pod: Pod, *, is_shutting_down: bool) -> bool:
        """Return whether the pod is being killed or must be rejected."""
        is_new = pod.status.phase == "Pending" and pod.uid not in self._admitted
        return pod.uid in self._kills or (is_shutting_down and is_new and not pod.is_deleting)

    async def sync(self, pod: Pod, moment: Moment) -> float | None:
        """Advance a pod's kill or rejection; return when to requeue."""
        kill = self._kills.get(pod.uid)
        if kill is None:
            return await self._reject(pod, moment)
        stops_at = self._kubelets.stops_at(pod, moment)
        due = min(stops_at, kill.sigkill_at, moment.at(pod.gone_by) if pod.gone_by else stops_at)
        if moment.mono < due and not pod.is_terminal:
            if pod.is_ready:
                await self._patch_status(pod, status.stopping(pod, moment.wall))
            return due
        body = status.terminated(pod, moment.wall)
        if pod.status.phase == "Running":
            code = (
                kubelet_status.SIGKILL_EXIT_CODE
                if due < stops_at
                else kubelet_status.SIGTERM_EXIT_CODE
            )
            containers = kubelet_status.terminated_pod_status(pod, code, moment.wall)["status"][
                "containerStatuses"
            ]
            for container in containers:  # `kubectl get` prefers a container's reason to the pod's.
                container["state"]["terminated"]["reason"] = status.TERMINATED_REASON
            body["status"]["containerStatuses"] = containers
        await self._patch_status(pod, body)
        self.forget(pod)
        return moment.mono  # It may also be waiting for deletion.

    def forget(self, pod: Pod) -> None:
        """Drop the state of a pod that has finished or is gone."""
        self._reject_at.pop(pod.uid, None)
        if kill := self._kills.pop(pod.uid, None):
            kill.done.set()

    async def _reject(self, pod: Pod, moment: Moment) -> float | None:
        due = self._reject_at.setdefault(pod.uid, moment.after(REJECTION_DELAY_S))
        if moment.mono < due:
            return due
        await self._patch_status(pod, status.rejected())
        await self.publish(Notice("Warning", status.REJECTED_REASON, status.REJECTED_MESSAGE, pod))
        return None

    async def _live_node(self) -> Node:
        """Bypass the cache, which can miss a write whose response was lost."""
        return msgspec.convert(await self._ctx.api.get(NODES.ref(self._name)), Node, strict=False)

    async def _publish_readiness(self, reason: str) -> None:
        await self.publish(Notice("Normal", reason, f"Node {self._name} status is now: {reason}"))

    async def _patch_status(self, obj: Object, body: JSON) -> None:
        await self._ctx.patch(obj, body, how="strategic", subresource="status")
