"""Arrays with one row per node, which reuse the rows of an earlier list of nodes."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

NEW = -1


class NodeArrays:
    """Computes each array on first use. Callers must not modify the arrays."""

    def __init__(self, count: int) -> None:
        self.arrays: dict[Hashable, NDArray[Any]] = {}
        self._count = count
        self._previous: dict[Hashable, NDArray[Any]] = {}

    def inherit(self, previous: NodeArrays, sources: list[int]) -> None:
        """``sources`` has each node's row in ``previous``, or NEW if it has to be computed."""
        self._sources = np.array(sources, dtype=np.int64)
        self._new: list[int] = np.flatnonzero(self._sources == NEW).tolist()
        if sources == list(range(len(previous))):
            self.arrays = previous.arrays
        elif len(self._new) < self._count:
            self._previous = previous.arrays

    def __len__(self) -> int:
        return self._count

    def get(self, key: Hashable, compute: Callable[[Sequence[int]], NDArray[Any]]) -> NDArray[Any]:
        """Return an array. ``compute`` returns its rows for the given node indices."""
        if key not in self.arrays:
            if key in self._previous:
                array = self._previous[key][self._sources]
                array[self._new] = compute(self._new)
            else:
                array = compute(range(self._count))
            self.arrays[key] = array
        return self.arrays[key]
