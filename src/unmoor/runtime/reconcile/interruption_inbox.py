"""Receives interruption notices into the Store, and acknowledges them."""

import asyncio

from unmoor.model.cloudprovider.interruption import Interruption
from unmoor.model.state.observations import Observation, Problem, QueryKind
from unmoor.runtime.cache.store import Store
from unmoor.runtime.errors import to_problem
from unmoor.runtime.ports import Clock, Interruptions, PortError, Unreachable

MAX_CONCURRENT_ACKNOWLEDGEMENTS = 20


class InterruptionInbox:
    """The part of the interpreter that receives and acknowledges interruption notices."""

    def __init__(self, port: Interruptions | None, store: Store, clock: Clock) -> None:
        self._port = port
        self._store = store
        self._clock = clock
        self.acknowledgements = asyncio.Semaphore(MAX_CONCURRENT_ACKNOWLEDGEMENTS)

    async def fetch(self, kind: QueryKind, subject: str) -> int:
        """Store queue messages or scheduled events as observations, and return their number."""
        timing = self._store.settings.timing
        if kind is QueryKind.SCHEDULED_EVENTS:
            notices = await self._require_port().scheduled()
        else:
            notices = await self._require_port().receive(
                subject,
                wait_s=timing.interruption_poll_timeout_s,
                visibility_s=timing.interruption_visibility_timeout_s,
            )
        for msg in notices:
            self._store.record(QueryKind.INTERRUPTION, msg.id, Observation(self._clock.now(), msg))
        return len(notices)

    async def acknowledge(self, notice: Interruption) -> Problem | None:
        """Delete a notice from its queue. If that fails, the queue delivers it again later."""
        self._store.forget_observation(QueryKind.INTERRUPTION, notice.id)
        try:
            if notice.receipt:
                await self._require_port().acknowledge(notice)
        except PortError as error:
            return to_problem(error)
        return None

    def _require_port(self) -> Interruptions:
        if self._port is None:
            raise Unreachable("the cloud provider sends no interruption notices")
        return self._port
