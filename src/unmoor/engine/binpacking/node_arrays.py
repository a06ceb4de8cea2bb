"""Arrays with one row per node, which reuse the rows of an earlier list of nodes."""

from collections.abc import Callable, Hashable, Sequence
from typing import cast

import numpy as np
from numpy.typing import NDArray

NEW = -1
type _Array = NDArray[np.bool_ | np.int64 | np.float64]


class NodeArrays:
    """Computes each array on first use. Callers must not modify the arrays."""

    def __init__(self, count: int) -> None:
        self._arrays: dict[Hashable, _Array] = {}
        self._count = count
        self._previous: dict[Hashable, _Array] = {}

    def inherit(self, previous: NodeArrays, sources: list[int]) -> None:
        """``sources`` has each node's row in ``previous``, or NEW if it has to be computed."""
        rows = np.array(sources, dtype=np.int64)
        self._new: list[int] = np.flatnonzero(rows == NEW).tolist()
        # A new node starts with a copy of the first row, which ``get`` overwrites.
        self._sources = np.where(rows == NEW, 0, rows)
        if sources == list(range(previous._count)):
            self._arrays = previous._arrays
        elif len(self._new) < self._count:
            self._previous = previous._arrays

    def get[T: _Array](self, key: Hashable, compute: Callable[[Sequence[int]], T]) -> T:
        """Return an array. ``compute`` returns its rows for the given node indices."""
        if key not in self._arrays:
            if key in self._previous:
                array = self._previous[key][self._sources]
                array[self._new] = compute(self._new)
            else:
                array = compute(range(self._count))
            self._arrays[key] = array
        return cast("T", self._arrays[key])
