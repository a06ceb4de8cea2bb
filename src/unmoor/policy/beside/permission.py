"""Decides whether unmoor may disrupt a NodePool's nodes, and launch new ones, beside Karpenter.

Each function returns the reason why not, or "".
"""

from __future__ import annotations

from unmoor.model import handover, names
from unmoor.model.core.meta import find_condition
from unmoor.model.karpenter.node_claim import READY
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import LEASES
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text
from unmoor.policy import karpenter_lease, observe_mode

LEASE_SETTING = "unmoor.requireKarpenterLease"


def is_handed_over(pool: NodePool) -> bool:
    return handover.is_handed_over(pool.metadata.annotations, pool.spec.disruption.budgets)


def get_karpenter_status(view: View, moment: Moment) -> karpenter_lease.KarpenterStatus:
    leases = (x for x in view.all(LEASES).values() if x.name == karpenter_lease.LEASE_NAME)
    return karpenter_lease.judge_leases(leases, moment.wall)


def check_karpenter(view: View, moment: Moment) -> str:
    """Return why Karpenter cannot be relied on to launch a node for a pod that needs one."""
    if view.identity.is_observing or not view.settings.require_karpenter_lease:
        return ""
    status = get_karpenter_status(view, moment)
    if status.state == "absent":
        return (
            f"{status.message}: start Karpenter, or set {LEASE_SETTING} to false if your cloud "
            "provider runs it"
        )
    return "" if status.state == "alive" else f"{status.message}: check that Karpenter is running"


def check_disruption(view: View, pool: NodePool) -> str:
    """Return why the pool's nodes are left to Karpenter. Observing needs no handover."""
    if pool.spec.replicas is not None:
        return f"{pool.display_name} has spec.replicas, so Karpenter keeps it at its size"
    is_observed = view.identity.is_observing or observe_mode.has_observe_annotation(pool)
    if not (is_observed or is_handed_over(pool)):
        return f"{pool.display_name} is not handed over: run unmoor adopt {pool.display_ref}"
    if not all(key in pool.metadata.annotations for key in names.KARPENTER_POOL_HASHES):
        ref = pool.node_class_ref
        return (
            f"{pool.display_name} lacks the annotation {names.KARPENTER_POOL_HASH}: check "
            f"that Karpenter supports the node class kind {ref.kind if ref else 'that it names'}"
        )
    return ""


def check_launch(view: View, pool: NodePool) -> str:
    """Return why unmoor creates no NodeClaim in the pool. Karpenter would not refuse one."""
    if problem := check_disruption(view, pool):
        return problem
    if not (view.identity.is_observing or is_handed_over(pool)):
        return f"{pool.display_name} is only observed: run unmoor adopt {pool.display_ref}"
    ready = find_condition(pool.status.conditions, READY)
    if ready is not None and ready.is_true:
        return ""
    cause = f" ({truncate_text(ready.message or ready.reason)})" if ready else ""
    return f"{pool.display_name} is not Ready{cause}: see its conditions and its node class"
