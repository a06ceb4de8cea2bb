"""A minimal concurrent JSON client for an API server, independent of unmoor's own."""

import asyncio
import json
import ssl
from collections.abc import AsyncIterator, Mapping
from typing import Final, Self

import aiohttp

from tests.support import controlplane
from tests.support.controlplane import ControlPlane
from unmoor.kube.connection import ConnectionPool
from unmoor.model.core.meta import JSON

MAX_CONCURRENT: Final = 12
LINE_LIMIT_BYTES: Final = 2**22
MERGE_PATCH_HEADERS: Final = {"Content-Type": "application/merge-patch+json"}


class RequestError(RuntimeError):
    """An error response of the API server."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(f"{status}: {message}")
        self.status = status


class RawClient:
    """An admin client for a control plane; use it as an async context manager."""

    def __init__(self, plane: ControlPlane) -> None:
        self._url = plane.url
        self._tls = ssl.create_default_context(cafile=plane.ca_file)
        self._semaphore = asyncio.Semaphore(MAX_CONCURRENT)

    async def __aenter__(self) -> Self:
        self._session = aiohttp.ClientSession(
            self._url,
            headers={"Authorization": f"Bearer {controlplane.ADMIN_TOKEN}"},
            connector=ConnectionPool(limit=0, tls=self._tls),
            read_bufsize=LINE_LIMIT_BYTES,
            timeout=aiohttp.ClientTimeout(total=None),
        )
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._session.close()

    async def get(self, path: str) -> JSON:
        return await self._request("GET", path, None)

    async def post(self, path: str, body: JSON) -> JSON:
        return await self._request("POST", path, body)

    async def put(self, path: str, body: JSON) -> JSON:
        return await self._request("PUT", path, body)

    async def patch(self, path: str, body: JSON) -> JSON:
        """Send a merge patch."""
        return await self._request("PATCH", path, body, MERGE_PATCH_HEADERS)

    async def delete(self, path: str, *, grace_s: int = 0) -> JSON:
        """Delete one object or a whole collection."""
        return await self._request("DELETE", path, {"gracePeriodSeconds": grace_s})

    async def watch(self, path: str, since: str) -> AsyncIterator[JSON]:
        """Yield the watch events after resource version ``since``."""
        query = {"watch": "true", "resourceVersion": since}
        async with self._session.get(path, params=query) as response:
            await _check(response)
            async for line in response.content:
                yield json.loads(line)

    async def _request(
        self, method: str, path: str, body: JSON | None, headers: Mapping[str, str] = {}
    ) -> JSON:
        async with (
            self._semaphore,
            self._session.request(method, path, json=body, headers=headers) as response,
        ):
            await _check(response)
            result: JSON = await response.json()
            return result


async def _check(response: aiohttp.ClientResponse) -> None:
    if not response.ok:
        raise RequestError(response.status, (await response.text())[:1000])
