"""Times the evictions on a node that the cloud will reclaim at a known time.

Evicting at once would leave a pod Pending while its replacement node boots, although it could have
kept running. So a pod stays until the node that provisioning has planned for it is initialized, as
long as there is still time for its grace period. Every pod goes through the Eviction API.
"""

from collections.abc import Sequence
from datetime import datetime

import msgspec

from unmoor.drain.evictions.drain_plan import DrainPlan
from unmoor.model.core.meta import Key
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.kinds import NODE_CLAIMS
from unmoor.model.moment import Moment
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View

MARGIN_S = 10.0
"""A pod is evicted early enough to end this long before the instance does."""
PLANNING_S = 10.0
"""How long provisioning may take to plan a destination before the pod is evicted anyway."""


def get_reclaim_time(view: View, node: Node) -> datetime | None:
    """Return when the cloud reclaims the node's instance, or None without a notice."""
    times = (
        node_claim.reclaim_at for node_claim in view.node_claims_by_provider_id(node.provider_id)
    )
    return min(filter(None, times), default=None)


def get_remaining_s(view: View, node: Node, moment: Moment) -> float | None:
    """Return the time in which the node's pods must end, or None without a reclaim notice."""
    deadline = get_reclaim_time(view, node)
    return None if deadline is None else (deadline - moment.wall).total_seconds() - MARGIN_S


def find_displaced(view: View, pods: Sequence[Pod]) -> dict[str, Key]:
    """Return, by UID, those of ``pods`` whose owner has a pod on a node that the cloud is
    reclaiming.

    They are the pods on such nodes and their possible replacements.
    """
    owners = {
        owner.uid
        for node_claim in view.all(NODE_CLAIMS).values()
        if node_claim.is_deleting and node_claim.reclaim_at is not None
        for node in view.nodes_by_provider_id(node_claim.provider_id)
        for pod in view.pods_on(node.name)
        for owner in pod.metadata.owner_references
    }
    if not owners:
        return {}
    return {
        pod.uid: pod.key
        for pod in pods
        if any(owner.uid in owners for owner in pod.metadata.owner_references)
    }


def select_evictions(
    view: View, plan: DrainPlan, moment: Moment, *, left_s: float, draining_s: float
) -> DrainPlan:
    """Return the plan with the pods to evict now. Pods that cannot wait go first, even critical
    ones.
    """
    if plan.to_force_delete:
        return plan
    urgent = [pod for pod in plan.waiting if not pod.is_deleting and pod.grace_s >= left_s]
    movable = [
        pod
        for pod in plan.to_evict
        if pod.grace_s < left_s and not _awaits_replacement(view, pod, moment, draining_s)
    ]
    urgent.sort(key=lambda pod: (-pod.grace_s, pod.key))
    return msgspec.structs.replace(plan, to_evict=(*urgent, *movable))


def _is_ready_for_pods(view: View, destination: NodeClaim | Node | None) -> bool:
    if destination is None or destination.is_deleting:
        return False
    if isinstance(destination, NodeClaim):
        return destination.is_initialized
    is_unmanaged = not view.node_claims_by_provider_id(destination.provider_id)
    return destination.is_ready and (destination.is_initialized or is_unmanaged)


def _awaits_replacement(view: View, pod: Pod, moment: Moment, draining_s: float) -> bool:
    """Return whether the pod should keep running until the node planned for it is ready.

    The wait ends if provisioning plans no node in time, or stops renewing its choice. It renews a
    valid choice and replaces one that failed.
    """
    planned = view.observation(QueryKind.DESTINATION, pod.uid)
    if planned is None or planned.result is None:
        return not pod.is_unmanaged and draining_s < PLANNING_S
    if _is_ready_for_pods(view, view.get_by_ref(planned.result)):
        return False
    return moment.mono < planned.at.after(
        view.settings.timing.pending_pod_retry_interval_s + PLANNING_S
    )
