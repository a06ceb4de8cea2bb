"""A raw HTTP client for the embedded API server that can send invalid requests."""

import io
import json
import ssl
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

import aiohttp
from yarl import URL

from unmoor.sim.apiserver import CONFORMANT, ApiServer
from unmoor.sim.http import HttpApiServer

TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"
AGGREGATED = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
CONFIG_MAPS_PATH = "/api/v1/namespaces/default/configmaps"
NOW = datetime(2026, 3, 1, 12, 0, tzinfo=UTC)


@dataclass
class HttpResponse:
    code: int
    headers: Mapping[str, str]
    warnings: list[str]
    raw: bytes

    @property
    def body(self) -> Any:
        return json.loads(self.raw)

    @property
    def reason(self) -> str:
        assert self.body["kind"] == "Status", self.raw
        assert self.body["code"] == self.code
        return str(self.body.get("reason", ""))

    @property
    def message(self) -> str:
        return str(self.body["message"])


class HttpClient:
    """Sends requests to one server as its admin."""

    def __init__(self, http_server: HttpApiServer, session: aiohttp.ClientSession) -> None:
        self.http_server, self.session = http_server, session

    async def send(
        self,
        method: str,
        path: str,
        body: Any = None,
        headers: Mapping[str, str] | None = None,
    ) -> HttpResponse:
        """Send a request. A bytes body is sent unchanged, anything else as JSON."""
        all_headers = {"Authorization": f"Bearer {self.http_server.token}", **(headers or {})}
        data = body if isinstance(body, bytes) or body is None else json.dumps(body).encode()
        if data is not None and "Content-Type" not in all_headers:
            all_headers["Content-Type"] = "application/json"
        url = URL(self.http_server.url + path, encoded=True)
        sent = None if data is None else io.BytesIO(data)
        async with self.session.request(method, url, data=sent, headers=all_headers) as response:
            raw = await response.read()
            warnings = response.headers.getall("Warning", [])
            return HttpResponse(response.status, response.headers, list(warnings), raw)

    async def get(self, path: str, accept: str = "application/json") -> HttpResponse:
        return await self.send("GET", path, headers={"Accept": accept})

    async def create(self, path: str, kind: str, name: str, **parts: Any) -> HttpResponse:
        meta = {"name": name, **parts.pop("metadata", {})}
        group = path.split("/")[2:4] if path.startswith("/apis/") else ["v1"]
        body = {"apiVersion": "/".join(group), "kind": kind, "metadata": meta, **parts}
        response = await self.send("POST", path, body)
        assert response.code == 201, response.raw
        return response

    @asynccontextmanager
    async def watch(
        self, path: str, accept: str = "application/json"
    ) -> AsyncIterator[AsyncIterator[Any]]:
        """Open a watch and yield its decoded events."""
        headers = {"Authorization": f"Bearer {self.http_server.token}", "Accept": accept}
        url = URL(self.http_server.url + path, encoded=True)
        async with self.session.get(url, headers=headers) as response:
            assert response.status == 200, await response.read()

            async def events() -> AsyncIterator[Any]:
                async for line in response.content:
                    yield json.loads(line)

            yield events()


@asynccontextmanager
async def serve(server: ApiServer | None = None, **options: Any) -> AsyncIterator[HttpClient]:
    """Start a server with a frozen clock and yield a client for it."""
    server = server or ApiServer(lambda: NOW, seed=1, features=CONFORMANT)
    async with HttpApiServer(server, **options) as http_server:
        tls_context = ssl.create_default_context(cadata=http_server.ca_pem)
        connector = aiohttp.TCPConnector(ssl=tls_context)
        async with aiohttp.ClientSession(connector=connector, auto_decompress=False) as session:
            yield HttpClient(http_server, session)
