"""Sets of the scheduler cache's nodes, so that filtering for a pod need not visit every node."""

from collections.abc import Iterable, Iterator, Mapping
from itertools import compress
from typing import Protocol

from unmoor.model.resources import MAX_AMOUNT, Resources

type NodeSet = int
"""One bit per node. The lowest bit is the first node."""
_TO_DIGITS, _TO_FLAGS = bytes.maketrans(b"\0\1", b"01"), bytes.maketrans(b"01", b"\0\1")


class IndexedNode(Protocol):
    """What the index reads of a node."""

    @property
    def name(self) -> str: ...
    @property
    def labels(self) -> Mapping[str, str]: ...
    @property
    def free(self) -> Resources: ...
    @property
    def is_overcommitted(self) -> bool: ...


class NodeSets[N: IndexedNode]:
    """An index of nodes by label and by free resources. Each set is built on first use."""

    def __init__(self, nodes: Iterable[N]) -> None:
        self._nodes = list(nodes)
        self._positions = {node.name: position for position, node in enumerate(self._nodes)}
        self._usable = _from_flags(not node.is_overcommitted for node in self._nodes)
        self._by_label: dict[str, dict[str | None, NodeSet]] = {}
        self._free: dict[str, list[int]] = {}
        self._with_free: dict[tuple[str, int], tuple[int, NodeSet]] = {}
        """By resource and amount: how many ``_changed`` entries the set reflects, and the set."""
        self._changed: list[int] = []
        """The position of the node of each ``update`` so far."""
        self.all: NodeSet = (1 << len(self._nodes)) - 1
        """The nodes that have not been removed. Other sets may still contain removed ones."""

    def select(self, nodes: Iterable[N]) -> NodeSet:
        """Return these nodes as a set. They must be the same objects that the index holds."""
        return _from_flags(map(set(nodes).__contains__, self._nodes))

    def iterate(self, nodes: NodeSet) -> Iterator[N]:
        """Yield the nodes of a set, in cache order."""
        return compress(self._nodes, f"{nodes:b}".encode().translate(_TO_FLAGS)[::-1])

    def get_last(self, nodes: NodeSet) -> N:
        return self._nodes[nodes.bit_length() - 1]

    def remove(self, node: N) -> None:
        self.all &= ~(1 << self._positions[node.name])

    def update(self, node: N) -> None:
        """Replace the node of this name with a version that has other pods."""
        self._changed.append(position := self._positions[node.name])
        self._nodes[position] = node
        self._usable = _set_bit(self._usable, position, is_set=not node.is_overcommitted)
        for name, free in self._free.items():
            free[position] = node.free.get(name, 0)

    def with_room(self, requests: Resources) -> NodeSet:
        """Return the nodes that are not overcommitted and have these resources free."""
        result = self._usable
        for name, amount in requests.items():
            if amount >= MAX_AMOUNT:  # Such a request fits nowhere.
                return 0
            if name not in self._free:
                self._free[name] = [node.free.get(name, 0) for node in self._nodes]
            free, cached = self._free[name], self._with_free.get((name, amount))
            seen, nodes = cached or (len(self._changed), _from_flags([f >= amount for f in free]))
            for position in self._changed[seen:]:
                nodes = _set_bit(nodes, position, is_set=free[position] >= amount)
            self._with_free[name, amount] = len(self._changed), nodes
            result &= nodes
        return result

    def group_by_count(self, key: str, pods: Mapping[str, int]) -> list[NodeSet]:
        """Group all nodes by the number of ``pods`` in their domain of the label ``key``.

        The nodes without that label are a group of their own. Groups may be empty.
        """
        if key not in self._by_label:
            by_value = self._by_label[key] = {None: 0}
            for position, node in enumerate(self._nodes):
                value = node.labels.get(key)
                by_value[value] = by_value.get(value, 0) | 1 << position
        domains, groups = self._by_label[key], dict[int, NodeSet]()
        for domain, count in pods.items():
            groups[count] = groups.get(count, 0) | domains.get(domain, 0)
        known = [domains[None], *groups.values()]
        return [*known, self.all & ~sum(known)]


def _from_flags(flags: Iterable[bool]) -> NodeSet:
    return int(bytes(flags).translate(_TO_DIGITS)[::-1] or b"0", 2)


def _set_bit(nodes: NodeSet, position: int, *, is_set: bool) -> NodeSet:
    return nodes | 1 << position if is_set else nodes & ~(1 << position)
