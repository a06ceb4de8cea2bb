"""A cancellation that coincides with a timeout still cancels the request."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

import pytest

from tests.support.kube.fake_server import event, raw_node
from tests.support.kube.raw_server import RawServer
from unmoor.kube.client import ClientSettings, KubeApi
from unmoor.model.kinds import NODES

TIMEOUT_S = 0.05
SHORT_TIMEOUTS = ClientSettings(timeout_s=TIMEOUT_S, watch_s=TIMEOUT_S / 2, watch_grace_s=0.0)
HEAD = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"


async def drain_watch(api: KubeApi) -> None:
    async for _ in api.watch(NODES, since="1"):
        pass


VERBS: dict[str, Callable[[KubeApi], Coroutine[Any, Any, Any]]] = {
    "get": lambda api: api.get(NODES.ref("a")),
    "list": lambda api: api.list(NODES),
    "patch": lambda api: api.patch(NODES.ref("a"), {}),
    "watch": drain_watch,
}
PARTIAL_RESPONSES = {
    "nothing": b"",
    "headers": HEAD,
    "a line": HEAD + b"%x\r\n" % 1000 + event("ADDED", raw_node("a")),
}


@pytest.mark.parametrize("partial", PARTIAL_RESPONSES)
@pytest.mark.parametrize("verb", VERBS)
async def test_cancellation_is_not_mistaken_for_timeout(verb: str, partial: str) -> None:
    loop = asyncio.get_running_loop()
    request_received = asyncio.Event()

    def serve(writer: asyncio.StreamWriter, _head: bytes) -> bool:
        writer.write(PARTIAL_RESPONSES[partial])
        request_received.set()
        return True

    async with RawServer(serve) as raw, raw.api(SHORT_TIMEOUTS) as api:
        while True:
            request_received.clear()
            too_late_at = loop.time() + TIMEOUT_S / 2
            request_task = asyncio.create_task(VERBS[verb](api))
            received_task = asyncio.create_task(request_received.wait())
            await asyncio.wait({request_task, received_task}, return_when=asyncio.FIRST_COMPLETED)
            if received_task.done() and loop.time() < too_late_at:
                break
            # On a loaded machine the timeout may fire before the server gets the request.
            request_task.cancel()
            received_task.cancel()
            await asyncio.wait({request_task, received_task})
        timeout_at = loop.time() + TIMEOUT_S
        loop.call_at(timeout_at, request_task.cancel)
        while loop.time() < timeout_at:
            pass  # Block the loop so that the timeout and the cancellation fire together.
        with pytest.raises(asyncio.CancelledError):
            await request_task
