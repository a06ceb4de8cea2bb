"""Implements the ``Logind`` interface over D-Bus.

Any local user can send a signal to this connection regardless of its match rules, so only signals
from the owner of logind's bus name are accepted.

Calls are not retried here. A file descriptor must never leak, since it may be an inhibitor lock.
"""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import suppress
from signal import SIGHUP
from typing import Any

from dbus_fast import BusType, Message, MessageType
from dbus_fast.aio import MessageBus

from unmoor.host.drop_ins import DropIns
from unmoor.runtime.shutdown.ports import LogindError

INHIBITOR_NAME = "unmoor"
INHIBITOR_REASON = "Pods need time to stop before the node shuts down"
_LOGIND = ("org.freedesktop.login1", "/org/freedesktop/login1", "org.freedesktop.login1.Manager")
_PROPERTIES = (*_LOGIND[:2], "org.freedesktop.DBus.Properties")
_BUS = ("org.freedesktop.DBus", "/org/freedesktop/DBus", "org.freedesktop.DBus")
_SYSTEMD = (
    "org.freedesktop.systemd1",
    "/org/freedesktop/systemd1",
    "org.freedesktop.systemd1.Manager",
)
_MATCH = "type='signal',sender='{}',path='{}',interface='{}',member='{}'"
_END = object()


class _Connection:
    """A connection to the system bus.

    ``owner`` is logind's unique bus name. ``descriptors`` are the file descriptors from replies
    that no caller has taken yet; ``close`` closes them.
    """

    def __init__(self, bus: MessageBus) -> None:
        self.bus = bus
        self.owner = ""
        self.signals: asyncio.Queue[object] = asyncio.Queue()
        self.descriptors: list[int] = []
        self._is_closed = False
        bus.add_message_handler(self._receive)
        self._watcher = asyncio.create_task(self._close_on_disconnect())

    def close(self) -> None:
        self._is_closed = True
        self.bus.disconnect()
        self.signals.put_nowait(_END)
        while self.descriptors:
            os.close(self.descriptors.pop())

    async def _close_on_disconnect(self) -> None:
        with suppress(Exception):  # Any connection error is ignored.
            await self.bus.wait_for_disconnect()  # type: ignore[no-untyped-call]
        self.close()

    def _receive(self, message: Message) -> None:
        if message.message_type is MessageType.METHOD_RETURN and not self._is_closed:
            self.descriptors += message.unix_fds
            return
        for descriptor in message.unix_fds:
            os.close(descriptor)
        if message.message_type is not MessageType.SIGNAL or not self.owner:
            return
        origin = (message.sender, message.path, message.interface, message.member)
        if origin == (self.owner, *_LOGIND[1:], "PrepareForShutdown"):
            self.signals.put_nowait(message.body[0] if message.signature == "b" else message.body)
        elif origin == (*_BUS, "NameOwnerChanged") and message.body[1] == self.owner:
            self.signals.put_nowait(_END)  # A restarted logind may have another limit and state.

    async def stream(self) -> AsyncIterator[object]:
        while (value := await self.signals.get()) is not _END:
            yield value


class DbusLogind:
    """A client of the node's logind. Coroutines raise LogindError; callers set timeouts."""

    def __init__(self, drop_ins: DropIns, address: str | None = None) -> None:
        """``address`` defaults to ``DBUS_SYSTEM_BUS_ADDRESS``, then to the system bus."""
        self._drop_ins, self._address = drop_ins, address
        self._connection: _Connection | None = None

    async def connect(self) -> None:
        self.disconnect()
        try:
            bus = await MessageBus(self._address, BusType.SYSTEM, negotiate_unix_fd=True).connect()
        except Exception as error:
            raise LogindError(
                f"cannot connect to the system bus: {error}; start dbus, or set "
                "DBUS_SYSTEM_BUS_ADDRESS"
            ) from error
        self._connection = _Connection(bus)

    def disconnect(self) -> None:
        """Close the connection, if there is one. Inhibitor locks stay held."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    async def subscribe(self) -> AsyncIterator[object]:
        """Subscribe to ``PrepareForShutdown`` signals.

        The stream yields each signal's boolean (its body as a list if it is malformed) until the
        bus or logind goes away.
        """
        connection = self._require_connection()
        owner_rule = _MATCH.format(*_BUS, "NameOwnerChanged") + f",arg0='{_LOGIND[0]}'"
        await self._call(_BUS, "AddMatch", owner_rule)
        # This call activates logind if it is not running yet.
        pong = await self._call((*_LOGIND[:2], "org.freedesktop.DBus.Peer"), "Ping")
        connection.owner = pong.sender or ""
        await self._call(_BUS, "AddMatch", _MATCH.format(*_LOGIND, "PrepareForShutdown"))
        owner = await self._call(_BUS, "GetNameOwner", _LOGIND[0], returns="s")
        if owner.body[0] != connection.owner:
            raise LogindError("logind was restarted during the subscription")
        return connection.stream()

    async def delay_limit_s(self) -> float:
        """Return logind's ``InhibitDelayMaxUSec`` property, in seconds."""
        return int(await self._get_property("InhibitDelayMaxUSec", "t")) / 1e6

    async def is_preparing(self) -> bool:
        """Return logind's ``PreparingForShutdown`` property."""
        return bool(await self._get_property("PreparingForShutdown", "b"))

    async def override(self, limit_s: int) -> None:
        """Write unmoor's drop-in. Fails, naming the file, if a later drop-in overrides it."""
        if conflict := self._drop_ins.conflict(limit_s):
            raise LogindError(conflict)
        try:
            await asyncio.to_thread(self._drop_ins.write, limit_s)
        except OSError as error:
            raise LogindError(
                f"{self._drop_ins.ours}: {error.strerror}; make it writable, or set "
                f"InhibitDelayMaxSec={limit_s} in logind's configuration yourself"
            ) from error

    async def reload(self) -> None:
        """Have systemd send SIGHUP to logind."""
        await self._call(_SYSTEMD, "KillUnit", "systemd-logind.service", "all", int(SIGHUP))

    async def inhibit(self) -> int:
        """Take a delay lock and return its file descriptor."""
        received = self._require_connection().descriptors
        reply = await self._call(
            _LOGIND, "Inhibit", "shutdown", INHIBITOR_NAME, INHIBITOR_REASON, "delay", returns="h"
        )
        lock = dict(enumerate(reply.unix_fds)).get(reply.body[0], -1)
        if lock not in received:
            raise LogindError("Inhibit: the reply has no file descriptor")
        received.remove(lock)
        os.set_inheritable(lock, False)  # A credential plugin must not hold it.
        return lock

    def release(self, lock: int) -> None:
        os.close(lock)

    async def lock_holders(self) -> list[str]:
        """Return the holders of shutdown delay locks, as in ``systemd-inhibit --list``."""
        reply = await self._call(_LOGIND, "ListInhibitors", returns="a(ssssuu)")
        locks = reply.body[0]
        return [
            holder
            for operations, holder, _, mode, *_ in locks
            if "shutdown" in operations and mode == "delay"
        ]

    def _require_connection(self) -> _Connection:
        if self._connection is None or not self._connection.bus.connected:
            raise LogindError("not connected to the system bus")
        return self._connection

    async def _get_property(self, name: str, signature: str) -> Any:
        (variant,) = (await self._call(_PROPERTIES, "Get", _LOGIND[2], name, returns="v")).body
        if variant.signature != signature:
            raise LogindError(f"{name} has D-Bus type {variant.signature!r}, not {signature!r}")
        return variant.value

    async def _call(
        self, target: tuple[str, str, str], member: str, *body: str | int, returns: str = ""
    ) -> Message:
        bus, description = self._require_connection().bus, f"{target[0]}: {member}{list(body)}"
        signature = "".join("s" if isinstance(arg, str) else "i" for arg in body)
        try:
            reply = await bus.call(Message(*target, member, signature=signature, body=list(body)))
            is_error = reply.message_type is MessageType.ERROR
        except Exception as error:
            raise LogindError(f"{description}: the connection was lost ({error!r})") from error
        if is_error:
            raise LogindError(": ".join(map(str, (description, reply.error_name, *reply.body[:1]))))
        if reply.signature != returns:
            raise LogindError(
                f"{description} returned D-Bus type {reply.signature!r}, not {returns!r}"
            )
        return reply
