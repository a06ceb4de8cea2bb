"""Counts the evictions for commands that ended without removing a node."""

from collections import Counter

from unmoor.model import kinds
from unmoor.model.core.meta import find_condition

KEY, LABEL = "wastedEvictions", "evictions for commands that removed no node"


class CommandMeter:
    def __init__(self, store) -> None:
        self._store, self._evicted = store, set()
        self._evictions, self._without_removal = Counter(), set()
        store.subscribe(self._on_change)

    def get_totals(self) -> dict[str, int]:
        return {KEY: sum(self._evictions[name] for name in self._without_removal)}

    def _on_change(self, kind: str, old, new) -> None:
        if kind == kinds.PODS.kind and new and new.uid not in self._evicted:
            target = find_condition(new.status.conditions, "DisruptionTarget")
            node = self._store.node(new.node_name)
            if node and target and target.reason == "EvictionByEvictionAPI":
                self._evicted.add(new.uid)
                self._evictions[node.partial_drain or node.disruption] += 1
        elif kind == kinds.DISRUPTIONS.kind and old and new and new.is_finished != old.is_finished:
            nodes = (self._store.node(node.name) for node in new.spec.nodes)
            if all(node and not node.is_deleting for node in nodes):
                self._without_removal.add(new.name)
