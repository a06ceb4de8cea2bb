"""The first standing node that takes a class: a few likely ones are looked at first, then all.

The first few nodes with room are remembered for each size of pod: those before anybody is placed,
and within a simulation those found last. While pods are placed room only goes, so no other node can
come to stand before them.

Must not: choose between nodes other than by their order.
"""

from __future__ import annotations

from typing import TypeAlias

from unmoor.engine.bulk.counting import Counting
from unmoor.engine.bulk.crowd import Ask
from unmoor.engine.bulk.ground import Ground
from unmoor.engine.bulk.layout import Layout
from unmoor.engine.bulk.tallies import Counts

HEAD = 6
"""So many rows are remembered, and looked at one by one before all are looked at together."""
FEW = 32
"""So many rows with room are asked first whether others let the pod in: mostly one of them does."""
NONE = -1
_Size: TypeAlias = tuple[int, tuple[tuple[int, int], ...]]
"""``Ask.kind`` and ``Ask.asked``: classes that agree in these have room in the same rows."""


class Finder:
    """Looks for rows of one ground."""

    def __init__(self, ground: Ground, counting: Counting) -> None:
        """Remember nothing yet."""
        self._ground = ground
        self._counting = counting
        self._heads: dict[_Size, list[int]] = {}
        self._latest: dict[_Size, list[int]] = {}

    def forget(self) -> None:
        """Remember nothing: nodes have other pods than before."""
        self._heads.clear()

    def undo(self) -> None:
        """Be as before the simulation."""
        self._latest.clear()

    def first(self, ask: Ask, layout: Layout) -> int:
        """Return the first row that takes the pod, NONE where no row does."""
        size = (ask.kind, ask.asked)
        head = self._latest.get(size)
        if head is None:
            head = self.head(ask)
        for at in head:
            if self._lets(at, ask, layout):
                return at
        if len(head) < HEAD:
            return NONE
        rows = self._ground.candidates(ask, head[0])
        self._latest[size] = rows[:HEAD].tolist()
        return self._among(rows, ask, layout)

    def every(self, ask: Ask, layout: Layout) -> Counts:
        """Return all rows that may take the pod, but for what it holds (``holds``)."""
        rows = self._ground.candidates(ask, 0)
        for domains in layout.domains if len(rows) else ():
            rows = rows[layout.lets(domains, self._ground.codes(domains)[rows])]
        return rows

    def holds(self, at: int, ask: Ask) -> bool:
        """Return whether nothing that the pod holds is in the way there."""
        return self._ground.is_free(at, ask) and self._ground.has_volume_room(at, ask)

    def head(self, ask: Ask) -> list[int]:
        """Return the first rows with room before anybody is placed."""
        size = (ask.kind, ask.asked)
        if size not in self._heads:
            self._heads[size] = self._ground.had_room(ask).nonzero()[0][:HEAD].tolist()
        return self._heads[size]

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
