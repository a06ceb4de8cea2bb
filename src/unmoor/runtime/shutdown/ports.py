"""The ports of the shutdown manager.

A method may raise anything, and a coroutine may hang: it is cancelled at its timeout, and never
delays a phase beyond the phase's own period.
"""

from __future__ import annotations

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
        """The argument of each ``PrepareForShutdown`` from now on; ends when the bus is lost."""
        ...

    async def delay_limit_s(self) -> float:
        """``InhibitDelayMaxUSec``, in seconds."""
        ...

    async def is_preparing(self) -> bool:
        """``PreparingForShutdown``."""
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
        """Close a lock. Called exactly once for each, with or without a connection."""
        ...


class Killer(Protocol):
    """Terminates pods: through the API, a container runtime, or a virtual kubelet."""

    async def kill(self, pod: Pod, grace_s: int) -> None:
        """Terminate the pod and record why; return when its containers have stopped.

        Called once per pod and shutdown, so it must retry by itself. The pod may be stopping
        already. ``grace_s`` may be 0, so apply ``get_effective_grace_s`` of the shutdown schedule.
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
        """Remove what ``announce`` wrote, if anything: after a cancel, and at a start. Retried."""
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
    """Keeps the record of the last shutdown over restarts and reboots."""

    async def load(self) -> Record:
        """The stored record, with aware times; an empty one when there is none."""
        ...

    async def save(self, record: Record) -> None:
        """Replace the record atomically. Calls never overlap."""
        ...


class Telemetry(Protocol):
    """Metrics and log. Must not block."""

    def set_gauges(self, start_s: int, end_s: int) -> None:
        """Set start and end of the last shutdown in Unix seconds; 0 if unset."""
        ...

    def log(self, line: Log) -> None:
        """Write one line."""
        ...


class ShutdownPorts(msgspec.Struct, frozen=True, kw_only=True):
    """All ports. The monotonic time of ``clock`` must be the event loop's."""

    logind: Logind
    killer: Killer
    node: LocalNode
    store: StateStore
    telemetry: Telemetry
    clock: Clock
