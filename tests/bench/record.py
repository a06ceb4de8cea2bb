"""Measures what the daily record costs in a large cluster. Runs as its own process.

python -m tests.bench.record --nodes 5000 --pods 150000

The record already has 90 days of each pool. In every minute, one pod in a hundred changes, and half
of those are evicted. Every three seconds a node comes or goes, which starts a step. The time covers
the steps, their frozen views and the search for evictions, but not the store's own work.
"""

import gc
from datetime import timedelta
from typing import Any

from msgspec.structs import replace

from tests.bench.disruption_pass import CHANGE_ONE_IN, with_metadata
from tests.bench.instruments import Stopwatch, print_measured
from tests.bench.projected_cluster import MOMENT, ProjectedCluster
from tests.support.builders import replace_fields
from tests.support.lifecycle.usage import EVICTED
from unmoor.lifecycle.usage import controller, evictions
from unmoor.model import kinds, usage_record
from unmoor.model.cluster import ConfigMap
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.core.pod import Pod
from unmoor.model.moment import MINUTE, Moment
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.model.usage_record import Day, PoolRecord, Record, Stage, Usage
from unmoor.runtime.cache.store import Store
from unmoor.sim.clusters.profile import ClusterProfile
from unmoor.steps.effects import Observe, Patch

MINUTES, STEP_S = 30, 3
STEPS_PER_MINUTE = round(MINUTE / STEP_S)


class TimedRecorder:
    """Runs the recorder on a store as the controller does, and adds up its CPU time."""

    def __init__(self, store: Store) -> None:
        self.store, self.moment = store, MOMENT
        self.cpu_s, self.writes = 0.0, 0
        self._memory: controller.Memory | None = None
        dates = [MOMENT.wall.date() - timedelta(n) for n in range(usage_record.MAX_DAYS, 0, -1)]
        days = tuple(Day(date, Stage.BEFORE, Usage(24, *[12345.67] * 8)) for date in dates)
        pools = {pool.name: PoolRecord(days) for pool in store.sorted(kinds.NODE_POOLS)}
        self.data = {usage_record.DATA_KEY: usage_record.encode(Record(1, None, pools))}

    def on_change(self, kind: str, old: Any, new: Any) -> None:
        watch = Stopwatch()
        if kind == kinds.PODS.kind and (eviction := evictions.recognize(self.store, old, new)):
            seen = Observation(self.moment, eviction)
            self.store.record(QueryKind.EVICTED_PODS, eviction.pod.uid, seen)
        self.cpu_s += watch.cpu_s

    def reconcile(self) -> None:
        watch = Stopwatch()
        step = controller.reconcile(self.store.freeze(), "", self._memory, self.moment)
        self._memory = step.memory
        self.cpu_s += watch.cpu_s
        for effect in step.effects:
            if isinstance(effect, Patch):
                self.data, self.writes = effect.body["data"], self.writes + 1
            elif isinstance(effect, Observe) and effect.kind is QueryKind.RECORD:
                stored = ConfigMap(metadata=ObjectMeta(name=effect.subject), data=self.data)
                self.store.record(effect.kind, effect.subject, Observation(self.moment, stored))
                self.reconcile()

    def advance(self) -> None:
        self.moment = Moment(self.moment.plus(STEP_S), self.moment.after(STEP_S))
        for uid, seen in list(self.store.observations(QueryKind.EVICTED_PODS)):
            if seen.at.after(evictions.TTL_S) < self.moment.mono:
                self.store.forget_observation(QueryKind.EVICTED_PODS, uid)


def change(store: Store, pods: list[Pod], *, evicts: bool) -> None:
    """Update the pods, or evict and replace them."""
    for pod in pods:
        changed = with_metadata(pod, {"resource_version": "2"})
        if not evicts:
            store.put(kinds.PODS, changed)
            continue
        evicted = replace_fields(changed, status__conditions=(*pod.status.conditions, EVICTED))
        store.put(kinds.PODS, evicted)
        store.drop(kinds.PODS, evicted)
        store.put(kinds.PODS, with_metadata(pod, {"name": f"{pod.name}-2", "uid": f"{pod.uid}-2"}))


def measure(nodes: int, pods: int) -> dict[str, Any]:
    store = ProjectedCluster(ClusterProfile(seed=1, nodes=nodes, pods=pods)).store
    gc.collect()
    gc.freeze()
    recorder = TimedRecorder(store)
    store.subscribe(recorder.on_change)
    recorder.reconcile()
    first_s, recorder.cpu_s = recorder.cpu_s, 0.0
    running = [pod for pod in store.sorted(kinds.PODS) if pod.node_name]
    model = next(node for node in store.sorted(kinds.NODES) if node.node_pool_name)
    for step in range(MINUTES * STEPS_PER_MINUTE):
        recorder.advance()
        change(store, running[step :: CHANGE_ONE_IN * STEPS_PER_MINUTE], evicts=step % 2 == 0)
        name = f"new-{step // 2}"
        node = replace(model, metadata=replace(model.metadata, name=name, uid=name))
        (store.drop if step % 2 else store.put)(kinds.NODES, node)
        recorder.reconcile()
    text = recorder.data[usage_record.DATA_KEY]
    record = usage_record.read(ConfigMap(metadata=ObjectMeta(), data=recorder.data))
    today = (pool.days[-1] for pool in record.pools.values())
    return {
        "first_s": first_s,
        "core_share": recorder.cpu_s / (MINUTES * MINUTE),
        "writes_per_minute": recorder.writes / MINUTES,
        "evictions": sum(day.usage.evictions for day in today if day.date == MOMENT.wall.date()),
        "bytes": len(text),
    }


if __name__ == "__main__":
    print_measured(measure)
