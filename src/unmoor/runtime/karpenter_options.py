"""Keeps Karpenter's options in the settings of a controller that runs beside it.

The cache holds no environment variables, and Deployments are watched only for surges. So
Karpenter's Deployment is read whenever one of its ReplicaSets changes, which a new option causes.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from http import HTTPStatus
from typing import Any

from msgspec.structs import replace

from unmoor.model.config.karpenter_options import is_karpenter, read_options
from unmoor.model.core.meta import Ref
from unmoor.model.core.workload import ReplicaSet
from unmoor.model.kinds import DEPLOYMENTS, REPLICA_SETS
from unmoor.runtime.cache.informer import ErrorHandler
from unmoor.runtime.cache.store import Store
from unmoor.runtime.ports import Api, ApiError, PortError

RETRY_S = 30.0


class KarpenterOptionsReader:
    """Reads the options. If that fails, or the Deployment is gone, the last ones stay in effect."""

    def __init__(
        self, api: Api, store: Store, report: ErrorHandler, on_change: Callable[[], None]
    ) -> None:
        self._api, self._store, self._report, self._on_change = api, store, report, on_change
        self._is_due, self._has_failed = asyncio.Event(), False
        store.subscribe(self._notice)

    async def run(self) -> None:
        """Read them again after every change, until cancelled."""
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(RETRY_S if self._has_failed else None):
                    await self._is_due.wait()
            await self.read()

    async def read(self) -> None:
        self._is_due.clear()
        self._has_failed = False
        # A ReplicaSet without replicas may be left over from an earlier installation.
        found = [rs for rs in self._store.sorted(REPLICA_SETS) if _get_deployment(rs)]
        newest = max(found, key=lambda rs: (rs.spec.desired > 0, rs.created_at), default=None)
        if newest is None or (ref := _get_deployment(newest)) is None:
            return
        try:
            options = read_options(await self._api.get(ref))
        except PortError as error:
            self._handle_failure(ref, error)
            return
        if options is not None and options != self._store.settings.karpenter:
            self._store.configure(replace(self._store.settings, karpenter=options))
            self._on_change()

    def _handle_failure(self, ref: Ref, error: PortError) -> None:
        code = error.code if isinstance(error, ApiError) else None
        self._has_failed = code != HTTPStatus.NOT_FOUND
        if self._has_failed:
            remedy = "; upgrade the chart, or grant get on deployments"
            problem = f"cannot read Karpenter's feature gates from {ref}: {error}"
            self._report(DEPLOYMENTS, problem + (remedy if code == HTTPStatus.FORBIDDEN else ""))

    def _notice(self, kind: str, _old: Any | None, new: Any | None) -> None:
        if kind == REPLICA_SETS.kind and new is not None and _get_deployment(new):
            self._is_due.set()


def _get_deployment(replica_set: ReplicaSet) -> Ref | None:
    """Return the owner of the ReplicaSet if that is Karpenter's Deployment."""
    owner = replica_set.metadata.controller
    if owner is None or owner.qualified_kind != DEPLOYMENTS.kind:
        return None
    is_own = is_karpenter(owner.name, replica_set.metadata.labels)
    return DEPLOYMENTS.ref(owner.name, replica_set.namespace) if is_own else None
