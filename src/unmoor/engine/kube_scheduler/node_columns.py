"""The scheduler cache's nodes as arrays, so that scoring a pod need not visit every node."""

from collections.abc import Hashable, Iterable, Mapping
from typing import NamedTuple, Protocol

import numpy as np
from numpy.typing import NDArray

from unmoor.engine.kube_scheduler.score import Scores, Sizes

type Positions = NDArray[np.intp]


class ScoredNode(Protocol):
    """What the arrays hold of a node."""

    @property
    def name(self) -> str: ...
    @property
    def labels(self) -> Mapping[str, str]: ...
    @property
    def sizes(self) -> Sizes: ...
    @property
    def filter_key(self) -> bytes: ...


class Column(NamedTuple):
    """Numbers the values of one property. The number 0 stands for a node that lacks it."""

    numbers: Mapping[Hashable, int]
    by_node: Positions

    def to_array[K: Hashable](self, amounts: Mapping[K, int]) -> Scores:
        """Return the amount of each value at its number, and 0 for the other values."""
        array = np.zeros(len(self.numbers))
        for value, amount in amounts.items():
            array[self.numbers[value]] = amount
        return array


class NodeColumns[N: ScoredNode]:
    """Arrays with one entry per node. That of a label is built on first use."""

    def __init__(self, nodes: Iterable[N]) -> None:
        self._nodes = list(nodes)
        self._positions = {node.name: position for position, node in enumerate(self._nodes)}
        self._labels: dict[str, Column] = {}
        self.sizes: Sizes = np.concatenate([node.sizes for node in self._nodes], axis=2)
        self.filter_keys = _build_column(node.filter_key for node in self._nodes)
        self.by_filter_key = {self.filter_keys.numbers[n.filter_key]: n for n in self._nodes}
        """One node for each number of ``filter_keys``."""

    def locate(self, nodes: Iterable[N]) -> Positions:
        positions = self._positions
        return np.array([positions[node.name] for node in nodes], dtype=np.intp)

    def update(self, node: N) -> None:
        """Replace the node of this name with a version that has other pods."""
        position = self._positions[node.name]
        self.sizes[:, :, position : position + 1] = node.sizes

    def get_label(self, key: str) -> Column:
        if key not in self._labels:
            self._labels[key] = _build_column(node.labels.get(key) for node in self._nodes)
        return self._labels[key]


def _build_column(values: Iterable[Hashable]) -> Column:
    numbers: dict[Hashable, int] = {None: 0}
    by_node = [numbers.setdefault(value, len(numbers)) for value in values]
    return Column(numbers, np.array(by_node, dtype=np.intp))
