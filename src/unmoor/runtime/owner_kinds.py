"""Watches a custom kind of owner, such as Argo's Rollout, once it controls a ReplicaSet.

Other clusters get no request for it. Without the permission, its ReplicaSets get the defaults for
an unknown parent, which is reported once.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from unmoor.model import kinds
from unmoor.model.kinds import Resource
from unmoor.runtime.cache.informer import ErrorHandler, Informer
from unmoor.runtime.surge_kinds import MAX_WAIT_S


class OwnerKindsWatcher:
    """Runs one watch for each of these kinds that is in use."""

    def __init__(
        self, build_informer: Callable[[ErrorHandler], Informer], report: ErrorHandler
    ) -> None:
        self._report = report
        resources = kinds.CUSTOM_OWNER_RESOURCES
        self._informers = {r.kind: build_informer(self._report_change) for r in resources}
        self._needed = {r.kind: asyncio.Event() for r in resources}
        self._last_problems: dict[str, str] = {}

    def notice(self, kind: str, _old: Any | None, new: Any | None) -> None:
        """Handle a change of the store."""
        parent = new.metadata.controller if new and kind == kinds.REPLICA_SETS.kind else None
        if parent and parent.kind in self._needed:
            self._needed[parent.kind].set()

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            for resource in kinds.CUSTOM_OWNER_RESOURCES:
                tasks.create_task(self._watch(resource))

    async def _watch(self, resource: Resource[Any]) -> None:
        await self._needed[resource.kind].wait()
        await self._informers[resource.kind].run((resource,))

    async def wait_until_listed(self) -> None:
        """Call this once the ReplicaSets are listed, so that a resumed drain keeps its floors."""
        with suppress(TimeoutError):
            async with asyncio.timeout(MAX_WAIT_S):
                for kind in (kind for kind, needed in self._needed.items() if needed.is_set()):
                    await self._informers[kind].wait_synced()

    def _report_change(self, resource: Resource[Any], problem: str) -> None:
        if self._last_problems.get(resource.kind) != problem:
            self._last_problems[resource.kind] = problem
            self._report(resource, problem)
