"""Counts how often each invariant was checked, and how many of those checks were excused.

A check counts when the invariant applies to a write, a step or the end of a run. It is excused if
it passed only because of what a process could not know yet, or if it could not be decided. An
invariant that is never checked, or always excused, proves nothing.
"""

from collections.abc import Iterable, Iterator
from enum import StrEnum

import msgspec

from tests.invariants.outcomes import OUTCOMES


class Check(StrEnum):
    """What the check of a write yields besides the messages of its violations."""

    APPLIES = "applies"
    UNDECIDED = "undecided"


class CheckCount(msgspec.Struct):
    """``checked`` includes ``excused``."""

    checked: int = 0
    excused: int = 0


class Tally(dict[str, CheckCount]):
    """The counts by invariant."""

    def __missing__(self, invariant: str) -> CheckCount:
        return self.setdefault(invariant, CheckCount())

    def declare(self, invariants: Iterable[str]) -> None:
        """List these invariants even if they are never checked."""
        for invariant in invariants:
            self.setdefault(invariant, CheckCount())

    def count(self, invariant: str, checked: int = 1, *, excused: int = 0) -> None:
        self[invariant].checked += checked
        self[invariant].excused += excused

    def add(self, other: Tally) -> None:
        for invariant, count in other.items():
            self.count(invariant, count.checked, excused=count.excused)

    def format_table(self) -> Iterator[str]:
        width = max(map(len, self), default=0)
        yield f"{'INVARIANT':{width}}  {'CHECKED':>11}  {'EXCUSED':>9}  OUTCOME"
        for invariant, count in sorted(self.items()):
            counts = f"{count.checked:11,}  {count.excused:9,}"
            yield f"{invariant:{width}}  {counts}  {OUTCOMES[invariant]}"
