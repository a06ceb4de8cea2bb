"""Virtual time: an asyncio event loop that jumps to its next timer instead of waiting.

Production code runs on it unchanged. No task may wait for another thread or process: a loop with no
ready callback and no timer raises ``Deadlock``.

Interesting failures take hours of cluster time. A separate simulator loop would test itself, and
short sleeps are flaky and do not shorten grace periods or TTLs. Nothing patches ``time``. Every
interval is a setting, so scenarios also run on a real control plane. ``unmoor sim up`` scales one
clock for all components, so at speeds other than 1, ``kubectl describe`` shows wrong ages.
"""

import asyncio
import gc
import heapq
from collections import deque
from collections.abc import Callable, Coroutine
from contextvars import Context
from datetime import UTC, datetime, timedelta
from typing import Any

from unmoor.model.moment import Moment

EPOCH = datetime(2026, 1, 5, 8, 0, tzinfo=UTC)
"""The default start of simulated time: a Monday morning."""


type TimeJumpHook = Callable[[float], object]
"""Called with the length of each skipped interval, in seconds."""
MAX_ITERATIONS_PER_INSTANT = 300_000
"""More loop iterations than this without time advancing count as a livelock."""
GC_THRESHOLDS = (20_000, 3, 3)
"""Most objects of a simulation are freed within a pass, so earlier collections find little."""
MIN_TIMERS_TO_SWEEP = 100
"""With more timers than this, cancelled timers are removed from the heap once they are the
majority.
"""


class Deadlock(RuntimeError):
    """Every task is blocked and no timer is set."""


class Livelock(RuntimeError):
    """Tasks keep waking each other and time never advances."""


class VirtualLoop(asyncio.SelectorEventLoop):
    """An event loop whose clock starts at 0 and skips every wait.

    It polls no sockets. One iteration advances time if nothing is ready, appends due timers to the
    ready queue and runs that queue. This is the simulator's hot path, so it bypasses the base
    class.
    """

    _ready: deque[asyncio.Handle]
    """The base class's ready queue."""
    _scheduled: list[asyncio.TimerHandle]
    """The base class's timer heap."""
    _timer_cancelled_count: int
    """Number of cancelled timers in the heap."""
    _stopping: bool

    def __init__(self, on_jump: TimeJumpHook | None = None) -> None:
        """``on_jump`` may block, to slow the run down for a viewer."""
        self._virtual_s = 0.0
        self._on_jump = on_jump
        self._iterations_at_instant = 0
        super().__init__()

    def time(self) -> float:
        return self._virtual_s

    def skip(self, seconds: float) -> None:
        """Advance the clock as if every task had been suspended. Overdue timers then fire once."""
        self._virtual_s += seconds

    def call_soon[*Ts](
        self, callback: Callable[[*Ts], object], *args: *Ts, context: Context | None = None
    ) -> asyncio.Handle:
        handle = asyncio.Handle(callback, args, self, context)
        self._ready.append(handle)
        return handle

    def _run_once(self) -> None:
        ready, timers = self._ready, self._sweep_timers()
        if ready or self._stopping or (timers and timers[0].when() <= self._virtual_s):
            self._iterations_at_instant += 1
            if self._iterations_at_instant > MAX_ITERATIONS_PER_INSTANT:
                self._iterations_at_instant = 0
                raise Livelock(
                    f"virtual time is not advancing at {self._virtual_s:.3f} s; "
                    f"{self._describe_tasks()}"
                )
        elif timers:
            self._iterations_at_instant = 0
            next_at = timers[0].when()
            jump_s, self._virtual_s = next_at - self._virtual_s, next_at
            if self._on_jump is not None:
                self._on_jump(jump_s)
        else:
            raise Deadlock(
                f"all tasks are blocked at {self._virtual_s:.3f} s; {self._describe_tasks()}"
            )
        while timers and timers[0].when() <= self._virtual_s:
            ready.append(_pop_timer(timers))
        for _ in range(len(ready)):
            handle = ready.popleft()
            if not handle.cancelled():
                handle._run()  # noqa: SLF001 - as the base class calls it

    def _sweep_timers(self) -> list[asyncio.TimerHandle]:
        """Drop cancelled timers from the top of the heap, and return the heap."""
        timers = self._scheduled
        if len(timers) > MIN_TIMERS_TO_SWEEP and 2 * self._timer_cancelled_count > len(timers):
            live = [timer for timer in timers if not timer.cancelled()]
            heapq.heapify(live)
            self._scheduled, self._timer_cancelled_count = live, 0
            return live
        while timers and timers[0].cancelled():
            _pop_timer(timers)
            self._timer_cancelled_count -= 1
        return timers

    def _describe_tasks(self) -> str:
        tasks = sorted(asyncio.all_tasks(self), key=lambda t: t.get_name())
        return "; ".join(f"{t.get_name()} in {_task_location(t)}" for t in tasks) or "no tasks"


def _pop_timer(timers: list[asyncio.TimerHandle]) -> asyncio.TimerHandle:
    """Pop the earliest timer, and mark it so that cancelling it later does not count as a cancelled
    timer in the heap.
    """
    timer = heapq.heappop(timers)
    timer._scheduled = False  # type: ignore[attr-defined]  # noqa: SLF001  # as the base class does
    return timer


def _task_location(task: asyncio.Task[Any]) -> str:
    """Return the innermost coroutine and line at which the task is suspended."""
    coroutine: Any = task.get_coro()
    location = "a new task"
    while coroutine is not None and getattr(coroutine, "cr_frame", None) is not None:
        frame = coroutine.cr_frame
        location = f"{coroutine.__qualname__}:{frame.f_lineno}"
        coroutine = coroutine.cr_await
    return location


class VirtualClock:
    """The simulated clock. ``skew_s`` offsets this process's wall clock from true time."""

    def __init__(self, epoch: datetime = EPOCH) -> None:
        self._epoch = epoch
        self._last: tuple[float, float, Moment] | None = None
        self.skew_s = 0.0

    def now(self) -> Moment:
        """Read both clocks. The last reading is cached, since many calls share an instant."""
        mono = asyncio.get_running_loop().time()
        last = self._last
        if last is not None and last[0] == mono and last[1] == self.skew_s:
            return last[2]
        moment = Moment(wall=self._epoch + timedelta(seconds=mono + self.skew_s), mono=mono)
        self._last = (mono, self.skew_s, moment)
        return moment

    def wall(self) -> datetime:
        """Return true wall time, ignoring skew, as the simulated API server stamps it."""
        return self._epoch + timedelta(seconds=asyncio.get_running_loop().time())

    async def sleep(self, delay_s: float) -> None:
        await asyncio.sleep(max(delay_s, 0.0))


def run[T](main: Coroutine[Any, Any, T], *, on_jump: TimeJumpHook | None = None) -> T:
    thresholds = gc.get_threshold()
    gc.set_threshold(*GC_THRESHOLDS)
    try:
        with asyncio.Runner(loop_factory=lambda: VirtualLoop(on_jump)) as runner:
            return runner.run(main)
    finally:
        gc.set_threshold(*thresholds)
