"""Decides in which pools Deployments surge although their owners have not asked for it.

``unmoor adopt`` marks a pool for that.
A node that another client drains under the eviction webhook counts as marked, unless its pool
turns the mark off.
A mark counts unless ``unmoor.surge`` is ``annotated``, or unmoor lacks the permission.
"""

from unmoor.model import handover, names
from unmoor.model.config.settings import ANNOTATED
from unmoor.model.handover import SurgeScope
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_POOLS
from unmoor.model.state.snapshot import View
from unmoor.policy.drain import drainers


def is_wanted(view: View, pool: NodePool, scope: SurgeScope = SurgeScope.SINGLE_REPLICAS) -> bool:
    """Return whether the pool's marks allow that, or those of the adoption that is assumed."""
    if view.settings.surge == ANNOTATED:
        return False
    annotations = pool.metadata.annotations
    if view.identity.assumes_adoption and pool.origin is Origin.NODE_POOL:
        annotations = annotations | handover.get_new_marks(annotations)
    return scope in handover.read_surge_scopes(annotations)


def list_pools(view: View, scope: SurgeScope = SurgeScope.SINGLE_REPLICAS) -> list[str]:
    return [pool.name for pool in view.sorted(NODE_POOLS) if is_wanted(view, pool, scope)]


def applies_to(view: View, node_name: str, scope: SurgeScope = SurgeScope.SINGLE_REPLICAS) -> bool:
    node = view.node(node_name)
    if node is not None and drainers.is_guarded(view, node):
        return not is_turned_off(view, node_name, scope)
    return applies_to_commands(view, node_name, scope)


def applies_to_commands(view: View, node_name: str, scope: SurgeScope) -> bool:
    """A command follows the pool's marks, even on a node that another client has cordoned."""
    if view.settings.surges_on_every_node:
        return True
    node = view.node(node_name)
    pool = view.node_pool(node.node_pool_name) if node else None
    return (
        pool is not None and not view.identity.is_surge_forbidden and is_wanted(view, pool, scope)
    )


def is_turned_off(
    view: View, node_name: str, scope: SurgeScope = SurgeScope.SINGLE_REPLICAS
) -> bool:
    """Return whether the settings, the permissions or the node's pool rule these surges out."""
    if view.settings.surges_on_every_node:
        return False
    if view.settings.surge == ANNOTATED or view.identity.is_surge_forbidden:
        return True
    node = view.node(node_name)
    pool = view.node_pool(node.node_pool_name) if node else None
    marks = {names.SURGE_BY_DEFAULT: names.TRUE} | (pool.metadata.annotations if pool else {})
    return scope not in handover.read_surge_scopes(marks)


def list_marked_pools(view: View) -> list[list[str]]:
    """Return the pools of each scope, so that a cache can notice a change."""
    return [list_pools(view, scope) for scope in SurgeScope]
