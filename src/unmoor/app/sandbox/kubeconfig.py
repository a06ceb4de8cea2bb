"""Manages the kubeconfig file of a simulated cluster.

The file is locked with ``flock`` while in use, so two clusters cannot share it and a killed process
leaves no stale lock. It stays empty until its whole content is written at once. A file that
``unmoor sim up`` did not write is never overwritten.
"""

from __future__ import annotations

import fcntl
import json
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from unmoor.app.errors import Failure
from unmoor.model.core.meta import JSON

HEADER = b"# Written by `unmoor sim up`, which removes it when it ends.\n"
REMEDY = "use another --kubeconfig path"


class KubeconfigFile:
    """A locked kubeconfig file."""

    def __init__(self, path: Path, descriptor: int) -> None:
        """Use :func:`claim_kubeconfig` to create one."""
        self.path = path
        self._descriptor = descriptor

    def write(self, config: JSON) -> None:
        text = HEADER + json.dumps(config, indent=2).encode() + b"\n"
        os.ftruncate(self._descriptor, 0)
        os.pwrite(self._descriptor, text, 0)

    def remove(self) -> None:
        """Delete the file, unless another file has replaced it."""
        if _is_same_file(self.path, self._descriptor):
            self.path.unlink()


@contextmanager
def claim_kubeconfig(path: Path) -> Iterator[KubeconfigFile]:
    """Lock the file for the block, then delete it. Raises Failure if it cannot be used."""
    path = path.resolve()
    descriptor = _open(path)
    try:
        _lock(path, descriptor)
        file = KubeconfigFile(path, descriptor)
        try:
            yield file
        finally:
            file.remove()
    finally:
        os.close(descriptor)


def _open(path: Path) -> int:
    try:
        return os.open(path, os.O_RDWR | os.O_CREAT | os.O_NONBLOCK, 0o600)
    except OSError as error:
        raise Failure(f"--kubeconfig: cannot write {path}: {error.strerror}: {REMEDY}") from None


def _lock(path: Path, descriptor: int) -> None:
    if not stat.S_ISREG(os.fstat(descriptor).st_mode):
        raise Failure(f"--kubeconfig: {path} is not a regular file: {REMEDY}")
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        raise Failure(
            f"--kubeconfig: {path} is in use by a running `unmoor sim up`: {REMEDY}"
        ) from None
    if not _is_same_file(path, descriptor):
        raise Failure(f"--kubeconfig: {path} was just removed: try again")
    head = os.pread(descriptor, len(HEADER), 0)
    if head and head != HEADER:
        raise Failure(
            f"--kubeconfig: {path} exists and was not written by `unmoor sim up`: remove it, or "
            f"{REMEDY}"
        )
    os.fchmod(descriptor, 0o600)
    os.ftruncate(descriptor, 0)


def _is_same_file(path: Path, descriptor: int) -> bool:
    """Return True if ``path`` still refers to the open file."""
    with suppress(OSError):
        return os.path.samestat(os.fstat(descriptor), path.stat())
    return False
