"""Interning: equal values get the same integer id, in order of first use."""

from collections.abc import Callable, Hashable, Iterable

import numpy as np
import numpy.typing as npt


class Interner[T: Hashable]:
    """Assigns consecutive ids from 0."""

    def __init__(self) -> None:
        self.ids: dict[T, int] = {}

    def intern(self, content: T) -> int:
        """Return the id of this value, assigning one if it is new."""
        return self.ids.setdefault(content, len(self.ids))

    def __len__(self) -> int:
        return len(self.ids)


class TopologyDomains(Interner[str]):
    """The values of one node label. Arrays by domain are at least ``capacity`` long."""

    def __init__(self, key: str) -> None:
        super().__init__()
        self.key = key
        self.names: list[str] = []
        self.capacity = 8

    def intern(self, content: str) -> int:
        domain_id = self.ids.get(content)
        if domain_id is None:
            domain_id = self.ids[content] = len(self.names)
            self.names.append(content)
            while domain_id >= self.capacity:
                self.capacity *= 2
        return domain_id


class MemoizedPredicate:
    """A predicate on ids whose results are cached in an array."""

    def __init__(self, predicate: Callable[[int], bool]) -> None:
        self._predicate = predicate
        self._results: npt.NDArray[np.int8] = np.full(64, -1, dtype=np.int8)

    def test(self, number: int) -> bool:
        if number >= len(self._results):
            self._grow(number)
        if self._results[number] < 0:
            self._results[number] = self._predicate(number)
        return bool(self._results[number])

    def test_all(self, numbers: npt.NDArray[np.int64]) -> npt.NDArray[np.bool_]:
        max_id = int(numbers.max(initial=0))
        if max_id >= len(self._results):
            self._grow(max_id)
        results = self._results[numbers]
        if results.min(initial=1) < 0:
            for number in np.unique(numbers[results < 0]).tolist():
                self._results[number] = self._predicate(number)
            results = self._results[numbers]
        flags: npt.NDArray[np.bool_] = results == 1
        return flags

    def _grow(self, number: int) -> None:
        """Grow to twice the length that the number needs, so that growing is rare."""
        padding = 2 * number + 2 - len(self._results)
        self._results = np.pad(self._results, (0, padding), constant_values=-1)


def pad_zeros(array: npt.NDArray[np.int64], length: int) -> npt.NDArray[np.int64]:
    """Pad the array with zeros; ``np.pad`` is slow for small arrays."""
    padded = np.zeros(length, dtype=np.int64)
    padded[: len(array)] = array
    return padded


def index_by_name(names: Iterable[str]) -> dict[str, int]:
    """Return the first index of each name."""
    indices: dict[str, int] = {}
    for index, name in enumerate(names):
        indices.setdefault(name, index)
    return indices
