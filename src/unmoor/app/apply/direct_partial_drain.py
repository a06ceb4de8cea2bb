"""Evicts the pods that make room, without a controller. ``NodeRemover`` taints their nodes."""

from __future__ import annotations

from http import HTTPStatus

from unmoor.analysis.apply import direct_partial_drain
from unmoor.app.apply.cluster import TargetCluster
from unmoor.errors import Failure
from unmoor.lifecycle.disruption.events import made_room_event
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption
from unmoor.model.duration import format_duration
from unmoor.model.kinds import object_ref
from unmoor.policy.orchestration.partial_drains import TIMEOUT_S
from unmoor.runtime.ports import ApiError, build_eviction_body
from unmoor.runtime.recorder import EventRecorder

RETRIED_CODES = {HTTPStatus.TOO_MANY_REQUESTS, HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT}
"""A PDB refuses the eviction for now, or the next snapshot shows that the pod is gone."""


class PartialDrainer:
    """Runs one command's partial drains. Raises PreconditionError, Failure or PortError."""

    def __init__(self, target: TargetCluster, command: Disruption) -> None:
        self._target, self._command = target, command
        self._deadline = target.clock.now().after(TIMEOUT_S)

    async def evict_pods(self) -> None:
        """Return once the replacement pods are bound. Each eviction follows a fresh snapshot."""
        backoff = self._target.backoff()
        while True:
            await anext(backoff)
            snapshot = await self._target.take_snapshot()
            step = direct_partial_drain.select_next(snapshot.store, self._command, snapshot.moment)
            if step is None:
                return
            self._check_deadline(step.cause)
            if cause := await self._evict(step.pod) if step.pod else step.cause:
                self._target.report(f"waiting: {cause}")
            else:
                backoff = self._target.backoff()
                await anext(backoff)  # The first step has no delay.

    async def wait_until_gone(self) -> None:
        async for _ in self._target.backoff():
            view = (await self._target.take_snapshot()).store
            if not (cause := direct_partial_drain.describe_wait(view, self._command)):
                return
            self._check_deadline(cause)
            self._target.report(f"waiting: {cause}")

    def _check_deadline(self, cause: str) -> None:
        if self._target.clock.now().mono >= self._deadline:
            limit = format_duration(TIMEOUT_S)
            raise Failure(f"its partial drain has not finished within {limit}", [cause])

    async def _evict(self, pod: Pod) -> str:
        """Return why the eviction was refused, or ""."""
        api, clock = self._target.api, self._target.clock
        ref, name = object_ref(pod), "/".join(pod.key)
        try:
            await api.create(ref, build_eviction_body(ref), subresource="eviction")
        except ApiError as error:
            if error.code not in RETRIED_CODES:
                raise
            return f"pod {name} was not evicted: {error.message}"
        drain = next(d for d in self._command.partial_drains if name in d.pods)
        self._target.report(f"pod {name}: evicted to make room on node {pod.node_name}")
        recorder = EventRecorder(api, clock, component="unmoor-apply")
        recorder.publish(made_room_event(self._command, drain, ref), clock.now().wall)
        await recorder.flush()
        return ""
