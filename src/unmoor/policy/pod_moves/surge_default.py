"""Decides in which pools single replicas surge although their owners have not asked for it.

``unmoor adopt`` marks a pool for that, so a pool that an earlier release adopted is not affected.
The mark counts unless ``unmoor.surge`` is ``annotated``, or unmoor lacks the permission.
A second mark, which release 0.6.0 did not set, lets those surges pass a PDB.
"""

from __future__ import annotations

from unmoor.model import handover, names
from unmoor.model.config.settings import ANNOTATED
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_POOLS
from unmoor.model.state.snapshot import View


def is_wanted(view: View, pool: NodePool, mark: str = names.SURGE_SINGLE_REPLICAS) -> bool:
    """Return whether the pool has the mark, or would get it from the adoption that is assumed."""
    if view.settings.surge == ANNOTATED:
        return False
    if view.identity.assumes_adoption and mark in handover.get_new_marks(pool.metadata.annotations):
        return pool.origin is Origin.NODE_POOL
    return handover.is_marked(pool.metadata.annotations, mark)


def list_pools(view: View, mark: str = names.SURGE_SINGLE_REPLICAS) -> list[str]:
    return [pool.name for pool in view.sorted(NODE_POOLS) if is_wanted(view, pool, mark)]


def applies_to(view: View, node_name: str, mark: str = names.SURGE_SINGLE_REPLICAS) -> bool:
    node = view.node(node_name)
    pool = view.node_pool(node.node_pool_name) if node else None
    return pool is not None and not view.identity.is_surge_forbidden and is_wanted(view, pool, mark)


def passes_pdbs(view: View, node_name: str) -> bool:
    """Return whether single replicas surge from the node, even past a PDB's ``minAvailable``."""
    return all(applies_to(view, node_name, mark) for mark in handover.SURGE_MARKS)


def list_marked_pools(view: View) -> list[list[str]]:
    """Return the pools of each mark, so that a cache can notice a change."""
    return [list_pools(view, mark) for mark in handover.SURGE_MARKS]
