"""What does `unmoor run` cost while pods come and go? (a process of its own)

python -m tests.bench.churning --nodes 1000 --minutes 60

A realistic cluster in virtual time: so many pods a second are deleted, their workloads make others,
the scheduler finds them places. All is one process: a sampling timer says whose the processor time
is. The server's history is compacted every minute, so it does not count as growth of memory.

Must not: count how long it takes to make the cluster up.
"""

from __future__ import annotations

import argparse
import asyncio
import gc
import json
import signal
import sys
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from random import Random
from typing import Any, TypeVar

from tests.bench.gauges import Stopwatch, memory_mb
from tests.bench.living import PRELUDE_S, WATCHED, peopled
from unmoor.model import kinds
from unmoor.model.base import Key
from unmoor.model.kinds import ref_of
from unmoor.model.pod import Pod
from unmoor.model.settings import NAMESPACE
from unmoor.runtime.around import ApiAround, Call
from unmoor.runtime.controller import Options
from unmoor.runtime.informer import Informer
from unmoor.runtime.store import Store
from unmoor.runtime.story import Record
from unmoor.sim import virtual
from unmoor.sim.clusters.mix import Mix
from unmoor.sim.direct import DirectApi
from unmoor.sim.world import Delays, Process, World

T = TypeVar("T")
PODS_A_SECOND = 10
SAMPLE_S = 0.004
_IS_UNMOOR = ContextVar("is_unmoor", default=False)


@contextmanager
def charged(*, to_unmoor: bool) -> Iterator[None]:
    """Say whose work this is; tasks that are created meanwhile inherit it."""
    token = _IS_UNMOOR.set(to_unmoor)
    try:
        yield
    finally:
        _IS_UNMOOR.reset(token)


class Sampler:
    """Processor seconds of unmoor: each interval is charged to whoever runs at its end."""

    def __init__(self) -> None:
        self.unmoor_s = 0.0
        self._last_s = 0.0

    def __enter__(self) -> None:
        self._last_s = time.process_time()
        signal.signal(signal.SIGPROF, self._sample)
        signal.setitimer(signal.ITIMER_PROF, SAMPLE_S, SAMPLE_S)

    def __exit__(self, *_: object) -> None:
        signal.setitimer(signal.ITIMER_PROF, 0)

    def _sample(self, *_: object) -> None:
        before_s, self._last_s = self._last_s, time.process_time()
        if _IS_UNMOOR.get():
            self.unmoor_s += self._last_s - before_s


class Counted(ApiAround):
    """The API port, with a count of what went through."""

    def __init__(self, world: World) -> None:
        """With a decoder of its own, so that unmoor pays for decoding what it watches."""
        super().__init__(DirectApi(world.server))
        self.calls: Counter[str] = Counter()

    async def _through(self, call: Call, ask: Callable[[], Awaitable[T]]) -> T:
        self.calls[call.verb] += 1
        with charged(to_unmoor=False):
            return await ask()


class Hour:
    """A cluster with pods that come and go, with unmoor in it."""

    def __init__(self, mix: Mix) -> None:
        self._mix = mix
        self.sampler = Sampler()
        self._dice = Random("churn")
        self.store = Store()
        self._replaceable: dict[Key, Pod] = {}
        self.store.subscribe(self._changed)
        self.rows: list[dict[str, float]] = []
        self.calls: Counter[str] = Counter()
        self.steps: Counter[str] = Counter()
        self.crashes: list[str] = []
        self.deleted = 0

    async def live(self, minutes: int) -> None:
        """A row for each minute."""
        world = await peopled(self._mix, {}, Delays())
        async with world:
            informer = Informer(world.api, self.store, world.clock, jitter=Random(0).random)
            following = asyncio.create_task(informer.run(WATCHED))
            await world.clock.sleep(PRELUDE_S)
            api = Counted(world)
            options = Options(namespace=NAMESPACE, lease=None)
            unmoor = Process(world, options, api=api, observers=[self._heard])
            with charged(to_unmoor=True):
                await unmoor.start()
            gc.collect()
            gc.freeze()
            for minute in range(1, minutes + 1):
                version = world.server.store.version
                await self._minute(world, unmoor, api)
                for table in world.server.store.tables.values():
                    table.forget(table.position_after(version) - table.trimmed)
                print(f"minute {minute} of {minutes}: {self.rows[-1]}", file=sys.stderr)
            self.calls = api.calls
            await unmoor.stop()
            following.cancel()
            await asyncio.gather(following, return_exceptions=True)

    async def _minute(self, world: World, unmoor: Process, api: Counted) -> None:
        watch, before, steps = Stopwatch(), api.calls.total(), self.steps.total()
        unmoor_s = self.sampler.unmoor_s
        for _ in range(60):
            await world.clock.sleep(1.0)
            unmoor.check()
            for pod in self._going():
                await world.api.delete(ref_of(pod))
                self.deleted += 1
        self.rows.append(
            {
                "cpu_s": watch.cpu_s,
                "unmoor_cpu_s": self.sampler.unmoor_s - unmoor_s,
                "events": len(world.server.list(kinds.EVENTS).items),
                "calls": api.calls.total() - before,
                "steps": self.steps.total() - steps,
                "memory_mb": memory_mb("VmRSS"),
                "nodes": len(self.store.all(kinds.NODES)),
                "pods": len(self.store.all(kinds.PODS)),
            }
        )

    def _going(self) -> list[Pod]:
        """Who is deleted this second: anybody whose workload will make another."""
        keys = sorted(self._replaceable)
        drawn = self._dice.sample(keys, min(PODS_A_SECOND, len(keys)))
        return [self._replaceable[key] for key in drawn]

    def _changed(self, _kind: str, old: Any, new: Any) -> None:
        if isinstance(new, Pod) and _has_a_successor(new):
            self._replaceable[new.key] = new
        elif isinstance(old, Pod):
            self._replaceable.pop(old.key, None)

    def _heard(self, record: Record) -> None:
        self.steps[record.reconciler] += 1
        if record.crash:
            self.crashes.append(record.crash)


def _has_a_successor(pod: Pod) -> bool:
    is_out = pod.is_of_its_node or pod.is_terminal or pod.is_deleting or pod.is_naked
    return bool(pod.node_name) and not is_out


def measured(nodes: int, minutes: int) -> dict[str, Any]:
    """What each minute has cost."""
    hour = Hour(Mix(seed=1, nodes=nodes))
    with hour.sampler:
        virtual.run(hour.live(minutes))
    return {
        "minutes": minutes,
        "deleted": hour.deleted,
        "cpu_s": sum(one["cpu_s"] for one in hour.rows),
        "calls": hour.calls,
        "steps": hour.steps,
        "crashes": hour.crashes[:3],
        "rows": hour.rows,
    }


def main() -> None:
    """Print the figures as JSON."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--nodes", type=int, required=True)
    parser.add_argument("--minutes", type=int, required=True)
    given = parser.parse_args()
    print(json.dumps(measured(given.nodes, given.minutes)))


if __name__ == "__main__":
    main()
