"""The HTTP routes of the webhook, and the client that passes a review on to the leader."""

import asyncio
from collections.abc import Awaitable, Callable
from http import HTTPStatus
from typing import Any

import aiohttp
from aiohttp import web

from unmoor.model.core.admission_review import InvalidReview
from unmoor.runtime.ports import Unreachable
from unmoor.runtime.webhook import EvictionWebhook

PATH = "/evictions"
LEADER_PATH = "/evictions/leader"
MAX_BODY_BYTES = 256 * 1024
"""The review of an eviction has about a kilobyte, plus the groups of its user."""
BODY_TIMEOUT_S = 2.0
_JSON = "application/json"


def build_routes(webhook: EvictionWebhook) -> list[web.RouteDef]:
    return [
        web.post(PATH, _build_handler(webhook.review)),
        web.post(LEADER_PATH, _build_handler(webhook.review_as_leader)),
    ]


def _build_handler(
    review: Callable[[bytes], Awaitable[bytes]],
) -> Callable[[web.Request], Awaitable[web.Response]]:
    async def handle(request: web.Request) -> web.Response:
        body = await _read_body(request)
        try:
            response = web.Response(body=await review(body), content_type=_JSON)
        except InvalidReview as error:
            raise web.HTTPBadRequest(text=f"{error}\n") from None
        except Unreachable as error:
            raise web.HTTPServiceUnavailable(text=f"{error}\n") from None
        if request.path == PATH:
            # An open connection would still bring reviews to a replica that has left its Service.
            # If it stopped during one, the API server would admit that eviction.
            response.force_close()
        return response

    return handle


async def _read_body(request: web.Request) -> bytes:
    if (length := request.content_length or 0) > MAX_BODY_BYTES:
        raise web.HTTPRequestEntityTooLarge(MAX_BODY_BYTES, length)
    try:
        async with asyncio.timeout(BODY_TIMEOUT_S):
            return await request.clone(client_max_size=MAX_BODY_BYTES).read()
    except TimeoutError:
        raise web.HTTPRequestTimeout from None
    except web.RequestPayloadError, ConnectionError:
        raise web.HTTPBadRequest(text="the body cannot be read\n") from None


class LeaderClient:
    """Passes reviews on. ``get_tls`` returns the arguments that verify the leader's certificate."""

    def __init__(
        self,
        session: aiohttp.ClientSession,
        scheme: str = "https",
        get_tls: Callable[[], dict[str, Any]] = dict,
    ) -> None:
        self._session, self._scheme, self._get_tls = session, scheme, get_tls

    async def __call__(self, address: str, body: bytes) -> bytes:
        url, headers = f"{self._scheme}://{address}{LEADER_PATH}", {"Content-Type": _JSON}
        try:
            async with self._session.post(
                url, data=body, headers=headers, allow_redirects=False, **self._get_tls()
            ) as response:
                if response.status != HTTPStatus.OK:
                    raise Unreachable(f"the replica at {address} answers {response.status}")
                return await response.read()
        except aiohttp.ClientError as error:
            raise Unreachable(f"cannot reach the leader at {address}: {error}") from None
