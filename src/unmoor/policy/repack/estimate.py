"""Ranks nodes by what repacking them would save, and estimates the total without a simulation.

A node's excess cost is its price minus what its pods would cost on perfectly filled NodeClaims of
the best type that they may use.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from unmoor.model import resources
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption.removal import get_total_price
from unmoor.policy.disruption.simulation import SchedulingSimulation
from unmoor.policy.disruption.types import Candidate

EXPECTED_FILL = 0.9
"""The share of new NodeClaims, and of the free capacity on other nodes, that moved pods can use."""
AUTO_SAVING_SHARE = 0.125
"""By default, moving a pod must save this share of the cluster's price per pod."""
REFILL = 0.75
"""The share of its free capacity that a node is assumed to put to use if it stays."""


class RankedNode(NamedTuple):
    """A node with its price and the estimated cost of its pods elsewhere, both in USD per hour."""

    candidate: Candidate
    price: float
    pod_cost: float
    utilization: float

    @property
    def excess_per_pod(self) -> float:
        return (self.price - self.pod_cost) / max(len(self.candidate.pods), 1)

    @property
    def rank(self) -> float:
        """The excess per pod that would remain if the node stayed and took pods of others."""
        refilled = REFILL * self.price * (1.0 - self.utilization)
        return self.excess_per_pod - refilled / max(len(self.candidate.pods), 1)


class RepackEstimate(NamedTuple):
    """What removing the first ``nodes`` of the ranking would move and save."""

    nodes: int
    moved_pods: int
    saving_usd_per_h: float


def is_enabled(view: View, pool: NodePool) -> bool:
    override = view.settings.repack
    return pool.origin is Origin.NODE_POOL if override is None else override


def get_min_saving_per_pod(simulation: SchedulingSimulation) -> float:
    """Return what a repack must save for each moved pod, in USD per hour."""
    setting = simulation.state.view.settings.repack_min_saving_per_pod
    return get_default_min_saving_per_pod(simulation) if setting is None else setting


def get_default_min_saving_per_pod(simulation: SchedulingSimulation) -> float:
    priced = [
        (n, price) for n in simulation.state.nodes if (price := simulation.get_price(n.labels))
    ]
    pods = sum(len(simulation.get_displaced_pods(node.name)) for node, _ in priced)
    return float(f"{AUTO_SAVING_SHARE * sum(price for _, price in priced) / max(pods, 1):.2g}")


def rank_nodes(simulation: SchedulingSimulation, nodes: Iterable[Candidate]) -> list[RankedNode]:
    """Return the nodes that have an excess cost, those that are least worth keeping first."""
    ranked = (
        RankedNode(
            candidate, price, simulation.estimate_pod_cost(name), simulation.get_utilization(name)
        )
        for candidate in nodes
        if (name := candidate.node.name) and (price := get_total_price([candidate], simulation))
    )
    return sorted(
        (node for node in ranked if node.excess_per_pod > 0),
        key=lambda node: (-node.rank, node.candidate.tie_breaker),
    )


def estimate_prefixes(
    simulation: SchedulingSimulation, ranked: Sequence[RankedNode]
) -> list[RepackEstimate]:
    """Return an estimate for each number of removed nodes, starting with none."""
    free = simulation.get_total_free()
    demand = dict.fromkeys((resources.CPU, resources.MEMORY), 0)
    estimates, price, pod_cost, pods = [RepackEstimate(0, 0, 0.0)], 0.0, 0.0, 0
    for node in ranked:
        load = simulation.get_load(node.candidate.node.name)
        for name in demand:
            demand[name] += load.used.get(name, 0)
            free[name] -= max(load.free.get(name, 0), 0) if load.is_schedulable else 0
        price, pod_cost = price + node.price, pod_cost + node.pod_cost
        pods += len(node.candidate.pods)
        absorbed = min(1.0, *(EXPECTED_FILL * free[name] / max(demand[name], 1) for name in demand))
        saving = price - (1.0 - absorbed) * pod_cost / EXPECTED_FILL
        estimates.append(RepackEstimate(len(estimates), pods, saving))
    return estimates
