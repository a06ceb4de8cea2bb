"""Keeps the speed of the machine from deciding a test that uses real sockets or processes."""

import asyncio
import functools
import inspect
import selectors
import time

TIMEOUT_S = 300.0
"""The limit of a wait for something that must happen. It detects a hang, and asserts no speed."""
POLL_S = 0.05
ITERATION_S = 0.00005
"""What one iteration of the loop counts for, so that timers fire even if it is never idle."""


class WaitTimeoutError(AssertionError):
    """A condition was not met in time."""


def eventually(description, probe, *, timeout_s=TIMEOUT_S, poll_s=POLL_S):
    """Poll until the probe's result is truthy, and return it."""
    deadline = time.monotonic() + timeout_s  # noqa: TID251
    while not (result := probe()):
        if time.monotonic() > deadline:  # noqa: TID251
            raise _timed_out(description, timeout_s, result)
        time.sleep(poll_s)  # noqa: TID251
    return result


async def wait_until(description, probe, *, timeout_s=TIMEOUT_S, poll_s=POLL_S):
    """Like ``eventually``, in a coroutine. The probe may be async, and is cancelled if it hangs."""
    result = None
    try:
        async with asyncio.timeout(timeout_s) as limit:
            while True:
                answer = probe()
                if result := await answer if inspect.isawaitable(answer) else answer:
                    return result
                await asyncio.sleep(poll_s)
    except TimeoutError as error:
        if limit.expired():
            raise _timed_out(description, timeout_s, result) from error
        raise


def _timed_out(description, timeout_s, result):
    return WaitTimeoutError(f"{description}: not within {timeout_s:g} s (last result: {result!r})")


class _IdleTimeSelector(selectors.DefaultSelector):
    now_s = 0.0

    def select(self, timeout=None):
        events = super().select(timeout)
        self.now_s += timeout if timeout and not events else ITERATION_S
        return events


class _IdleTimeLoop(asyncio.SelectorEventLoop):
    def __init__(self):
        self._clock = _IdleTimeSelector()
        super().__init__(self._clock)

    def time(self):
        return self._clock.now_s


def in_idle_time(test):
    """Run an async test on a loop whose clock counts waits, but neither work nor a lack of CPU.

    If the client and the server share this loop, even a short timeout fires only when the server
    really does not answer.
    """

    @functools.wraps(test)
    def run(*args, **kwargs):
        with asyncio.Runner(loop_factory=_IdleTimeLoop) as runner:
            runner.run(test(*args, **kwargs))

    return run
