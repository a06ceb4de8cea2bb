"""Decides whether unmoor may disrupt a NodePool's nodes, and launch new ones, beside Karpenter.

Each function returns the reason why not, or "".
"""

from unmoor.model import handover, names
from unmoor.model.core.meta import find_condition
from unmoor.model.karpenter.node_claim import READY
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import LEASES
from unmoor.model.memo import memoize_object
from unmoor.model.moment import Moment
from unmoor.model.state import pause
from unmoor.model.state.snapshot import View
from unmoor.model.validation import truncate_text
from unmoor.policy.modes import karpenter_lease

LEASE_SETTING = "unmoor.requireKarpenterLease"


@memoize_object
def is_handed_over(pool: NodePool) -> bool:
    return handover.is_handed_over(pool.metadata.annotations, pool.spec.disruption.budgets)


def get_karpenter_status(view: View, moment: Moment) -> karpenter_lease.KarpenterStatus:
    leases = [x for x in view.all(LEASES).values() if x.name == karpenter_lease.LEASE_NAME]
    renewals = {x.key: renewal for x in leases if (renewal := view.last_renewal(x.key))}
    # After the first read or a late renewal, the next renewal needs some time to arrive.
    late_reads = [renewal.seen_at for renewal in renewals.values() if not renewal.is_prompt]
    return karpenter_lease.judge_leases(
        leases,
        moment.wall,
        since_outage_s=moment.mono - max([view.lease_request_failed_at, *late_reads]),
        observed_ages_s={k: moment.mono - r.seen_at for k, r in renewals.items() if r.is_prompt},
    )


def check_karpenter(view: View, moment: Moment) -> str:
    """Return why Karpenter cannot be relied on to launch a node for a pod that needs one."""
    if view.identity.is_observing or not view.settings.require_karpenter_lease:
        return ""
    status = get_karpenter_status(view, moment)
    remedy = get_karpenter_remedy(status)
    return remedy and f"{status.message}: {remedy}"


def get_karpenter_remedy(status: karpenter_lease.KarpenterStatus) -> str:
    if status.state == "absent":
        return f"start Karpenter, or set {LEASE_SETTING} to false if your cloud provider runs it"
    return "" if status.state == "alive" else "check that Karpenter is running"


def is_left_to_controller(view: View, pool: NodePool) -> bool:
    """Return whether this process is an observer that skips the pool because it is adopted."""
    is_acted_on = view.identity.is_observing and is_handed_over(pool)
    return is_acted_on and not pause.has_observe_annotation(pool)


def describe_missing_hash(pool: NodePool) -> tuple[str, str] | None:
    """Return the cause and the remedy if Karpenter has not written its hashes on the pool.

    A replacement copies them, and Karpenter could not detect its drift otherwise.
    """
    missing = [key for key in names.KARPENTER_POOL_HASHES if key not in pool.metadata.annotations]
    if not missing:
        return None
    kind = pool.node_class_ref.kind if pool.node_class_ref else "that it names"
    return (
        f"{pool.display_name} lacks the annotation {missing[0]}, so unmoor leaves its nodes alone",
        f"check that Karpenter, which writes it, runs and supports the node class kind {kind}",
    )


def check_disruption(view: View, pool: NodePool) -> str:
    """Return why the pool's nodes are left to another controller."""
    if is_left_to_controller(view, pool):
        return f"{pool.display_name} is adopted, so it is left to the unmoor controller that acts"
    return _check_pool(view, pool)


def _check_pool(view: View, pool: NodePool) -> str:
    """Return why the pool is left to Karpenter. Observing needs no handover."""
    if pool.spec.replicas is not None:
        return f"{pool.display_name} has spec.replicas, so Karpenter keeps it at its size"
    is_observed = view.identity.is_observing or pause.has_observe_annotation(pool)
    if not (is_observed or is_handed_over(pool)):
        return f"{pool.display_name} is not handed over: run unmoor adopt {pool.display_ref}"
    return ": ".join(describe_missing_hash(pool) or ())


def check_launch(view: View, pool: NodePool) -> str:
    """Return why unmoor creates no NodeClaim in the pool. Karpenter would not refuse one."""
    if problem := _check_pool(view, pool):
        return problem
    if not (view.identity.is_observing or is_handed_over(pool)):
        return f"{pool.display_name} is only observed: run unmoor adopt {pool.display_ref}"
    ready = find_condition(pool.status.conditions, READY)
    if ready is not None and ready.is_true:
        return ""
    cause = f" ({truncate_text(ready.message or ready.reason)})" if ready else ""
    return f"{pool.display_name} is not Ready{cause}: see its conditions and its node class"
