"""What a controller has made of a case, read from a real or a simulated cluster."""

from collections import Counter

import msgspec

from tests.support.e2e.random_clusters.generator import CASE, Case
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.model import kinds, names
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED

_LABELS = (names.NODE_POOL, names.INSTANCE_TYPE, names.ZONE, names.CAPACITY_TYPE)
_PRICES = {
    (kind.name, offering.zone, offering.capacity_type): offering.price_usd_per_h
    for kind in ec2_types()
    for offering in kind.offerings
}


class Outcome(msgspec.Struct, frozen=True):
    """``nodes`` describes each node by name. The prices include the case's overlay."""

    usd_per_h: float
    nodes: dict[str, str]
    drifted: list[str]
    pending_pods: int
    launched_pools: list[str]
    is_settled: bool = True
    node_prices: dict[str, float] = {}

    def get_zone_premium(self) -> float:
        """Return how much less the nodes with replicas would cost in their cheapest zone."""
        rows = {name: description.split() for name, description in self.nodes.items()}
        nodes_by_app = Counter(app for row in rows.values() for app in set(row[len(_LABELS) :]))
        premium = 0.0
        for name, (_, kind, zone, capacity_type, *apps) in rows.items():
            if any(nodes_by_app[app] > 1 for app in apps):
                prices = {
                    z: p for (k, z, c), p in _PRICES.items() if (k, c) == (kind, capacity_type)
                }
                premium += self.node_prices[name] * (1 - min(prices.values()) / prices[zone])
        return premium


class CaseWatcher:
    """Records the launches of a case in a store, from now on."""

    def __init__(self, store, case: Case) -> None:
        self._store, self._case, self._launched = store, case, []
        store.subscribe(self._on_change)

    def _on_change(self, kind, old, new) -> None:
        if kind == kinds.NODE_CLAIMS.kind and old is None and self.owns(new):
            self._launched.append(new.metadata.labels[names.NODE_POOL])

    def owns(self, obj) -> bool:
        return self._case.name in {obj.namespace, obj.metadata.labels.get(CASE)}

    def list(self, resource):
        return [obj for obj in self._store.all(resource).values() if self.owns(obj)]

    def get_outcome(self, *, is_settled: bool = True) -> Outcome:
        claims = [claim for claim in self.list(kinds.NODE_CLAIMS) if claim.provider_id]
        nodes, prices, drifted = {}, {}, []
        for claim in claims:
            name = claim.status.node_name or claim.name
            pool, *offering = (claim.metadata.labels[key] for key in _LABELS)
            percent = self._case.price_adjustments.get(offering[0].partition(".")[0], 0)
            prices[name] = _PRICES[tuple(offering)] * (1 + percent / 100)
            pods = (
                pod.metadata.labels["app"]
                for pod in self._store.pods_on(claim.status.node_name)
                if not pod.is_daemon_or_static
            )
            nodes[name] = " ".join((pool, *offering, *sorted(pods)))
            if claim.has(CLAIM_DRIFTED):
                drifted.append(name)
        pods = (pod for pod in self.list(kinds.PODS) if not pod.is_daemon_or_static)
        pending = sum(not pod.node_name for pod in pods)
        usd_per_h, launched = sum(prices.values()), list(self._launched)
        return Outcome(usd_per_h, nodes, sorted(drifted), pending, launched, is_settled, prices)
