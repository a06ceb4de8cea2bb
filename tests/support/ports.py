"""Ports for test servers, below the kernel's ephemeral range.

No outgoing connection can take a port while its server restarts. Each test process locks its own
blocks of ports.
"""

import fcntl
import os
import socket
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

FIRST: Final = 20_000
BLOCKS: Final = 180
BLOCK_SIZE: Final = 64


def is_free(port: int) -> bool:
    """Check that nothing listens on the port."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
        return True


def free() -> int:
    """Return the next free port. Raises RuntimeError if there is none."""
    for port in _PORTS:
        if is_free(port):
            return port
    raise RuntimeError(f"no free port from {FIRST} to {FIRST + BLOCKS * BLOCK_SIZE}")


def _reserved_ports() -> Iterator[int]:
    """Yield the ports of each block that can be locked, then cycle through them."""
    reserved: list[int] = []
    for offset in range(BLOCKS):
        block = (os.getpid() + offset) % BLOCKS
        if _lock_block(block):
            reserved += range(FIRST + block * BLOCK_SIZE, FIRST + (block + 1) * BLOCK_SIZE)
            yield from reserved[-BLOCK_SIZE:]
    while any(map(is_free, reserved)):
        yield from reserved


def _lock_block(block: int) -> bool:
    """Return False if another process holds the block."""
    path = Path(tempfile.gettempdir()) / f"unmoor-ports-{os.getuid()}-{block}"
    lock = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        os.close(lock)
        return False
    return True  # and keep it open


_PORTS: Final = _reserved_ports()
