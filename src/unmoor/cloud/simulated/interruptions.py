"""The interruption queue of the simulated cloud, derived from its Instance objects.

An Instance produces a message when it stops or terminates, and for each of ``NOTICE_LABELS``:

    kubectl label instance NAME sim.unmoor.dev/spot-warning=now

A Unix time as the value dates the notice.

All queue names refer to one in-memory queue. After a restart it delivers the notices of all
existing Instances again, which at-least-once delivery allows.
"""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from itertools import count

import msgspec

from unmoor.model.cloudprovider.interruption import Interruption, InterruptionKind
from unmoor.model.cluster import MAINTENANCE, REBALANCE, SPOT_WARNING, Instance
from unmoor.model.kinds import INSTANCES
from unmoor.runtime.ports import Api, ApiError, Clock, CloudError, ObjectChange, Query

MAX_MESSAGES = 10
MIN_WAIT_S = 0.001
NOTICE_LABELS = {
    SPOT_WARNING: InterruptionKind.SPOT_WARNING,
    REBALANCE: InterruptionKind.REBALANCE,
    MAINTENANCE: InterruptionKind.SCHEDULED_CHANGE,
}
_KIND_BY_PHASE = {
    "Stopping": InterruptionKind.STOPPING,
    "Stopped": InterruptionKind.STOPPING,
    "ShuttingDown": InterruptionKind.TERMINATING,
    "Terminated": InterruptionKind.TERMINATING,
}


class SimulatedInterruptions:
    """Implements ``Interruptions``."""

    def __init__(self, api: Api, clock: Clock) -> None:
        self._api = api
        self._clock = clock
        self._version = ""
        self._sent: dict[str, set[str]] = {}
        """The ids of the messages that each Instance has produced."""
        self._messages: dict[str, tuple[Interruption, float]] = {}
        """The queued messages by id, each with the monotonic time at which it becomes visible."""
        self._receipts = count(1)

    async def receive(
        self, queue: str, *, wait_s: float, visibility_s: float
    ) -> tuple[Interruption, ...]:
        """Watch Instances until a message is visible, or the time is up."""
        end = self._clock.now().after(wait_s)
        while not (visible := self._visible()) and (now := self._clock.now().mono) < end:
            until = min([end, *(visible_at for _, visible_at in self._messages.values())])
            with suppress(TimeoutError):
                async with asyncio.timeout(max(until - now, MIN_WAIT_S)):
                    await self._watch()
        delivered = tuple(
            msgspec.structs.replace(notice, queue=queue, receipt=str(next(self._receipts)))
            for notice in visible[:MAX_MESSAGES]
        )
        for notice in delivered:
            self._messages[notice.id] = (notice, self._clock.now().after(visibility_s))
        return delivered

    async def acknowledge(self, notice: Interruption) -> None:
        """Delete a message. Like SQS, it may ignore an outdated receipt."""
        if notice.id in self._messages and self._messages[notice.id][0].receipt == notice.receipt:
            del self._messages[notice.id]

    async def scheduled(self) -> tuple[Interruption, ...]:
        """Return a notice for each running Instance that is labelled for maintenance."""
        try:
            page = await self._api.list(INSTANCES, Query(labels=MAINTENANCE))
        except ApiError as error:
            raise CloudError("failed", f"cannot list {INSTANCES.plural}: {error}") from error
        kind = InterruptionKind.SCHEDULED_CHANGE
        return tuple(
            Interruption(id=f"scheduled/{instance.name}", kind=kind, instance_ids=(instance.name,))
            for instance in page.items
            if instance.status.phase == "Running"
        )

    def _visible(self) -> list[Interruption]:
        now = self._clock.now().mono
        return [notice for notice, visible_at in self._messages.values() if visible_at <= now]

    async def _watch(self) -> None:
        """Return when there may be a new message."""
        try:
            if not self._version:
                page = await self._api.list(INSTANCES)
                self._version = page.resource_version
                for instance in page.items:
                    self._enqueue(instance)
                return
            async for event in self._api.watch(INSTANCES, since=self._version):
                if not isinstance(event, ObjectChange):
                    self._version = event.resource_version or self._version
                    continue
                self._version = event.object.metadata.resource_version
                self._enqueue(event.object)
                if event.type == "DELETED":
                    del self._sent[event.object.name]
                if self._visible():
                    return
        except ApiError as error:
            self._version = ""
            if error.reason not in {"Expired", "Gone"}:
                raise CloudError("failed", f"cannot watch {INSTANCES.plural}: {error}") from error

    def _enqueue(self, instance: Instance) -> None:
        sent = self._sent.setdefault(instance.name, set())
        for notice in self._notices(instance):
            if notice.id not in sent:
                sent.add(notice.id)
                self._messages[notice.id] = (notice, self._clock.now().mono)

    def _notices(self, instance: Instance) -> Iterator[Interruption]:
        name, status = instance.name, instance.status
        for label, kind in NOTICE_LABELS.items():
            if label in instance.metadata.labels:
                yield Interruption(
                    id=f"{name}/{kind}/{instance.metadata.labels[label]}",
                    kind=kind,
                    instance_ids=(name,),
                    sent_at=instance.notice_time(label),
                )
        if status.phase in _KIND_BY_PHASE:
            yield Interruption(
                id=f"{name}/{status.phase}/{status.restarts}",
                kind=_KIND_BY_PHASE[status.phase],
                instance_ids=(name,),
                sent_at=self._clock.now().wall,
            )
