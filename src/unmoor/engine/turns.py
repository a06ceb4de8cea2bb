"""Nomination order."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from heapq import heapify, heappop, heapreplace

from unmoor.model.base import Key


def nominated_pods_in_order(queue: Iterable[Key], nominations: Mapping[Key, str]) -> Iterator[Key]:
    """Yield nominated pods, keeping the nomination order per node and the queue order across nodes.

    Each pod is then filtered against the same neighbours as when it was nominated.
    """
    order = {key: index for index, key in enumerate(queue) if key in nominations}
    by_node: dict[str, deque[Key]] = {}
    for key in nominations:
        if key in order:
            by_node.setdefault(nominations[key], deque()).append(key)
    heads = [(order[node_queue[0]], name) for name, node_queue in by_node.items()]
    heapify(heads)
    while heads:
        _, name = heads[0]
        node_queue = by_node[name]
        yield node_queue.popleft()
        if node_queue:
            heapreplace(heads, (order[node_queue[0]], name))
        else:
            heappop(heads)
