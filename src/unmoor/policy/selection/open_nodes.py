"""Checks that soft taints leave kube-scheduler a choice of nodes.

A soft taint outweighs a pod's own preferences. If only one untainted node had room, all replicas
of a workload would land on it.
"""

from collections import defaultdict
from collections.abc import Container, Iterable, Sequence

from unmoor.model import names, resources
from unmoor.model.core import taint
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import NODES
from unmoor.model.state import ownership
from unmoor.model.state.modes import get_mode
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.node_fit import NodeFit
from unmoor.policy.drift.rollout import Stage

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

    def select_to_open(self, tainted: Container[str]) -> list[Node] | None:
        """Return the fewest ``tainted`` nodes that must stay open, or None if all are too few.

        Nodes that are open now come first, which saves writes. Then come the fullest, on which
        the fewest pods can land.
        """
        with_room = [n for n in self.usable if n.name not in tainted and self.has_room(n)]
        if not self.count_missing(with_room):
            return []
        others = [node for node in self.usable if node.name in tainted and self.has_room(node)]
        others.sort(key=lambda node: (node.rank, self._fit.get_free(node).get(resources.CPU, 0)))
        for node in others:
            if self.count_missing([*with_room, node]) < self.count_missing(with_room):
                with_room.append(node)
        opened = [node for node in with_room if node.name in tainted]
        return None if self.count_missing(with_room) else opened


def get_open_nodes(ctx: DisruptionContext, pool: str) -> OpenNodes:
    known = ctx.get_cached(_new_cache)
    if pool not in known:
        known[pool] = OpenNodes(ctx, ctx.get_cached(_group_by_pool)[pool])
    return known[pool]


def find_kept_open(
    ctx: DisruptionContext, pools: Iterable[str], tainted: Container[str], *, is_rolling: bool
) -> set[str]:
    """Return the ``tainted`` nodes of these pools that go without a taint, for lack of other room.

    Usually that is all of a pool's nodes or none. While commands roll out a proven template, it is
    only as many as are needed, since every pod that lands on one must soon move again.
    """
    kept: set[str] = set()
    for pool in sorted(set(pools)):
        nodes = get_open_nodes(ctx, pool).select_to_open(tainted)
        if nodes is None or (nodes and not (is_rolling and _is_proven(ctx, pool))):
            nodes = ctx.get_cached(_group_by_pool)[pool]
        kept.update(node.name for node in nodes if node.name in tainted)
    return kept


def is_counted_by_karpenter(ctx: DisruptionContext, node_name: str) -> bool:
    """Return whether a soft taint would hide the node's pods from a topology spread.

    Karpenter might then launch a node in the wrong domain.
    """
    pods = ctx.candidate_cache.get_counted_pods(node_name)
    spreads = (spread for pod in pods for spread in pod.spec.topology_spread_constraints)
    are_taints_hard = get_mode(ctx.view.identity).provisioner_avoids_soft_taints
    return are_taints_hard and any(spread.node_taints_policy == "Honor" for spread in spreads)


def _is_proven(ctx: DisruptionContext, pool: str) -> bool:
    return (state := ctx.rollouts.get(pool)) is not None and state.stage is Stage.WAVE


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
