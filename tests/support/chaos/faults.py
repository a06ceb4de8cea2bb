"""Names of network faults, and schedules that decide when each occurs.

Connections and each kind of request draw from separate seeded sequences, so the faults do not
depend on request order or timing. Every fault occurs once before any repeats.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from random import Random
from typing import NamedTuple, Protocol


class Fault(NamedTuple):
    """``after`` is the number of bytes, or of watch lines, that pass before the fault."""

    name: str
    after: int = 0


CONNECTION_FAULT_NAMES = (
    "refused",  # reset as soon as it is accepted
    "half-open",  # accepted, but never sends a byte
    "no TLS",  # a plain HTTP server answers
    "impostor",  # an untrusted certificate
    "cut",
    "reset",
    "half-closed",  # sends EOF without close_notify, but keeps reading
    "frozen",  # open, but no data passes in either direction
    "garbled",  # a bit flips
    "trickle",  # a byte at a time
)
"""TCP-level faults."""

REQUEST_FAULT_NAMES = (
    "no response: closed",
    "no response: reset",
    "400 echoing the request",
    "502 page",
    "503 page",
    "504 page",
    "429",
    "401",
    "302",
    "login page",
    "empty object",
    "no response",
    "503 that hangs",
    "429 with a long Retry-After",
)
"""The request does not reach the server. Faults that end in a timeout are last."""

RESPONSE_FAULT_NAMES = (
    "lost: timeout",
    "Content-Length too large",
    "never ends",
    "bad chunk",
    "slow headers",
    "slow body",
    "lost: closed",
    "lost: reset",
    "lost: 502 page",
    "truncated",
    "truncated: reset",
    "Content-Length too small",
    "no last chunk",
    "invalid gzip",
    "garbage",
    "gzipped",
    "100 first",
    "HTTP/1.0",
    "twice",
    "response to another request",
    "stale response",
    "closes after the response",
    "unsolicited response",
)
"""The request reaches the server. Faults that end in a timeout are first."""

READ_FAULT_NAMES = ("410", *REQUEST_FAULT_NAMES, *RESPONSE_FAULT_NAMES)
WRITE_FAULT_NAMES = (*REQUEST_FAULT_NAMES, *RESPONSE_FAULT_NAMES)

LINE_FAULT_NAMES = (
    "slow line",
    "EOF mid-line",
    "closed mid-line",
    "reset mid-line",
    "garbled line",
    "line twice",
    "late line",
    "line again later",
)

BETWEEN_LINE_FAULT_NAMES = (
    "silence",
    "slow headers",
    "bad chunk",
    "endless line",
    "invalid gzip",
    "ends",
    "cut",
    "reset",
    "HTML mid-stream",
    "expired",
    "server error",
)

WATCH_FAULT_NAMES = ("410", *REQUEST_FAULT_NAMES, *BETWEEN_LINE_FAULT_NAMES, *LINE_FAULT_NAMES)

_MAX_LINES = 4
_MAX_BYTES = 12_000
"""The TLS handshake takes about 2,000 bytes; the rest are responses."""


class FaultSequence:
    """Faults in a seeded order, mixed with draws that have no fault."""

    def __init__(
        self, name: str, faults: Sequence[str], max_after: int, clean_per_fault: int = 1
    ) -> None:
        self._rng = Random(name)
        self._faults = faults
        self._max_after = max_after
        self._clean_per_fault = clean_per_fault
        self._iterator = self._generate()

    def draw(self) -> Fault | None:
        return next(self._iterator)

    def _generate(self) -> Iterator[Fault | None]:
        while True:
            names = [*self._faults, *[""] * (self._clean_per_fault * len(self._faults))]
            self._rng.shuffle(names)
            for fault_name in names:
                after = self._rng.randint(0, self._max_after)
                yield Fault(fault_name, after) if fault_name else None


class FaultSchedule(Protocol):
    """Chooses the fault for each connection and request; called once for each."""

    def on_connection(self) -> Fault | None: ...
    def on_read(self, path: str) -> Fault | None: ...
    def on_write(self, path: str) -> Fault | None: ...
    def on_watch(self, path: str) -> Fault | None: ...


class RandomFaults:
    """Injects random faults until disabled, and counts them in ``injected``."""

    def __init__(self, seed: int | str) -> None:
        self._seed = seed
        self._sequences: dict[str, FaultSequence] = {}
        self._injected_event = asyncio.Event()
        self.is_disabled = False
        self.injected: Counter[str] = Counter()

    async def wait_for_faults(self, count: int, timeout_s: float) -> None:
        """Wait until ``count`` more faults have been injected."""
        target = self.injected.total() + count
        async with asyncio.timeout(timeout_s):
            while self.injected.total() < target:
                self._injected_event.clear()
                await self._injected_event.wait()

    def on_connection(self) -> Fault | None:
        return self._draw("wire", CONNECTION_FAULT_NAMES, _MAX_BYTES, clean_per_fault=3)

    def on_read(self, path: str) -> Fault | None:
        return self._draw(f"read {path}", READ_FAULT_NAMES, 0)

    def on_write(self, path: str) -> Fault | None:
        return self._draw(f"write {path}", WRITE_FAULT_NAMES, 0)

    def on_watch(self, path: str) -> Fault | None:
        return self._draw(f"watch {path}", WATCH_FAULT_NAMES, _MAX_LINES)

    def _draw(
        self, key: str, faults: Sequence[str], max_after: int, clean_per_fault: int = 1
    ) -> Fault | None:
        if self.is_disabled:
            return None
        if key not in self._sequences:
            name = f"{self._seed}/{key}"
            self._sequences[key] = FaultSequence(name, faults, max_after, clean_per_fault)
        fault = self._sequences[key].draw()
        if fault is not None:
            self.injected[f"{key.partition(' ')[0]}: {fault.name}"] += 1
            self._injected_event.set()
        return fault


class SingleFault:
    """Injects one fault at the first opportunity.

    ``stage`` is "wire", "read", "write" or "watch".
    """

    def __init__(self, stage: str, fault: Fault) -> None:
        self._stage, self.fault = stage, fault
        self.was_injected = False
        self.on_inject: Callable[[], None] = lambda: None

    def on_connection(self) -> Fault | None:
        return self._inject("wire")

    def on_read(self, _path: str) -> Fault | None:
        return self._inject("read")

    def on_write(self, _path: str) -> Fault | None:
        return self._inject("write")

    def on_watch(self, _path: str) -> Fault | None:
        return self._inject("watch")

    def _inject(self, stage: str) -> Fault | None:
        if self.was_injected or stage != self._stage:
            return None
        self.was_injected = True
        self.on_inject()
        return self.fault
