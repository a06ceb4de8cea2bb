"""Any response bytes yield a result, ApiError or Unreachable, within the timeout."""

import asyncio
import json
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.kube.fake_server import event, list_body, raw_node, status
from tests.support.kube.raw_server import RawServer, chunked, raw_response
from tests.support.real_time import TIMEOUT_S
from unmoor.kube.client import ClientSettings, KubeApi
from unmoor.model.kinds import NODES
from unmoor.runtime.ports import PortError

A = NODES.ref("a")
SHORT_TIMEOUTS = ClientSettings(
    timeout_s=0.3, watch_s=0.3, watch_grace_s=0.0, rate_per_s=1e6, burst=10**6
)


async def collect_watch(api: KubeApi) -> list[Any]:
    return [watch_event async for watch_event in api.watch(NODES, since="1")]


VERBS: dict[str, Callable[[KubeApi], Any]] = {
    "list": lambda api: api.list(NODES),
    "get": lambda api: api.get(A),
    "patch": lambda api: api.patch(A, {}),
    "delete": lambda api: api.delete(A),
    "watch": collect_watch,
}
RESPONSES = [
    raw_response(list_body(raw_node("a"), raw_node("b")) | {"kind": "NodeList"}),
    raw_response(raw_node("a"), 200, "Content-Type: application/json", "Audit-Id: x"),
    raw_response(status(409, "Conflict"), 409, "Retry-After: 1"),
    raw_response(b"moved", 307, "Location: http://127.0.0.1:1/"),
    raw_response(b"x", 200, "Content-Encoding: gzip"),
    raw_response(b"", 101, "Upgrade: websocket", "Connection: Upgrade"),
    chunked(
        event("ADDED", raw_node("a")),
        event("BOOKMARK", raw_node("")),
        event("DELETED", raw_node("a")),
    ),
    chunked(json.dumps(list_body(raw_node("a"))).encode()),
]
FRAGMENTS = [
    b"",
    b"\r\n",
    b"\r\n\r\n",
    b"\x00",
    b"\xff\xfe",
    b"0\r\n\r\n",
    b"HTTP/1.1 100 Continue\r\n\r\n",
    b"HTTP/1.0 200 OK\r\n\r\n",
    b"Transfer-Encoding: chunked\r\n",
    b"Content-Length: -1\r\n",
    b"Content-Encoding: deflate\r\n",
    b"Set-Cookie: a=\x01;;=\r\n",
    b"Retry-After: 9999999999999999999999\r\n",
    b'"resourceVersion":"-1",',
    b"x" * 9000,
    b"{" * 2000,
]
EDITS = st.lists(
    st.tuples(st.floats(0, 1), st.integers(0, 8), st.sampled_from(FRAGMENTS)), max_size=3
)


def mutate(text: bytes, edits: list[tuple[float, int, bytes]]) -> bytes:
    """Replace parts of the text with fragments."""
    for fraction, length, fragment in edits:
        offset = int(fraction * len(text))
        text = text[:offset] + fragment + text[offset + length :]
    return text


@pytest.mark.parametrize("verb", VERBS)
@given(text=st.sampled_from(RESPONSES), edits=EDITS)
def test_client_raises_only_port_errors(
    verb: str, text: bytes, edits: list[tuple[float, int, bytes]]
) -> None:
    def script(writer: asyncio.StreamWriter, _: bytes) -> bool:
        writer.write(mutate(text, edits))
        return False

    async def run() -> None:
        unhandled: list[Any] = []
        asyncio.get_running_loop().set_exception_handler(
            lambda _, context: unhandled.append(context)
        )
        async with (
            RawServer(script) as server,
            server.api(SHORT_TIMEOUTS) as api,
            asyncio.timeout(TIMEOUT_S),
        ):
            with suppress(PortError):
                await VERBS[verb](api)
        assert unhandled == []

    asyncio.run(run())
