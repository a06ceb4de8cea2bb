"""Indexes the pods that a command has yet to move, by eviction batch and size.

The drain of every node needs to know the largest such pod on all nodes of the command. The index is
shared by those drains, and looks again only at the pods, nodes and owners that have changed. It
holds nothing that depends on the time or on observations.
"""

from collections.abc import Callable, Iterable, Iterator
from math import inf

from unmoor.drain.evictions.drain_plan import get_tier
from unmoor.drain.pods import tolerates_cordon
from unmoor.drain.recovery import workload_recovery
from unmoor.engine.pods.requests import RequestsCache
from unmoor.engine.pods.size_class import size_class
from unmoor.model.core.meta import Key, Object
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption, EvictionPriority, MovedOwner
from unmoor.model.kinds import KINDS, NODES, PODS, STATEFUL_SETS
from unmoor.model.quantity import QuantityError
from unmoor.model.state.snapshot import View
from unmoor.model.state.versioned_table import TableSnapshot


def get_pod_size(pod: Pod, requests: RequestsCache | None = None) -> int:
    """Return the pod's size class, which is higher for larger requests, or 0 if its requests are
    invalid.
    """
    try:
        return size_class(pod, (requests or RequestsCache()).get(pod))
    except QuantityError:
        return 0


def make_group_lookup(priorities: Iterable[EvictionPriority]) -> Callable[[Pod], float]:
    """Return a function that gives the rank of a pod's owner in ``priorities``.

    Lower ranks are evicted first. A pod whose owner is not listed gets infinity.
    """
    groups = {priority.uid: priority.batch for priority in priorities}
    return lambda pod: groups.get(owner.uid, inf) if (owner := pod.metadata.controller) else inf


class RemainingPods:
    """The pods of one version of a command that are not yet evicted, replaced or bound."""

    def __init__(self, command: Disruption) -> None:
        self._command, self._requests = command, RequestsCache()
        self.get_group = make_group_lookup(command.status.evict_first)
        self._node_names = {ref.name for ref in command.nodes}
        self._planned = {owner.uid: owner for owner in command.spec.moved}
        self._owners: dict[str, list[MovedOwner]] = {}
        for owner in command.moved:
            self._owners.setdefault(owner.uid, []).append(owner)
        in_order = sorted(command.status.evict_first, key=lambda owner: owner.batch)
        self._priorities = {owner.uid: owner for owner in in_order}
        self._kinds = {PODS.kind, NODES.kind} | ({o.kind for o in command.moved} & KINDS.keys())
        self._seen: dict[str, TableSnapshot[Key, Object]] = {}
        self._draining: set[str] = set()
        self._classes: dict[Key, tuple[int, float]] = {}
        self._pods: dict[tuple[int, float], dict[Key, Pod]] = {}
        self._moving: set[str] = set()
        self._recreated_sizes: dict[str, float] = {}
        self._progress: dict[str, tuple[int, int]] = {}

    def get_size(self, pod: Pod) -> int:
        return get_pod_size(pod, self._requests)

    def list_largest_first(self, group: float = inf, larger_than: float = -1) -> Iterator[Pod]:
        """Yield the pods of this batch and of earlier ones."""
        for size, batch in sorted(self._pods, reverse=True):
            if size > larger_than and batch <= group:
                yield from self._pods[size, batch].values()

    def list_moving_owners(self) -> Iterator[EvictionPriority]:
        """Yield the workloads in ``status.evictFirst`` whose pods are not all elsewhere yet."""
        return (owner for uid, owner in self._priorities.items() if uid in self._moving)

    def get_progress(self, owner_uid: str) -> tuple[int, int]:
        """Return how many of the owner's pods have yet to move, and how many others are unready."""
        return self._progress.get(owner_uid, (0, 0))

    def get_recreated_size(self, group: float) -> float:
        """Return the size of the largest StatefulSet pod that is about to be recreated, or 0."""
        sizes = (
            size
            for uid, size in self._recreated_sizes.items()
            if (self._priorities[uid].batch if uid in self._priorities else inf) <= group
        )
        return max(sizes, default=0)

    def update(self, view: View) -> None:
        """Apply the changes since the last call, which had an earlier state of the same view."""
        current = {kind: view.snapshot(KINDS[kind]) for kind in self._kinds}
        if self._seen:
            changed = [
                obj
                for kind, old in self._seen.items()
                for key in old.changed_keys(current[kind]) or ()
                for obj in (old.get(key), current[kind].get(key))
                if obj is not None
            ]
            owner_uids = {obj.uid for obj in changed}
        else:
            changed = [*view.nodes_in(self._command.name), *view.pods_without_node()]
            owner_uids = {*self._owners, *self._priorities}
        keys: set[Key] = set()
        for obj in changed:
            if isinstance(obj, Pod):
                keys.add(obj.key)
                owner_uids.update(owner.uid for owner in obj.metadata.owner_references)
            elif isinstance(obj, Node) and self._update_node(view, obj.name):
                keys.update(pod.key for pod in view.pods_on(obj.name))
        for uid in owner_uids:
            if uid in self._owners or uid in self._priorities:
                self._update_owner(view, uid)
                keys.update(pod.key for pod in view.pods_owned_by(uid) if pod.is_deleting)
        is_expected: dict[str, bool] = {}
        for key in keys:
            pod = view.all(PODS).get(key)
            self._put(key, pod if pod and self._is_remaining(view, pod, is_expected) else None)
        self._seen = current

    def _update_node(self, view: View, name: str) -> bool:
        """Return whether the command has begun or ceased to drain the node."""
        node = view.node(name)
        is_member = node is not None and node.disruption == self._command.name and is_draining(node)
        if has_changed := is_member != (name in self._draining):
            self._draining ^= {name}
        return has_changed

    def _update_owner(self, view: View, uid: str) -> None:
        live = [p for p in view.pods_owned_by(uid) if not (p.is_deleting or p.is_terminal)]
        others = [pod for pod in live if pod.node_name not in self._node_names]
        self._progress[uid] = len(live) - len(others), sum(not pod.is_ready for pod in others)
        self._moving.discard(uid)
        if uid in self._priorities and self._is_moving(view, self._priorities[uid]):
            self._moving.add(uid)
        self._recreated_sizes.pop(uid, None)
        if any(_is_recreating_pod(view, owner) for owner in self._owners.get(uid, ())):
            # Without another pod to compare with, the missing one is assumed to be the largest.
            sizes = map(self.get_size, view.pods_owned_by(uid))
            self._recreated_sizes[uid] = max(sizes, default=inf)

    def _is_moving(self, view: View, owner: EvictionPriority) -> bool:
        """Return whether the owner has a pod to evict or bind, or is about to create one.

        A StatefulSet replaces a pod once it is gone; other owners do so while it terminates.
        """
        pods = view.pods_owned_by(owner.uid)
        left = [pod for pod in pods if pod.node_name in self._node_names]
        if any(not (pod.is_deleting or pod.is_terminal) for pod in left):
            return True
        if any(is_unbound_replacement(self._command, pod) for pod in pods):
            return True
        if not (owner.kind == STATEFUL_SETS.kind or any(pod.is_deleting for pod in left)):
            return False
        moved = self._owners.get(owner.uid, ())
        desired = max((workload_recovery.get_desired_ready(view, m) for m in moved), default=0)
        return sum(not pod.is_deleting for pod in pods) < desired

    def _is_remaining(self, view: View, pod: Pod, is_expected: dict[str, bool]) -> bool:
        """``is_expected`` caches, by owner UID, whether a replacement pod is yet to be created."""
        controller = pod.metadata.controller
        owner = self._planned.get(controller.uid if controller else "")
        if not pod.node_name:
            return owner is not None and not pod.is_terminal
        if pod.node_name not in self._draining or not is_workload(pod):
            return False
        if pod.created_at >= self._command.created_at and tolerates_cordon(pod):
            return False  # It returned to the node, and may do so until the node is gone.
        if not pod.is_deleting or owner is None:
            return not pod.is_deleting
        if owner.uid not in is_expected:
            is_expected[owner.uid] = _is_replacement_expected(view, self._command, owner)
        return is_expected[owner.uid]

    def _put(self, key: Key, pod: Pod | None) -> None:
        if (old := self._classes.pop(key, None)) is not None:
            del self._pods[old][key]
        if pod is not None:
            new = self._classes[key] = self.get_size(pod), self.get_group(pod)
            self._pods.setdefault(new, {})[key] = pod


def is_unbound_replacement(command: Disruption, pod: Pod) -> bool:
    is_unbound = not (pod.node_name or pod.is_gated or pod.is_deleting or pod.is_terminal)
    return is_unbound and pod.created_at >= command.created_at


def is_draining(node: Node) -> bool:
    """Beside Karpenter, and for a surge, a command drains its nodes before they are deleted."""
    return node.is_deleting or node.has_disrupted_taint or node.has_drain_signal


def is_workload(pod: Pod) -> bool:
    """Return whether the pod is non-critical and is recreated after eviction."""
    return not (pod.is_daemon_or_static or pod.is_terminal or pod.is_unmanaged or get_tier(pod))


def _is_replacement_expected(view: View, command: Disruption, owner: MovedOwner) -> bool:
    """Return whether the owner has yet to create a replacement pod. An unschedulable one counts as
    created.
    """
    if owner.kind == STATEFUL_SETS.kind:
        return workload_recovery.get_desired_ready(view, owner) > 0
    pods = (pod for pod in view.pods_owned_by(owner.uid) if not pod.is_deleting)
    created = (
        p.node_name or (p.is_unschedulable and p.created_at >= command.created_at) for p in pods
    )
    return sum(map(bool, created)) < owner.ready


def _is_recreating_pod(view: View, owner: MovedOwner) -> bool:
    """Return whether a StatefulSet lacks a pod and nothing prevents it from creating one."""
    if owner.kind != STATEFUL_SETS.kind:
        return False
    pods = view.pods_owned_by(owner.uid)
    lacks_pods = len(pods) < workload_recovery.get_desired_ready(view, owner)
    return lacks_pods and all(pod.is_ready and not pod.is_deleting for pod in pods)
