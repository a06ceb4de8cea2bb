"""Measures what evictions do to workloads, from the watch events of any cluster."""

from collections.abc import Iterable
from typing import Any

from unmoor.model import kinds
from unmoor.model.core.network import Service
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.runtime.cache.store import Store
from unmoor.runtime.ports import Clock
from unmoor.sim.replay.load_balancers import is_excluded
from unmoor.sim.replay.move_tracker import MoveTracker
from unmoor.sim.replay.outage_tracker import OutageTracker
from unmoor.sim.replay.spread_sampler import SpreadSampler


class WorkloadMeter:
    """Passes the changes of a store on to ``moves``, ``outages`` and ``spread``.

    The store must have the nodes, NodeClaims, pods and the owners of those pods.
    """

    def __init__(self, store: Store, clock: Clock, services: Iterable[Service] = ()) -> None:
        self.moves = MoveTracker(store, clock)
        self.outages = OutageTracker(store, clock, services)
        self.spread = SpreadSampler(store, self.outages.workload_by_ready_pod)
        store.subscribe(self._on_change)

    def _on_change(self, kind: str, old: Any, new: Any) -> None:
        if kind == kinds.PODS.kind:
            self._on_pod_change(old, new)
        elif kind == kinds.NODES.kind:
            if new is not None and new.is_ready and not (old is not None and old.is_ready):
                self.outages.record_ready_node(new.name)
            if is_excluded(old) != is_excluded(new):
                self.outages.record_exclusion_change((new or old).name)
        elif isinstance(new, NodeClaim) and old is None:
            self.moves.record_new_claim(new)

    def _on_pod_change(self, old: Pod | None, new: Pod | None) -> None:
        is_same_pod = old is not None and new is not None and old.uid == new.uid
        if old is not None and not is_same_pod:  # It is gone, though a new pod may have its name.
            self._record_pod(old, is_new=False, is_ready=False)
        if old is not None and new is not None and new.is_released and not old.is_released:
            self.moves.record_departure(old)
        if new is not None:
            is_ready = new.is_ready and not new.is_deleting
            self._record_pod(new, is_new=not is_same_pod, is_ready=is_ready)

    def _record_pod(self, pod: Pod, *, is_new: bool, is_ready: bool) -> None:
        self.moves.record_pod(pod, is_new=is_new)
        has_changed = self.outages.record_pod(pod, is_ready=is_ready)
        if has_changed:
            self.spread.invalidate()
