"""Gives a plan's held, drifted nodes the soft taints that the controller would give them.

Other soft taints only change where a command's pods land, so ``placements`` applies them to each
drain. These also decide whether consolidation finds the command.
"""

from math import inf

from msgspec.structs import replace

from unmoor.model.core import taint
from unmoor.model.core.node import Node
from unmoor.model.kinds import NODES
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.soft_taints import ranks


class HeldTaints:
    """Ranks the nodes as often as the controller does, as long as such a node has no taint."""

    def __init__(self) -> None:
        self._expires_at = -inf

    def list_newly_tainted(self, ctx: DisruptionContext) -> list[Node]:
        view = ctx.view
        if ctx.follows_karpenter or ctx.moment.mono < self._expires_at:
            return []
        held = [n for n in view.sorted(NODES) if ranks.has_drift_deadline(view, n) and not n.rank]
        if not held:
            return []
        ranking = ranks.rank_nodes(ctx, (), None)
        self._expires_at = ranking.expires_at
        return [_with_rank(n, ranking.ranks[n.name]) for n in held if n.name in ranking.ranks]


def _with_rank(node: Node, rank: taint.Rank) -> Node:
    return replace(node, spec=replace(node.spec, taints=taint.with_rank(node.spec.taints, rank)))
