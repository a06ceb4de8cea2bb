"""A client for instant queries to Prometheus, whose results and errors never contain its token."""

from __future__ import annotations

import asyncio
import re
from contextlib import suppress
from http import HTTPStatus
from pathlib import Path
from urllib.parse import urlsplit

import aiohttp
import msgspec

from unmoor.kube.connection import ResponseTooLargeError, read_body
from unmoor.model.duration import format_duration
from unmoor.model.validation import truncate_text
from unmoor.runtime.ports import Unreachable

TIMEOUT_S = 10.0
MAX_RESPONSE_BYTES = 2**20
MAX_TOKEN_BYTES = 2**16
MAX_NAMED_SERIES = 3
_TOKEN = re.compile(rb"[!-~]+")


class _Series(msgspec.Struct):
    metric: dict[str, str]


class _Data(msgspec.Struct, rename="camel"):
    result_type: str
    result: msgspec.Raw


class _Response(msgspec.Struct):
    status: str
    data: _Data | None = None
    error: str = ""
    warnings: tuple[str, ...] | None = None


def is_valid_url(url: str) -> bool:
    """Accept an HTTP URL without credentials, a query or a fragment, so that it may be logged."""
    with suppress(ValueError):
        parts = urlsplit(url)
        is_http = parts.scheme in {"http", "https"} and bool(parts.hostname) and parts.port != 0
        return is_http and not re.search(r"[@?#\s]", url)
    return False


class PrometheusClient:
    """Implements the Prometheus port. The token file is read for each query, so it may rotate."""

    def __init__(self, url: str = "", token_file: str = "", timeout_s: float = TIMEOUT_S) -> None:
        self._url, self._token_file, self._timeout_s = url.rstrip("/"), token_file, timeout_s

    async def query(self, expression: str) -> tuple[str, ...]:
        if not self._url:
            raise Unreachable("the controller has no --prometheus-url; set it, or remove the query")
        deadline = asyncio.get_running_loop().time() + self._timeout_s
        try:
            async with asyncio.timeout_at(deadline):
                token = await asyncio.to_thread(self._read_token)
                status, body = await self._get(expression, token, deadline)
        except TimeoutError:
            timeout = format_duration(self._timeout_s)
            problem = f"no answer within {timeout}; check the server, or simplify the query"
        except ResponseTooLargeError as error:
            problem = f"the {error}; aggregate the query, as in count by (alertname) (...)"
        except aiohttp.ClientConnectorError as error:
            problem = f"{error}; check --prometheus-url"
        except (aiohttp.ClientError, OSError, ValueError) as error:  # It may quote a header.
            problem = f"the request failed ({type(error).__name__}); check --prometheus-url"
        else:
            return await asyncio.to_thread(self._parse, status, body, token)
        raise Unreachable(f"{self._url}: {problem}")

    def _read_token(self) -> str:
        if not self._token_file:
            return ""
        # The path is left out of messages, in case the token itself was passed by mistake.
        try:
            with Path(self._token_file).open("rb") as file:
                token = file.read(MAX_TOKEN_BYTES + 1).strip()
        except OSError as error:
            problem = f"cannot read --prometheus-token-file ({error.strerror}); check the path"
            raise Unreachable(problem) from None
        if len(token) > MAX_TOKEN_BYTES or not _TOKEN.fullmatch(token):
            raise Unreachable("--prometheus-token-file is invalid; put only the bearer token in it")
        return token.decode()

    async def _get(self, expression: str, token: str, deadline: float) -> tuple[int, bytes]:
        async with (
            aiohttp.ClientSession() as session,
            session.get(
                f"{self._url}/api/v1/query",
                params={"query": expression},
                headers={"Authorization": f"Bearer {token}"} if token else {},
                allow_redirects=False,
            ) as response,
        ):
            return response.status, await read_body(response, MAX_RESPONSE_BYTES, deadline)

    def _parse(self, status: int, body: bytes, token: str) -> tuple[str, ...]:
        def quote(text: str) -> str:
            redacted = text.replace(token, "<secret>") if token else text
            return truncate_text("".join(c if c.isprintable() else " " for c in redacted))

        problem = f"HTTP {status} is not a query result; check --prometheus-url"
        if status in {HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN}:
            raise Unreachable(f"{self._url}: HTTP {status}; check --prometheus-token-file")
        with suppress(msgspec.MsgspecError, UnicodeError, RecursionError):
            response = msgspec.json.decode(body, type=_Response)
            if response.status != "success" or status != HTTPStatus.OK or response.data is None:
                problem = f"HTTP {status} ({quote(response.error)}); check the query and the server"
            elif response.data.result_type not in {"vector", "matrix"}:
                problem = "the query returns a single value; use one that can return no series"
            elif series := msgspec.json.decode(response.data.result, type=list[_Series]):
                named = tuple(map(quote, sorted(map(_format_series, series))[:MAX_NAMED_SERIES]))
                more = len(series) - len(named)
                return (*named, f"and {more:,} more") if more else named
            elif response.warnings:  # Thanos and Mimir report a partial response in this way.
                problem = f"the result may be incomplete ({quote(response.warnings[0])}); check it"
            else:
                return ()
        raise Unreachable(f"{self._url}: {problem}")


def _format_series(series: _Series) -> str:
    labels = dict(sorted(series.metric.items()))
    name = labels.pop("__name__", "")
    return name + "{" + ",".join(f'{key}="{value}"' for key, value in labels.items()) + "}"
