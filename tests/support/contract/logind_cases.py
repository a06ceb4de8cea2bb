"""Contract of the logind client, run on the simulated and the real logind.

Each case gets a fresh host with the default ``InhibitDelayMaxSec`` of 5 s.
"""

from typing import Protocol

import pytest

from tests.support.real_time import wait_until
from unmoor.runtime.shutdown.ports import Logind, LogindError

TIMEOUT_S = 20.0


class Host(Protocol):
    """Administrative access to the host that runs logind."""

    def client(self) -> Logind: ...
    async def count_locks(self) -> int: ...
    async def request_reboot(self) -> None: ...
    async def is_shutting_down(self) -> bool: ...
    async def cancel(self) -> None:
        """Cancel a reboot whose delay has elapsed."""

    async def restart_bus(self) -> None:
        """Restart D-Bus and wait until logind responds again."""


async def _connect(host: Host) -> Logind:
    client = host.client()
    await client.connect()
    return client


async def _set_delay_limit(client: Logind, limit_s: int) -> None:
    await client.override(limit_s)
    await client.reload()

    async def is_in_force() -> bool:
        return await client.delay_limit_s() == limit_s

    await wait_until("the new limit", is_in_force, timeout_s=TIMEOUT_S)


async def drop_in_takes_effect_after_reload(host: Host) -> None:
    client = await _connect(host)
    await client.override(90)
    assert await client.delay_limit_s() == 5
    await _set_delay_limit(client, 90)
    client.disconnect()


async def lock_outlives_connection(host: Host) -> None:
    client = await _connect(host)
    lock = await client.inhibit()
    client.disconnect()
    assert await host.count_locks() == 1
    client.release(lock)

    async def is_released() -> bool:
        return await host.count_locks() == 0

    await wait_until("no locks", is_released, timeout_s=TIMEOUT_S)


async def reboot_waits_for_last_lock_and_rejects_new_locks(host: Host) -> None:
    client = await _connect(host)
    await _set_delay_limit(client, 600)
    signals = await client.subscribe()
    locks = [await client.inhibit(), await client.inhibit()]
    assert not await client.is_preparing()
    await host.request_reboot()
    assert await anext(signals) is True
    assert await client.is_preparing()
    with pytest.raises(LogindError, match="already running"):
        await client.inhibit()
    for lock in locks:
        assert not await host.is_shutting_down()
        client.release(lock)
    await wait_until("the shutdown", host.is_shutting_down, timeout_s=TIMEOUT_S)
    assert await client.is_preparing()
    client.disconnect()


async def lock_delays_at_most_the_limit(host: Host) -> None:
    client = await _connect(host)
    await _set_delay_limit(client, 1)
    lock = await client.inhibit()
    await host.request_reboot()
    await wait_until("the shutdown", host.is_shutting_down, timeout_s=TIMEOUT_S)
    client.release(lock)
    client.disconnect()


async def cancel_is_signalled_and_allows_locks_again(host: Host) -> None:
    client = await _connect(host)
    signals = await client.subscribe()
    await host.request_reboot()
    await wait_until("the shutdown", host.is_shutting_down, timeout_s=TIMEOUT_S)
    await host.cancel()
    assert [await anext(signals), await anext(signals)] == [True, False]
    assert not await client.is_preparing()
    client.release(await client.inhibit())
    client.disconnect()


async def signal_stream_ends_on_bus_restart(host: Host) -> None:
    client = await _connect(host)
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
    drop_in_takes_effect_after_reload,
    lock_outlives_connection,
    reboot_waits_for_last_lock_and_rejects_new_locks,
    lock_delays_at_most_the_limit,
    cancel_is_signalled_and_allows_locks_again,
    signal_stream_ends_on_bus_restart,
)
