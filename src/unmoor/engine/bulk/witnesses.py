"""Does an answer still hold after pods have come and gone? Decided by what it rested on.

A simulation is a sequence of attempts: a class is given the first row that takes it, or none. It
would run the same way again if the nodes that go have the same pods, no tally that it read counts
otherwise, and no row that an attempt went over has gained or lost the room for that class.

Must not: keep an answer that might differ. One that is dropped needlessly only costs time.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Collection, Sequence
from typing import NamedTuple

import numpy as np

from unmoor.engine.bulk.crowd import Ask
from unmoor.engine.bulk.finding import NONE
from unmoor.engine.bulk.greedy import Greedy
from unmoor.engine.bulk.ground import Ground
from unmoor.engine.bulk.shapes import Amounts, Flags
from unmoor.engine.plan import Plan


class Witness(NamedTuple):
    """An answer and what it rests on.

    ``gone``: the rows that were taken away. ``attempts``: each class that looked for a row, with
    the one that it got. ``tallies``: the numbers of those that were read. ``holders``: how many
    anti-affinity terms were known.
    """

    plan: Plan
    gone: Sequence[int]
    attempts: Sequence[tuple[Ask, int]]
    tallies: Sequence[int]
    holders: int


def witness_of(greedy: Greedy, plan: Plan) -> Witness:
    """Return the witness of a simulation that has run and is not undone yet."""
    counting = greedy.counting
    tallies = [one.number for one in counting.live]
    return Witness(plan, list(greedy.ground.gone), greedy.attempts, tallies, counting.holders)


def room_in(ground: Ground, rows: Sequence[int]) -> Amounts:
    """Return what is free in these rows between simulations; -1 throughout where one is closed."""
    at = np.array(rows, dtype=np.int64)
    return np.where(ground.is_open[at, None], ground.free[at], -1)


class Change:
    """What differs between two scenes of the same nodes."""

    def __init__(
        self, greedy: Greedy, rows: Sequence[int], before: Amounts, tallies: Collection[int]
    ) -> None:
        """``greedy``: of the later scene. ``rows``: those that differ, ascending.

        ``before``: ``room_in`` these rows in the earlier scene. ``tallies``: those that differ.
        """
        self._greedy = greedy
        self._rows = rows
        self._index = {row: at for at, row in enumerate(rows)}
        self._room = np.stack([before.T, room_in(greedy.ground, rows).T])
        """By scene, column and changed row."""
        self._tallies = frozenset(tallies)
        self._usable: dict[int, Flags] = {}

    def spares(self, witness: Witness) -> bool:
        """True when the same question would get the same answer in the later scene."""
        if (
            witness.holders != self._greedy.counting.holders
            or not self._tallies.isdisjoint(witness.tallies)
            or not self._index.keys().isdisjoint(witness.gone)
        ):
            return False
        room = self._room
        for ask, row in witness.attempts if self._rows else ():
            passed = len(self._rows) if row == NONE else bisect_right(self._rows, row)
            if any(need.is_exclusive for need in ask.wish.needs):
                return False  # a pod on any node may have taken the claim, or let go of it
            if passed and self._differs(ask, room[:, :, :passed]):
                return False
            if row in self._index:
                room = room.copy()
                room[:, :, self._index[row]] -= ask.row
        return True

    def _differs(self, ask: Ask, room: Amounts) -> bool:
        """True when one of the first changed rows may take the class in one scene alone."""
        then, now = np.asarray((room >= ask.row[:, None]).all(axis=1))
        # Host ports and attached volumes are not in the rows: they may differ wherever it fits.
        doubtful = then | now if ask.wish.held or ask.wish.needs else then ^ now
        if ask.kind not in self._usable:
            self._usable[ask.kind] = self._greedy.ground.may_use(ask)[list(self._rows)]
        return bool((doubtful & self._usable[ask.kind][: len(doubtful)]).any())


class Witnesses:
    """The answers for one scene and for the one before, by the names of the nodes that go."""

    def __init__(self) -> None:
        """Know none."""
        self.current: dict[frozenset[str], Witness] = {}
        self._earlier: dict[frozenset[str], Witness] = {}
        self._change: Change | None = None

    def follow(self, change: Change) -> None:
        """Go on to the next scene. What was not asked for in this one is forgotten."""
        self._earlier, self.current, self._change = self.current, {}, change

    def recall(self, gone: frozenset[str]) -> Witness | None:
        """Return what was answered for the scene before, if it still holds."""
        found = self._earlier.pop(gone, None)
        return found if found and self._change and self._change.spares(found) else None
