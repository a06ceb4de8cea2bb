"""The D-Bus client on a private bus, against a scripted logind."""

import asyncio
import os
import select
from collections.abc import AsyncIterator
from pathlib import Path
from random import Random
from typing import Any

import pytest
from dbus_fast import Message, Variant
from dbus_fast.aio import MessageBus

from tests.support.host.logind import DBUS, LOGIN, LogindHarness, object_path, private_bus, until
from unmoor.host.drop_ins import DropIns
from unmoor.host.logind import DbusLogind
from unmoor.runtime.shutdown.ports import LogindError

SIGNAL = "PrepareForShutdown"


class ScriptedLogind:
    """``reply``: signature, body and descriptors of each reply; None: an error."""

    def __init__(self, harness: LogindHarness) -> None:
        self.harness, self.client = harness, harness.client()
        self.reply: tuple[str, list[Any], list[int]] | None = None
        self.calls: list[Message] = []

    def handle(self, call: Message) -> Message | None:
        if call.destination != LOGIN:
            return None
        self.calls.append(call)
        if self.reply is None or call.member == "Ping":
            return None
        return Message.new_method_return(call, *self.reply)


@pytest.fixture
async def logind() -> AsyncIterator[ScriptedLogind]:
    async with private_bus() as harness:
        scripted = ScriptedLogind(harness)
        harness.bus.add_message_handler(scripted.handle)
        await harness.bus.request_name(LOGIN)
        await scripted.client.connect()
        yield scripted
        scripted.client.disconnect()


def is_released(pipe: int) -> bool:
    return bool(select.select([pipe], [], [], 0)[0])


async def test_the_limit_is_a_uint64_of_microseconds(logind: ScriptedLogind) -> None:
    """Covers BUS-1."""
    with pytest.raises(LogindError, match="InhibitDelayMaxUSec"):
        await logind.client.delay_limit_s()
    logind.reply = ("v", [Variant("x", 30_000_000)], [])
    with pytest.raises(LogindError, match="type 'x', not 't'"):
        await logind.client.delay_limit_s()
    logind.reply = ("v", [Variant("t", 30_000_000)], [])
    assert await logind.client.delay_limit_s() == 30


async def test_the_lock_is_the_descriptor_of_the_reply(logind: ScriptedLogind) -> None:
    """Covers BUS-2."""
    read_fd, write_fd = os.pipe()
    logind.reply = ("h", [0], [write_fd])
    lock = await logind.client.inhibit()

    assert os.fstat(lock).st_ino == os.fstat(write_fd).st_ino
    assert not os.get_inheritable(lock)
    os.close(write_fd)
    logind.client.release(lock)
    await until(lambda: is_released(read_fd))
    os.close(read_fd)


async def test_late_lock_is_closed_with_the_connection(logind: ScriptedLogind) -> None:
    read_fd, write_fd = os.pipe()
    logind.reply = ("h", [0], [write_fd])
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0):
            await logind.client.inhibit()
    await logind.client.reload()  # its reply follows the lock's
    os.close(write_fd)

    assert not is_released(read_fd)
    logind.client.disconnect()
    await until(lambda: is_released(read_fd))
    os.close(read_fd)


async def test_a_reload_is_a_sighup_through_systemd(logind: ScriptedLogind) -> None:
    """Covers BUS-3."""
    await logind.client.reload()

    assert logind.harness.reloads == [["systemd-logind.service", "all", 1]]


async def test_signals_are_delivered_until_logind_leaves(logind: ScriptedLogind) -> None:
    """Covers BUS-4."""
    signals = await logind.client.subscribe()
    for value in (True, False):
        await logind.harness.emit(LOGIN, SIGNAL, "b", value)
    await logind.harness.bus.release_name(LOGIN)

    assert [value async for value in signals] == [True, False]


async def test_a_forged_signal_starts_no_shutdown(logind: ScriptedLogind) -> None:
    signals = await logind.client.subscribe()
    other_client = await MessageBus(logind.harness.address).connect()
    forged = Message.new_signal(object_path(LOGIN), f"{LOGIN}.Manager", SIGNAL, "b", [True])
    forged.destination = logind.calls[0].sender
    await other_client.send(forged)
    await other_client.call(Message(DBUS, object_path(DBUS), DBUS, "GetId"))
    other_client.disconnect()
    await logind.harness.emit(LOGIN, SIGNAL, "b", False)

    assert await anext(signals) is False


def random_value(rng: Random, depth: int = 3) -> tuple[str, Any]:
    """A D-Bus type and a value of it."""
    kind = rng.choice("bsyixtdh" + "av(" * depth)
    if kind not in "av(":
        return kind, {"b": True, "s": "true", "d": 1.0}.get(kind, rng.randrange(3))
    inner, value = random_value(rng, depth - 1)
    if kind == "v":
        return kind, Variant(inner, value)
    return (f"a{inner}" if kind == "a" and inner != "y" else f"({inner})"), [value]


async def test_fuzzed_messages_are_rejected(logind: ScriptedLogind) -> None:
    client, rng = logind.client, Random(1)
    signals = await client.subscribe()
    calls = (client.delay_limit_s, client.is_preparing, client.inhibit, client.lock_holders)
    for _ in range(300):
        parts = [random_value(rng) for _ in range(rng.choice((0, 1, 1, 1, 2)))]
        signature, body = "".join(part for part, _ in parts), [part for _, part in parts]
        await logind.harness.emit(LOGIN, SIGNAL, signature, *body)
        assert isinstance(await anext(signals), bool) == (signature == "b")
        logind.reply = (signature, body, [])
        for call, valid in zip(calls, ("t", "b", "", ""), strict=True):
            if signature != "v" or body[0].signature != valid:
                with pytest.raises(LogindError):
                    await call()


@pytest.mark.parametrize("address", ["unix:path=/nonexistent", "nonsense"])
async def test_missing_bus_error_names_the_remedy(tmp_path: Path, address: str) -> None:
    with pytest.raises(LogindError, match="start dbus"):
        await DbusLogind(DropIns(tmp_path), address).connect()
