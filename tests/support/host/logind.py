"""A real systemd-logind that cannot shut anything down.

It runs on a private dbus-daemon, on which this module stubs systemd: a reboot is a recorded
``StartUnit`` call. It also has its own user, mount, PID and network namespaces, in which /run,
/var, /dev and systemd's configuration are private. Without namespaces it is not started.
"""

import os
import signal
import subprocess
import tempfile
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

from dbus_fast import Message, MessageType, Variant
from dbus_fast.aio import MessageBus

from tests.support.real_time import wait_until
from tests.support.tools import require, skip_or_fail
from unmoor.host.drop_ins import DropIns
from unmoor.host.logind import DbusLogind

LOGIN, SYSTEMD, DBUS = (f"org.freedesktop.{name}" for name in ("login1", "systemd1", "DBus"))
POLKIT = "org.freedesktop.PolicyKit1"
"""logind calls it when the tests do not run as root."""
JOB = "/org/freedesktop/systemd1/job/1"
until = partial(wait_until, "the expected state of the host", timeout_s=40, poll_s=0.02)
KILL_WITH_PARENT = ("setpriv", "--pdeathsig", "KILL")
UNSHARE = ("unshare", "--map-root-user", "--mount", "--net", "--pid", "--kill-child")
BUS_CONFIG = """<busconfig><listen>{address}</listen><auth>EXTERNAL</auth>
<policy context="default"><allow own="*"/><allow send_destination="*"/><allow receive_sender="*"/>
</policy></busconfig>"""
ISOLATED = """
mount -n -t proc proc /proc
mount -n --bind "$1/run" /run
mount -n --bind "$1/etc/systemd" /etc/systemd
for hidden in /var /dev /usr/lib/systemd/logind.conf.d /usr/local/lib/systemd; do
  [ ! -d $hidden ] || mount -n -t tmpfs none $hidden
done
exec "$2"
"""


def object_path(service: str) -> str:
    return "/" + service.replace(".", "/")


class LogindHarness:
    """``root``: the host's file system. ``started``: the units that logind started."""

    bus: MessageBus

    def __init__(self, root: Path) -> None:
        self.root = root
        self.address = f"unix:path={root}/run/bus"
        self.drop_ins = root / "etc/systemd/logind.conf.d"
        self.started: list[str] = []
        self.reloads: list[list[Any]] = []
        self._processes: list[subprocess.Popen[bytes]] = []
        self._logind_pid = 0
        self._log = root / "daemons.log"
        for directory in ("etc/systemd", "run/systemd"):
            (root / directory).mkdir(parents=True)
        (root / "bus.conf").write_text(BUS_CONFIG.format(address=self.address))

    async def start_bus(self) -> None:
        daemon = require("dbus-daemon", "install the package dbus")
        self._spawn(daemon, "--nofork", "--nosyslog", f"--config-file={self.root}/bus.conf")
        self.bus = await until(self._connect)
        self.bus.add_message_handler(self._stub_systemd)
        await self.bus.request_name(SYSTEMD)
        await self.bus.request_name(POLKIT)

    async def start_logind(self) -> None:
        self._spawn(*UNSHARE, "sh", "-ec", ISOLATED, "sh", self.root, _logind())
        await until(self._has_logind)
        self._logind_pid = await self.call(DBUS, "GetConnectionUnixProcessID", "s", LOGIN)

    async def restart_logind(self) -> None:
        async def is_gone() -> bool:
            return not await self._has_logind()

        self._kill_last()
        await until(is_gone)
        await self.start_logind()

    async def restart_bus(self) -> None:
        """Restart logind too, which does not reconnect. It forgets a shutdown, but no lock."""
        await self.stop()
        await self.start_bus()
        await self.start_logind()

    async def restart_bus_alone(self) -> None:
        """Leave logind running: it keeps track of its locks, but is not on the new bus."""
        daemon = self._processes.pop(0)
        daemon.kill()
        daemon.wait()
        with suppress(EOFError, OSError):
            await self.bus.wait_for_disconnect()  # type: ignore[no-untyped-call]
        await self.start_bus()

    def lock_files(self) -> list[Path]:
        """The pipe that logind keeps for each lock until it is released."""
        return sorted((self.root / "run/systemd/inhibit").glob("*.ref"))

    async def stop(self) -> None:
        while self._processes:
            self._kill_last()
        with suppress(AttributeError, EOFError, OSError):
            await self.bus.wait_for_disconnect()  # type: ignore[no-untyped-call]

    async def call(self, service: str, member: str, signature: str = "", *body: Any) -> Any:
        interface = DBUS if service == DBUS else f"{service}.Manager"
        interface = f"{DBUS}.Properties" if member == "Get" else interface
        reply = await self.bus.call(
            Message(
                service, object_path(service), interface, member, signature=signature, body=[*body]
            )
        )
        assert reply.message_type is MessageType.METHOD_RETURN, reply.body
        return reply.body[0] if reply.body else None

    async def emit(self, service: str, member: str, signature: str, *body: Any) -> None:
        target = (object_path(service), f"{service}.Manager")
        await self.bus.send(Message.new_signal(*target, member, signature, list(body)))

    async def locks(self) -> list[tuple[str, str, str]]:
        """The operations, holder and mode of each inhibitor lock."""
        return [(lock[0], lock[1], lock[3]) for lock in await self.call(LOGIN, "ListInhibitors")]

    async def limit_s(self) -> float:
        variant = await self.call(LOGIN, "Get", "ss", f"{LOGIN}.Manager", "InhibitDelayMaxUSec")
        return float(variant.value / 1e6)

    async def set_limit(self, limit_s: float, name: str = "zz-test.conf") -> None:
        """Write a drop-in and wait until it is in force."""

        async def is_in_force() -> bool:
            return await self.limit_s() == limit_s

        self.drop_ins.mkdir(exist_ok=True)
        (self.drop_ins / name).write_text(f"[Login]\nInhibitDelayMaxSec={limit_s}\n")
        self.reload()
        await until(is_in_force)

    def reload(self) -> None:
        if self._logind_pid:
            os.kill(self._logind_pid, signal.SIGHUP)

    def client(self) -> DbusLogind:
        return DbusLogind(DropIns(self.root), self.address)

    async def count_locks(self) -> int:
        return len(await self.locks())

    async def is_shutting_down(self) -> bool:
        await self.limit_s()  # logind replies only after its earlier calls
        return self.started == ["reboot.target"]

    async def request_reboot(self) -> None:
        await self.call(LOGIN, "Reboot", "b", False)

    async def cancel(self) -> None:
        """Cancel the reboot job, as ``systemctl cancel`` does. It exists once the delay is over."""
        await until(lambda: self.started)
        await self.emit(SYSTEMD, "JobRemoved", "uoss", 1, JOB, self.started.pop(), "canceled")

    async def _has_logind(self) -> bool:
        assert self._processes[-1].poll() is None, self._log.read_text()
        return bool(await self.call(DBUS, "NameHasOwner", "s", LOGIN))

    async def _connect(self) -> MessageBus | None:
        with suppress(OSError):
            return await MessageBus(self.address, negotiate_unix_fd=True).connect()
        return None

    def _spawn(self, *command: str | Path) -> None:
        env = {
            "PATH": os.environ["PATH"],
            "DBUS_SYSTEM_BUS_ADDRESS": "unix:path=/run/bus",
            "SYSTEMD_LOG_TARGET": "console",
        }
        with self._log.open("a") as log:  # "The system will reboot now!" would alarm a reader
            process = subprocess.Popen(
                [*KILL_WITH_PARENT, *command], env=env, stdin=subprocess.DEVNULL, stderr=log
            )
        self._processes.append(process)

    def _kill_last(self) -> None:
        self._logind_pid = 0
        process = self._processes.pop()
        process.kill()
        process.wait()

    def _stub_systemd(self, call: Message) -> Message | bool | None:
        if call.destination not in {SYSTEMD, POLKIT}:
            return None
        if not self._processes:
            return True  # the bus is gone: no reply
        match call.member:
            case "CheckAuthorization":
                return Message.new_method_return(call, "(bba{ss})", [[True, False, {}]])
            case "Get":
                return Message.new_method_return(call, "v", [Variant("s", "loaded")])
            case "StartUnit":
                self.started.append(call.body[0])
                return Message.new_method_return(call, "o", [JOB])
            case "KillUnit":
                self.reloads.append(call.body)
                self.reload()
            case _:
                pass
        return Message.new_method_return(call)


def _logind() -> Path:
    require("unshare", "install the package util-linux")
    if subprocess.run([*UNSHARE, "--mount-proc", "true"], check=False).returncode:
        skip_or_fail("permission to create namespaces", "allow user namespaces")
    return require("/lib/systemd/systemd-logind", "install the package systemd")


@asynccontextmanager
async def private_bus() -> AsyncIterator[LogindHarness]:
    """The bus and the stub of systemd, without logind."""
    require("setpriv", "install the package util-linux")
    with tempfile.TemporaryDirectory(prefix="unmoor-") as root:  # a socket needs a short path
        harness = LogindHarness(Path(root))
        try:
            await harness.start_bus()
            yield harness
        finally:
            await harness.stop()


@asynccontextmanager
async def real_logind() -> AsyncIterator[LogindHarness]:
    async with private_bus() as harness:
        await harness.start_logind()
        yield harness
