"""Runs a test in virtual time, and waits there for a condition."""

import asyncio
import functools
import inspect
from contextlib import suppress

from tests.support import real_time
from unmoor.sim.virtual_time import VirtualLoop, run

TIMEOUT_S = 300.0
REACTION_S = 0.01
"""By this time after a write, the informers have seen it and their controllers have reacted."""


def in_virtual_time(test):
    """Run an async test in virtual time."""

    @functools.wraps(test)
    def wrapper(*args, **kwargs):
        run(test(*args, **kwargs))

    return wrapper


async def until(server, condition, timeout_s=TIMEOUT_S):
    """Wait until ``condition``, which may be async, returns a true value, and return that value.

    It is evaluated at once, after writes to the API server, and a last time at the timeout.
    """
    loop, has_changed = asyncio.get_running_loop(), asyncio.Event()
    end_s = loop.time() + timeout_s

    def wake(_resource, _record):
        has_changed.set()

    server.observers.append(wake)
    try:
        while True:
            has_changed.clear()
            value = condition()
            if value := await value if inspect.isawaitable(value) else value:
                return value
            assert loop.time() < end_s, f"the condition is still {value!r} after {timeout_s:g}s"
            with suppress(TimeoutError):
                async with asyncio.timeout_at(end_s):
                    await has_changed.wait()
                    await asyncio.sleep(REACTION_S)
    finally:
        server.observers.remove(wake)


async def wait_in_any_time(api, description, probe, timeout_s):
    """Wait in a test that runs both in virtual time, with a ``DirectApi``, and in real time."""
    if not isinstance(asyncio.get_running_loop(), VirtualLoop):
        return await real_time.wait_until(description, probe, timeout_s=timeout_s, poll_s=0.1)
    try:
        return await until(api._server, probe, timeout_s)
    except AssertionError as error:
        error.add_note(f"it was waiting for this: {description}")
        raise
