"""The interfaces through which the shutdown manager does its I/O.

A method may raise anything, and a coroutine may hang: it is cancelled at its timeout, and never
makes a priority group of pods take longer than its grace period.
"""

from collections.abc import AsyncIterator, Sequence
from typing import Protocol

import msgspec

from unmoor.lifecycle.shutdown.protocol import Log, Mounts, Notice, Record
from unmoor.model.core.pod import Pod
from unmoor.runtime.ports import Clock, PortError


class LogindError(PortError):
    """logind or the bus rejected a call, or is unavailable."""


class Logind(Protocol):
    """A client of systemd-logind. Coroutines raise LogindError."""

    async def connect(self) -> None:
        """Open a connection to the system bus; may be called again after ``disconnect``."""
        ...

    def disconnect(self) -> None:
        """Close the connection, if there is one. Locks stay held."""
        ...

    async def subscribe(self) -> AsyncIterator[object]:
        """Yield the argument of each ``PrepareForShutdown`` signal, until the connection is
        lost.
        """
        ...

    async def delay_limit_s(self) -> float:
        """Return logind's ``InhibitDelayMaxUSec`` property, in seconds."""
        ...

    async def is_preparing(self) -> bool:
        """Return logind's ``PreparingForShutdown`` property."""
        ...

    async def override(self, limit_s: int) -> None:
        """Write the drop-in that sets ``InhibitDelayMaxSec``."""
        ...

    async def reload(self) -> None:
        """Make logind reload its configuration, which happens asynchronously."""
        ...

    async def inhibit(self) -> int:
        """Take a delay lock and return its file descriptor. Refused during a shutdown."""
        ...

    def release(self, lock: int) -> None:
        """Close an inhibitor lock. This is called exactly once per lock, even if disconnected."""
        ...


class Killer(Protocol):
    """Terminates pods: through the API, a container runtime, or a virtual kubelet."""

    async def kill(self, pod: Pod, grace_s: int) -> None:
        """Terminate the pod and record why; return when its containers have stopped.

        This is called once per pod and shutdown, so it must retry by itself. The pod may be
        stopping already. ``grace_s`` may be 0, so pass it through ``get_effective_grace_s`` first.
        """
        ...


class LocalNode(Protocol):
    """The node that the manager runs on."""

    async def active_pods(self) -> Sequence[Pod]:
        """The pods to terminate. Called once per shutdown, and again after a failure."""
        ...

    async def announce(self) -> None:
        """Mark the Node as shutting down. Idempotent; retried until it succeeds."""
        ...

    async def withdraw(self) -> None:
        """Remove whatever ``announce`` wrote.

        This is called after a cancelled shutdown and at startup, and is retried on failure.
        """
        ...

    async def publish(self, notice: Notice) -> None:
        """Publish a Kubernetes event. Nothing waits for it."""
        ...

    async def mounted(self, pods: Sequence[Pod]) -> Mounts:
        """The names of the volumes that are still mounted for these pods, by pod uid."""
        ...

    async def flush(self) -> None:
        """Return when the API server has all statuses and events. Retried while time is left."""
        ...


class StateStore(Protocol):
    """Stores the start and end time of the last shutdown across restarts and reboots."""

    async def load(self) -> Record:
        """Return the stored times, timezone-aware, or an empty Record if nothing is stored."""
        ...

    async def save(self, record: Record) -> None:
        """Replace the stored times atomically. Calls never overlap."""
        ...


class Telemetry(Protocol):
    """Writes metrics and log lines. Its methods must not block."""

    def set_gauges(self, start_s: int, end_s: int) -> None:
        """Set the start and end of the last shutdown in Unix seconds. An unset time is 0."""
        ...

    def log(self, line: Log) -> None:
        """Write one line."""
        ...


class ShutdownPorts(msgspec.Struct, frozen=True, kw_only=True):
    """Everything the shutdown manager calls. ``clock`` must use the event loop's monotonic time."""

    logind: Logind
    killer: Killer
    node: LocalNode
    store: StateStore
    telemetry: Telemetry
    clock: Clock
