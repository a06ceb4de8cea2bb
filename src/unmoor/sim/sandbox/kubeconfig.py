"""Manages the kubeconfig file of a simulated cluster.

The file appears only when it is complete, so a script can wait for it. Until then it is a hidden
draft in the same directory. It is locked with ``flock`` under both names, so two clusters cannot
share it and a killed process leaves no stale lock. A file that ``unmoor sim up`` did not write is
never overwritten.
"""

import fcntl
import json
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from unmoor.errors import Failure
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
        try:
            os.pwrite(self._descriptor, text, 0)
            _remove_stale(self.path)
            _get_draft_path(self.path).rename(self.path)
        except OSError as error:
            raise _build_write_failure(self.path, error) from None

    def remove(self) -> None:
        """Delete the file or its draft, unless another file has replaced it."""
        for path in (self.path, _get_draft_path(self.path)):
            if _is_same_file(path, self._descriptor):
                path.unlink()


@contextmanager
def claim_kubeconfig(path: Path) -> Iterator[KubeconfigFile]:
    """Reserve the path for the block, then delete the file. Raises Failure if it cannot be used."""
    path = path.resolve()
    _remove_stale(path)
    draft = _get_draft_path(path)
    descriptor = _open(path, draft, os.O_CREAT | os.O_NOFOLLOW)
    try:
        _lock(path, draft, descriptor)
        os.fchmod(descriptor, 0o600)
        os.ftruncate(descriptor, 0)
        file = KubeconfigFile(path, descriptor)
        try:
            yield file
        finally:
            file.remove()
    finally:
        os.close(descriptor)


def _get_draft_path(path: Path) -> Path:
    return path.with_name(f".{path.name}.starting")


def _remove_stale(path: Path) -> None:
    """Delete the file of a cluster that was killed. Raises Failure for any other file."""
    if not os.path.lexists(path):
        return
    descriptor = _open(path, path)
    try:
        _lock(path, path, descriptor)
        path.unlink()
    except OSError as error:
        raise _build_write_failure(path, error) from None
    finally:
        os.close(descriptor)


def _build_write_failure(path: Path, error: OSError) -> Failure:
    return Failure(f"--kubeconfig: cannot write {path}: {error.strerror}: {REMEDY}")


def _open(path: Path, file: Path, flags: int = 0) -> int:
    """Open ``file``, which is the kubeconfig at ``path`` or its draft."""
    try:
        return os.open(file, os.O_RDWR | os.O_NONBLOCK | flags, 0o600)
    except OSError as error:
        raise _build_write_failure(path, error) from None


def _lock(path: Path, file: Path, descriptor: int) -> None:
    if not stat.S_ISREG(os.fstat(descriptor).st_mode):
        raise Failure(f"--kubeconfig: {file} is not a regular file: {REMEDY}")
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        raise Failure(
            f"--kubeconfig: {path} is in use by a running `unmoor sim up`: {REMEDY}"
        ) from None
    if not _is_same_file(file, descriptor):
        raise Failure(f"--kubeconfig: {path} was just removed: try again")
    head = os.pread(descriptor, len(HEADER), 0)
    if head and head != HEADER:
        raise Failure(
            f"--kubeconfig: {file} exists and was not written by `unmoor sim up`: remove it, or "
            f"{REMEDY}"
        )


def _is_same_file(path: Path, descriptor: int) -> bool:
    """Return True if ``path`` still refers to the open file."""
    with suppress(OSError):
        return os.path.samestat(os.fstat(descriptor), path.stat())
    return False
