"""Decides in which pools single replicas surge although their owners have not asked for it.

``unmoor adopt`` marks a pool for that, so a pool that an earlier release adopted is not affected.
The mark counts unless ``unmoor.surge`` is ``annotated``, or unmoor lacks the permission.
"""

from __future__ import annotations

from unmoor.model import handover
from unmoor.model.config.settings import ANNOTATED
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_POOLS
from unmoor.model.state.snapshot import View


def is_wanted(view: View, pool: NodePool) -> bool:
    """Return whether the pool has the mark, or would get it from the adoption that is assumed."""
    if view.settings.surge == ANNOTATED:
        return False
    if view.identity.assumes_adoption and handover.would_mark(pool.metadata.annotations):
        return pool.origin is Origin.NODE_POOL
    return handover.is_marked(pool.metadata.annotations)


def list_pools(view: View) -> list[str]:
    return [pool.name for pool in view.sorted(NODE_POOLS) if is_wanted(view, pool)]


def applies_to(view: View, node_name: str) -> bool:
    node = view.node(node_name)
    pool = view.node_pool(node.node_pool_name) if node else None
    return pool is not None and not view.identity.is_surge_forbidden and is_wanted(view, pool)
