"""How is a node shut down beside a kubelet whose own shutdown manager is off? Through the API.

``ApiNode`` is the ports ``LocalNode`` and ``Killer``. It watches its Node and that node's pods,
so a shutdown begins without a list.

Must not: decide order or timing (``lifecycle.shutdown``), or force-delete a pod (R73).
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from http import HTTPStatus
from typing import Any

from unmoor.lifecycle.effects import Patch, Publish
from unmoor.lifecycle.shutdown import marks
from unmoor.lifecycle.shutdown.protocol import CALL_LIMIT_S, RETRY_S, Log, Mounts, Notice
from unmoor.model.base import JSON
from unmoor.model.kinds import NODES, PODS, Resource, ref_of
from unmoor.model.moment import Moment, doubled_s
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.policy.shutdown import published, schedule, status
from unmoor.runtime.informer import Informer, Jitter
from unmoor.runtime.ports import Api, ApiError, Clock, DeleteOptions, PortError, Query, Unreachable
from unmoor.runtime.recorder import EventRecorder
from unmoor.runtime.shutdown_driver import ShutdownDriver
from unmoor.runtime.store import Store

PODS_AT_ONCE = 16
"""Each needs a connection; a TLS handshake for every pod would delay the first deletion."""
TURN_S = 0.5
"""After this a pod no longer counts among them: a failing webhook must not hold up other pods."""
REASON_LEAST_S = 2.0
"""A deletion waits this long, or a quarter of the grace, for the reason to be recorded."""
PAUSE_S = 0.2
TRANSIENT = (HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.CONFLICT, HTTPStatus.TOO_MANY_REQUESTS)
NODE_WRITES_MAX = 6
PUBLISH_PAUSE_MOST_S = 60.0


class ApiNode:
    """One node, seen and changed through the API server."""

    def __init__(
        self,
        api: Api,
        clock: Clock,
        name: str,
        *,
        log: Callable[[Log], None],
        own_pod: str = "",
    ) -> None:
        """``own_pod``: ``namespace/name`` of the pod that the agent runs in; it is left alone."""
        self._api, self._clock, self._log = api, clock, log
        self._name, self._own_pod = name, own_pod
        self._recorder = EventRecorder(api, clock, component="unmoor-agent", instance=name)
        self._store = Store()
        self._store.subscribe(self._changed)
        self._node_changed = asyncio.Event()
        self._stopping: dict[str, asyncio.Event] = {}
        self._permits = asyncio.Semaphore(PODS_AT_ONCE)
        self.synced = asyncio.Event()
        """Set once the node and its pods have been listed."""

    async def run(self, driver: ShutdownDriver, jitter: Jitter) -> None:
        """Run the driver that has this node as a port, and the watches, until cancelled."""
        informer = Informer(self._api, self._store, self._clock, jitter=jitter, report=self._report)
        queries = {
            NODES.kind: Query(fields=f"metadata.name={self._name}"),
            PODS.kind: Query(fields=f"spec.nodeName={self._name}"),
        }
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(driver.run(is_killer_remote=True))
            tasks.create_task(informer.run((NODES, PODS), queries))
            tasks.create_task(self._recorder.run())
            await informer.wait_synced()
            self.synced.set()
            if not self.is_registered:
                remedy = "wait for its kubelet, or correct --node-name"
                self._log(Log("warning", "The node does not exist", f"{self._name}: {remedy}"))
            await driver.until(lambda state: not state.is_starting or bool(state.link.error))
            tasks.create_task(self._maintain(driver))
            while True:
                await self._until_settings_change(driver)
                self._node_changed.set()

    @property
    def is_registered(self) -> bool:
        """True while the Node is known to exist."""
        return self._store.node(self._name) is not None

    async def active_pods(self) -> Sequence[Pod]:
        """The pods that can be terminated through the API, as last seen."""
        await self.synced.wait()
        pods = self._store.pods_on(self._name)
        return [pod for pod in pods if published.is_terminated_by_agent(pod, self._own_pod)]

    async def announce(self) -> None:
        """Cordon and taint the node, and set our condition. Raises PortError."""
        await self._converge(lambda node: marks.announce(node, self._clock.now().wall))

    async def withdraw(self) -> None:
        """Remove what ``announce`` wrote. Raises PortError."""
        await self._converge(marks.withdraw)

    async def uninstall(self) -> None:
        """Remove all that an agent writes to its Node. Raises PortError."""
        await self._converge(lambda node: marks.withdraw(node) or marks.maintain(node, None))

    async def publish(self, notice: Notice) -> None:
        """Queue an event."""
        await self.synced.wait()
        if (about := notice.pod or self._store.node(self._name)) is not None:
            event = Publish(
                regarding=ref_of(about),
                reason=notice.reason,
                message=notice.message,
                is_warning=notice.type == "Warning",
            )
            self._recorder.publish(event, self._clock.now().wall, 0.0)

    async def mounted(self, pods: Sequence[Pod]) -> Mounts:
        """A pod's volumes count as mounted until its kubelet has confirmed the deletion."""
        held = (pod for pod in pods if self._held(pod) is not None)
        return {pod.uid: [volume.name for volume in pod.spec.volumes] for pod in held}

    async def flush(self) -> None:
        """Send the events, and wait for the kubelet to report that no volume is in use.

        A volume that stays in ``status.volumesInUse`` is not detached for six minutes.
        """
        await self._recorder.flush()
        while ((await self._read()).get("status") or {}).get("volumesInUse"):
            await self._clock.sleep(RETRY_S)

    async def kill(self, pod: Pod, grace_s: int) -> None:
        """Record the reason, delete the pod, and wait until it has stopped. Raises ApiError."""
        began, deletion = self._clock.now(), None
        try:
            async with self._permits:
                deletion = asyncio.create_task(self._delete(pod, grace_s, began))
                await asyncio.wait([deletion], timeout=TURN_S)
            await deletion
        finally:
            if deletion is not None:
                deletion.cancel()
        while (held := self._held(pod)) is not None and not held.is_terminal:
            await self._stopping.setdefault(pod.uid, asyncio.Event()).wait()

    async def _delete(self, pod: Pod, override_s: int, began: Moment) -> None:
        ref, grace_s = ref_of(pod), schedule.effective_grace_s(pod, override_s)

        def delete() -> Awaitable[JSON]:
            left_s = max(grace_s - int(self._clock.now().mono - began.mono), 1)
            return self._api.delete(ref, DeleteOptions(uid=pod.uid, grace_s=left_s))

        await self._record_reason(pod, began.after(max(REASON_LEAST_S, grace_s / 4)))
        try:
            await self._retried(pod, delete)
        except ApiError as error:
            if error.is_absence_of(ref):
                self._store.forget(PODS.kind, pod.key, pod.uid)
            elif self._held(pod) is not None:  # else its name has a new bearer
                raise

    async def _record_reason(self, pod: Pod, until: float) -> None:
        ref = ref_of(pod)
        body = status.disrupted(pod, self._clock.now().wall) | {"metadata": {"uid": pod.uid}}
        try:
            async with asyncio.timeout_at(until):
                await self._retried(
                    pod, lambda: self._api.patch(ref, body, how="strategic", subresource="status")
                )
        except (ApiError, TimeoutError) as error:
            if self._held(pod) is not None:
                why = str(error) or "no answer in time"
                self._log(Log("warning", "Failed to record why a pod ends", f"{ref}: {why}"))

    async def _retried(self, pod: Pod, request: Callable[[], Awaitable[JSON]]) -> JSON:
        """Repeat a request until it succeeds or is refused; the caller bounds the time."""
        pause_s = PAUSE_S
        while True:
            try:
                with suppress(Unreachable, TimeoutError):
                    async with asyncio.timeout(CALL_LIMIT_S):
                        return await request()
            except ApiError as error:
                may_pass = error.code in TRANSIENT or error.code >= HTTPStatus.INTERNAL_SERVER_ERROR
                if not may_pass or self._held(pod) is None:
                    raise
                pause_s = error.retry_after_s or pause_s
            await self._clock.sleep(pause_s)
            pause_s = min(2 * pause_s, RETRY_S)

    def _held(self, pod: Pod) -> Pod | None:
        """The pod as it is now; None once it is gone or waits only for finalizers."""
        now = self._store.get(PODS, pod.name, pod.namespace)
        if now is None or now.uid != pod.uid or now.metadata.deletion_grace_period_seconds == 0:
            return None
        return now

    def _changed(self, kind: str, old: Any | None, _new: Any | None) -> None:
        if kind == NODES.kind:
            self._node_changed.set()
        elif old is not None and old.uid in self._stopping:
            self._stopping.pop(old.uid).set()

    def _report(self, resource: Resource[Any], problem: str) -> None:
        self._log(Log("warning", "A watch failed", f"{resource.plural}: {problem}"))

    async def _read(self) -> JSON:
        """The Node from the server itself; empty if there is none."""
        ref = NODES.ref(self._name)
        try:
            return await self._api.get(ref)
        except ApiError as error:
            if not error.is_absence_of(ref):
                raise
            return {}

    async def _converge(self, next_patch: Callable[[Node], Patch | None]) -> None:
        """Patch the Node until nothing is left to do. The watch may lag, so it is read first."""
        answer = await self._read()
        for _ in range(NODE_WRITES_MAX):
            if not answer:
                return
            self._store.fold(NODES.kind, answer)
            node = self._store.node(self._name)
            if node is None or (patch := next_patch(node)) is None:
                return
            seen = {"uid": node.uid, "resourceVersion": patch.resource_version}
            body = patch.body | {"metadata": patch.body.get("metadata", {}) | seen}
            try:
                answer = await self._api.patch(
                    patch.ref, body, how="strategic", subresource=patch.subresource
                )
            except ApiError as error:
                if error.code != HTTPStatus.CONFLICT:
                    raise
                answer = await self._read()
        raise ApiError(HTTPStatus.CONFLICT, "Conflict", f"node/{self._name} keeps changing")

    def _settings(self, driver: ShutdownDriver) -> published.Published:
        config, link = driver.state.config, driver.state.link
        return published.Published(config, link.limit_s or None, link.error, self._own_pod)

    async def _until_settings_change(self, driver: ShutdownDriver) -> None:
        before = self._settings(driver)
        await driver.until(lambda _: self._settings(driver) != before)

    async def _maintain(self, driver: ShutdownDriver) -> None:
        def next_patch(node: Node) -> Patch | None:
            return marks.maintain(node, published.encode(self._settings(driver)))

        writes = 0
        while True:
            self._node_changed.clear()
            node = self._store.node(self._name)
            if node is None or next_patch(node) is None:
                writes = 0
                await self._node_changed.wait()
                continue
            try:
                await self._converge(next_patch)
            except PortError as error:
                self._log(Log("warning", "Failed to annotate the node", str(error)))
            # Also after a success: somebody may be writing another value.
            await self._clock.sleep(doubled_s(PAUSE_S, writes, PUBLISH_PAUSE_MOST_S))
            writes += 1
