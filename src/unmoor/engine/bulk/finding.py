"""The first standing node that takes a class: a few likely ones are looked at first, then all.

Which nodes have room for a class before anybody is placed is worked out once, for the first few.
While pods are placed room only goes, so nobody else can come to stand before them.

Must not: choose between nodes other than by their order.
"""

from __future__ import annotations

import msgspec

from unmoor.engine.bulk.counting import Counting
from unmoor.engine.bulk.crowd import Ask
from unmoor.engine.bulk.ground import Ground
from unmoor.engine.bulk.layout import Layout
from unmoor.engine.bulk.tallies import Counts

HEAD = 96
"""So many rows of each class are remembered."""
LIKELY = 3
"""So many of them are looked at one by one, which is cheaper where the pod is taken at once."""
FEW = 32
"""So many rows with room are asked first whether others let the pod in: mostly one of them does."""
NONE = -1


class Head(msgspec.Struct, frozen=True, gc=False):
    """The first rows of a class, whether these are all, and the first of them once more."""

    rows: Counts
    are_all: bool
    likely: tuple[int, ...]


class Finder:
    """Looks for rows of one ground."""

    def __init__(self, ground: Ground, counting: Counting) -> None:
        """Remember nothing yet."""
        self._ground = ground
        self._counting = counting
        self._heads: dict[int, Head] = {}

    def forget(self) -> None:
        """Remember nothing: nodes have other pods than before."""
        self._heads.clear()

    def first(self, ask: Ask, layout: Layout) -> int:
        """Return the first row that takes the pod, NONE where no row does."""
        head = self.head(ask)
        for at in head.likely:
            if self._lets(at, ask, layout):
                return at
        found = self._among(self._ground.with_room(head.rows[LIKELY:], ask), ask, layout)
        if found == NONE and not head.are_all:
            # No other row before the last of these had room, and none has got any.
            beyond = self._ground.candidates(ask, int(head.rows[-1]) + 1)
            found = self._among(beyond, ask, layout)
        return found

    def every(self, ask: Ask, layout: Layout) -> Counts:
        """Return all rows that may take the pod, but for what it holds (``holds``)."""
        rows = self._ground.candidates(ask, 0)
        for domains in layout.domains if len(rows) else ():
            rows = rows[layout.lets(domains, self._ground.codes(domains)[rows])]
        return rows

    def holds(self, at: int, ask: Ask) -> bool:
        """Return whether nothing that the pod holds is in the way there."""
        return self._ground.is_free(at, ask) and self._ground.has_volume_room(at, ask)

    def head(self, ask: Ask) -> Head:
        """Return the first rows with room before anybody is placed."""
        found = self._heads.get(ask.number)
        if found is None:
            rows = self._ground.had_room(ask).nonzero()[0]
            likely = tuple(rows[:LIKELY].tolist())
            found = self._heads[ask.number] = Head(rows[:HEAD].copy(), len(rows) <= HEAD, likely)
        return found

    def takes(self, at: int, ask: Ask, layout: Layout) -> bool:
        """Return whether this row takes the pod."""
        return bool(self._ground.may_use(ask)[at]) and self._lets(at, ask, layout)

    def _lets(self, at: int, ask: Ask, layout: Layout) -> bool:
        ground = self._ground
        if not ground.takes(at, ask):
            return False
        for domains in layout.domains:
            if not layout.lets_into(domains, ground.codes(domains).item(at)):
                return False
        return self.holds(at, ask)

    def _among(self, rows: Counts, ask: Ask, layout: Layout) -> int:
        """Return the first of these rows, all with room, that takes the pod."""
        ground = self._ground
        for some in (rows[:FEW], rows[FEW:]):
            left = some
            for domains in layout.domains if len(left) else ():
                left = left[layout.lets(domains, ground.codes(domains)[left])]
            for at in left.tolist():
                if ground.is_free(at, ask) and ground.has_volume_room(at, ask):
                    return int(at)
        return NONE
