"""The StateNode cache."""

from collections.abc import Iterable, Mapping

from unmoor.engine.cluster_state import StateNode
from unmoor.engine.node_classes import lowest_volume_limits
from unmoor.engine.snapshot.change_tracker import StateNodeKey
from unmoor.engine.snapshot.daemon_overhead import DaemonSetInfo
from unmoor.engine.snapshot.new_node_overhead import AgentLabels, agent_label_keys
from unmoor.engine.snapshot.state_node import CachedStateNode, NodeSources, build_state_node
from unmoor.model import names, resources
from unmoor.model.core.node_faults import shows_fault
from unmoor.model.resources import Resources

ReportedLimits = dict[str, dict[str, dict[str, int]]]
"""Volume limits by NodePool, instance type and CSI driver."""


class StateNodeCache:
    """Caches StateNodes in scheduling order, rebuilding only those whose sources changed.

    Discard it after an exception.
    """

    def __init__(self) -> None:
        self.entries: dict[StateNodeKey, CachedStateNode] = {}
        self._daemons: tuple[DaemonSetInfo, ...] = ()
        self._positions: dict[StateNodeKey, int] = {}
        """Indices into ``_sorted``, or empty if it must be sorted again."""
        self._sorted: list[StateNode] = []
        self._capacity: Mapping[str, Resources] | None = None
        self._volume_limits: ReportedLimits | None = None
        self._agent_labels: dict[str, AgentLabels] | None = None

    def rebuild(
        self, sources: Mapping[StateNodeKey, NodeSources], daemons: tuple[DaemonSetInfo, ...]
    ) -> None:
        """Keep exactly one entry for each of ``sources``."""
        self._positions, self._capacity, self._volume_limits = {}, None, None
        self._agent_labels = None
        reusable = self.entries if daemons == self._daemons else {}
        self.entries = {key: reusable[key] for key in sources if key in reusable}
        self._daemons = daemons
        self._refresh(sources, sources)

    def update(
        self,
        sources: Mapping[StateNodeKey, NodeSources],
        keys: Iterable[StateNodeKey],
        daemons: tuple[DaemonSetInfo, ...],
    ) -> None:
        """Like ``rebuild``, when only these keys may have changed."""
        if daemons == self._daemons:
            self._refresh(sources, keys)
        else:
            self.rebuild(sources, daemons)

    def _refresh(
        self, sources: Mapping[StateNodeKey, NodeSources], keys: Iterable[StateNodeKey]
    ) -> None:
        for key in keys:
            before, current = self.entries.get(key), sources.get(key)
            if current is None:
                if before is not None:
                    del self.entries[key]
                    self._positions, self._capacity, self._volume_limits = {}, None, None
                    self._agent_labels = None
            elif before is None or before.sources != current:
                entry = self.entries[key] = build_state_node(current, self._daemons, before)
                self._store(key, None if before is None else before.state_node, entry.state_node)
                if before is None or _volume_limit_key(before) != _volume_limit_key(entry):
                    self._volume_limits = None

    def _store(self, key: StateNodeKey, before: StateNode | None, node: StateNode) -> None:
        """Update the node in place if its position is unchanged, and invalidate derived values."""
        if before is None or before.sort_key != node.sort_key:
            self._positions = {}
        elif self._positions:
            self._sorted[self._positions[key]] = node
        if before is None or _capacity_key(before) != _capacity_key(node):
            self._capacity = None
        if (
            self._capacity is None
            or before is None
            or before.sort_key != node.sort_key
            or before.labels != node.labels
        ):
            self._agent_labels = None

    def agent_labels(self) -> Mapping[str, AgentLabels]:
        """Return, by NodePool, the labels that agents are expected to add to its new nodes."""
        if self._agent_labels is None:
            keys = agent_label_keys(self._daemons)
            by_pool: dict[str, list[tuple[Mapping[str, str], Resources]]] = {}
            if keys:
                for node in (entry.state_node for entry in self.entries.values()):
                    if node.is_initialized and node.node_pool:
                        by_pool.setdefault(node.node_pool, []).append((node.labels, node.capacity))
            self._agent_labels = {
                pool: AgentLabels.from_nodes(keys, nodes) for pool, nodes in by_pool.items()
            }
        return self._agent_labels

    def volume_limits(self) -> ReportedLimits:
        """Return the lowest limits that CSINodes report."""
        if self._volume_limits is None:
            by_pool: dict[str, list[tuple[str, dict[str, int]]]] = {}
            for pool, type_name, by_driver in map(_volume_limit_key, self.entries.values()):
                if by_driver:
                    by_pool.setdefault(pool, []).append((type_name, by_driver))
            self._volume_limits = {
                pool: lowest_volume_limits(nodes) for pool, nodes in by_pool.items()
            }
        return self._volume_limits

    def list_nodes(self, without: frozenset[str]) -> tuple[StateNode, ...]:
        """Return the nodes in order, except the nodes and NodeClaims named in ``without``."""
        if not self._positions:
            # A node sorts before a NodeClaim of the same name.
            ordered = sorted(
                self.entries.items(), key=lambda item: (item[1].state_node.sort_key, not item[0][0])
            )
            self._sorted = [entry.state_node for _, entry in ordered]
            self._positions = {key: index for index, (key, _) in enumerate(ordered)}
        if not without:
            return tuple(self._sorted)
        removed = {key for key, entry in self.entries.items() if entry.sources.is_named(without)}
        return tuple(
            self._sorted[index] for key, index in self._positions.items() if key not in removed
        )

    def capacity(self, without: frozenset[str]) -> Mapping[str, Resources]:
        """Return the exact sum of what counts against limits, by NodePool."""
        if without:
            return _sum_by_node_pool(self.list_nodes(without))
        if self._capacity is None:
            self._capacity = _sum_by_node_pool(self.list_nodes(without))
        return self._capacity


def _volume_limit_key(entry: CachedStateNode) -> tuple[str, str, dict[str, int]]:
    """Stuck attachments lower the limit of a broken node, but not that of its replacement."""
    node, source = entry.state_node, entry.sources.node
    limits = {} if node.volume_limits and source and shows_fault(source) else node.volume_limits
    return (node.node_pool, node.labels.get(names.INSTANCE_TYPE, ""), limits)


def _capacity_key(node: StateNode) -> tuple[str, Resources]:
    return (node.node_pool, node.capacity)


def _sum_by_node_pool(nodes: Iterable[StateNode]) -> dict[str, Resources]:
    by_node_pool: dict[str, list[Resources]] = {}
    for node in nodes:
        by_node_pool.setdefault(node.node_pool, []).append(node.capacity)
    return {name: resources.exact_total(parts) for name, parts in by_node_pool.items()}
