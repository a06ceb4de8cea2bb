"""Where would a scheduler that spreads put these pods, if they came the largest first?

kube-scheduler's default scores, as far as they matter for room: the node with most left, evenly
used, and with few pods of the same owner on it and in its zone (kubernetes.io: "Scheduler
Configuration", "Pod Topology Spread Constraints"). What pods prefer is what the engine makes of it.

Must not: say which nodes may take a pod.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from math import inf, log
from typing import TypeAlias

import numpy as np
from numpy.typing import NDArray

from unmoor.engine.bulk.crowd import Ask
from unmoor.engine.bulk.finding import NONE, Finder
from unmoor.engine.bulk.ground import Ground
from unmoor.engine.bulk.layout import Layout
from unmoor.engine.bulk.shapes import amounts
from unmoor.engine.bulk.tallies import Counts
from unmoor.engine.scene import Place
from unmoor.engine.weights import weight_of
from unmoor.engine.wish import Wish
from unmoor.model import names, resources
from unmoor.model.kinds import STATEFUL_SETS
from unmoor.model.pod import Pod

Scores: TypeAlias = NDArray[np.float64]
Owned: TypeAlias = Mapping[str, Mapping[int, int]]
"""By owner: in which rows it has pods, and how many."""
BEST = 100.0
OWNER_WEIGHT = 2
"""So much counts that others of the same owner are elsewhere; what is left counts 1."""
SKEWS = (2, 4)
"""Of a node and of a zone: so many pods of an owner as are no matter."""


def owned_by(places: Iterable[Place]) -> Owned:
    """Return where owners have pods, by row."""
    found: dict[str, dict[int, int]] = {}
    for at, place in enumerate(places):
        for pod in place.pods:
            owner = pod.metadata.controller
            if owner is not None and not pod.is_deleting:
                rows = found.setdefault(owner.uid, {})
                rows[at] = rows.get(at, 0) + 1
    return found


class Spreading:
    """One simulation."""

    def __init__(
        self, ground: Ground, finder: Finder, columns: tuple[str, ...], owned: Owned
    ) -> None:
        """``owned``: before anybody is placed."""
        self._ground, self._finder = ground, finder
        self._columns = [columns.index(name) for name in (resources.CPU, resources.MEMORY)]
        places = ground.places
        whole = np.maximum(amounts([one.allocatable for one in places], columns), 1)
        self._whole = [whole[:, column].astype(np.float64) for column in self._columns]
        zones = {zone: at for at, zone in enumerate(dict.fromkeys(map(_zone_of, places)))}
        self._zones = np.array([zones[_zone_of(one)] for one in places], dtype=np.int64)
        self._zone_count = len(zones)
        self._owned = owned
        self._put: dict[str, dict[int, int]] = {}

    def order_of(self, pod: Pod, wish: Wish) -> tuple[object, ...]:
        """The largest first; of equals those last whose predecessor has to be gone before."""
        owner = pod.metadata.controller
        comes_late = owner is not None and owner.kind == STATEFUL_SETS.kind
        return (-weight_of(pod, wish.requests), comes_late, pod.key)

    def choose(self, ask: Ask, pod: Pod, layout: Layout) -> int:
        """Return the row that a scheduler would choose, NONE where no row takes the pod."""
        rows = self._finder.every(ask, layout)
        for at in self._best_first(ask, pod, rows) if len(rows) > 1 else rows.tolist():
            if self._finder.holds(at, ask):
                owner = pod.metadata.controller
                if owner is not None:
                    there = self._put.setdefault(owner.uid, {})
                    there[at] = there.get(at, 0) + 1
                return at
        return NONE

    def _best_first(self, ask: Ask, pod: Pod, rows: Counts) -> Iterator[int]:
        """Yield these rows, those that a scheduler would choose first."""
        free = self._ground.free
        left, shares = [], []
        for column, whole in zip(self._columns, self._whole, strict=True):
            room, there = whole[rows], free[:, column][rows]
            shares.append(there / room)
            left.append((there - ask.row[column]) / room)
        score = BEST / 2 * (left[0] + left[1])
        score += BEST / 4 * (np.abs(shares[0] - shares[1]) - np.abs(left[0] - left[1]))
        score += OWNER_WEIGHT * self._apart(pod, rows)
        for _ in range(len(rows)):
            best = int(score.argmax())
            yield int(rows[best])
            score[best] = -inf

    def _apart(self, pod: Pod, rows: Counts) -> Scores | float:
        """100 where fewest of its owner are; one number where it is the same for all rows."""
        owner = pod.metadata.controller
        if owner is None or pod.spec.topology_spread_constraints:
            return 0.0
        others = [
            (at, many)
            for known in (self._owned.get(owner.uid, {}), self._put.get(owner.uid, {}))
            for at, many in known.items()
            if at not in self._ground.gone
        ]
        if not others:
            return BEST
        there, in_zone = np.zeros(self._ground.count), np.zeros(self._zone_count)
        for at, many in others:
            there[at] += many
            in_zone[self._zones.item(at)] += many
        zones = self._zones[rows]
        different = np.count_nonzero(np.bincount(zones, minlength=self._zone_count))
        crowd = there[rows] * log(len(rows) + 2) + in_zone[zones] * log(different + 2) + sum(SKEWS)
        most = crowd.item(crowd.argmax())
        found: Scores = BEST * (most + crowd.item(crowd.argmin()) - crowd) / most
        return found


def _zone_of(place: Place) -> str:
    return place.labels.get(names.ZONE, "")
