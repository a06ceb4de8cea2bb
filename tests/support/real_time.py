"""Keeps the speed of the machine from deciding a test that uses real sockets or processes."""

import asyncio
import functools
import selectors

TIMEOUT_S = 300.0
"""The limit of a wait for something that must happen. It detects a hang, and asserts no speed."""
ITERATION_S = 0.00005
"""What one iteration of the loop counts for, so that timers fire even if it is never idle."""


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
