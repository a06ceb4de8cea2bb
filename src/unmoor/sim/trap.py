"""Crash points."""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum

from unmoor.runtime.around import ApiCall
from unmoor.runtime.ports import Unreachable


class CrashTiming(Enum):
    """Whether the crash comes before or after the write."""

    BEFORE = "before"
    AFTER = "after"


class CrashPoint:
    """Crashes one process at a write. API and cloud writes are counted together."""

    def __init__(self) -> None:
        """Start disarmed; writes are counted regardless."""
        self.writes = 0
        """Number of writes started."""
        self.is_triggered = False
        self._target_write = 0
        self._timing = CrashTiming.BEFORE
        self._on_crash: Callable[[], None] = _noop

    def arm(self, nth: int, timing: CrashTiming, on_crash: Callable[[], None]) -> None:
        """Call ``on_crash`` at the ``nth`` write from now."""
        assert nth > 0, "the next one is number 1"
        self._target_write, self._timing, self._on_crash = self.writes + nth, timing, on_crash
        self.is_triggered = False

    def disarm(self) -> None:
        """Let all calls through again."""
        self._target_write = 0
        self.is_triggered = False

    def before(self, call: ApiCall) -> None:
        """Run before a request is sent."""
        self._raise_if_triggered()
        if call.is_write:
            self.writes += 1
            if self.writes == self._target_write and self._timing is CrashTiming.BEFORE:
                self._trigger()

    def after(self, call: ApiCall) -> None:
        """Run after the server responds. Writes complete in the order in which they start."""
        self._raise_if_triggered()
        if (
            call.is_write
            and self.writes == self._target_write
            and self._timing is CrashTiming.AFTER
        ):
            self._trigger()

    def _raise_if_triggered(self) -> None:
        if self.is_triggered:
            raise Unreachable("the plug was pulled")

    def _trigger(self) -> None:
        self.is_triggered = True
        self._on_crash()
        raise Unreachable("the plug was pulled")


def _noop() -> None:
    """Do nothing."""
