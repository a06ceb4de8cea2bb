"""sd_notify against a real datagram socket."""

import asyncio
import os
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from unmoor.host.drop_ins import INFINITY_S
from unmoor.host.systemd import MAX_STATUS_CHARS, SystemdNotifier
from unmoor.sim import virtual_time


@pytest.fixture(params=["path", "abstract"])
def notify_socket(
    request: pytest.FixtureRequest, tmp_path: Path
) -> Iterator[tuple[socket.socket, str]]:
    name = f"unmoor-test-{os.getpid()}"
    path = str(tmp_path / "notify")
    address, text = ("\0" + name, "@" + name) if request.param == "abstract" else (path, path)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener:
        listener.bind(address)
        listener.settimeout(5)
        yield listener, text


def test_states_are_sent_in_sd_notify_format(notify_socket: tuple[socket.socket, str]) -> None:
    listener, address = notify_socket
    notifier = SystemdNotifier({"NOTIFY_SOCKET": address})

    assert notifier.ready()
    assert listener.recv(4096) == b"READY=1"
    assert notifier.status("draining node/a:\n3 pods left")
    assert listener.recv(4096) == b"STATUS=draining node/a: 3 pods left"
    assert notifier.ping_watchdog()
    assert listener.recv(4096) == b"WATCHDOG=1"
    assert notifier.stopping()
    assert listener.recv(4096) == b"STOPPING=1"


def test_infinite_timeout_fits_into_64_bits(notify_socket: tuple[socket.socket, str]) -> None:
    listener, address = notify_socket

    SystemdNotifier({"NOTIFY_SOCKET": address}).extend_timeout(INFINITY_S + 15)

    assert int(listener.recv(4096).removeprefix(b"EXTEND_TIMEOUT_USEC=")) < 2**64


def test_long_status_is_truncated(notify_socket: tuple[socket.socket, str]) -> None:
    listener, address = notify_socket

    SystemdNotifier({"NOTIFY_SOCKET": address}).status("x" * 10_000)

    assert len(listener.recv(65536)) == len("STATUS=") + MAX_STATUS_CHARS


@pytest.mark.parametrize(
    "address", ["", "/nowhere/at/all", "@unmoor-nonexistent", "vsock:2:1", "x"]
)
def test_without_a_listener_nothing_happens(address: str) -> None:
    notifier = SystemdNotifier({"NOTIFY_SOCKET": address} if address else {})

    assert not notifier.ready()


def test_full_socket_does_not_block(notify_socket: tuple[socket.socket, str]) -> None:
    _, address = notify_socket
    notifier = SystemdNotifier({"NOTIFY_SOCKET": address})

    results = [notifier.ping_watchdog() for _ in range(100_000)]

    assert results[0]
    assert not results[-1]


@pytest.mark.parametrize(
    ("environ", "watchdog_s"),
    [
        ({}, None),
        ({"WATCHDOG_USEC": "30000000"}, 30.0),
        ({"WATCHDOG_USEC": "30000000", "WATCHDOG_PID": "7"}, 30.0),
        ({"WATCHDOG_USEC": "30000000", "WATCHDOG_PID": "8"}, None),
        ({"WATCHDOG_USEC": "0"}, None),
        ({"WATCHDOG_USEC": "soon"}, None),
    ],
)
def test_watchdog_applies_only_to_own_pid(
    environ: dict[str, str], watchdog_s: float | None
) -> None:
    assert SystemdNotifier(environ, pid=7).watchdog_s == watchdog_s


def test_the_watchdog_is_reset_twice_in_each_period(
    notify_socket: tuple[socket.socket, str],
) -> None:
    listener, address = notify_socket
    notifier = SystemdNotifier({"NOTIFY_SOCKET": address, "WATCHDOG_USEC": "10000000"})

    async def main() -> None:
        healthy_until_s, end_s = 21.0, 100.0
        clock = virtual_time.VirtualClock()
        task = asyncio.create_task(
            notifier.keep_alive(clock, lambda: clock.now().mono < healthy_until_s)
        )
        await clock.sleep(end_s)
        task.cancel()

    virtual_time.run(main())

    listener.setblocking(False)
    seen = 0
    while True:
        try:
            assert listener.recv(4096) == b"WATCHDOG=1"
        except BlockingIOError:
            break
        seen += 1
    assert seen == 5  # at 0, 5, 10, 15 and 20 s; unhealthy afterwards


def test_keep_alive_returns_at_once_without_watchdog() -> None:
    async def main() -> float:
        clock = virtual_time.VirtualClock()
        started_at = clock.now().mono
        await asyncio.wait_for(SystemdNotifier({}).keep_alive(clock), 100.0)
        return clock.now().mono - started_at

    assert virtual_time.run(main()) == 0.0
