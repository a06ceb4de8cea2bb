"""Builds a ClusterState from a view, incrementally.

Invalid input affects only its own object: a node with unparsable quantities has no capacity, a
NodeClaim with invalid requirements is omitted, and an unusable NodePool has
``NodeClaimTemplate.problem``. Nothing here raises for the content of an API object.
"""

from collections.abc import Collection, Iterable, Sequence

from unmoor.engine.cluster_state import ClusterState, Exclusions
from unmoor.engine.snapshot.change_tracker import ChangeTracker
from unmoor.engine.snapshot.daemon_overhead import DaemonSetTracker
from unmoor.engine.snapshot.node_cache import StateNodeCache
from unmoor.engine.snapshot.state_node import effective_capacity
from unmoor.engine.snapshot.templates import TemplateBuilder
from unmoor.model import resources
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.core.meta import Key
from unmoor.model.kinds import (
    CSI_NODES,
    DAEMON_SETS,
    DEVICE_CLASSES,
    NODE_CLAIMS,
    NODE_CLASSES,
    NODE_OVERLAYS,
    NODE_POOLS,
    NODES,
    PODS,
    RESOURCE_CLAIMS,
    RESOURCE_SLICES,
)
from unmoor.model.resources import Resources
from unmoor.model.state.snapshot import View

STATE_KINDS = (
    NODES.kind,
    PODS.kind,
    NODE_CLAIMS.kind,
    CSI_NODES.kind,
    DAEMON_SETS.kind,
    NODE_POOLS.kind,
    NODE_CLASSES.kind,
    NODE_OVERLAYS.kind,
    RESOURCE_SLICES.kind,
    RESOURCE_CLAIMS.kind,
    DEVICE_CLASSES.kind,
)
"""The kinds that a state is built from."""


def build_cluster_state(
    view: View,
    types: Sequence[InstanceType],
    *,
    without: Collection[str] = (),
    rescheduling: Collection[Key] = (),
    exclusions: Exclusions = Exclusions(),
) -> ClusterState:
    """Build the state for a simulation. ``types`` are the cloud's current instance types.

    The state omits the nodes and NodeClaims named in ``without``, with their pods. It also omits
    deleting nodes, unless something other than unmoor drains them. Pods in ``rescheduling`` count
    on no node.
    """
    return ClusterStateBuilder().build(
        view, types, without=without, rescheduling=rescheduling, exclusions=exclusions
    )


class ClusterStateBuilder:
    """Builds states, reusing what has not changed since the last one. It is not thread-safe.

    It keeps the last view, to diff it against a later view of the same store.
    """

    def __init__(self) -> None:
        self._last: tuple[View, ChangeTracker, DaemonSetTracker] | None = None
        self._nodes = StateNodeCache()
        self._templates = TemplateBuilder()

    def release_view(self) -> None:
        """Drop the cached view before an idle period.

        A view uses more memory the further the cluster moves on from it.
        """
        self._last = None

    def build(
        self,
        view: View,
        types: Sequence[InstanceType],
        *,
        without: Collection[str] = (),
        rescheduling: Collection[Key] = (),
        exclusions: Exclusions = Exclusions(),
    ) -> ClusterState:
        """Build the state (see :func:`build_cluster_state`)."""
        # Detach the caches while building, so that an exception discards them.
        last, self._last = self._last, None
        node_cache, self._nodes = self._nodes, StateNodeCache()
        builder, self._templates = self._templates, TemplateBuilder()
        removed = frozenset(without)
        changes = (
            last[1].update(last[0], view, rescheduling, exclusions) if last is not None else None
        )
        if last is None or changes is None:
            tracker = ChangeTracker.from_view(view, rescheduling, exclusions)
            daemon_sets = DaemonSetTracker(view)
            node_cache.rebuild(tracker.sources, daemon_sets.all)
        else:
            _, tracker, daemon_sets = last
            daemon_sets.update(last[0], view, changes.old_pods, changes.new_pods)
            node_cache.update(tracker.sources, changes.nodes, daemon_sets.all)
        unlaunched = [m for _, m in sorted(tracker.unlaunched.items()) if m.name not in removed]
        builder.update(
            view, types, daemon_sets.all, node_cache.volume_limits(), node_cache.agent_labels()
        )
        in_flight = builder.build_in_flight(view, unlaunched)
        lost = [
            node_claim for node_claim in tracker.lost.values() if node_claim.name not in removed
        ]
        nodes = builder.complete_starting(view, node_cache.list_nodes(removed))
        node_pools = [p for p in view.sorted(NODE_POOLS) if not p.is_deleting]
        used = _sum_limited_capacity(
            frozenset(node_pool.name for node_pool in node_pools if node_pool.limits),
            [
                *node_cache.capacity(removed).items(),
                *((node_claim.node_pool, node_claim.capacity) for node_claim in in_flight),
                *((m.node_pool_name, effective_capacity(None, m)) for m in lost),
            ],
        )
        templates = builder.build_templates(node_pools, used, exclusions)
        self._last, self._nodes, self._templates = (view, tracker, daemon_sets), node_cache, builder
        return ClusterState(
            view=view,
            nodes=nodes,
            in_flight=tuple(in_flight),
            templates=tuple(sorted(templates, key=lambda template: template.sort_key)),
        )


def _sum_limited_capacity(
    limited: frozenset[str], parts: Iterable[tuple[str, Resources]]
) -> dict[str, Resources]:
    by_node_pool: dict[str, list[Resources]] = {name: [] for name in sorted(limited)}
    for node_pool, capacity in parts:
        if node_pool in by_node_pool:
            by_node_pool[node_pool].append(capacity)
    return {name: resources.total(parts) for name, parts in by_node_pool.items()}
