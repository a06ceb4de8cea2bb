"""Counts the cancelled commands, and the evictions for those that ended without removing a node."""

from collections import Counter

from unmoor.model import kinds
from unmoor.model.core.meta import find_condition

KEY, LABEL = "wastedEvictions", "evictions for commands that removed no node"
FINISHED, CANCELLED = "finishedCommands", "cancelledCommands"


class CommandMeter:
    def __init__(self, env) -> None:
        self._store, self._evicted = env.ctx.store, set()
        self._evictions, self._without_removal = Counter(), set()
        self._phases = Counter()
        self._store.subscribe(self._on_change)
        env.server.observers.append(self._on_write)  # That store has no Disruptions.

    def get_totals(self) -> dict[str, int]:
        return {
            KEY: sum(self._evictions[name] for name in self._without_removal),
            FINISHED: self._phases.total(),
            CANCELLED: self._phases["Cancelled"],
        }

    def _on_change(self, kind: str, _old, new) -> None:
        if kind == kinds.PODS.kind and new and new.uid not in self._evicted:
            target = find_condition(new.status.conditions, "DisruptionTarget")
            node = self._store.node(new.node_name)
            if node and target and target.reason == "EvictionByEvictionAPI":
                self._evicted.add(new.uid)
                self._evictions[node.partial_drain or node.disruption] += 1

    def _on_write(self, resource, entry) -> None:
        is_update = resource.kind == kinds.DISRUPTIONS.kind and entry.old
        if is_update and _is_finished(entry.obj) and not _is_finished(entry.old):
            self._phases[entry.obj["status"]["phase"]] += 1
            nodes = (self._store.node(node["name"]) for node in entry.obj["spec"]["nodes"])
            if all(node and not node.is_deleting for node in nodes):
                self._without_removal.add(entry.obj["metadata"]["name"])


def _is_finished(command) -> bool:
    return bool(command.get("status", {}).get("finishedAt"))
