"""Faults that affect one HTTP response.

Each fault writes to the client and returns whether the connection can be reused.
"""

import asyncio
import gzip
import json
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

from tests.support.chaos.http import Head, build_response, chunk
from tests.support.chaos.proxied_request import ProxiedRequest
from tests.support.chaos.tcp_proxy import TRICKLE_INTERVAL_S

HTML = b"<html><head><title>Oops</title></head><body>upstream connect error</body></html>\n"
FLOOD = b" " * 2**16


@dataclass(frozen=True)
class UpstreamResponse:
    """A complete response from the server."""

    head: Head
    body: bytes

    def encode(self) -> bytes:
        """Encode it unchanged, with a Content-Length."""
        return self.with_length(len(self.body))

    def with_length(self, length: int, **headers: str) -> bytes:
        plain = self.head.with_headers(transfer_encoding=None, connection=None, **headers)
        return plain.with_headers(content_length=str(length)).encode() + self.body

    def chunked(self, body: bytes) -> bytes:
        head = self.head.with_headers(
            content_length=None, connection=None, transfer_encoding="chunked"
        )
        return head.encode() + chunk(body)


def status_body(code: int, reason: str, **details: Any) -> bytes:
    """Encode a failure Status."""
    base = {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure"}
    return json.dumps(
        {**base, "message": "chaos", "reason": reason, "code": code, **details}
    ).encode()


# The request is not forwarded


async def hang(call: ProxiedRequest) -> bool:
    await call.wait_for_disconnect()
    return False


async def close_before_forwarding(_: ProxiedRequest) -> bool:
    return False


async def reset_before_forwarding(call: ProxiedRequest) -> bool:
    call.reset()
    return False


async def hang_in_error_page(call: ProxiedRequest) -> bool:
    await call.send(Head("HTTP/1.1 503 Busy", (("content-length", "100"),)).encode() + b"<ht")
    return await hang(call)


async def echo_request(call: ProxiedRequest) -> bool:
    """Echo the request, credentials included, like a debugging proxy."""
    await call.send(build_response(400, "Bad Request", call.head.encode(), "text/plain"))
    return True


def respond_with(code: int, reason: str, body: bytes, media: str, **headers: str) -> RequestFault:
    async def respond(call: ProxiedRequest) -> bool:
        await call.send(build_response(code, reason, body, media, **headers))
        return True

    return respond


RequestFault = Callable[[ProxiedRequest], Awaitable[bool]]
_JSON = "application/json"

REQUEST_FAULTS: dict[str, RequestFault] = {
    "no response": hang,
    "no response: closed": close_before_forwarding,
    "no response: reset": reset_before_forwarding,
    "400 echoing the request": echo_request,
    "502 page": respond_with(502, "Bad Gateway", HTML, "text/html"),
    "503 page": respond_with(503, "Service Unavailable", HTML, "text/html"),
    "504 page": respond_with(504, "Gateway Timeout", HTML, "text/html"),
    "503 that hangs": hang_in_error_page,
    "429": respond_with(429, "Too Many Requests", status_body(429, "TooManyRequests"), _JSON),
    "429 with a long Retry-After": respond_with(
        429, "Too Many Requests", status_body(429, "TooManyRequests"), _JSON, retry_after="1"
    ),
    "401": respond_with(401, "Unauthorized", status_body(401, "Unauthorized"), _JSON),
    "302": respond_with(302, "Found", HTML, "text/html", location="https://127.0.0.1:1/login"),
    "410": respond_with(410, "Gone", status_body(410, "Expired"), _JSON),
    "login page": respond_with(200, "OK", HTML, "text/html"),
    "empty object": respond_with(200, "OK", b"{}", _JSON),
}

# The request is forwarded


async def drop_response(call: ProxiedRequest, _: UpstreamResponse) -> bool:
    return await hang(call)


async def close_connection(_call: ProxiedRequest, _: UpstreamResponse) -> bool:
    return False


async def reset_connection(call: ProxiedRequest, _: UpstreamResponse) -> bool:
    return await reset_before_forwarding(call)


async def replace_with_502(call: ProxiedRequest, _: UpstreamResponse) -> bool:
    return await REQUEST_FAULTS["502 page"](call)


async def truncate(call: ProxiedRequest, response: UpstreamResponse) -> bool:
    await call.send(response.encode()[: -len(response.body) // 2 or None])
    return False


async def truncate_and_reset(call: ProxiedRequest, response: UpstreamResponse) -> bool:
    await truncate(call, response)
    return await reset_before_forwarding(call)


async def overstate_length(call: ProxiedRequest, response: UpstreamResponse) -> bool:
    await call.send(response.with_length(len(response.body) + 7))
    return await hang(call)


async def understate_length(call: ProxiedRequest, response: UpstreamResponse) -> bool:
    await call.send(response.with_length(len(response.body) // 2))
    return True


async def endless_body(call: ProxiedRequest, response: UpstreamResponse) -> bool:
    await call.send(response.chunked(response.body))
    await call.flood(chunk(FLOOD))
    return False


async def omit_last_chunk(call: ProxiedRequest, response: UpstreamResponse) -> bool:
    await call.send(response.chunked(response.body))
    return False


async def bad_chunk(call: ProxiedRequest, response: UpstreamResponse) -> bool:
    await call.send(response.chunked(response.body) + b"zz\r\n")
    return await hang(call)


async def false_gzip_header(call: ProxiedRequest, response: UpstreamResponse) -> bool:
    await call.send(response.with_length(len(response.body), content_encoding="gzip"))
    return True


async def corrupt_body(call: ProxiedRequest, response: UpstreamResponse) -> bool:
    half = len(response.body) // 2
    body = response.body[:half] + b"\xff\x00" + response.body[half + 2 :]
    await call.send(UpstreamResponse(response.head, body).encode())
    return True


async def slow_head(call: ProxiedRequest, response: UpstreamResponse) -> bool:
    await call.trickle(response.encode())
    return True


async def slow_body(call: ProxiedRequest, response: UpstreamResponse) -> bool:
    text = response.encode()
    body_start = len(text) - len(response.body)
    await call.send(text[:body_start])
    await call.trickle(text[body_start:])
    return True


async def gzip_body(call: ProxiedRequest, response: UpstreamResponse) -> bool:
    compressed = UpstreamResponse(response.head, gzip.compress(response.body))
    await call.send(compressed.with_length(len(compressed.body), content_encoding="gzip"))
    return True


async def send_100_continue(call: ProxiedRequest, response: UpstreamResponse) -> bool:
    await call.send(Head("HTTP/1.1 100 Continue", ()).encode() + response.encode())
    return True


async def send_http_1_0(call: ProxiedRequest, response: UpstreamResponse) -> bool:
    """No Content-Length: the body ends with the connection."""
    head = response.head.with_headers(content_length=None, transfer_encoding=None, connection=None)
    status_line = head.start_line.replace("HTTP/1.1", "HTTP/1.0")
    await call.send(Head(status_line, head.headers).encode() + response.body)
    return False


async def send_twice(call: ProxiedRequest, response: UpstreamResponse) -> bool:
    await call.send(response.encode() + response.encode())
    return True


async def pass_through(call: ProxiedRequest, response: UpstreamResponse) -> bool:
    await call.send(response.encode())
    return True


async def close_after_response(call: ProxiedRequest, response: UpstreamResponse) -> bool:
    await call.send(response.encode())
    return False


async def send_unsolicited_408(call: ProxiedRequest, response: UpstreamResponse) -> bool:
    """Send a 408 on the idle connection, as some proxies do, but keep it open."""
    await call.send(response.encode())
    await asyncio.sleep(TRICKLE_INTERVAL_S)
    await call.send(build_response(408, "Request Timeout", HTML, "text/html"))
    return True


RESPONSE_FAULTS: dict[str, Callable[[ProxiedRequest, UpstreamResponse], Awaitable[bool]]] = {
    "lost: timeout": drop_response,
    "lost: closed": close_connection,
    "lost: reset": reset_connection,
    "lost: 502 page": replace_with_502,
    "truncated": truncate,
    "truncated: reset": truncate_and_reset,
    "Content-Length too large": overstate_length,
    "Content-Length too small": understate_length,
    "never ends": endless_body,
    "no last chunk": omit_last_chunk,
    "bad chunk": bad_chunk,
    "invalid gzip": false_gzip_header,
    "garbage": corrupt_body,
    "slow headers": slow_head,
    "slow body": slow_body,
    "gzipped": gzip_body,
    "100 first": send_100_continue,
    "HTTP/1.0": send_http_1_0,
    "twice": send_twice,
    "response to another request": pass_through,  # the gateway substitutes the response
    "stale response": pass_through,
    "closes after the response": close_after_response,
    "unsolicited response": send_unsolicited_408,
    "": pass_through,
}
