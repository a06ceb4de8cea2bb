"""The paced event loop."""

import asyncio
import os
import signal

import pytest

from unmoor.sim import paced_time
from unmoor.sim.paced_time import MAX_SPEED, PacedLoop
from unmoor.sim.virtual_time import VirtualClock

DAY_S = 86_400.0
PAST_S = 120.0
SHORT_S = 0.1


def real_s(loop: PacedLoop) -> float:
    """Return real monotonic time."""
    return asyncio.SelectorEventLoop.time(loop)


def test_max_speed_skips_waits() -> None:
    async def main() -> float:
        await asyncio.sleep(DAY_S)
        return paced_time.get_running_loop().time()

    assert paced_time.run(main()) == pytest.approx(DAY_S)


@pytest.mark.parametrize("speed", [1.0, 50.0])
def test_speed_is_simulated_seconds_per_second(speed: float) -> None:
    async def main() -> tuple[list[float], float]:
        loop = paced_time.get_running_loop()
        loop.speed = speed
        real = [real_s(loop)]
        start_s = loop.time()
        real.append(real_s(loop))
        await asyncio.sleep(SHORT_S * speed)
        real.append(real_s(loop))
        ended_s = loop.time()
        real.append(real_s(loop))
        return real, ended_s - start_s

    (before, started, ended, after), passed_s = paced_time.run(main())

    # On a busy machine, much time can pass between two clock readings.
    assert passed_s >= speed * (ended - started) * (1 - 1e-6)
    assert passed_s <= speed * (after - before) * (1 + 1e-6)
    assert ended - started >= SHORT_S * (1 - 1e-6)


def test_timers_fire_in_their_order_and_not_before_they_are_due() -> None:
    async def main() -> list[str]:
        loop = paced_time.get_running_loop()
        order: list[str] = []

        async def wait(name: str, delay_s: float) -> None:
            due = loop.time() + delay_s
            await asyncio.sleep(delay_s)
            order.append(name if loop.time() >= due else f"{name} too early")

        async with asyncio.TaskGroup() as tasks:
            for name, delay_s in (("c", 90.0), ("a", 30.0), ("b", 60.0)):
                tasks.create_task(wait(name, delay_s))
            await asyncio.sleep(0)  # The timers are set while the clock still stands.
            loop.speed = 1000.0
        return order

    assert paced_time.run(main()) == ["a", "b", "c"]


def test_speed_change_does_not_move_the_clock() -> None:
    async def main() -> tuple[list[float], float]:
        loop, clock = paced_time.get_running_loop(), VirtualClock()
        await asyncio.sleep(PAST_S)
        start_s = real_s(loop)
        seen = [clock.now().mono]
        for speed in (1.0, 100.0, MAX_SPEED, 1.0):
            loop.speed = speed
            seen.append(clock.now().mono)
        return seen, real_s(loop) - start_s

    seen, took_s = paced_time.run(main())

    assert seen == sorted(seen)
    assert seen[0] == pytest.approx(PAST_S)
    assert seen[-1] <= seen[0] + 100.0 * took_s, "never faster than 100 times, and no jump"


def test_signals_are_handled_at_max_speed() -> None:
    async def main() -> bool:
        stop, clock = asyncio.Event(), VirtualClock()
        paced_time.get_running_loop().add_signal_handler(signal.SIGUSR1, stop.set)
        os.kill(os.getpid(), signal.SIGUSR1)
        while not stop.is_set():
            await clock.sleep(SHORT_S)
        return True

    assert paced_time.run(main())


def test_sockets_are_served_at_any_speed() -> None:
    async def main(speed: float) -> bytes:
        loop = paced_time.get_running_loop()
        loop.speed = speed

        async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            writer.write(await reader.readline())
            writer.close()

        async with await asyncio.start_server(echo, "127.0.0.1", 0) as server:
            port = server.sockets[0].getsockname()[1]
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            writer.write(b"hello\n")
            response = await reader.read()
            writer.close()
            return response

    assert [paced_time.run(main(speed)) for speed in (1.0, 100.0, MAX_SPEED)] == [b"hello\n"] * 3


def test_it_begins_at_zero() -> None:
    loop = PacedLoop()
    try:
        assert loop.time() == 0.0
    finally:
        loop.close()
