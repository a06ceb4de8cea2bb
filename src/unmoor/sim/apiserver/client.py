"""Implements the ``Api`` port by calling the simulated API server directly, without HTTP.

Objects are decoded as in the production client, once per resourceVersion. Only an idle watch and a
webhook yield to other tasks. Latency and faults are added by wrappers around this client. The
client offers nothing that is not also available over HTTP.
"""

import asyncio
from collections.abc import AsyncIterator
from functools import partial
from typing import Any, Literal, cast

import msgspec

from unmoor.model.core.meta import JSON, Ref
from unmoor.model.karpenter.ignored_fields import (
    with_unknown_fields,
)
from unmoor.model.kinds import Resource
from unmoor.runtime.cache.decode_errors import to_undecodable
from unmoor.runtime.ports import (
    ALL,
    Bookmark,
    Clock,
    DeleteOptions,
    ListPage,
    ObjectChange,
    PatchType,
    Query,
    Undecodable,
    WatchEvent,
)
from unmoor.sim.apiserver import errors
from unmoor.sim.apiserver.options import DEFAULT_OPTIONS, RequestOptions
from unmoor.sim.apiserver.server import ApiServer

BOOKMARK_INTERVAL_S = 60.0
"""How often kube-apiserver sends watch bookmarks."""
MAX_CACHED_OBJECTS = 200_000
"""Decoded objects cached per type. A full cache is cleared."""

DEFAULT_FIELD_MANAGER = "unmoor"

_NO_OPTIONS = DeleteOptions()


class CachingDecoder:
    """Decodes raw JSON to structs, caching the latest version by type and UID."""

    def __init__(self) -> None:
        self._caches: dict[Any, dict[str, tuple[str, Any]]] = {}

    def decode[T](self, resource: Resource[T], obj: JSON) -> T | Undecodable:
        target_type: Any = resource.type
        if target_type == _RAW:
            return cast("T", obj)
        if target_type is msgspec.Raw:
            return cast("T", msgspec.Raw(msgspec.json.encode(obj)))
        meta = obj["metadata"]
        cache = self._caches.setdefault(target_type, {})
        uid, version = meta["uid"], meta["resourceVersion"]
        cached = cache.get(uid)
        if cached is not None and cached[0] == version:
            return cast("T | Undecodable", cached[1])
        try:
            decoded: T | Undecodable = with_unknown_fields(msgspec.convert(obj, target_type), obj)
        except msgspec.ValidationError as error:
            decoded = to_undecodable(resource.kind, obj, error)
        if len(cache) >= MAX_CACHED_OBJECTS:
            cache.clear()
        cache[uid] = (version, decoded)
        return decoded

    def forget(self, resource: Resource[Any], obj: JSON) -> None:
        self._caches.get(resource.type, {}).pop(obj["metadata"]["uid"], None)


_RAW = dict[str, Any]


class DirectApi:
    """The ``Api`` port on a server in the same process."""

    def __init__(
        self,
        server: ApiServer,
        decoder: CachingDecoder | None = None,
        *,
        manager: str = DEFAULT_FIELD_MANAGER,
    ) -> None:
        """``manager`` is the field manager and the user. Clients may share a decoder."""
        self._server = server
        self._user = {"username": manager}
        self._decoder = decoder or CachingDecoder()
        self._options = (
            RequestOptions(manager=manager)
            if server.features.tracks_fields("Node")
            else DEFAULT_OPTIONS
        )
        self._apply_options = RequestOptions(manager=manager, force=True)
        """A server-side apply takes over fields that other managers own, as controllers should."""

    async def list[T](
        self, resource: Resource[T], query: Query = ALL, *, limit: int = 0, continue_token: str = ""
    ) -> ListPage[T]:
        table = self._server.store.tables.get(resource.kind)
        if table is not None and table.resource.version != resource.version:
            raise errors.path_not_found()
        result = self._server.list(resource, query, limit=limit, continue_token=continue_token)
        items: list[T] = []
        broken: list[Undecodable] = []
        for obj in result.items:
            decoded = self._decoder.decode(resource, obj)
            if isinstance(decoded, Undecodable):
                broken.append(decoded)
            else:
                items.append(decoded)
        return ListPage(tuple(items), tuple(broken), result.resource_version, result.continue_token)

    async def watch[T](
        self, resource: Resource[T], query: Query = ALL, *, since: str
    ) -> AsyncIterator[WatchEvent[T]]:
        watch = self._server.watch(resource, query, since=since)
        decode = self._decoder.decode
        try:
            while True:
                event = watch.next()
                if event is not None:
                    decoded = decode(resource, event[1])
                    if event[0] == "DELETED":
                        self._decoder.forget(resource, event[1])
                    yield _to_watch_event(event[0], decoded)
                elif watch.take_bookmark():
                    yield Bookmark(str(watch.last_version))
                elif watch.is_open:
                    ready = asyncio.get_running_loop().create_future()
                    watch.when_ready(partial(_wake, ready))
                    await ready
                else:
                    return
        finally:
            watch.is_open = False

    async def get(self, ref: Ref) -> JSON:
        return self._server.get(ref)

    async def create(
        self, ref: Ref, body: JSON, *, subresource: str = "", dry_run: bool = False
    ) -> JSON:
        body = _json_round_trip(body)
        await self._server.webhooks.admit(ref, subresource, body, user=self._user, dry_run=dry_run)
        return self._server.create(
            ref, body, subresource=subresource, dry_run=dry_run, options=self._options
        )

    async def replace(self, ref: Ref, body: JSON, *, subresource: str = "") -> JSON:
        payload = _json_round_trip(body)
        return self._server.replace(ref, payload, subresource=subresource, options=self._options)

    async def patch(
        self,
        ref: Ref,
        body: Any,
        *,
        patch_type: PatchType = "merge",
        subresource: str = "",
        dry_run: bool = False,
    ) -> JSON:
        payload = _json_round_trip(body)
        options = self._apply_options if patch_type == "apply" else self._options
        return self._server.patch(
            ref,
            payload,
            patch_type=patch_type,
            subresource=subresource,
            dry_run=dry_run,
            options=options,
        )

    async def delete(self, ref: Ref, options: DeleteOptions = _NO_OPTIONS) -> JSON:
        return self._server.delete(ref, options)


def _to_watch_event[T](
    change: Literal["ADDED", "MODIFIED", "DELETED"], decoded: T | Undecodable
) -> WatchEvent[T]:
    if not isinstance(decoded, Undecodable):
        return ObjectChange(change, decoded)
    return msgspec.structs.replace(decoded, is_deleted=change == "DELETED")


async def send_bookmarks(
    server: ApiServer, clock: Clock, *, interval_s: float = BOOKMARK_INTERVAL_S
) -> None:
    while True:
        await clock.sleep(interval_s)
        server.send_bookmarks()


def _json_round_trip(body: Any) -> Any:
    """Return a plain JSON copy of the body, as if it had been sent over HTTP."""
    return msgspec.json.decode(msgspec.json.encode(body))


def _wake(waiter: asyncio.Future[None]) -> None:
    if not waiter.done():
        waiter.set_result(None)
