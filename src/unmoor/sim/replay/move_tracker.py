"""Follows evicted pods to their replacements, and to the nodes that were launched for those."""

from collections import defaultdict
from typing import NamedTuple

from unmoor.model import kinds, names
from unmoor.model.core.meta import find_condition
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.runtime.cache.store import Store
from unmoor.runtime.ports import Clock
from unmoor.sim.controller import Key

REPLACEMENT_WINDOW_S = 30.0
"""A pod that its controller creates this soon after an eviction replaces the evicted pod."""


class _Departure(NamedTuple):
    """When a pod was evicted or released, and the first pod in its chain of evictions."""

    at_s: float
    origin: Key


class MoveTracker:
    """Finds the moves of pods in the changes of a store."""

    def __init__(self, store: Store, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self.evicted: set[str] = set()
        """The UIDs of the pods that the API server marked as evicted."""
        self.origins: dict[Key, Key] = {}
        """Maps each replacement pod to the first pod in its chain of evictions."""
        self.launched_for_moves: set[str] = set()
        """The names of the NodeClaims that evictions made necessary, rather than new demand.

        Such a NodeClaim was created during a disruption while no other pod was waiting for a node,
        or its first pod is a replacement that had been unschedulable.
        """
        self._unschedulable: set[str] = set()
        """The UIDs of the replacement pods that have been unschedulable."""
        self._used_nodes = {name for _, name in store.all(kinds.NODES)}
        self._unreplaced: defaultdict[str, list[_Departure]] = defaultdict(list)
        """By the UID of the owner, oldest first."""

    def record_new_claim(self, claim: NodeClaim) -> None:
        if self._are_only_moves_waiting():
            self.launched_for_moves.add(claim.name)

    def record_pod(self, pod: Pod, *, is_new: bool) -> None:
        if pod.is_daemon_or_static:
            return
        target = find_condition(pod.status.conditions, "DisruptionTarget")
        if target and target.reason == "EvictionByEvictionAPI" and pod.uid not in self.evicted:
            self.evicted.add(pod.uid)
            self.record_departure(pod)
        elif is_new:
            self._match_with_departure(pod)
        self._record_binding(pod)

    def prune(self, uids: set[str]) -> None:
        """Forget what has been deleted, also in ``evicted``. ``uids`` are the remaining pods."""
        for tracked in (self.evicted, self._unschedulable):
            tracked.intersection_update(uids)
        self._used_nodes = set(filter(self._store.node, self._used_nodes))
        for key in self.origins.keys() - self._store.all(kinds.PODS).keys():
            del self.origins[key]
        oldest_s = self._clock.now().mono - REPLACEMENT_WINDOW_S
        for owner, departures in list(self._unreplaced.items()):
            if not departures or departures[-1].at_s < oldest_s:
                del self._unreplaced[owner]

    def record_departure(self, pod: Pod) -> None:
        """Expect a replacement from the pod's controller, after an eviction or a release."""
        if owner := pod.metadata.controller:
            origin = self.origins.get(pod.key, pod.key)
            self._unreplaced[owner.uid].append(_Departure(self._clock.now().mono, origin))

    def _match_with_departure(self, pod: Pod) -> None:
        """Take a new pod for the replacement of the oldest recent departure from its owner."""
        if (owner := pod.metadata.controller) is None:
            return
        now_s = self._clock.now().mono
        departures = self._unreplaced.pop(owner.uid, [])
        if recent := [d for d in departures if now_s - d.at_s <= REPLACEMENT_WINDOW_S]:
            self.origins[pod.key] = recent[0].origin
            self._unreplaced[owner.uid] = recent[1:]

    def _record_binding(self, pod: Pod) -> None:
        if pod.is_unschedulable and pod.key in self.origins:
            self._unschedulable.add(pod.uid)
        if pod.node_name and pod.node_name not in self._used_nodes:
            self._used_nodes.add(pod.node_name)
            node = self._store.node(pod.node_name)
            node_claim = self._store.node_claim_for_node(node) if node else None
            if node_claim and pod.uid in self._unschedulable:
                self.launched_for_moves.add(node_claim.name)

    def _are_only_moves_waiting(self) -> bool:
        if waiting := [p for p in self._store.pods_without_node() if not p.is_daemon_or_static]:
            return all(pod.key in self.origins for pod in waiting)
        return any(
            node.is_deleting or node.disruption or node.has_taint(names.KARPENTER_DISRUPTED)
            for node in self._store.present_nodes()
        )
