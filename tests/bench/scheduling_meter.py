"""Measures how long the pods of a trace wait for a node, and which preferences are broken.

The only preferences of a trace are an anti-affinity by host and a spread over zones, and both
select the workload's own pods.
"""

from collections import Counter, defaultdict

from unmoor.model import kinds, names

SAMPLE_INTERVAL_S = 60
MEASURES = {
    "pendingSeconds": ("time that pods were Pending without a node", "s"),
    "antiAffinityPercent": ("pods that share a node despite anti-affinity, on average", "%"),
    "zoneSkewPercent": ("workloads above their soft zone skew, on average", "%"),
}


class SchedulingMeter:
    def __init__(self, store, clock) -> None:
        self._store, self._clock = store, clock
        self._counted_until = self._next_sample_at = clock.now().mono
        self._pending, self._pending_s = 0, 0.0
        self._broken, self._total = Counter(), Counter()
        self._on_change(kinds.PODS.kind)
        store.subscribe(self._on_change)

    def get_totals(self) -> dict[str, float]:
        self._on_change(kinds.PODS.kind)
        shares = {key: 100 * self._broken[key] / total for key, total in self._total.items()}
        return dict.fromkeys(MEASURES, 0.0) | shares | {"pendingSeconds": self._pending_s}

    def _on_change(self, kind: str, *_) -> None:
        if kind != kinds.PODS.kind:
            return
        now_s = self._clock.now().mono
        self._pending_s += self._pending * (now_s - self._counted_until)
        self._pending = sum(not pod.is_daemon_or_static for pod in self._store.pods_without_node())
        self._counted_until = now_s
        # Only one pod has changed since these samples became due.
        while self._next_sample_at < now_s:
            self._next_sample_at += SAMPLE_INTERVAL_S
            self._take_sample()

    def _take_sample(self) -> None:
        by_host, by_zone, zones = Counter(), defaultdict(Counter), set()
        for node in self._store.present_nodes():
            zones.add(zone := node.metadata.labels.get(names.ZONE))
            for pod in (pod for pod in self._store.pods_on(node.name) if not pod.is_deleting):
                app, affinity = pod.metadata.labels.get("app"), pod.spec.affinity
                if affinity and affinity.pod_anti_affinity:
                    by_host[app, node.name] += 1
                for spread in pod.spec.topology_spread_constraints:
                    by_zone[app, spread.max_skew][zone] += 1
        for pods in by_host.values():
            self._total["antiAffinityPercent"] += pods
            self._broken["antiAffinityPercent"] += pods if pods > 1 else 0
        for (_, max_skew), pods in by_zone.items():
            counts = [pods[zone] for zone in zones if zone]
            self._total["zoneSkewPercent"] += 1
            self._broken["zoneSkewPercent"] += max(counts) - min(counts) > max_skew
