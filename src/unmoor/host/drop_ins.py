"""Reads and raises logind's ``InhibitDelayMaxSec`` through drop-in files.

logind reads its main file and then the drop-ins of four directories, ordered by file name alone.
The last valid assignment wins, and only one drop-in per name is read.

Files that unmoor did not write are never changed and never cause a failure.
"""

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import msgspec

from unmoor.host.files import read_small, write_atomically

KEY = "InhibitDelayMaxSec"
NAME = "99-unmoor.conf"
"""The name of unmoor's drop-in. It sorts after any 99-kubelet.conf that a kubelet left behind."""
DIRECTORIES = ("etc/systemd", "run/systemd", "usr/local/lib/systemd", "usr/lib/systemd")
"""A file in an earlier directory masks a file of the same name in a later one."""
DEFAULT_LIMIT_S = 5.0
INFINITY_S = (2**64 - 1) / 1e6
"""What logind reports for "infinity"."""

_UNITS_S = {
    unit: seconds
    for units, seconds in (
        ("us usec \u00b5s \u03bcs", 1e-6),
        ("ms msec", 1e-3),
        ("s sec second seconds", 1),
        ("m min minute minutes", 60),
        ("h hr hour hours", 3600),
        ("d day days", 86_400),
        ("w week weeks", 604_800),
        ("M month months", 2_629_800),
        ("y year years", 31_557_600),
    )
    for unit in units.split()
}
_TERM = r"([0-9]*+\.[0-9]++|[0-9]++)(?!\.)\s*+([^\W\d]*+)\s*+"


class LimitAssignment(msgspec.Struct, frozen=True, rename="camel"):
    """The limit that one file sets. ``is_after_ours`` is true if it overrides unmoor's drop-in."""

    path: str
    limit_s: float
    is_after_ours: bool


def parse_timespan_s(text: str) -> float | None:
    """Parse a systemd time span such as ``90`` or ``1min 30s``, or return None if it is invalid."""
    if text == "infinity":
        return INFINITY_S
    if not re.fullmatch(f"(?:{_TERM})+", text):
        return None
    terms = [(float(number), unit or "s") for number, unit in re.findall(_TERM, text)]
    if any(unit not in _UNITS_S for _, unit in terms):
        return None
    total_s = sum(number * _UNITS_S[unit] for number, unit in terms)
    return total_s if total_s < INFINITY_S else None


def parse_limit_s(content: bytes) -> float | None:
    """Return the seconds of the last valid assignment under ``[Login]``, None without one."""
    lines = (line.strip() for line in content.decode("utf-8-sig", "replace").split("\n"))
    text = "\n".join(line for line in lines if not line.startswith(("#", ";")))
    section, limit_s = "", None
    for line in text.replace("\\\n", " ").split("\n"):
        key, _, value = line.partition("=")
        if line.startswith("["):
            section = line
        elif (section, key.strip()) == ("[Login]", KEY):
            parsed_s = parse_timespan_s(value.strip())
            limit_s = limit_s if parsed_s is None else parsed_s
    return limit_s


class DropIns:
    """logind's configuration files. ``ours`` is the path of unmoor's drop-in."""

    def __init__(self, root: Path = Path("/")) -> None:
        """``root`` is where the node's file system is mounted."""
        self._directories = [root / directory for directory in DIRECTORIES]
        self.ours = self._directories[0] / "logind.conf.d" / NAME

    def write(self, limit_s: float) -> None:
        """Set the limit, rounded to seconds, for logind's next reload. Raises OSError."""
        comment = "# Written by unmoor agent; `unmoor agent --uninstall` removes it."
        write_atomically(self.ours, f"{comment}\n[Login]\n{KEY}={limit_s:.0f}\n".encode())

    def remove(self) -> bool:
        """Remove unmoor's drop-in; False if there was none. Raises OSError."""
        try:
            self.ours.unlink()
        except FileNotFoundError:
            return False
        return True

    def assignments(self) -> tuple[LimitAssignment, ...]:
        """Return the readable files that set the limit, in logind's order: the last one wins."""
        assignments = []
        for path, is_after_ours in self._files():
            with suppress(OSError):
                if (limit_s := parse_limit_s(read_small(path))) is not None:
                    display_path = os.fsencode(path).decode(errors="replace")
                    assignments.append(LimitAssignment(display_path, limit_s, is_after_ours))
        return tuple(assignments)

    def overriding(self) -> LimitAssignment | None:
        """Return the assignment that overrides unmoor's drop-in, if there is one."""
        return next((entry for entry in reversed(self.assignments()) if entry.is_after_ours), None)

    def conflict(self, wanted_s: int) -> str:
        """Describe the file that keeps the limit below ``wanted_s`` and the fix.

        Return "" if there is no such file.
        """
        other = self.overriding()
        if other is None or other.limit_s >= wanted_s:
            return ""
        return (
            f"{other.path} sets {KEY} to {other.limit_s:g}s and overrides {NAME}, but the shutdown "
            f"phases need {wanted_s}s; set {KEY}={wanted_s} under [Login] in "
            f"{self.ours.with_name(Path(other.path).name)}, or shorten the grace periods"
        )

    def _files(self) -> Iterator[tuple[Path, bool]]:
        for directory in self._directories:
            if os.path.lexists(directory / "logind.conf"):
                yield directory / "logind.conf", False
                break
        by_name: dict[str, Path] = {}
        for directory in reversed(self._directories):
            with suppress(OSError):
                by_name |= {path.name: path for path in directory.glob("logind.conf.d/[!.]*.conf")}
        for name in sorted(by_name):
            yield by_name[name], name > NAME
