"""A client for queries to Prometheus. Its results and errors never contain credentials."""

import asyncio
import re
import ssl
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cached_property
from http import HTTPStatus
from pathlib import Path
from urllib.parse import urlsplit

import aiohttp
import msgspec

from unmoor.kube.auth.tls import new_system_context
from unmoor.kube.connection import ResponseTooLargeError, read_body
from unmoor.model.duration import format_duration
from unmoor.model.validation import truncate_text
from unmoor.runtime.ports import Unreachable

TIMEOUT_S = 10.0
MAX_RESPONSE_BYTES = 2**20
MAX_RANGE_RESPONSE_BYTES = 2**28
MAX_FILE_BYTES = 2**16
MAX_NAMED_SERIES = 3
MIN_SECRET_CHARS = 4
"""A shorter header value is no credential, and removing it would garble every message."""
TENANT_HEADER = "x-scope-orgid"
NO_PARTIAL_RESPONSE = {"partial_response": "false", "deny_partial_response": "1"}
"""Thanos and VictoriaMetrics otherwise answer from the stores that are left. Others ignore this."""
HEADER_FORMAT = '"NAME: VALUE", in ASCII'
_TOKEN = re.compile(r"[!-~]+")
_HEADER = re.compile(r"([-!#$%&'*+.^_`|~0-9A-Za-z]+):[ \t]*([!-~][ -~]*)")


class _Series(msgspec.Struct):
    metric: dict[str, str]


class RangeSeries(msgspec.Struct):
    """The labels of a series, and its samples as pairs of a Unix time and a value."""

    metric: dict[str, str]
    values: list[tuple[float, float]] = []


class _Data(msgspec.Struct, rename="camel"):
    result_type: str
    result: msgspec.Raw


class _Response(msgspec.Struct, rename="camel"):
    status: str
    data: _Data | None = None
    error: str = ""
    warnings: tuple[str, ...] | None = None
    is_partial: bool = False


type _Reader[T] = Callable[[_Response, msgspec.Raw, Callable[[str], str]], T | None]
"""Takes a response, its result, and a function that makes the server's text safe to show.

It returns None if the result is too incomplete to be used.
"""


def _is_complete(response: _Response) -> bool:
    return not (response.warnings or response.is_partial)


def _name_series(
    response: _Response, result: msgspec.Raw, quote: Callable[[str], str]
) -> tuple[str, ...] | None:
    """A series that was found is an answer, even if others may be missing."""
    series = msgspec.json.decode(result, type=list[_Series])
    if not (series or _is_complete(response)):
        return None
    named = tuple(map(quote, sorted(map(_format_series, series))[:MAX_NAMED_SERIES]))
    more = len(series) - len(named)
    return (*named, f"and {more:,} more") if more else named


def _read_range(
    response: _Response, result: msgspec.Raw, _quote: Callable[[str], str]
) -> list[RangeSeries] | None:
    # Prometheus sends each value as a string.
    return (
        msgspec.json.decode(result, type=list[RangeSeries], strict=False)
        if _is_complete(response)
        else None
    )


def is_valid_url(url: str) -> bool:
    """Accept an HTTP URL without credentials, a query or a fragment, so that it may be logged."""
    with suppress(ValueError):
        parts = urlsplit(url)
        is_http = parts.scheme in {"http", "https"} and bool(parts.hostname) and parts.port != 0
        return is_http and not re.search(r"[@?#\s]", url)
    return False


def parse_header(line: str) -> tuple[str, str] | None:
    """Return the name, in lower case, and the value of a header. Return None if it is malformed."""
    match = _HEADER.fullmatch(line.strip())
    return (match[1].lower(), match[2]) if match else None


class PrometheusClient:
    """Implements the Prometheus port. The files are read for each query, so they may rotate."""

    def __init__(
        self,
        url: str = "",
        token_file: str = "",
        timeout_s: float = TIMEOUT_S,
        *,
        headers: Mapping[str, str] | None = None,
        headers_file: str = "",
    ) -> None:
        self._url, self._token_file, self._timeout_s = url.rstrip("/"), token_file, timeout_s
        self._headers = {name.lower(): value for name, value in (headers or {}).items()}
        self._headers_file = headers_file

    @cached_property
    def _tls(self) -> ssl.SSLContext:
        return new_system_context()

    async def query(self, expression: str) -> tuple[str, ...]:
        if not self._url:
            raise Unreachable("the controller has no --prometheus-url; set it, or remove the query")
        params = {"query": expression}
        return await self._request("query", params, MAX_RESPONSE_BYTES, _name_series)

    async def query_range(
        self, expression: str, start_s: int, end_s: int, step_s: int
    ) -> list[RangeSeries]:
        """Evaluate the expression between two Unix times. Raises Unreachable."""
        params: dict[str, str | int] = {
            "query": expression,
            "start": start_s,
            "end": end_s,
            "step": step_s,
        }
        return await self._request("query_range", params, MAX_RANGE_RESPONSE_BYTES, _read_range)

    async def _request[T](
        self, path: str, params: Mapping[str, str | int], max_bytes: int, read: _Reader[T]
    ) -> T:
        deadline = asyncio.get_running_loop().time() + self._timeout_s
        try:
            async with asyncio.timeout_at(deadline):
                headers = await asyncio.to_thread(self._read_headers)
                status, body = await self._get(path, params, headers, max_bytes, deadline)
        except TimeoutError:
            timeout = format_duration(self._timeout_s)
            problem = f"no answer within {timeout}; check the server, or simplify the query"
        except ResponseTooLargeError as error:
            remedy = "aggregate the query, as in count by (alertname) (...)"
            problem = f"the {error}; {remedy if path == 'query' else 'select fewer series'}"
        except aiohttp.ClientConnectorError as error:
            problem = f"{error}; check --prometheus-url"
        except (aiohttp.ClientError, OSError, ValueError) as error:  # It may quote a header.
            problem = f"the request failed ({type(error).__name__}); check --prometheus-url"
        else:
            return await asyncio.to_thread(self._parse, status, body, headers, read)
        raise Unreachable(f"{self._url}: {problem}")

    def _read_headers(self) -> dict[str, str]:
        headers = dict(self._headers)
        if self._headers_file:
            headers |= read_headers_file(self._headers_file)
        if self._token_file:
            flag = "--prometheus-token-file"
            if not _TOKEN.fullmatch(token := _read_file(self._token_file, flag).strip()):
                raise Unreachable(f"{flag} is invalid; put only the bearer token in it")
            if "authorization" in headers:
                raise Unreachable(f"{flag} conflicts with the header Authorization; remove one")
            headers["authorization"] = f"Bearer {token}"
        return headers

    async def _get(
        self,
        path: str,
        params: Mapping[str, str | int],
        headers: Mapping[str, str],
        max_bytes: int,
        deadline: float,
    ) -> tuple[int, bytes]:
        async with (
            aiohttp.ClientSession() as session,
            session.get(
                f"{self._url}/api/v1/{path}",
                params={**params, **NO_PARTIAL_RESPONSE},
                headers=headers,
                allow_redirects=False,
                ssl=self._tls,
            ) as response,
        ):
            return response.status, await read_body(response, max_bytes, deadline)

    def _parse[T](
        self, status: int, body: bytes, headers: Mapping[str, str], read: _Reader[T]
    ) -> T:
        def quote(text: str) -> str:
            printable = (c if c.isprintable() else " " for c in _redact(text, headers).strip())
            return truncate_text("".join(printable))

        reply, remedy = body.decode(errors="replace"), "check --prometheus-url"
        problem = f"HTTP {status} is not a query result"
        with suppress(msgspec.MsgspecError, UnicodeError, RecursionError):
            response = msgspec.json.decode(body, type=_Response)
            if response.status != "success" or status != HTTPStatus.OK or response.data is None:
                problem, remedy = f"HTTP {status}", "check the query and the server"
                reply = response.error
            elif response.data.result_type not in {"vector", "matrix"}:
                problem, reply = "the query returns a single value", ""
                remedy = "use one that can return no series"
            elif (result := read(response, response.data.result, quote)) is None:
                # Thanos and Mimir send warnings, and VictoriaMetrics sets isPartial.
                problem, remedy = "the result may be incomplete", "check the server's storage"
                reply = response.warnings[0] if response.warnings else "isPartial is true"
            else:
                return result
        if status in {HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN}:
            problem, remedy = f"HTTP {status}", _get_access_remedy(self._url, reply)
        quoted = f" ({quote(reply)})" if reply.strip() else ""
        raise Unreachable(f"{self._url}: {problem}{quoted}; {remedy}")


def read_headers_file(path: str) -> dict[str, str]:
    """Return the headers in a file. Raises Unreachable."""
    flag, headers = "--prometheus-headers-file", {}
    for number, line in enumerate(_read_file(path, flag).splitlines(), 1):
        if header := parse_header(line):
            headers[header[0]] = header[1]
        elif line.strip():
            raise Unreachable(f"line {number} of {flag} is invalid; use {HEADER_FORMAT}")
    return headers


def _read_file(path: str, flag: str) -> str:
    # The path is left out of messages, in case the secret itself was passed by mistake.
    try:
        with Path(path).open("rb") as file:
            content = file.read(MAX_FILE_BYTES + 1)
    except OSError as error:
        raise Unreachable(f"cannot read {flag} ({error.strerror}); check the path") from None
    if len(content) > MAX_FILE_BYTES:
        raise Unreachable(f"{flag} is longer than {MAX_FILE_BYTES:,} bytes; check the path")
    return content.decode(errors="replace")


def _redact(text: str, headers: Mapping[str, str]) -> str:
    """Remove the values of the headers, which a server may repeat, also inside a JSON string.

    A tenant is no secret, and its name is often part of the labels of an alert.
    """
    values = (value for name, value in headers.items() if name != TENANT_HEADER)
    secrets = {word for value in values for word in value.split()} - {"Basic", "Bearer"}
    secrets |= {msgspec.json.encode(secret).decode()[1:-1] for secret in secrets}
    secrets |= {secret.replace("/", "\\/") for secret in secrets}
    for secret in sorted(secrets, key=lambda secret: (-len(secret), secret)):
        text = text.replace(secret, "<secret>") if len(secret) >= MIN_SECRET_CHARS else text
    return text


def _get_access_remedy(url: str, reply: str) -> str:
    if "org id" in reply:
        return 'name the tenant with --prometheus-header "X-Scope-OrgID: TENANT"'
    if "//aps-workspaces." in url:
        return "Amazon Managed Service for Prometheus needs a SigV4 proxy in front of it"
    return "check --prometheus-token-file and the headers that the server needs"


def _format_series(series: _Series) -> str:
    labels = dict(sorted(series.metric.items()))
    name = labels.pop("__name__", "")
    return name + "{" + ",".join(f'{key}="{value}"' for key, value in labels.items()) + "}"
