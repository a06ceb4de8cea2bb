"""Decides which pools get soft taints, which depends on the mode, the settings and the pool."""

from unmoor.model import names
from unmoor.model.config.parsers import AUTO
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import CAPACITY_BUFFERS, NODE_POOLS
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View


def uses_soft_taints(view: View, pool: NodePool | None = None) -> bool:
    """Return whether the nodes of this pool, or by default of any pool, get soft taints."""
    # Karpenter would launch nodes for the room of a CapacityBuffer that it finds on tainted nodes.
    if get_mode(view.identity).provisioner_avoids_soft_taints and view.all(CAPACITY_BUFFERS):
        return False
    pools = [pool] if pool else view.all(NODE_POOLS).values()
    return any(_get_soft_taint_choice(view, p) is not False for p in pools)


def is_ranked(view: View, pool: NodePool) -> bool:
    """Return whether the pool's soft taints also rank its nodes by price and by coming waves."""
    return _get_soft_taint_choice(view, pool) is True and uses_soft_taints(view, pool)


def _get_soft_taint_choice(view: View, pool: NodePool) -> bool | None:
    """A pool's annotation overrides the setting, unless that turns all soft taints off."""
    value = pool.metadata.annotations.get(names.SOFT_TAINTS, "").strip().lower()
    if not value or view.settings.soft_taints is False:
        return view.settings.soft_taints
    return None if value == AUTO else value == names.TRUE
