"""Tracks the source objects of each StateNode across views.

Between two views of one store it revisits only what the changed keys affect, so the cost is
proportional to the change.
"""

from bisect import insort
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from operator import attrgetter

import msgspec

from unmoor.engine.cluster_state import Exclusions
from unmoor.engine.snapshot.state_node import NodeSources, get_nominated_pods
from unmoor.model import names
from unmoor.model.core import taint
from unmoor.model.core.meta import Key, Object
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.taint import Taint
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.kinds import CSI_NODES, NODE_CLAIMS, NODES, PODS, Resource
from unmoor.model.state.snapshot import View

type StateNodeKey = tuple[bool, str]
"""A flag that is true for a node and false for a NodeClaim, and the object's name."""

_KEY: Callable[[Pod], Key] = attrgetter("key")
_UNCLAIMED = Taint(key=names.UNINITIALIZED, effect=taint.NO_SCHEDULE)


class ViewChanges(msgspec.Struct, frozen=True):
    """The nodes that may have changed, and the changed pods before and after."""

    nodes: Sequence[StateNodeKey]
    old_pods: Sequence[Pod]
    new_pods: Sequence[Pod]


class ChangeTracker:
    """The source objects of each StateNode in one view. Discard it after an exception."""

    def __init__(self) -> None:
        self.sources: dict[StateNodeKey, NodeSources] = {}
        self.unlaunched: dict[Key, NodeClaim] = {}
        self.lost: dict[Key, NodeClaim] = {}
        """NodeClaims whose node is gone; the instance may still exist."""
        self._pods: dict[str, tuple[Pod, ...]] = {}
        self._overridden: frozenset[str] = frozenset()

    @classmethod
    def from_view(
        cls, view: View, rescheduling: Collection[Key], exclusions: Exclusions
    ) -> ChangeTracker:
        """Read the whole view. Pods in ``rescheduling`` count on no node."""
        tracker = cls()
        tracker._pods = view.pods_by_node()
        reader = _ViewReader(view, tracker._pods, rescheduling, exclusions)
        tracker._refresh(reader, view.all(NODES), view.all(NODE_CLAIMS))
        tracker._overridden = reader.overridden
        return tracker

    def update(
        self, last: View, view: View, rescheduling: Collection[Key], exclusions: Exclusions
    ) -> ViewChanges | None:
        """Advance from ``last`` to ``view``, and return what may have changed.

        Returns None, with nothing updated, if the views cannot be diffed.
        """
        pods, nodes = _diff(last, view, PODS), _diff(last, view, NODES)
        node_claims, csi_nodes = _diff(last, view, NODE_CLAIMS), view.changed_since(last, CSI_NODES)
        if pods is None or nodes is None or node_claims is None or csi_nodes is None:
            return None
        with_pod_changes = self._update_pods(*pods)
        reader = _ViewReader(view, self._pods, rescheduling, exclusions)
        dirty_nodes: dict[Key, None] = dict.fromkeys(csi_nodes)
        dirty_node_claims: dict[Key, None] = {}
        for node in (node for version in nodes for node in version):
            dirty_nodes[node.key] = None
        for node_claim in (node_claim for version in node_claims for node_claim in version):
            dirty_node_claims[node_claim.key] = None
        for provider_id in dict.fromkeys(
            obj.provider_id for version in (*nodes, *node_claims) for obj in version
        ):
            dirty_nodes |= dict.fromkeys(n.key for n in view.nodes_by_provider_id(provider_id))
            dirty_node_claims |= dict.fromkeys(
                m.key for m in view.node_claims_by_provider_id(provider_id)
            )
        dirty_nodes |= {("", name): None for name in sorted(reader.overridden | self._overridden)}
        dirty_nodes |= {
            ("", p.nominated_to): None for version in pods for p in version if p.nominated_to
        }
        dirty_node_claims |= {key: None for key in dirty_nodes if key in reader.node_claims}
        node_keys = self._refresh(reader, dirty_nodes, dirty_node_claims)
        node_keys += self._refresh_pods(
            name for name in with_pod_changes if ("", name) not in dirty_nodes
        )
        self._overridden = reader.overridden
        return ViewChanges(node_keys, *pods)

    def _update_pods(self, old_pods: Sequence[Pod], new_pods: Sequence[Pod]) -> list[str]:
        """Replace the old pods with the new ones, sorted by key as in a view."""
        removed = {id(pod) for pod in old_pods}
        node_names = dict.fromkeys(pod.node_name for pod in (*old_pods, *new_pods) if pod.node_name)
        touched = {
            name: [pod for pod in self._pods.get(name, ()) if id(pod) not in removed]
            for name in node_names
        }
        for pod in new_pods:
            if pod.node_name:
                insort(touched[pod.node_name], pod, key=_KEY)
        for name, node_pods in touched.items():
            if node_pods:
                self._pods[name] = tuple(node_pods)
            else:
                self._pods.pop(name, None)
        return list(touched)

    def _refresh(
        self, reader: _ViewReader, nodes: Iterable[Key], node_claims: Iterable[Key]
    ) -> list[StateNodeKey]:
        changed: list[StateNodeKey] = []
        for key in nodes:
            node_key = (True, key[1])
            _set_or_remove(self.sources, node_key, reader.node_sources(key))
            changed.append(node_key)
        for key in node_claims:
            node_claim = reader.get_node_claim(key)
            node_key = (False, key[1])
            _set_or_remove(self.sources, node_key, reader.node_claim_sources(node_claim))
            _set_or_remove(
                self.unlaunched, key, node_claim if reader.is_unlaunched(node_claim) else None
            )
            _set_or_remove(self.lost, key, node_claim if reader.is_lost(node_claim) else None)
            changed.append(node_key)
        return changed

    def _refresh_pods(self, names: Iterable[str]) -> list[StateNodeKey]:
        changed: list[StateNodeKey] = []
        for name in names:
            node_key = (True, name)
            before = self.sources.get(node_key)
            if before is not None:
                node_pods = self._pods.get(name, ())
                self.sources[node_key] = NodeSources(
                    before.node,
                    before.node_claim,
                    node_pods,
                    before.csi_node,
                    nominated=before.nominated,
                    pool_label=before.pool_label,
                )
                changed.append(node_key)
        return changed


class _ViewReader:
    """Reads the objects that each StateNode is built from, out of one view.

    ``overridden`` names the nodes that are affected by ``rescheduling``, ``exclusions`` or an
    undecodable pod. These can change while the node does not, so such nodes are read again on every
    update.
    """

    def __init__(
        self,
        view: View,
        pods_by_node: Mapping[str, tuple[Pod, ...]],
        rescheduling: Collection[Key],
        exclusions: Exclusions,
    ) -> None:
        self._view = view
        self._nodes, self.node_claims = view.all(NODES), view.all(NODE_CLAIMS)
        self._csi_nodes = view.all(CSI_NODES)
        self._pods_by_node = pods_by_node
        self._rescheduling = frozenset(rescheduling)
        self._overdue = exclusions.overdue_taint_nodes
        self._externally_drained = exclusions.externally_drained
        pods = view.all(PODS)
        self._losing_pods = {
            pod.node_name for key in rescheduling if (pod := pods.get(key)) is not None
        }
        self._unreadable = view.nodes_with_unreadable_pods()
        self.overridden = frozenset(
            (*self._losing_pods, *self._unreadable, *self._overdue, *self._externally_drained)
        )

    def get_node_claim(self, key: Key) -> NodeClaim | None:
        """Return the NodeClaim unless it is being deleted."""
        node_claim = self.node_claims.get(key)
        return None if node_claim is None or node_claim.is_deleting else node_claim

    def node_sources(self, key: Key) -> NodeSources | None:
        """Return a node's sources, or None if it is not part of the state."""
        node = self._nodes.get(key)
        if node is None or _is_unclaimed(node):
            return None
        name = node.name
        node_claims = self._view.node_claims_by_provider_id(node.provider_id)
        is_deleting = node.is_deleting or any(node_claim.is_deleting for node_claim in node_claims)
        if is_deleting and name not in self._externally_drained:
            return None
        node_pods = self._pods_by_node.get(name, ())
        if name in self._losing_pods:
            node_pods = tuple(pod for pod in node_pods if pod.key not in self._rescheduling)
        return NodeSources(
            node=node,
            node_claim=node_claims[0] if len(node_claims) == 1 else None,
            pods=node_pods,
            csi_node=self._csi_nodes.get(("", name)),
            has_unreadable_pods=name in self._unreadable,
            has_overdue_taints=name in self._overdue,
            is_externally_drained=is_deleting,
            nominated=get_nominated_pods(self._view, name),
            pool_label=self._view.identity.api.terms.name_label,
        )

    def node_claim_sources(self, node_claim: NodeClaim | None) -> NodeSources | None:
        """Return the sources of a launched NodeClaim that has no node, otherwise None.

        If several NodeClaims refer to one instance, only the first counts.
        """
        if node_claim is None or not node_claim.provider_id or node_claim.node_name:
            return None
        if self._has_joined(node_claim):
            return None
        if self._view.node_claims_by_provider_id(node_claim.provider_id)[0] is not node_claim:
            return None
        has_name_conflict = node_claim.key in self._nodes
        return NodeSources(
            node=None, node_claim=node_claim, pods=(), has_name_conflict=has_name_conflict
        )

    def is_unlaunched(self, node_claim: NodeClaim | None) -> bool:
        return node_claim is not None and not node_claim.provider_id

    def is_lost(self, node_claim: NodeClaim | None) -> bool:
        """Check whether the NodeClaim had a node that is now gone."""
        if node_claim is None or not node_claim.provider_id or not node_claim.node_name:
            return False
        return not self._has_joined(node_claim)

    def _has_joined(self, node_claim: NodeClaim) -> bool:
        return bool(self._view.nodes_by_provider_id(node_claim.provider_id))


def _is_unclaimed(node: Node) -> bool:
    """Check for a managed node that has no provider ID yet; its NodeClaim stands in for it."""
    if node.provider_id:
        return False
    return bool(node.node_pool_name) or taint.has(node.spec.taints, _UNCLAIMED)


def _diff[T: Object](last: View, view: View, kind: Resource[T]) -> tuple[list[T], list[T]] | None:
    """Return the old and new versions of the objects that may have changed."""
    keys = view.changed_since(last, kind)
    if keys is None:
        return None
    before, after = last.all(kind), view.all(kind)
    old = [obj for key in keys if (obj := before.get(key)) is not None]
    return old, [obj for key in keys if (obj := after.get(key)) is not None]


def _set_or_remove[K, V](table: dict[K, V], key: K, value: V | None) -> None:
    if value is not None:
        table[key] = value
    else:
        table.pop(key, None)
