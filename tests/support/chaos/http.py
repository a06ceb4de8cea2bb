"""Minimal HTTP/1.1 parsing and encoding for the gateway."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass

HEAD_TERMINATOR = b"\r\n\r\n"


@dataclass(frozen=True)
class Head:
    """The start line and the headers, with lower-case names."""

    start_line: str
    headers: tuple[tuple[str, str], ...]

    def header(self, name: str) -> str:
        return next((value for key, value in self.headers if key == name), "")

    @property
    def method(self) -> str:
        return self.start_line.split(" ")[0]

    @property
    def target(self) -> str:
        return self.start_line.split(" ")[1]

    @property
    def code(self) -> int:
        return int(self.start_line.split(" ")[1])

    def with_headers(self, **headers: str | None) -> Head:
        """Return a copy with these headers (``_`` stands for ``-``). None removes one."""
        names = {name.replace("_", "-"): value for name, value in headers.items()}
        kept = [(name, value) for name, value in self.headers if name not in names]
        added = [(name, value) for name, value in names.items() if value is not None]
        return Head(self.start_line, (*kept, *added))

    def encode(self) -> bytes:
        lines = [self.start_line, *(f"{name}: {value}" for name, value in self.headers)]
        return "\r\n".join(lines).encode("latin-1") + HEAD_TERMINATOR


async def read_head(reader: asyncio.StreamReader) -> Head | None:
    """Read the next head, or return None at EOF."""
    try:
        text = (await reader.readuntil(HEAD_TERMINATOR)).decode("latin-1")
    except asyncio.IncompleteReadError as error:
        if error.partial:
            raise
        return None
    start_line, *lines = text.removesuffix("\r\n\r\n").split("\r\n")
    pairs = (line.partition(":") for line in lines)
    return Head(start_line, tuple((name.lower(), value.strip()) for name, _, value in pairs))


async def iter_body(reader: asyncio.StreamReader, head: Head) -> AsyncIterator[bytes]:
    """Yield the body as the head frames it; without framing, until EOF."""
    if head.header("transfer-encoding") == "chunked":
        while size := int((await reader.readuntil(b"\r\n")).split(b";")[0], 16):
            yield await reader.readexactly(size)
            await reader.readexactly(2)
        await reader.readuntil(b"\r\n")
    elif length := head.header("content-length"):
        remaining = int(length)
        while remaining:
            data_chunk = await reader.read(remaining)
            if not data_chunk:
                raise asyncio.IncompleteReadError(b"", remaining)
            remaining -= len(data_chunk)
            yield data_chunk
    elif not head.start_line.startswith("HTTP/"):
        return  # a request without a body
    else:
        while data_chunk := await reader.read(2**14):
            yield data_chunk


def chunk(data: bytes) -> bytes:
    return b"%x\r\n%s\r\n" % (len(data), data)


LAST_CHUNK = b"0\r\n\r\n"


def build_response(code: int, reason: str, body: bytes, media: str, **headers: str) -> bytes:
    """Build a complete response, as a proxy would send it."""
    head = Head(f"HTTP/1.1 {code} {reason}", ())
    length = str(len(body))
    return head.with_headers(content_type=media, content_length=length, **headers).encode() + body
