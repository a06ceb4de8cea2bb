"""Measures the cost of `unmoor run` under pod churn. Runs as its own process.

python -m tests.bench.churn --nodes 1000 --minutes 60

Pods of a realistic cluster are deleted, recreated and rescheduled in virtual time. Everything is
one process, and a sampling timer attributes CPU time. The server's history is compacted every
minute so that it does not count as memory growth. Generating the cluster is not timed.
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

from tests.bench.end_to_end import WARMUP_S, WATCHED, build_environment
from tests.bench.instruments import Stopwatch, memory_mb
from unmoor.model import kinds
from unmoor.model.config.settings import NAMESPACE
from unmoor.model.core.meta import Key
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import object_ref
from unmoor.runtime.cache.informer import Informer
from unmoor.runtime.cache.store import Store
from unmoor.runtime.middleware import ApiCall, ApiMiddleware
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.trace import StepRecord
from unmoor.sim import virtual_time
from unmoor.sim.apiserver.client import DirectApi
from unmoor.sim.clusters.profile import ClusterProfile
from unmoor.sim.environment import ControllerProcess, Environment, SimDelays

T = TypeVar("T")
PODS_PER_S = 10
SAMPLE_S = 0.004
_IS_UNMOOR = ContextVar("is_unmoor", default=False)


@contextmanager
def charge_cpu(*, to_unmoor: bool) -> Iterator[None]:
    """Attribute the enclosed work. Tasks created meanwhile inherit the attribution."""
    token = _IS_UNMOOR.set(to_unmoor)
    try:
        yield
    finally:
        _IS_UNMOOR.reset(token)


class CpuSampler:
    """Samples unmoor's CPU time. Each interval is charged to the code running at its end."""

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


class CountingApi(ApiMiddleware):
    """An API port that counts its calls."""

    def __init__(self, env: Environment) -> None:
        """Use a separate decoder, so that unmoor is charged for decoding its watches."""
        super().__init__(DirectApi(env.server))
        self.calls: Counter[str] = Counter()

    async def _intercept(self, call: ApiCall, send: Callable[[], Awaitable[T]]) -> T:
        self.calls[call.verb] += 1
        with charge_cpu(to_unmoor=False):
            return await send()


class ChurnRun:
    """A cluster with pod churn and a running unmoor."""

    def __init__(self, mix: ClusterProfile) -> None:
        self._mix = mix
        self.sampler = CpuSampler()
        self._rng = Random("churn")
        self.store = Store()
        self._replaceable: dict[Key, Pod] = {}
        self.store.subscribe(self._on_change)
        self.rows: list[dict[str, float]] = []
        self.calls: Counter[str] = Counter()
        self.steps: Counter[str] = Counter()
        self.crashes: list[str] = []
        self.deleted = 0

    async def run(self, minutes: int) -> None:
        """Run the cluster and record one row per minute."""
        env = await build_environment(self._mix, {}, SimDelays())
        async with env:
            informer = Informer(env.api, self.store, env.clock, jitter=Random(0).random)
            informer_task = asyncio.create_task(informer.run(WATCHED))
            await env.clock.sleep(WARMUP_S)
            api = CountingApi(env)
            options = OperatorOptions(namespace=NAMESPACE, lease=None)
            unmoor = ControllerProcess(env, options, api=api, observers=[self._on_step])
            with charge_cpu(to_unmoor=True):
                await unmoor.start()
            gc.collect()
            gc.freeze()
            for minute in range(1, minutes + 1):
                version = env.server.store.version
                await self._run_minute(env, unmoor, api)
                for table in env.server.store.tables.values():
                    table.trim_history(table.position_after(version) - table.trimmed)
                print(f"minute {minute} of {minutes}: {self.rows[-1]}", file=sys.stderr)
            self.calls = api.calls
            await unmoor.stop()
            informer_task.cancel()
            await asyncio.gather(informer_task, return_exceptions=True)

    async def _run_minute(
        self, env: Environment, unmoor: ControllerProcess, api: CountingApi
    ) -> None:
        watch, before, steps = Stopwatch(), api.calls.total(), self.steps.total()
        unmoor_s = self.sampler.unmoor_s
        for _ in range(60):
            await env.clock.sleep(1.0)
            unmoor.raise_if_crashed()
            for pod in self._pick_pods():
                await env.api.delete(object_ref(pod))
                self.deleted += 1
        self.rows.append(
            {
                "cpu_s": watch.cpu_s,
                "unmoor_cpu_s": self.sampler.unmoor_s - unmoor_s,
                "events": len(env.server.list(kinds.EVENTS).items),
                "calls": api.calls.total() - before,
                "steps": self.steps.total() - steps,
                "memory_mb": memory_mb("VmRSS"),
                "nodes": len(self.store.all(kinds.NODES)),
                "pods": len(self.store.all(kinds.PODS)),
            }
        )

    def _pick_pods(self) -> list[Pod]:
        """Choose the pods to delete this second, among those that will be recreated."""
        keys = sorted(self._replaceable)
        drawn = self._rng.sample(keys, min(PODS_PER_S, len(keys)))
        return [self._replaceable[key] for key in drawn]

    def _on_change(self, _kind: str, old: Any, new: Any) -> None:
        if isinstance(new, Pod) and is_recreated(new):
            self._replaceable[new.key] = new
        elif isinstance(old, Pod):
            self._replaceable.pop(old.key, None)

    def _on_step(self, record: StepRecord) -> None:
        self.steps[record.reconciler] += 1
        if record.crash:
            self.crashes.append(record.crash)


def is_recreated(pod: Pod) -> bool:
    is_excluded = pod.is_daemon_or_static or pod.is_terminal or pod.is_deleting or pod.is_unmanaged
    return bool(pod.node_name) and not is_excluded


def measure(nodes: int, minutes: int) -> dict[str, Any]:
    """Return the cost of each minute."""
    churn = ChurnRun(ClusterProfile(seed=1, nodes=nodes))
    with churn.sampler:
        virtual_time.run(churn.run(minutes))
    return {
        "minutes": minutes,
        "deleted": churn.deleted,
        "cpu_s": sum(row["cpu_s"] for row in churn.rows),
        "calls": churn.calls,
        "steps": churn.steps,
        "crashes": churn.crashes[:3],
        "rows": churn.rows,
    }


def main() -> None:
    """Print the figures as JSON."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--nodes", type=int, required=True)
    parser.add_argument("--minutes", type=int, required=True)
    args = parser.parse_args()
    print(json.dumps(measure(args.nodes, args.minutes)))


if __name__ == "__main__":
    main()
