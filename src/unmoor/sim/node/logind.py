"""A simulated systemd-logind and its client.

On a shutdown request it emits ``PrepareForShutdown``, waits until every delay lock is closed or
``InhibitDelayMaxSec`` has passed, and lets the machine go down. Contract tests run against both
this and the real logind. Block locks, sleep and sessions are not simulated.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from itertools import count

from unmoor.runtime.shutdown.ports import LogindError

DEFAULT_LIMIT_S = 5.0
"""systemd's default of ``InhibitDelayMaxSec``."""
_CLOSED = object()


class SimulatedLogind:
    """logind and the system bus of one machine, for one boot."""

    def __init__(self, limit_s: float = DEFAULT_LIMIT_S) -> None:
        """``limit_s`` is ``InhibitDelayMaxSec``."""
        self.limit_s = limit_s
        self.drop_in_s: float | None = None
        """The ``InhibitDelayMaxSec`` in the configuration drop-in file that the client wrote, if
        any.
        """
        self.is_limit_fixed = False
        """Whether another drop-in file takes precedence, so that the client cannot change the
        limit.
        """
        self.reload_s = 0.0
        self.locks: set[int] = set()
        self.is_preparing = False
        self.going_down = asyncio.Event()
        """Set when the delay is over."""
        self.on_going_down: Callable[[], None] = lambda: None
        self.connections: dict[LogindClient, list[asyncio.Queue[object]]] = {}
        self.bus_back_at = 0.0
        self._limit: asyncio.TimerHandle | None = None

    def request_shutdown(self) -> None:
        """Begin a reboot or power-off; a second request changes nothing."""
        if not self.is_preparing:
            self.is_preparing = True
            self.emit(True)
            self._limit = asyncio.get_running_loop().call_later(self.limit_s, self._go_down)
            self._go_down_if_unlocked()

    def cancel(self) -> None:
        """Cancel the shutdown, if there is one."""
        if self.is_preparing and self._limit is not None:
            self._limit.cancel()
            self.is_preparing = False
            self.going_down.clear()
            self.emit(False)

    def emit(self, value: object) -> None:
        """Send ``PrepareForShutdown`` with any argument to the current subscribers."""
        for subscriptions in self.connections.values():
            for queue in subscriptions:
                queue.put_nowait(value)

    def drop_bus(self, for_s: float = 0.0) -> None:
        """Close every connection and accept none for a while. Locks stay."""
        self.bus_back_at = asyncio.get_running_loop().time() + for_s
        for client in list(self.connections):
            client.disconnect()

    def lock(self) -> int:
        """Take a delay lock and return its number, which is the lowest free one, like a file
        descriptor.
        """
        if self.is_preparing:
            raise LogindError("The operation inhibition has been requested for is already running")
        lock = next(number for number in count(3) if number not in self.locks)
        self.locks.add(lock)
        return lock

    def unlock(self, lock: int) -> None:
        """Close a lock; raises KeyError if it is not open."""
        self.locks.remove(lock)
        self._go_down_if_unlocked()

    def read_configuration(self) -> None:
        """Apply the limit from the drop-in with the highest precedence."""
        if self.drop_in_s is not None and not self.is_limit_fixed:
            self.limit_s = self.drop_in_s

    def rebooted(self) -> SimulatedLogind:
        """Return the next boot's logind, which keeps only the configuration."""
        next_boot = SimulatedLogind(self.limit_s)
        next_boot.drop_in_s, next_boot.is_limit_fixed = self.drop_in_s, self.is_limit_fixed
        next_boot.read_configuration()
        return next_boot

    def _go_down_if_unlocked(self) -> None:
        if self.is_preparing and not self.locks:
            self._go_down()

    def _go_down(self) -> None:
        self.going_down.set()
        self.on_going_down()


class LogindClient:
    """The ``Logind`` port on a simulated logind."""

    def __init__(self, logind: SimulatedLogind) -> None:
        self._logind = logind

    async def connect(self) -> None:
        self.disconnect()
        if asyncio.get_running_loop().time() < self._logind.bus_back_at:
            raise LogindError("the system bus refuses connections")
        self._logind.connections[self] = []

    def disconnect(self) -> None:
        """Close the connection and end its subscriptions."""
        for queue in self._logind.connections.pop(self, ()):
            queue.put_nowait(_CLOSED)

    async def subscribe(self) -> AsyncIterator[object]:
        """Return a stream of future signals."""
        queue: asyncio.Queue[object] = asyncio.Queue()
        self._connected().connections[self].append(queue)
        return _signals(queue)

    async def delay_limit_s(self) -> float:
        return self._connected().limit_s

    async def is_preparing(self) -> bool:
        return self._connected().is_preparing

    async def override(self, limit_s: int) -> None:
        self._logind.drop_in_s = limit_s

    async def reload(self) -> None:
        """Reload the configuration after a delay."""
        logind = self._connected()
        asyncio.get_running_loop().call_later(logind.reload_s, logind.read_configuration)

    async def inhibit(self) -> int:
        return self._connected().lock()

    def release(self, lock: int) -> None:
        self._logind.unlock(lock)

    def _connected(self) -> SimulatedLogind:
        if self not in self._logind.connections:
            raise LogindError("not connected to the system bus")
        return self._logind


async def _signals(queue: asyncio.Queue[object]) -> AsyncIterator[object]:
    while (value := await queue.get()) is not _CLOSED:
        yield value
