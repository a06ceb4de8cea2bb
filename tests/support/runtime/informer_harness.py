"""An informer that syncs a scripted server into a store, in virtual time."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from tests.support.runtime.scripted_api import ScriptedApi, advance_time
from unmoor.model.config.timing import Timing
from unmoor.model.kinds import NODES, Resource
from unmoor.runtime.cache.informer import Informer
from unmoor.runtime.cache.store import Store
from unmoor.runtime.ports import ALL, Query
from unmoor.sim.virtual_time import VirtualClock, run

SETTLE_S = 2 * Timing().max_watch_backoff_s


class InformerHarness:
    """A scripted server, an informer and a store."""

    def __init__(self, jitter: float = 1.0) -> None:
        self.api = ScriptedApi()
        self.store = Store()
        self.reports: list[str] = []
        self.informer = Informer(
            self.api, self.store, VirtualClock(), jitter=lambda: jitter, report=self._report
        )

    def _report(self, resource: Resource[Any], problem: str) -> None:
        self.reports.append(f"{resource.plural}: {problem}")

    def names(self) -> list[str]:
        return [node.name for node in self.store.sorted(NODES)]

    def is_in_sync(self) -> bool:
        cached = {key: obj.metadata.resource_version for key, obj in self.store.all(NODES).items()}
        on_server = self.api.objects["Node"].items()
        return cached == {key: body["metadata"]["resourceVersion"] for key, body in on_server}

    def times(self, verb: str) -> list[float]:
        return [at for at, called, _ in self.api.calls if called == verb]


def run_informer(
    scenario: Callable[[InformerHarness], Awaitable[None]],
    *,
    resources: tuple[Resource[Any], ...] = (NODES,),
    query: Query = ALL,
    jitter: float = 1.0,
    before: Callable[[InformerHarness], None] = lambda _: None,
) -> InformerHarness:
    """Run an informer for the duration of ``scenario``."""
    env = InformerHarness(jitter)

    async def main() -> None:
        before(env)
        queries = {resource.kind: query for resource in resources}
        task = asyncio.create_task(env.informer.run(resources, queries))
        await scenario(env)
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task

    run(main())
    return env


async def idle(_: InformerHarness) -> None:
    await advance_time(SETTLE_S)
