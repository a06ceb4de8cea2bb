"""What a client of logind may rely on: one suite, for the simulated logind and the real one.

Each case of ``CASES`` gets a fresh host whose ``InhibitDelayMaxSec`` is the default of 5 s.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Protocol

import pytest

from unmoor.runtime.shutdown_ports import Logind, LogindError

PATIENCE_S = 20.0
POLL_S = 0.02


class Host(Protocol):
    """The machine around logind, as its administrator sees it."""

    def client(self) -> Logind: ...
    async def count_locks(self) -> int: ...
    async def request_reboot(self) -> None: ...
    async def is_going_down(self) -> bool: ...
    async def cancel(self) -> None:
        """Call off a reboot whose delay is over."""

    async def restart_bus(self) -> None:
        """Return when logind answers again."""


async def _polls() -> AsyncIterator[None]:
    for _ in range(int(PATIENCE_S / POLL_S)):
        yield
        await asyncio.sleep(POLL_S)
    pytest.fail(f"not within {PATIENCE_S} s")


async def _connected(host: Host) -> Logind:
    client = host.client()
    await client.connect()
    return client


async def _goes_down(host: Host) -> None:
    async for _ in _polls():
        if await host.is_going_down():
            return


async def _limit_becomes(client: Logind, limit_s: int) -> None:
    await client.override(limit_s)
    await client.reload()
    async for _ in _polls():
        if await client.delay_limit_s() == limit_s:
            return


async def a_drop_in_counts_after_a_reload(host: Host) -> None:
    client = await _connected(host)
    await client.override(90)
    assert await client.delay_limit_s() == 5
    await _limit_becomes(client, 90)
    client.disconnect()


async def a_lock_outlives_its_connection(host: Host) -> None:
    client = await _connected(host)
    lock = await client.inhibit()
    client.disconnect()
    assert await host.count_locks() == 1
    client.release(lock)
    async for _ in _polls():
        if await host.count_locks() == 0:
            return


async def a_reboot_waits_for_the_last_lock_and_refuses_new_ones(host: Host) -> None:
    client = await _connected(host)
    await _limit_becomes(client, 600)
    signals = await client.subscribe()
    locks = [await client.inhibit(), await client.inhibit()]
    assert not await client.is_preparing()
    await host.request_reboot()
    assert await anext(signals) is True
    assert await client.is_preparing()
    with pytest.raises(LogindError, match="already running"):
        await client.inhibit()
    for lock in locks:
        assert not await host.is_going_down()
        client.release(lock)
    await _goes_down(host)
    assert await client.is_preparing()
    client.disconnect()


async def a_lock_delays_no_longer_than_the_limit(host: Host) -> None:
    client = await _connected(host)
    await _limit_becomes(client, 1)
    lock = await client.inhibit()
    await host.request_reboot()
    await _goes_down(host)
    client.release(lock)
    client.disconnect()


async def a_cancel_is_signalled_and_allows_locks_again(host: Host) -> None:
    client = await _connected(host)
    signals = await client.subscribe()
    await host.request_reboot()
    await _goes_down(host)
    await host.cancel()
    assert [await anext(signals), await anext(signals)] == [True, False]
    assert not await client.is_preparing()
    client.release(await client.inhibit())
    client.disconnect()


async def signals_end_with_the_bus(host: Host) -> None:
    client = await _connected(host)
    signals = await client.subscribe()
    await host.restart_bus()
    assert [value async for value in signals] == []
    with pytest.raises(LogindError):
        await client.delay_limit_s()
    client.disconnect()
    await client.connect()
    assert await client.delay_limit_s() == 5
    client.disconnect()


CASES = (
    a_drop_in_counts_after_a_reload,
    a_lock_outlives_its_connection,
    a_reboot_waits_for_the_last_lock_and_refuses_new_ones,
    a_lock_delays_no_longer_than_the_limit,
    a_cancel_is_signalled_and_allows_locks_again,
    signals_end_with_the_bus,
)
