"""An event loop whose clock runs at a configurable multiple of real time.

Controllers, cloud, API server and unmoor all read this clock, so they run at the same speed. At
``MAX_SPEED`` waits are skipped, as in virtual time; at 1 the loop runs in real time. Sockets and
signals are served at any speed.
"""

import asyncio
import selectors
from collections.abc import Coroutine
from math import inf
from typing import Any

MAX_SPEED = inf
"""The speed at which the loop skips every wait."""


class _PacedSelector(selectors.DefaultSelector):
    """Scales the loop's timeouts by its speed."""

    def __init__(self, loop: PacedLoop) -> None:
        super().__init__()
        self._loop = loop

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if timeout is None or timeout <= 0:
            return super().select(timeout)
        if self._loop.speed != MAX_SPEED:
            return super().select(timeout / self._loop.speed)
        ready = super().select(0)
        if not ready:
            self._loop.skip(timeout)
        return ready


class PacedLoop(asyncio.SelectorEventLoop):
    """An event loop whose clock starts at 0 and runs ``speed`` times faster than real time."""

    def __init__(self, speed: float = MAX_SPEED) -> None:
        """``speed`` must be above 0."""
        self._speed = speed
        self._base_sim_s = 0.0
        self._base_real_s = super().time()
        super().__init__(_PacedSelector(self))

    def time(self) -> float:
        if self._speed == MAX_SPEED:
            return self._base_sim_s
        return self._base_sim_s + (super().time() - self._base_real_s) * self._speed

    @property
    def speed(self) -> float:
        """Simulated seconds per real second. Changing it does not move the clock."""
        return self._speed

    @speed.setter
    def speed(self, speed: float) -> None:
        self._base_sim_s, self._base_real_s = self.time(), super().time()
        self._speed = speed

    def skip(self, seconds: float) -> None:
        """Advance the clock without waiting."""
        self._base_sim_s += seconds


def get_running_loop() -> PacedLoop:
    loop = asyncio.get_running_loop()
    assert isinstance(loop, PacedLoop), "the running event loop is not a PacedLoop"
    return loop


def run[T](main: Coroutine[Any, Any, T]) -> T:
    """Run ``main`` to completion. The loop starts at ``MAX_SPEED``; ``main`` can change it."""
    loop = PacedLoop()
    with asyncio.Runner(loop_factory=lambda: loop) as runner:
        try:
            return runner.run(main)
        finally:
            loop.speed = 1  # The runner waits for threads with a timeout, which must be real time.
