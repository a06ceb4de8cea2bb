"""Checks what the mode requires before unmoor acts. Each check returns the obstacle, or "".

Beside Karpenter, that is its ``permission``. In standalone mode, nothing is required.
"""

from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.moment import Moment
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.policy.modes import permission


def check_provisioner(view: View, moment: Moment) -> str:
    """Check that a node would be launched for a pod that needs one."""
    return permission.check_karpenter(view, moment) if _needs_karpenter(view) else ""


def check_disruption(view: View, pool: NodePool) -> str:
    """Check that unmoor may disrupt the pool's nodes."""
    return permission.check_disruption(view, pool) if _needs_karpenter(view) else ""


def check_launch(view: View, pool: NodePool) -> str:
    """Check that unmoor may create a NodeClaim in the pool."""
    return permission.check_launch(view, pool) if _needs_karpenter(view) else ""


def _needs_karpenter(view: View) -> bool:
    return get_mode(view.identity).needs_karpenter
