"""Bounded reads and atomic writes of small files on the node."""

import os
import tempfile
from pathlib import Path

MAX_READ_BYTES = 2**20


def read_small(path: Path) -> bytes:
    """Return at most the first MiB of a file; a FIFO does not block. Raises OSError."""
    descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    try:
        return os.read(descriptor, MAX_READ_BYTES)
    finally:
        os.close(descriptor)


def write_atomically(path: Path, content: bytes) -> None:
    """Replace a file so that a power cut leaves the old or the new content. Raises OSError.

    The file gets mode 0644 and new directories 0755, whatever the umask.
    """
    for directory in reversed(path.parents):
        if not directory.exists():
            directory.mkdir(exist_ok=True)
            directory.chmod(0o755)
    descriptor, name = tempfile.mkstemp(prefix=f".tmp-{path.name}", dir=path.parent)
    try:
        with os.fdopen(descriptor, "wb") as file:
            os.fchmod(descriptor, 0o644)
            file.write(content)
            file.flush()
            os.fsync(descriptor)
        Path(name).replace(path)
    finally:
        Path(name).unlink(missing_ok=True)
    descriptor = os.open(path.parent, os.O_RDONLY)
    try:
        os.fsync(descriptor)  # This makes the rename durable.
    finally:
        os.close(descriptor)
