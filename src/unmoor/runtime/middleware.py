"""A base class for wrappers of the ``Api`` port.

Every request except watches passes through one method, which subclasses override to observe or fail
requests. The base class changes nothing.
"""

from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

import msgspec

from unmoor.model.core.meta import JSON, Ref
from unmoor.model.kinds import Resource
from unmoor.runtime.ports import ALL, Api, DeleteOptions, ListPage, PatchType, Query, WatchEvent

READ_VERBS = frozenset({"list", "watch", "get"})


class ApiCall(msgspec.Struct, frozen=True):
    """One API request: verb, object (an empty name means the collection) and body."""

    verb: str
    ref: Ref
    subresource: str = ""
    body: Any = None

    @property
    def is_write(self) -> bool:
        return self.verb not in READ_VERBS


class ApiMiddleware:
    """Forwards every call. Subclasses override ``_intercept``, and ``watch`` if needed."""

    def __init__(self, api: Api) -> None:
        self._api = api

    async def list[T](
        self, resource: Resource[T], query: Query = ALL, *, limit: int = 0, continue_token: str = ""
    ) -> ListPage[T]:
        return await self._intercept(
            collection_call("list", resource, query),
            lambda: self._api.list(resource, query, limit=limit, continue_token=continue_token),
        )

    async def watch[T](
        self, resource: Resource[T], query: Query = ALL, *, since: str
    ) -> AsyncIterator[WatchEvent[T]]:
        async for event in self._api.watch(resource, query, since=since):
            yield event

    async def get(self, ref: Ref) -> JSON:
        return await self._intercept(ApiCall("get", ref), lambda: self._api.get(ref))

    async def create(
        self, ref: Ref, body: JSON, *, subresource: str = "", dry_run: bool = False
    ) -> JSON:
        return await self._intercept(
            ApiCall("create", ref, subresource, body),
            lambda: self._api.create(ref, body, subresource=subresource, dry_run=dry_run),
        )

    async def replace(self, ref: Ref, body: JSON, *, subresource: str = "") -> JSON:
        return await self._intercept(
            ApiCall("replace", ref, subresource, body),
            lambda: self._api.replace(ref, body, subresource=subresource),
        )

    async def patch(
        self,
        ref: Ref,
        body: Any,
        *,
        patch_type: PatchType = "merge",
        subresource: str = "",
        dry_run: bool = False,
    ) -> JSON:
        return await self._intercept(
            ApiCall("patch", ref, subresource, body),
            lambda: self._api.patch(
                ref, body, patch_type=patch_type, subresource=subresource, dry_run=dry_run
            ),
        )

    async def delete(self, ref: Ref, options: DeleteOptions = DeleteOptions()) -> JSON:
        return await self._intercept(
            ApiCall("delete", ref, "", options), lambda: self._api.delete(ref, options)
        )

    async def _intercept[T](self, _call: ApiCall, send: Callable[[], Awaitable[T]]) -> T:
        return await send()


def collection_call(verb: str, resource: Resource[Any], query: Query) -> ApiCall:
    return ApiCall(verb, Ref(resource.kind, "", namespace=query.namespace))
