"""Reloads credential files that rotate at run time.

The files are small and local, so they are polled; this also catches swapped mounts and symlinks. If
a reload fails or is invalid (for example, only one of two files was replaced), the last good
contents stay in use.
"""

import errno
from collections.abc import Callable, Sequence
from pathlib import Path

from unmoor.inputs.files import LimitError, read_bytes, to_utf8
from unmoor.runtime.ports import Clock

RELOAD_INTERVAL_S = 60.0


MAX_FILE_BYTES = 2**20
"""A larger file is not a credential, and may be an endless device."""


def read_small_file(path: Path, encoding: str = "utf-8") -> str:
    """Read a text file. Raises OSError (also if too large) or UnicodeDecodeError."""
    with path.open("rb") as file:
        try:
            return to_utf8(read_bytes(file.read, MAX_FILE_BYTES)).decode(encoding)
        except LimitError:
            raise OSError(errno.EFBIG, "File too large (the limit is 1 MiB)") from None


class ReloadingFiles:
    """The contents of files that are reloaded together. If ``files`` is empty, the initial contents
    are kept.
    """

    def __init__(
        self,
        contents: Sequence[str],
        files: Sequence[Path],
        clock: Clock,
        is_valid: Callable[[Sequence[str]], bool],
    ) -> None:
        self._contents = tuple(contents)
        self._files = files
        self._clock = clock
        self._is_valid = is_valid
        self._read_at_s: float | None = None

    def get(self) -> tuple[str, ...]:
        """Return the contents, reloading them if they are a minute old."""
        if self._files:
            now_s = self._clock.now().mono
            if self._read_at_s is None:
                self._read_at_s = now_s
            elif now_s - self._read_at_s >= RELOAD_INTERVAL_S:
                self.reload()
        return self._contents

    def reload(self) -> None:
        if not self._files:
            return
        self._read_at_s = self._clock.now().mono
        try:
            contents = tuple(read_small_file(path) for path in self._files)
            if contents != self._contents and self._is_valid(contents):
                self._contents = contents
        except OSError, ValueError:
            return
