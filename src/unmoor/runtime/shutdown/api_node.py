"""Graceful node shutdown through the API server, for a kubelet whose own feature is disabled.

``ApiNode`` implements ``LocalNode`` and ``Killer``. It watches its Node and that node's pods, so it
need not list them when a shutdown starts. It never force-deletes a pod.

It deletes pods instead of calling the CRI, because a kubelet restarts containers that another
process stops. Webhooks apply to these deletions, but PDBs do not. A long Retry-After can delay a
deletion beyond its phase, and the Node cannot be marked while requests take more than 5 s.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from http import HTTPStatus
from typing import Any

from unmoor.lifecycle.shutdown import node_patches, pod_deletion
from unmoor.lifecycle.shutdown.protocol import CALL_LIMIT_S, RETRY_S, Log, Mounts, Notice
from unmoor.model.core.meta import JSON
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import NODES, PODS, Resource, object_ref
from unmoor.policy.shutdown import agent_annotation, status
from unmoor.runtime.cache.informer import Informer, Jitter
from unmoor.runtime.cache.store import Store
from unmoor.runtime.ports import Api, ApiError, Clock, DeleteOptions, PortError, Query, Unreachable
from unmoor.runtime.recorder import EventRecorder
from unmoor.runtime.shutdown.driver import ShutdownDriver
from unmoor.steps.effects import Patch, Publish

MAX_NODE_WRITES = 6


class ApiNode:
    """One node, read and updated through the API server."""

    def __init__(
        self, api: Api, clock: Clock, name: str, *, log: Callable[[Log], None], own_pod: str = ""
    ) -> None:
        """``own_pod`` is the ``namespace/name`` of the agent's pod, which is never terminated."""
        self._api, self._clock, self._log = api, clock, log
        self._name, self._own_pod = name, own_pod
        self._recorder = EventRecorder(api, clock, component="unmoor-agent", instance=name)
        self._store = Store()
        self._store.subscribe(self._on_change)
        self._node_changed, self._any_changed = asyncio.Event(), asyncio.Event()
        self._stopping: dict[str, asyncio.Event] = {}
        self._permits = asyncio.Semaphore(pod_deletion.MAX_CONCURRENT_PODS)
        self._killing: set[str] = set()
        self._remaining_volumes = 0
        self.synced = asyncio.Event()
        """Set once the node and its pods have been listed."""

    async def run(self, driver: ShutdownDriver, jitter: Jitter) -> None:
        """Run the watches and ``driver``, which must use this ApiNode, until cancelled."""
        self._store.subscribe(partial(self._report_bound, driver))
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
            await driver.until(lambda state: not state.is_starting or bool(state.logind.error))
            tasks.create_task(self._maintain_annotation(driver))
            tasks.create_task(self._report_stale_marks(driver))
            while True:
                await self._wait_for_config_change(driver)
                self._node_changed.set()

    @property
    def is_registered(self) -> bool:
        return self._store.node(self._name) is not None

    async def active_pods(self) -> Sequence[Pod]:
        """The cached pods that can be terminated through the API."""
        await self.synced.wait()
        pods = self._store.pods_on(self._name)
        active = [pod for pod in pods if self._is_active(pod)]
        spared = [pod for pod in pods if not (self._is_active(pod) or pod.is_terminal)]
        if (node := self._store.node(self._name)) is not None:
            self._remaining_volumes = pod_deletion.count_remaining_volumes(node, active, spared)
        return active

    async def announce(self) -> None:
        """Cordon and taint the node, and set the shutdown condition. Raises PortError."""
        await self._converge(lambda node, _: node_patches.announce(node, self._clock.now().wall))

    async def withdraw(self) -> None:
        """Undo ``announce``, and clear the shutdown reason on surviving pods. Raises PortError."""
        await self._converge(node_patches.withdraw)
        for pod in filter(self._has_stale_reason, self._store.pods_on(self._name)):
            await self._clear_reason(pod)

    async def uninstall(self) -> bool:
        """Remove the agent's changes, and return whether the Node exists. Raises PortError."""
        await self._converge(
            lambda node, managers: (
                node_patches.withdraw(node, managers) or node_patches.maintain(node, None)
            )
        )
        return self.is_registered

    async def publish(self, notice: Notice) -> None:
        await self.synced.wait()
        if (target := notice.pod or self._store.node(self._name)) is not None:
            event = Publish(
                regarding=object_ref(target),
                reason=notice.reason,
                message=notice.message,
                is_warning=notice.type == "Warning",
            )
            self._recorder.publish(event, self._clock.now().wall, 0.0)

    async def mounted(self, pods: Sequence[Pod]) -> Mounts:
        """Return volume names by pod UID, for pods whose volumes may still be mounted.

        A deleted pod's volumes count as mounted until the kubelet has confirmed the deletion.
        """
        return {
            current.uid: [volume.name for volume in current.spec.volumes]
            for current in map(self._current, pods)
            if current is not None and (current.is_deleting or not current.is_terminal)
        }

    async def flush(self) -> None:
        """Send the events, and wait for the kubelet to report the pods' volumes as unmounted.

        A volume that stays in ``status.volumesInUse`` is not detached for six minutes.
        """
        await self._recorder.flush()
        while await self._count_volumes_in_use() > self._remaining_volumes:
            await self._clock.sleep(RETRY_S)

    async def kill(self, pod: Pod, grace_s: int) -> None:
        """Record the reason, delete the pod, and wait until it has stopped. Raises ApiError."""
        if (current := self._current(pod)) is not None and current.is_terminal:
            return  # It stopped while lower-priority pods were being terminated.
        timing, request = pod_deletion.begin(pod, grace_s, self._clock.now()), None
        self._killing.add(pod.uid)
        try:
            async with self._permits:
                request = asyncio.create_task(self._delete(pod, timing))
                await asyncio.wait([request], timeout=pod_deletion.SLOT_TIMEOUT_S)
            await request
        finally:
            self._killing.discard(pod.uid)
            self._any_changed.set()
            if request is not None:
                request.cancel()
        while (current := self._current(pod)) is not None and not current.is_terminal:
            await self._stopping.setdefault(pod.uid, asyncio.Event()).wait()

    async def _delete(self, pod: Pod, timing: pod_deletion.PodGracePeriod) -> None:
        ref = object_ref(pod)

        def delete() -> Awaitable[JSON]:
            grace_s = timing.requested_s(self._current(pod) or pod, self._clock.now())
            return self._api.delete(ref, DeleteOptions(uid=pod.uid, grace_s=grace_s))

        await self._record_reason(pod, timing.reason_until)
        try:
            await self._retry(pod, delete)
        except ApiError as error:
            if error.is_not_found(ref):
                self._store.forget(PODS.kind, pod.key, pod.uid)
            elif self._current(pod) is not None:  # Otherwise the name was reused.
                raise

    async def _record_reason(self, pod: Pod, until: float) -> None:
        ref = object_ref(pod)
        body = status.disrupted(pod, self._clock.now().wall) | {"metadata": {"uid": pod.uid}}
        try:
            async with asyncio.timeout_at(until):
                await self._retry(
                    pod,
                    lambda: self._api.patch(
                        ref, body, patch_type="strategic", subresource="status"
                    ),
                )
        except (ApiError, TimeoutError) as error:
            if self._current(pod) is not None:
                cause = str(error) or "timed out"
                self._log(
                    Log(
                        "warning",
                        "Failed to record the pod's termination reason",
                        f"{ref}: {cause}",
                    )
                )

    def _has_stale_reason(self, pod: Pod) -> bool:
        is_terminating = pod.is_deleting or pod.uid in self._killing
        return status.is_disrupted(pod) and self._is_active(pod) and not is_terminating

    async def _clear_reason(self, pod: Pod) -> None:
        """Remove the shutdown reason from a pod's status.

        The patch is conditional on the resourceVersion, since the pod may have been deleted
        meanwhile.
        """
        ref = object_ref(pod)
        version = {"uid": pod.uid, "resourceVersion": pod.metadata.resource_version}
        body = status.undisrupted() | {"metadata": version}
        try:
            await self._api.patch(ref, body, patch_type="strategic", subresource="status")
        except ApiError as error:
            if pod_deletion.is_retryable(error.code):
                raise
            self._log(Log("warning", "Failed to restore the status of a pod", f"{ref}: {error}"))

    async def _retry(self, pod: Pod, request: Callable[[], Awaitable[JSON]]) -> JSON:
        """Retry a request until it succeeds or fails permanently; the caller sets the timeout."""
        retries, timeout_s = 0, CALL_LIMIT_S
        while True:
            retry_after_s = None
            try:
                async with asyncio.timeout(timeout_s):
                    return await request()
            except Unreachable:
                pass
            except TimeoutError:
                timeout_s = pod_deletion.SLOW_REQUEST_TIMEOUT_S
            except ApiError as error:
                if not pod_deletion.is_retryable(error.code) or self._current(pod) is None:
                    raise
                retry_after_s = error.retry_after_s
            await self._clock.sleep(pod_deletion.backoff_s(retries, retry_after_s))
            retries += 1

    def _is_active(self, pod: Pod) -> bool:
        return agent_annotation.is_terminated_by_agent(pod, self._own_pod)

    def _current(self, pod: Pod) -> Pod | None:
        """Return the cached pod; None once it is gone or waits only for finalizers."""
        obj = self._store.get(PODS, pod.name, pod.namespace)
        if obj is None or obj.uid != pod.uid or obj.metadata.deletion_grace_period_seconds == 0:
            return None
        return obj

    def _on_change(self, kind: str, old: Any | None, _new: Any | None) -> None:
        self._any_changed.set()
        if kind == NODES.kind:
            self._node_changed.set()
        elif old is not None and old.uid in self._stopping:
            self._stopping.pop(old.uid).set()

    def _report_bound(self, driver: ShutdownDriver, _kind: str, old: Any, new: Any) -> None:
        if isinstance(new, Pod) and (old is None or old.uid != new.uid) and self._is_active(new):
            driver.pod_bound(new)

    async def _report_stale_marks(self, driver: ShutdownDriver) -> None:
        """Tell the driver if the node or a pod is still marked as shutting down after ``withdraw``.

        That happens when a timed-out write, or the initial pod list, arrives after ``withdraw``
        ran.
        """
        reports = 0
        while True:
            await driver.until(lambda state: state.marks.written is False)
            self._any_changed.clear()
            node, pods = self._store.node(self._name), self._store.pods_on(self._name)
            if (node and node_patches.withdraw(node)) or any(map(self._has_stale_reason, pods)):
                driver.marks_seen()
                await self._clock.sleep(node_patches.maintenance_backoff_s(reports))
                reports += 1
            else:
                reports = 0
                await self._any_changed.wait()

    def _report(self, resource: Resource[Any], problem: str) -> None:
        self._log(Log("warning", "A watch failed", f"{resource.plural}: {problem}"))

    async def _read_node(self) -> JSON:
        """Read the Node live, or return {} if it does not exist."""
        ref = NODES.ref(self._name)
        try:
            return await self._api.get(ref)
        except ApiError as error:
            if not error.is_not_found(ref):
                raise
            return {}

    async def _count_volumes_in_use(self) -> int:
        return len(((await self._read_node()).get("status") or {}).get("volumesInUse") or ())

    async def _converge(self, next_patch: Callable[[Node, Sequence[JSON]], Patch | None]) -> None:
        """Patch the Node until ``next_patch`` returns None.

        ``next_patch`` gets the Node and its ``managedFields``. The Node is first read from the API
        server, because the watch may lag.
        """
        response = await self._read_node()
        for _ in range(MAX_NODE_WRITES):
            if not response:
                return
            self._store.ingest(NODES.kind, response)
            node = self._store.node(self._name)
            managers = response["metadata"].get("managedFields") or ()
            if node is None or (patch := next_patch(node, managers)) is None:
                return
            version = {"uid": node.uid, "resourceVersion": response["metadata"]["resourceVersion"]}
            body = patch.body | {"metadata": patch.body.get("metadata", {}) | version}
            try:
                response = await self._api.patch(
                    patch.ref, body, patch_type="strategic", subresource=patch.subresource
                )
            except ApiError as error:
                if error.code != HTTPStatus.CONFLICT:
                    raise
                response = await self._read_node()
        raise ApiError(HTTPStatus.CONFLICT, "Conflict", f"node/{self._name} keeps changing")

    def _agent_config(self, driver: ShutdownDriver) -> agent_annotation.AgentAnnotation:
        cfg, bus = driver.state.config, driver.state.logind
        return agent_annotation.AgentAnnotation(cfg, bus.limit_s or None, bus.error, self._own_pod)

    async def _wait_for_config_change(self, driver: ShutdownDriver) -> None:
        before = self._agent_config(driver)
        await driver.until(lambda _: self._agent_config(driver) != before)

    async def _maintain_annotation(self, driver: ShutdownDriver) -> None:
        def next_patch(node: Node) -> Patch | None:
            return node_patches.maintain(node, agent_annotation.encode(self._agent_config(driver)))

        writes = 0
        while True:
            self._node_changed.clear()
            node = self._store.node(self._name)
            if node is None or next_patch(node) is None:
                writes = 0
                await self._node_changed.wait()
                continue
            try:
                await self._converge(lambda node, _: next_patch(node))
            except PortError as error:
                self._log(Log("warning", "Failed to annotate the node", str(error)))
            await self._clock.sleep(node_patches.maintenance_backoff_s(writes))
            writes += 1
