"""Counts how often a drain has evicted each replica, across the pods that replace each other.

A StatefulSet's new pod has the name of the one that it replaces. Any other owner's new pod is taken
to replace the one that left the node last. So a pod that has never left has a count of zero,
however often its siblings have returned.
"""

from collections.abc import Container, Sequence
from typing import NamedTuple

import msgspec

from unmoor.drain.pods import is_stateful
from unmoor.model.core.pod import Pod


class ReplicaKey(NamedTuple):
    """What a pod shares with its replacement. Only a StatefulSet keeps the name."""

    owner_uid: str
    pod_name: str | None


class CountedPod(NamedTuple):
    """A pod on the node, with the evictions of the pods that it replaces."""

    key: ReplicaKey
    earlier_evictions: int
    is_leaving: bool = False


class EvictionCounts(msgspec.Struct, frozen=True):
    """The counts of one drain."""

    pods: dict[str, CountedPod] = {}
    """The node's pods that have an owner, by UID."""
    departed: dict[ReplicaKey, tuple[int, ...]] = {}
    """The counts of the replicas that have left and not returned, with the latest one last."""

    def get_earlier_evictions(self, pod: Pod) -> int:
        counted = self.pods.get(pod.uid)
        return counted.earlier_evictions if counted else 0

    def update(self, node_pods: Sequence[Pod], evicted_uids: Container[str]) -> EvictionCounts:
        """Pass the counts of the pods that have left on to those that have arrived.

        If a pod with a count of 1 is evicted, the next pod of its owner on this node has 2.
        """
        running_uids = {pod.uid for pod in node_pods if not pod.is_deleting}
        known = dict(self.pods)
        departed = dict(self.departed)
        for uid, counted in self.pods.items():
            is_evicted = uid in evicted_uids
            if counted.is_leaving or (uid in running_uids and not is_evicted):
                continue
            known[uid] = counted._replace(is_leaving=True)
            if evictions := counted.earlier_evictions + is_evicted:
                departed[counted.key] = (*departed.get(counted.key, ()), evictions)
        for pod in node_pods:
            if pod.uid in known or (owner := pod.metadata.controller) is None:
                continue
            key = ReplicaKey(owner.uid, pod.name if is_stateful(pod) else None)
            counts = departed.get(key, ())
            known[pod.uid] = CountedPod(key, counts[-1] if counts else 0)
            departed[key] = counts[:-1]
        present = {pod.uid: known[pod.uid] for pod in node_pods if pod.uid in known}
        return EvictionCounts(present, departed)
