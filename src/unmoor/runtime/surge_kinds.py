"""Watches the kinds that a surge needs, for which a cluster need not grant the permission.

Deployments and Services are always watched, since every drain reads their ``maxUnavailable`` and
``externalTrafficPolicy``. A user's own role may forbid that, which is reported once.
NetworkPolicies are watched only once a pod may surge.

If a user has asked for surges, a missing permission keeps the nodes and is reported on every retry.
If only a pool's default asks for them, it is reported once, and the pods are evicted as usual.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from unmoor.drain.surges import surge_default
from unmoor.drain.surges.surge_eligibility import NOT_PERMITTED
from unmoor.model import kinds, names, spelling
from unmoor.model.config.parsers import ALL
from unmoor.model.config.settings import ANNOTATED
from unmoor.model.core.meta import Object
from unmoor.model.kinds import Resource
from unmoor.runtime.cache.informer import ErrorHandler, Informer
from unmoor.runtime.cache.store import Store

MAX_WAIT_S = 20.0
DEPLOYMENTS_NOT_PERMITTED = (
    "unmoor may not list and watch deployments, so drains assume that each has a maxUnavailable "
    "of 25%; upgrade the Helm release, or grant list and watch on deployments"
)
SERVICES_NOT_PERMITTED = (
    "unmoor may not list and watch services, so a drain may take a node out of a load balancer "
    "that needs its pods; upgrade the Helm release, or grant list and watch on services"
)
_ALWAYS_WATCHED = {
    kinds.DEPLOYMENTS.kind: DEPLOYMENTS_NOT_PERMITTED,
    kinds.SERVICES.kind: SERVICES_NOT_PERMITTED,
}
"""Each kind has the warning for a role that forbids it."""
_ANNOTATED_KINDS = {
    r.kind for r in (kinds.PODS, kinds.DEPLOYMENTS, kinds.REPLICA_SETS, kinds.NAMESPACES)
}
"""A ReplicaSet has a copy of its Deployment's annotations, and can always be read."""
_DEFAULT_KINDS = {kinds.NODE_POOLS.kind, kinds.CONFIG_MAPS.kind}


class SurgeKindsWatcher:
    """Runs the watches, and records their state in the store's identity."""

    def __init__(
        self,
        store: Store,
        build_informer: Callable[[ErrorHandler], Informer],
        report: ErrorHandler,
        on_permission_change: Callable[[], None],
    ) -> None:
        self._store, self._report, self._on_permission_change = store, report, on_permission_change
        self._informers = {
            r.kind: build_informer(self._handle_error) for r in kinds.SURGE_RESOURCES
        }
        self._answered = {kind: asyncio.Event() for kind in self._informers}
        """Each is set once its kind is listed, or the list is forbidden."""
        self._needed, self._listed = asyncio.Event(), asyncio.Event()
        self._is_requested = self._has_settings = False
        self._reported: set[str] = set()
        store.identity = replace(store.identity, skips_surge_kinds=True)

    def notice(self, kind: str, _old: Any | None, new: Any | None) -> None:
        """Handle a change of the store."""
        if self._is_requested:
            return
        is_annotated = kind in _ANNOTATED_KINDS and new is not None and _requests_surge(new)
        self._is_requested = is_annotated or self._store.settings.surge == ALL
        if self._is_requested or (kind in _DEFAULT_KINDS and self._is_default_wanted()):
            self._start()

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            for resource in kinds.SURGE_RESOURCES:
                tasks.create_task(self._watch(resource))
            for informer in self._informers.values():
                await informer.wait_synced()
            self._store.identity = replace(self._store.identity, awaits_surge_kinds=False)
            self._set_forbidden(is_forbidden=False)
            self._listed.set()

    async def _watch(self, resource: Resource[Any]) -> None:
        if resource.kind not in _ALWAYS_WATCHED:
            await self._needed.wait()
        informer = self._informers[resource.kind]
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(informer.run((resource,)))
            await informer.wait_synced()
            self._answered[resource.kind].set()

    async def wait_until_listed(self) -> None:
        """Call this once the other kinds are listed, since the settings decide what a mark means.

        Without these kinds, a resumed command would give up its nodes with surging pods. The wait
        is limited, since a missing permission must not stop everything else.
        """
        self._has_settings = True
        if self._is_default_wanted():
            self._start()
        with suppress(TimeoutError):
            async with asyncio.timeout(MAX_WAIT_S):
                for kind in _ALWAYS_WATCHED:
                    await self._answered[kind].wait()
                if self._needed.is_set():
                    await self._listed.wait()

    def _is_default_wanted(self) -> bool:
        store = self._store
        is_for_webhook = store.identity.has_webhook and store.settings.surge != ANNOTATED
        return self._has_settings and (is_for_webhook or bool(surge_default.list_pools(store)))

    def _start(self) -> None:
        if not self._needed.is_set():
            self._needed.set()
            self._store.identity = replace(
                self._store.identity, skips_surge_kinds=False, awaits_surge_kinds=True
            )

    def _handle_error(self, resource: Resource[Any], problem: str) -> None:
        is_forbidden = resource.plural in self._informers[resource.kind].forbidden
        warning = _ALWAYS_WATCHED.get(resource.kind, NOT_PERMITTED)
        if is_forbidden:
            self._answered[resource.kind].set()
        if is_forbidden and self._needed.is_set() and not self._listed.is_set():
            self._set_forbidden(is_forbidden=True)
        if self._is_requested or not is_forbidden:
            self._report(resource, problem)
        elif warning not in self._reported:
            self._reported.add(warning)
            self._report(resource, warning)

    def _set_forbidden(self, *, is_forbidden: bool) -> None:
        if self._store.identity.is_surge_forbidden != is_forbidden:
            self._store.identity = replace(self._store.identity, is_surge_forbidden=is_forbidden)
            if self._is_default_wanted():
                self._on_permission_change()


def _requests_surge(obj: Object) -> bool:
    value = spelling.get_word(obj.metadata.annotations, names.SURGE, names.FALSE)
    return value != names.FALSE or names.SURGE_HASH in obj.metadata.annotations
