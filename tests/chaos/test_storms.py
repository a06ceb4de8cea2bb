"""Network faults against the embedded server: the informer cache must always converge.

tests/chaos/e2e runs the same scenarios against a real API server.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable
from datetime import UTC, datetime
from functools import partial
from typing import Any, TypeAlias

from tests.chaos import storms
from tests.chaos.answers import REQUEST_FAULTS, RESPONSE_FAULTS
from tests.chaos.far import FAST_TIMING, Endpoint, assert_no_leaks
from tests.chaos.streams import BETWEEN_LINE_FAULTS, LINE_FAULTS
from tests.chaos.troubles import (
    BETWEEN_LINE_FAULT_NAMES,
    CONNECTION_FAULT_NAMES,
    LINE_FAULT_NAMES,
    READ_FAULT_NAMES,
    RESPONSE_FAULT_NAMES,
    WATCH_FAULT_NAMES,
    WRITE_FAULT_NAMES,
    Fault,
    RandomFaults,
)
from unmoor.lifecycle.effects import Delete, Evict
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import Api
from unmoor.sim.apiserver import CONFORMANT, ApiServer
from unmoor.sim.direct import BOOKMARK_INTERVAL_S, DirectApi, send_bookmarks
from unmoor.sim.http import HttpApiServer

SEEDS = range(1, 13)
MAX_CONCURRENT_RUNS = 6
"""More runs would slow each other down with TLS handshakes."""


def wall() -> datetime:
    return datetime.now(UTC)  # noqa: TID251  # the server needs a real clock


@contextlib.asynccontextmanager
async def embedded_server(
    bookmark_interval_s: float = BOOKMARK_INTERVAL_S,
) -> AsyncIterator[tuple[Endpoint, Api]]:
    server = ApiServer(wall, seed=1, features=CONFORMANT)
    async with HttpApiServer(server) as http_server:
        bookmark_task = asyncio.create_task(
            send_bookmarks(server, SystemClock(), interval_s=bookmark_interval_s)
        )
        try:
            yield (
                Endpoint(http_server.port, http_server.ca_pem, http_server.token),
                DirectApi(server),
            )
        finally:
            bookmark_task.cancel()
            await asyncio.wait({bookmark_task})


Scenario: TypeAlias = Callable[[Endpoint, Api], Coroutine[Any, Any, None]]


async def run_concurrently(
    scenarios: Iterable[Scenario], bookmark_interval_s: float = BOOKMARK_INTERVAL_S
) -> None:
    """Run each scenario against its own server, several at a time: they mostly wait."""
    semaphore = asyncio.Semaphore(MAX_CONCURRENT_RUNS)

    async def run(scenario: Scenario) -> None:
        async with semaphore, embedded_server(bookmark_interval_s) as (endpoint, direct):
            await scenario(endpoint, direct)

    async with assert_no_leaks(), asyncio.TaskGroup() as tasks:
        for scenario in scenarios:
            tasks.create_task(run(scenario))


async def test_cache_converges_after_random_faults() -> None:
    await run_concurrently(partial(storms.run_random_faults, seed=seed) for seed in SEEDS)


SINGLE_FAULTS: dict[str, list[tuple[str, Fault]]] = {
    "wire": [("wire", Fault(name, 3000)) for name in CONNECTION_FAULT_NAMES],
    "read": [("read", Fault(name)) for name in READ_FAULT_NAMES],
    "watch": [("watch", Fault(name)) for name in WATCH_FAULT_NAMES],
}


async def test_cache_recovers_from_each_single_fault() -> None:
    # Bookmarks keep recovered clients from reconnecting while the others recover.
    bookmark_interval_s = FAST_TIMING.watch_silence_s / 2
    await run_concurrently(
        (partial(storms.run_single_faults, faults=faults) for faults in SINGLE_FAULTS.values()),
        bookmark_interval_s,
    )


async def test_each_increment_is_written_exactly_once() -> None:
    await run_concurrently(partial(storms.run_counter, seed=seed) for seed in (1, 2))


async def test_replacement_pod_with_same_name_is_not_removed() -> None:
    await run_concurrently(
        partial(storms.run_pod_removal, seed=1, effect_type=effect_type)
        for effect_type in (Delete, Evict)
    )


def test_same_seed_gives_same_faults() -> None:
    def draw_faults(seed: int) -> list[Fault | None]:
        schedule = RandomFaults(seed)
        paths = ("/nodes", "/pods")
        return [schedule.on_connection() for _ in range(50)] + [
            hook(path)
            for hook in (schedule.on_read, schedule.on_write, schedule.on_watch)
            for path in paths
            for _ in range(50)
        ]

    assert draw_faults(1) == draw_faults(1) != draw_faults(2)


def test_every_fault_name_has_an_implementation() -> None:
    assert REQUEST_FAULTS.keys() | RESPONSE_FAULTS.keys() == {
        *READ_FAULT_NAMES,
        *WRITE_FAULT_NAMES,
        "",
    }
    assert set(RESPONSE_FAULT_NAMES) <= RESPONSE_FAULTS.keys()
    assert LINE_FAULTS.keys() == set(LINE_FAULT_NAMES)
    assert BETWEEN_LINE_FAULTS.keys() | {"slow head", "no gzip"} == set(BETWEEN_LINE_FAULT_NAMES)
