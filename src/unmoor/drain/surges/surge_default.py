"""Decides in which pools Deployments surge although their owners have not asked for it.

``unmoor adopt`` marks a pool for that.
A node that another client drains under the eviction webhook counts as marked, unless its pool
turns the mark off.
A mark counts unless ``unmoor.surge`` is ``annotated``, or unmoor lacks the permission.
"""

from unmoor.drain.clients import drainers
from unmoor.model import handover, names
from unmoor.model.config.settings import ANNOTATED
from unmoor.model.handover import ALL_SURGES, NO_SURGES, DefaultSurges
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_POOLS
from unmoor.model.state.snapshot import View


def get_for_pool(view: View, pool: NodePool) -> DefaultSurges:
    """Return what the pool's marks allow, or those of the adoption that is assumed."""
    if view.settings.surge == ANNOTATED:
        return NO_SURGES
    annotations = pool.metadata.annotations
    if view.identity.assumes_adoption and pool.origin is Origin.NODE_POOL:
        annotations = annotations | handover.get_new_marks(annotations)
    return handover.read_default_surges(annotations)


def list_pools(view: View) -> dict[str, DefaultSurges]:
    """Return the default surges of each pool that has any, by its name."""
    found = ((pool.name, get_for_pool(view, pool)) for pool in view.sorted(NODE_POOLS))
    return {name: surges for name, surges in found if surges.is_on}


def get_for_node(view: View, node_name: str) -> DefaultSurges:
    node = view.node(node_name)
    if node is not None and drainers.is_guarded(view, node):
        return get_unless_turned_off(view, node_name)
    return get_for_commands(view, node_name)


def get_for_commands(view: View, node_name: str) -> DefaultSurges:
    """A command follows the pool's marks, even on a node that another client has cordoned."""
    if view.settings.surges_on_every_node:
        return ALL_SURGES
    node = view.node(node_name)
    pool = view.node_pool(node.node_pool_name) if node else None
    return (
        NO_SURGES if pool is None or view.identity.is_surge_forbidden else get_for_pool(view, pool)
    )


def get_unless_turned_off(view: View, node_name: str) -> DefaultSurges:
    """Return the surges that neither the settings, the permissions nor the pool rule out."""
    if view.settings.surges_on_every_node:
        return ALL_SURGES
    if view.settings.surge == ANNOTATED or view.identity.is_surge_forbidden:
        return NO_SURGES
    node = view.node(node_name)
    pool = view.node_pool(node.node_pool_name) if node else None
    marks = {names.SURGE_BY_DEFAULT: names.TRUE} | (pool.metadata.annotations if pool else {})
    return handover.read_default_surges(marks)
