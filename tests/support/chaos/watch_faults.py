"""Faults in a watch stream, within a line or between lines.

Each fault writes to the client and returns whether the watch continues.
"""

import json
from collections.abc import AsyncIterator, Awaitable, Callable

from tests.support.chaos.http import LAST_CHUNK, chunk
from tests.support.chaos.proxied_request import ProxiedRequest
from tests.support.chaos.response_faults import FLOOD, HTML, status_body

# Within a line


async def end_mid_line(call: ProxiedRequest, line: bytes) -> bool:
    await call.send(chunk(line[: len(line) // 2]) + LAST_CHUNK)
    return False


async def close_mid_line(call: ProxiedRequest, line: bytes) -> bool:
    await call.send(chunk(line)[: len(line) // 2])
    return False


async def reset_mid_line(call: ProxiedRequest, line: bytes) -> bool:
    await call.send(chunk(line[: len(line) // 2]))
    call.reset()
    return False


async def corrupt_line(call: ProxiedRequest, line: bytes) -> bool:
    half = len(line) // 2
    await call.send(chunk(line[:half] + b"\x00\xff" + line[half + 2 :]))
    return True


async def trickle_line(call: ProxiedRequest, line: bytes) -> bool:
    await call.trickle(chunk(line))
    return True


async def duplicate_line(call: ProxiedRequest, line: bytes) -> bool:
    await call.send(chunk(line + line))
    return True


async def delay_line(call: ProxiedRequest, line: bytes) -> bool:
    call.delayed_data = chunk(line)
    return True


async def repeat_line_later(call: ProxiedRequest, line: bytes) -> bool:
    await call.send(chunk(line))
    return await delay_line(call, line)


LINE_FAULTS: dict[str, Callable[[ProxiedRequest, bytes], Awaitable[bool]]] = {
    "EOF mid-line": end_mid_line,
    "closed mid-line": close_mid_line,
    "reset mid-line": reset_mid_line,
    "garbled line": corrupt_line,
    "slow line": trickle_line,
    "line twice": duplicate_line,
    "late line": delay_line,
    "line again later": repeat_line_later,
}

# Between lines


async def end_stream(call: ProxiedRequest) -> bool:
    await call.send(LAST_CHUNK)
    return False


async def close_connection(_: ProxiedRequest) -> bool:
    return False


async def reset(call: ProxiedRequest) -> bool:
    call.reset()
    return False


async def hang(call: ProxiedRequest) -> bool:
    await call.wait_for_disconnect()
    return False


async def inject_html(call: ProxiedRequest) -> bool:
    await call.send(chunk(HTML))
    return True


async def endless_line(call: ProxiedRequest) -> bool:
    await call.send(chunk(b'{"type":"ADDED","object":'))
    await call.flood(chunk(FLOOD))
    return False


async def bad_chunk(call: ProxiedRequest) -> bool:
    await call.send(b"zz\r\n")
    return await hang(call)


async def expired(call: ProxiedRequest) -> bool:
    return await _send_error_event(call, status_body(410, "Expired"))


async def server_error(call: ProxiedRequest) -> bool:
    return await _send_error_event(call, status_body(500, "InternalError"))


async def _send_error_event(call: ProxiedRequest, body: bytes) -> bool:
    event = {"type": "ERROR", "object": json.loads(body)}
    await call.send(chunk(json.dumps(event).encode() + b"\n"))
    return await end_stream(call)


BETWEEN_LINE_FAULTS: dict[str, Callable[[ProxiedRequest], Awaitable[bool]]] = {
    "ends": end_stream,
    "cut": close_connection,
    "reset": reset,
    "silence": hang,
    "HTML mid-stream": inject_html,
    "endless line": endless_line,
    "bad chunk": bad_chunk,
    "expired": expired,
    "server error": server_error,
}


async def iter_lines(chunks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """Split the server's stream into lines."""
    remainder = b""
    async for data_chunk in chunks:
        *complete, remainder = (remainder + data_chunk).split(b"\n")
        for line in complete:
            yield line + b"\n"
    if remainder:
        yield remainder
