"""The D-Bus client on a private bus, against a logind that says whatever a test wants."""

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

from tests.host.rig import DBUS, LOGIN, Rig, path_of, private_bus, until
from unmoor.host.drop_ins import DropIns
from unmoor.host.logind import DbusLogind
from unmoor.runtime.shutdown_ports import LogindError

SIGNAL = "PrepareForShutdown"


class Scripted:
    """``reply``: signature, body and descriptors of each answer; None: an error."""

    def __init__(self, rig: Rig) -> None:
        self.rig, self.client = rig, rig.client()
        self.reply: tuple[str, list[Any], list[int]] | None = None
        self.calls: list[Message] = []

    def answer(self, call: Message) -> Message | None:
        if call.destination != LOGIN:
            return None
        self.calls.append(call)
        if self.reply is None or call.member == "Ping":
            return None
        return Message.new_method_return(call, *self.reply)


@pytest.fixture
async def logind() -> AsyncIterator[Scripted]:
    async with private_bus() as rig:
        scripted = Scripted(rig)
        rig.bus.add_message_handler(scripted.answer)
        await rig.bus.request_name(LOGIN)
        await scripted.client.connect()
        yield scripted
        scripted.client.disconnect()


def is_released(pipe: int) -> bool:
    return bool(select.select([pipe], [], [], 0)[0])


async def test_bus_1_the_limit_is_a_uint64_of_microseconds(logind: Scripted) -> None:
    with pytest.raises(LogindError, match="InhibitDelayMaxUSec"):
        await logind.client.delay_limit_s()
    logind.reply = ("v", [Variant("x", 30_000_000)], [])
    with pytest.raises(LogindError, match="type 'x', not 't'"):
        await logind.client.delay_limit_s()
    logind.reply = ("v", [Variant("t", 30_000_000)], [])
    assert await logind.client.delay_limit_s() == 30


async def test_bus_2_the_lock_is_the_descriptor_of_the_reply(logind: Scripted) -> None:
    ours, theirs = os.pipe()
    logind.reply = ("h", [0], [theirs])
    lock = await logind.client.inhibit()

    assert os.fstat(lock).st_ino == os.fstat(theirs).st_ino
    assert not os.get_inheritable(lock)
    os.close(theirs)
    logind.client.release(lock)
    await until(lambda: is_released(ours))
    os.close(ours)


async def test_a_lock_that_comes_too_late_is_closed_with_the_connection(logind: Scripted) -> None:
    ours, theirs = os.pipe()
    logind.reply = ("h", [0], [theirs])
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0):
            await logind.client.inhibit()
    await logind.client.reload()  # answered after the lock
    os.close(theirs)

    assert not is_released(ours)
    logind.client.disconnect()
    await until(lambda: is_released(ours))
    os.close(ours)


async def test_bus_3_a_reload_is_a_sighup_through_systemd(logind: Scripted) -> None:
    await logind.client.reload()

    assert logind.rig.reloads == [["systemd-logind.service", "all", 1]]


async def test_bus_4_signals_are_delivered_until_logind_leaves(logind: Scripted) -> None:
    signals = await logind.client.subscribe()
    for value in (True, False):
        await logind.rig.emit(LOGIN, SIGNAL, "b", value)
    await logind.rig.bus.release_name(LOGIN)

    assert [value async for value in signals] == [True, False]


async def test_a_forged_signal_starts_no_shutdown(logind: Scripted) -> None:
    signals = await logind.client.subscribe()
    stranger = await MessageBus(logind.rig.address).connect()
    forged = Message.new_signal(path_of(LOGIN), f"{LOGIN}.Manager", SIGNAL, "b", [True])
    forged.destination = logind.calls[0].sender
    await stranger.send(forged)
    await stranger.call(Message(DBUS, path_of(DBUS), DBUS, "GetId"))
    stranger.disconnect()
    await logind.rig.emit(LOGIN, SIGNAL, "b", False)

    assert await anext(signals) is False


def drawn(dice: Random, depth: int = 3) -> tuple[str, Any]:
    """A D-Bus type and a value of it."""
    kind = dice.choice("bsyixtdh" + "av(" * depth)
    if kind not in "av(":
        return kind, {"b": True, "s": "true", "d": 1.0}.get(kind, dice.randrange(3))
    inner, value = drawn(dice, depth - 1)
    if kind == "v":
        return kind, Variant(inner, value)
    return (f"a{inner}" if kind == "a" and inner != "y" else f"({inner})"), [value]


async def test_fuzzed_messages_are_never_taken_for_valid_ones(logind: Scripted) -> None:
    client, dice = logind.client, Random(1)
    signals = await client.subscribe()
    calls = (client.delay_limit_s, client.is_preparing, client.inhibit, client.lock_holders)
    for _ in range(300):
        parts = [drawn(dice) for _ in range(dice.choice((0, 1, 1, 1, 2)))]
        signature, body = "".join(one for one, _ in parts), [one for _, one in parts]
        await logind.rig.emit(LOGIN, SIGNAL, signature, *body)
        assert isinstance(await anext(signals), bool) == (signature == "b")
        logind.reply = (signature, body, [])
        for call, valid in zip(calls, ("t", "b", "", ""), strict=True):
            if signature != "v" or body[0].signature != valid:
                with pytest.raises(LogindError):
                    await call()


@pytest.mark.parametrize("address", ["unix:path=/nonexistent", "nonsense"])
async def test_without_a_bus_the_error_says_what_to_do(tmp_path: Path, address: str) -> None:
    with pytest.raises(LogindError, match="start dbus"):
        await DbusLogind(DropIns(tmp_path), address).connect()
