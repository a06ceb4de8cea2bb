"""Shared setup for the network faults tests."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable
from datetime import UTC, datetime
from typing import Any

from tests.support.chaos.client import Endpoint, assert_no_leaks
from tests.support.chaos.faults import (
    CONNECTION_FAULT_NAMES,
    READ_FAULT_NAMES,
    WATCH_FAULT_NAMES,
    Fault,
)
from unmoor.runtime.clock import SystemClock
from unmoor.runtime.ports import Api
from unmoor.sim.apiserver import CONFORMANT, ApiServer
from unmoor.sim.apiserver.client import BOOKMARK_INTERVAL_S, DirectApi, send_bookmarks
from unmoor.sim.http import HttpApiServer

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


type Scenario = Callable[[Endpoint, Api], Coroutine[Any, Any, None]]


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


SINGLE_FAULTS: dict[str, list[tuple[str, Fault]]] = {
    "wire": [("wire", Fault(name, 3000)) for name in CONNECTION_FAULT_NAMES],
    "read": [("read", Fault(name)) for name in READ_FAULT_NAMES],
    "watch": [("watch", Fault(name)) for name in WATCH_FAULT_NAMES],
}
