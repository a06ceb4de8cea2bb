"""HTTP client for the Kubernetes API, with one method per verb.

Retries are left to the caller, with two exceptions. After a 401, credentials are refreshed and the
request is sent once more. aiohttp repeats a GET, PUT or DELETE if the server closed the idle
connection just as it was reused.

Requests raise only ApiError and Unreachable, apart from cancellation.
"""

import asyncio
import os
import ssl
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager
from http import HTTPStatus
from random import Random
from typing import Any, Self

import aiohttp
import msgspec

from unmoor import __version__
from unmoor.kube.auth.credentials import new_credential_source
from unmoor.kube.auth.refresh import RequestCredentials
from unmoor.kube.auth.tls import TlsContextCache
from unmoor.kube.auth.types import AuthError
from unmoor.kube.clock_skew import ClockSkewDetector, ServerClock
from unmoor.kube.codec import MalformedResponseError, WatchStatusError, decode_object, get_codec
from unmoor.kube.connection import (
    MAX_LINE_BYTES,
    NO_TIMEOUT,
    ConnectionPool,
    LineTooLongError,
    ResponseTooLargeError,
    enable_tcp_keepalive,
    iter_lines,
    read_body,
    read_short_body,
    release_response,
)
from unmoor.kube.errors import (
    check_response_matches,
    error_from_response,
    error_from_status,
    excerpt,
)
from unmoor.kube.request import (
    PATCH_TYPES,
    ApiRequest,
    build_delete_body,
    collection_path,
    object_path,
    selector_params,
    write_params,
)
from unmoor.kube.rest_config import RestConfig
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.formatting import format_host_port
from unmoor.model.kinds import ADDRESSABLE_KINDS, OPTIONAL_KINDS, Resource
from unmoor.runtime.ports import (
    ALL,
    ApiError,
    Clock,
    DeleteOptions,
    ListPage,
    PatchType,
    PortError,
    Query,
    Unreachable,
    WatchEvent,
)
from unmoor.runtime.rate_limit import TokenBucket

MIN_REDACTED_SECRET_CHARS = 8
"""Shorter secrets are not redacted, because they could match part of any word."""
_TRANSPORT_ERRORS = (aiohttp.ClientError, TimeoutError, OSError, ssl.SSLError)
_PROTOCOL_ERRORS = (MalformedResponseError, LineTooLongError, ResponseTooLargeError)


class ClientSettings(msgspec.Struct, frozen=True, kw_only=True):
    """Timeouts and limits of the client.

    ``timeout_s`` covers a whole response, or the response headers of a watch. A watch times out on
    the server after one to two times ``watch_s``, so that clients do not all reconnect at once.
    """

    timeout_s: float = 30.0
    max_response_bytes: int = 2**30
    max_line_bytes: int = MAX_LINE_BYTES
    rate_per_s: float = 200.0
    burst: int = 300
    max_connections: int = 256
    watch_s: float = 300.0
    watch_grace_s: float = 30.0


class CredentialsUnavailable(Unreachable):
    """The request was not sent because credentials could not be obtained."""


class KubeApi:
    """Client for one API server. Use it as a context manager, or call ``close``.

    ``random`` jitters watch timeouts. The constructor raises ConfigError for an unusable config.
    """

    def __init__(
        self,
        config: RestConfig,
        *,
        clock: Clock,
        random: Random,
        settings: ClientSettings = ClientSettings(),
    ) -> None:
        self._server = config.server
        self._server_name = config.tls_server_name or None
        self._proxy = config.proxy
        self._impersonation = config.impersonation.headers() if config.impersonation else []
        self._tls_contexts = TlsContextCache(config, clock)
        self._credential_source = new_credential_source(config, clock)
        self._clock = clock
        self._rng = random
        self._settings = settings
        self._rate_limiter = TokenBucket(settings.rate_per_s, settings.burst)
        self._session: aiohttp.ClientSession | None = None
        self._is_closed = False
        self.clock_skew = ClockSkewDetector()
        self.server_clock = ServerClock(clock, self.clock_skew)

    @property
    def server(self) -> str:
        return self._server

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connections. In-flight and later requests fail with Unreachable."""
        self._is_closed = True
        await self._credential_source.close()
        if self._session is not None:
            await self._session.close()
            self._session = None

    # Reads

    async def list[T](
        self, resource: Resource[T], query: Query = ALL, *, limit: int = 0, continue_token: str = ""
    ) -> ListPage[T]:
        parameters = selector_params(query)
        if limit:
            parameters["limit"] = str(limit)
        if continue_token:
            parameters["continue"] = continue_token
        request = ApiRequest(
            method="GET", path=collection_path(resource, query.namespace), query=parameters
        )
        try:
            async with self._request(request, total_s=self._settings.timeout_s) as (resp, deadline):
                body = await read_body(resp, self._settings.max_response_bytes, deadline)
                page = get_codec(resource).decode_page(body)
        except ApiError as error:
            # The server authorizes first, so it also forbids a kind whose CRD is not installed.
            may_be_missing = error.code == HTTPStatus.FORBIDDEN and resource.kind in OPTIONAL_KINDS
            if may_be_missing and await self._is_missing(resource):
                raise ApiError(404, "NotFound", f"{resource.plural} are not served") from None
            raise
        if not page.resource_version:
            # Accepting an empty, unversioned list would wipe the informer's store.
            raise Unreachable(f"{request}: list response has no resourceVersion")
        return page

    async def _is_missing(self, resource: Resource[Any]) -> bool:
        """Return whether discovery, which every user may read, shows that a kind is not served."""
        request = ApiRequest(method="GET", path=collection_path(resource, "").rpartition("/")[0])
        try:
            served = (await self._request_json(request)).get("resources")
        except ApiError as error:
            return error.code == HTTPStatus.NOT_FOUND
        return isinstance(served, list) and not any(
            isinstance(entry, dict) and entry.get("name") == resource.plural for entry in served
        )

    async def watch[T](
        self, resource: Resource[T], query: Query = ALL, *, since: str
    ) -> AsyncGenerator[WatchEvent[T]]:
        """Stream changes after a resourceVersion until the server ends the watch."""
        watch_timeout_s = self._settings.watch_s * (1.0 + self._rng.random())
        parameters = selector_params(query) | {
            "watch": "true",
            "allowWatchBookmarks": "true",
            "resourceVersion": since,
            "timeoutSeconds": str(max(int(watch_timeout_s), 1)),
        }
        request = ApiRequest(
            method="GET", path=collection_path(resource, query.namespace), query=parameters
        )
        codec = get_codec(resource)
        total_s = watch_timeout_s + self._settings.watch_grace_s
        try:
            async with self._request(request, total_s=total_s) as (response, deadline):
                enable_tcp_keepalive(response)
                is_kind_checked = False
                async for line in iter_lines(response, self._settings.max_line_bytes, deadline):
                    if not is_kind_checked:
                        codec.check_kind(line)
                        is_kind_checked = True
                    yield codec.decode_event(line)
        except WatchStatusError as error:
            raise error_from_status(error.status) from None

    async def get(self, ref: Ref) -> JSON:
        return await self._request_object(ref, ApiRequest(method="GET", path=object_path(ref)))

    # Writes

    async def create(
        self, ref: Ref, body: JSON, *, subresource: str = "", dry_run: bool = False
    ) -> JSON:
        if subresource:
            request_path = object_path(ref, subresource)
        else:
            request_path = collection_path(ADDRESSABLE_KINDS[ref.kind], ref.namespace)
            name = body.get("metadata", {}).get("name", "")  # The name is empty with generateName.
            ref = msgspec.structs.replace(ref, name=name)
        return await self._request_object(
            ref,
            ApiRequest(
                method="POST",
                path=request_path,
                query=write_params(dry_run=dry_run),
                body=msgspec.json.encode(body),
            ),
            subresource,
        )

    async def replace(self, ref: Ref, body: JSON, *, subresource: str = "") -> JSON:
        return await self._request_object(
            ref,
            ApiRequest(
                method="PUT",
                path=object_path(ref, subresource),
                query=write_params(),
                body=msgspec.json.encode(body),
            ),
            subresource,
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
        """PATCH an object. A server-side apply takes over fields that other managers own, as
        controllers should.
        """
        query = write_params(dry_run=dry_run)
        if patch_type == "apply":
            query["force"] = "true"
        return await self._request_object(
            ref,
            ApiRequest(
                method="PATCH",
                path=object_path(ref, subresource),
                query=query,
                body=msgspec.json.encode(body),
                content_type=PATCH_TYPES[patch_type],
            ),
            subresource,
        )

    async def delete(self, ref: Ref, options: DeleteOptions = DeleteOptions()) -> JSON:
        return await self._request_object(
            ref,
            ApiRequest(
                method="DELETE",
                path=object_path(ref),
                body=msgspec.json.encode(build_delete_body(options)),
            ),
        )

    async def send(self, request: ApiRequest, max_bytes: int) -> bytes:
        """Return the response body of a request that no verb covers, such as one to a pod proxy."""
        async with self._request(request, total_s=self._settings.timeout_s) as (response, deadline):
            return await read_body(response, max_bytes, deadline)

    async def _request_object(self, ref: Ref, request: ApiRequest, subresource: str = "") -> JSON:
        obj = await self._request_json(request)
        is_subresource_post = request.method == "POST" and subresource != ""
        may_be_status = request.method == "DELETE" or is_subresource_post
        if problem := check_response_matches(obj, ref, subresource, may_be_status=may_be_status):
            raise Unreachable(f"{request}: {problem}")
        return obj

    async def _request_json(self, request: ApiRequest) -> JSON:
        async with self._request(request, total_s=self._settings.timeout_s) as (resp, deadline):
            return decode_object(await read_body(resp, self._settings.max_response_bytes, deadline))

    @asynccontextmanager
    async def _request(
        self, request: ApiRequest, *, total_s: float
    ) -> AsyncIterator[tuple[aiohttp.ClientResponse, float]]:
        """Yield an unread successful response, and the event-loop deadline for reading it."""
        creds = await self._get_credentials(request)
        response: aiohttp.ClientResponse | None = None
        try:
            response, deadline = await self._send(request, creds, total_s)
            if response.status == 401 and await self._refresh_credentials(request, creds):  # noqa: PLR2004
                release_response(response)
                creds = await self._get_credentials(request)
                response, deadline = await self._send(request, creds, total_s)
            if not response.ok or response.status >= 300:  # noqa: PLR2004
                raise await self._read_error(response, creds)
            yield response, deadline
        except _PROTOCOL_ERRORS as exc:
            raise Unreachable(f"{request}: {exc}") from None
        except _TRANSPORT_ERRORS as exc:
            # Some errors quote the response, which may echo the request and its token.
            text = _redact(creds, _describe_transport_error(exc).encode()).decode(errors="replace")
            raise Unreachable(f"{request}: {excerpt(text)}") from exc
        finally:
            if response is not None:
                release_response(response)

    async def _read_error(
        self, response: aiohttp.ClientResponse, credentials: RequestCredentials
    ) -> PortError:
        # Reading an error body has the normal timeout, even for a watch.
        async with asyncio.timeout(self._settings.timeout_s):
            body = await read_short_body(response)
        redacted, now = _redact(credentials, body), self._clock.now().wall
        return error_from_response(response.status, response.headers, redacted, now)

    async def _send(
        self, request: ApiRequest, credentials: RequestCredentials, total_s: float
    ) -> tuple[aiohttp.ClientResponse, float]:
        wait_s = self._rate_limiter.reserve(self._clock.now().mono)
        if wait_s:
            await self._clock.sleep(wait_s)
        self._check_open(request)
        headers = {"Authorization": credentials.header.reveal()} if credentials.header else {}
        if request.body is not None:
            headers["Content-Type"] = request.content_type
        request_kwargs: dict[str, Any] = {"headers": headers}
        if self._proxy is not None:
            request_kwargs = self._proxy.build_request_kwargs(self._server, headers)
        deadline = asyncio.get_running_loop().time() + total_s
        sent = self._clock.now().wall
        # The response headers are due within the normal timeout, even for a watch.
        async with asyncio.timeout(min(self._settings.timeout_s, total_s)):
            response = await self._ensure_session().request(
                request.method,
                self._server + request.path,
                params=request.query,
                data=request.body,
                timeout=NO_TIMEOUT,
                ssl=self._tls_contexts.get(credentials.certificate, credentials.key) or True,
                server_hostname=self._server_name,
                allow_redirects=False,
                **request_kwargs,
            )
        self.clock_skew.observe(sent, self._clock.now().wall, response.headers.get("Date", ""))
        return response, deadline

    def _check_open(self, request: ApiRequest) -> None:
        """Nothing would close a session, or stop a credential plug-in, that was started now."""
        if self._is_closed:
            raise Unreachable(f"{request}: the client is closed")

    def _ensure_session(self) -> aiohttp.ClientSession:
        if self._session is None:
            connector = ConnectionPool(limit=self._settings.max_connections)
            self._session = aiohttp.ClientSession(
                connector=connector,
                cookie_jar=aiohttp.DummyCookieJar(),
                headers=[
                    ("Accept", "application/json"),
                    # In-cluster, compression costs more than it saves.
                    ("Accept-Encoding", "identity"),
                    ("User-Agent", f"unmoor/{__version__}"),
                    *self._impersonation,
                ],
            )
        return self._session

    async def _get_credentials(self, request: ApiRequest) -> RequestCredentials:
        self._check_open(request)
        try:
            return await self._credential_source.get()
        except AuthError as error:
            raise CredentialsUnavailable(f"{request}: {error}") from None

    async def _refresh_credentials(self, request: ApiRequest, rejected: RequestCredentials) -> bool:
        self._check_open(request)
        try:
            return await self._credential_source.refresh(rejected)
        except AuthError as error:
            raise CredentialsUnavailable(f"{request}: {error}") from None


_TRANSPORT_ERROR_MESSAGES: tuple[tuple[type[Exception], str], ...] = (
    (aiohttp.ServerDisconnectedError, "connection closed before the response"),
    (aiohttp.ClientPayloadError, "connection closed during the response"),
    (TimeoutError, "request timed out"),
    (ConnectionResetError, "connection reset"),
)


def _describe_transport_error(error: Exception) -> str:
    """Describe a transport error without memory addresses or line breaks."""
    if isinstance(error, aiohttp.ClientConnectorError):
        cause = error.os_error
        error_number = 0 if isinstance(cause, ssl.SSLError) else cause.errno or 0
        reason = os.strerror(error_number) if error_number > 0 else cause.strerror or str(cause)
        endpoint = format_host_port(error.host, error.port)
        return f"cannot connect to {endpoint}: {reason or type(cause).__name__}"
    for error_type, message in _TRANSPORT_ERROR_MESSAGES:
        if isinstance(error, error_type):
            return message
    return f"{type(error).__name__}: {error}".removesuffix(": ")


def _redact(credentials: RequestCredentials, body: bytes) -> bytes:
    secret = credentials.header.reveal().rpartition(" ")[2].encode()
    return body.replace(secret, b"***") if len(secret) >= MIN_REDACTED_SECRET_CHARS else body
