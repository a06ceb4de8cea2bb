"""Checks that soft taints leave kube-scheduler a choice of nodes.

A soft taint outweighs a pod's own preferences. If only one untainted node had room, all replicas
of a workload would land on it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Container, Iterable, Sequence

from unmoor.model import names, resources
from unmoor.model.core import taint
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import NODES
from unmoor.policy import ownership
from unmoor.policy.disruption.capacity.node_fit import NodeFit
from unmoor.policy.disruption.context import DisruptionContext

MIN_OPEN = 2
"""The number of nodes, and of zones if the pool has them, that must be open to new pods."""


class OpenNodes:
    """Finds the nodes of one pool that can take a new pod.

    A node has room if the pool's pod of median size fits on it.
    """

    def __init__(self, ctx: DisruptionContext, nodes: Sequence[Node]) -> None:
        self._ctx, self._fit = ctx, NodeFit(ctx.view, (), ctx.usage)
        self._zones = min(len({_get_zone(node) for node in nodes}), MIN_OPEN)
        self.usable = [node for node in nodes if _takes_pods(ctx, node)]
        self.pods = [p for node in nodes for p in ctx.candidate_cache.get_counted_pods(node.name)]
        self.pods.sort(key=self._get_size)

    def _get_size(self, pod: Pod) -> tuple[int, int]:
        usage = self._ctx.usage.for_pod(pod)
        return usage.get(resources.CPU, 0), usage.get(resources.MEMORY, 0)

    def has_room(self, node: Node) -> bool:
        """Return whether a pod of the median size fits on the node."""
        return not self.pods or self._fit.has_room(node, self.pods[len(self.pods) // 2])

    def count_missing(self, nodes: Sequence[Node]) -> int:
        """Return how many more nodes are needed to reach ``MIN_OPEN`` nodes and zones."""
        return max(MIN_OPEN - len(nodes), self._zones - len({_get_zone(n) for n in nodes}), 0)

    def allows_tainting(self, tainted: Container[str]) -> bool:
        untainted = (node for node in self.usable if node.name not in tainted)
        return not self.count_missing([node for node in untainted if self.has_room(node)])


def get_open_nodes(ctx: DisruptionContext, pool: str) -> OpenNodes:
    known = ctx.get_cached(_new_cache)
    if pool not in known:
        known[pool] = OpenNodes(ctx, ctx.get_cached(_group_by_pool)[pool])
    return known[pool]


def find_pools_without_room(
    ctx: DisruptionContext, pools: Iterable[str], tainted: Container[str]
) -> set[str]:
    """Return the pools in which these soft taints would leave too few nodes with room."""
    return {pool for pool in set(pools) if not get_open_nodes(ctx, pool).allows_tainting(tainted)}


def _new_cache(_: DisruptionContext) -> dict[str, OpenNodes]:
    return {}


def _group_by_pool(ctx: DisruptionContext) -> dict[str, list[Node]]:
    by_pool = defaultdict[str, list[Node]](list)
    for node in ctx.view.sorted(NODES):
        if not node.is_deleting and ownership.is_managed_node(ctx.view, node):
            by_pool[node.node_pool_name].append(node)
    return by_pool


def _get_zone(node: Node) -> str | None:
    return node.metadata.labels.get(names.ZONE)


def _takes_pods(ctx: DisruptionContext, node: Node) -> bool:
    """Any taint beyond the pool's own closes a node, such as the waiting taint or kured's."""
    claim = ctx.view.node_claim_for_node(node)
    if claim is None or node.name in ctx.stuck_nodes:
        return False
    if not node.is_ready or node.is_cordoned or node.disruption:
        return False
    usual = {t.identity for t in claim.spec.taints}
    return all(t.identity in usual or taint.is_soft_taint(t) for t in node.spec.taints)
