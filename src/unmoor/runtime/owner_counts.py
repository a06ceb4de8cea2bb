"""Updates the counts of the owners whose replicas are not read, as their pods come and go."""

from typing import Any

from unmoor.drain.workloads import owners, workload_health
from unmoor.drain.workloads.workload_health import owner_counts
from unmoor.model import kinds
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.runtime.cache.store import Store
from unmoor.runtime.ports import Clock


def watch(store: Store, clock: Clock) -> None:
    def record(kind: str, old: Any | None, new: Any | None) -> None:
        pod = new or old
        if kind != kinds.PODS.kind or pod is None or (owner := pod.metadata.controller) is None:
            return
        if owners.get_row(owner.qualified_kind).is_always_read:
            return
        earlier = owner_counts.get_observed(store, owner.uid)
        is_leaving = old is not None and (new is None or new.is_deleting or new.is_terminal)
        if not (is_leaving or earlier.replicas):
            return
        workload = workload_health.get_workload(store, pod)
        if workload is None or not workload.is_counted:
            return
        moment = clock.now()
        count = owner_counts.update(store, workload, old, new, moment.wall)
        # The time of the observation is when the owner could first replace its last lost pod.
        if count != earlier or (new is None and count.replicas):
            store.record(QueryKind.OWNER_COUNT, owner.uid, Observation(moment, count))
            store.memos.invalidate(kind)

    store.subscribe(record)
