"""The sd_notify(3) protocol, without libsystemd.

Sends datagrams of ``KEY=value`` lines to ``NOTIFY_SOCKET``: a path, or "@name" in the abstract
namespace. Without that variable or a listener, nothing happens. Never raises or blocks.
"""

import os
import socket
from collections.abc import Callable, Mapping

from unmoor.runtime.ports import Clock

MAX_STATUS_CHARS = 500
"""The status is cut to what ``systemctl status`` can show on a line or two."""
MAX_TIMEOUT_US = 2**63
"""Caps timeout extensions, since logind's "infinity" could overflow systemd's 64-bit value."""


class SystemdNotifier:
    """Reports service state to systemd, if systemd started this process."""

    def __init__(self, environ: Mapping[str, str] = os.environ, *, pid: int | None = None) -> None:
        self._address = _parse_address(environ.get("NOTIFY_SOCKET", ""))
        own_pid = str(os.getpid() if pid is None else pid)
        is_watched = environ.get("WATCHDOG_PID", own_pid) == own_pid
        self.watchdog_s = _parse_usec(environ.get("WATCHDOG_USEC", "")) if is_watched else None
        """systemd kills the process after this long without a ping. None if there is no
        watchdog.
        """

    def ready(self) -> bool:
        """Report that startup is complete, so that dependent units can start."""
        return self._send("READY=1")

    def stopping(self) -> bool:
        return self._send("STOPPING=1")

    def extend_timeout(self, extra_s: float) -> bool:
        """Extend the start or stop timeout by ``extra_s`` seconds from now."""
        return self._send(f"EXTEND_TIMEOUT_USEC={min(int(extra_s * 1e6), MAX_TIMEOUT_US)}")

    def status(self, text: str) -> bool:
        """Report a one-line status."""
        return self._send("STATUS=" + " ".join(text.split())[:MAX_STATUS_CHARS])

    def ping_watchdog(self) -> bool:
        return self._send("WATCHDOG=1")

    async def keep_alive(self, clock: Clock, is_healthy: Callable[[], bool] = lambda: True) -> None:
        """Ping the watchdog twice per period while the process is healthy.

        Run it on the main event loop, so that a hung loop stops the pings.
        """
        while self.watchdog_s is not None:
            if is_healthy():
                self.ping_watchdog()
            await clock.sleep(self.watchdog_s / 2)

    def _send(self, message: str) -> bool:
        """Send one datagram; True on success."""
        if not self._address:
            return False
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as sock:
                sock.setblocking(False)
                sock.connect(self._address)
                return sock.send(message.encode()) == len(message.encode())
        except OSError:
            return False


def _parse_address(text: str) -> str:
    """Convert to a Python socket address, or return "" for unsupported kinds (vsock)."""
    if text.startswith("@"):
        return "\0" + text[1:]
    return text if text.startswith("/") else ""


def _parse_usec(microseconds: str) -> float | None:
    if not microseconds.isdecimal() or int(microseconds) == 0:
        return None
    return int(microseconds) / 1_000_000
