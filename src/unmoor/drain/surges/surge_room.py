"""Decides whether quotas, topology constraints and nodes leave room for a surge."""

from unmoor.drain.recovery import workload_recovery
from unmoor.drain.surges import surge, surge_timeout
from unmoor.drain.workloads import pod_constraints, workload_health
from unmoor.engine.pods.affinity_terms import build_spread_selector
from unmoor.model import names
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import NODE_CLAIMS
from unmoor.model.memo import memoize
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View

LAUNCH_WAIT_S = 2 * workload_recovery.LAUNCH_DELAY_S
"""By then, even a busy provisioner has reacted to an unschedulable pod."""


def lacks_room(view: View, pod: Pod, moment: Moment) -> bool:
    """Like ``has_no_room``, but not while a node may still be launched for the successor."""
    node = view.node(pod.node_name)
    is_new = moment.is_recent(surge.get_since(pod), workload_health.MIN_FAILING_S)
    may_get_node = is_new and node is not None and bool(node.node_pool_name)
    return (is_kept_out if may_get_node else has_no_room)(view, pod, moment)


def describe_lack(view: View, pod: Pod) -> str:
    """Quote the scheduler or the ReplicaSet on why the successor has no room."""
    pending = map(workload_health.describe_unschedulable, surge.list_new_pods(view, pod))
    refused = (
        workload_health.describe_refusal(view, r) for r in surge.list_replica_sets(view, pod)
    )
    detail = next(filter(None, (*pending, *refused)), "")
    return f"there is no room for it yet: {detail}".removesuffix(": ")


def is_kept_out(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether a quota or a topology constraint allows no extra pod beside a released one."""
    if surge.is_replaced(view, pod) or surge.count_bound_new_pods(view, pod):
        return False
    if surge.list_new_pods(view, pod):
        return _keeps_new_pod_out(view, pod, moment)
    return any(map(workload_health.get_quota_refusal, surge.list_replica_sets(view, pod)))


def has_no_room(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether a released pod's successor fits on no node, or not into its quota."""
    is_unschedulable = any(new.is_unschedulable for new in surge.list_new_pods(view, pod))
    return is_unschedulable or is_kept_out(view, pod, moment)


@memoize(key=lambda pod, moment: surge.by_surge(pod, moment, *pod.metadata.labels.items()))
def _keeps_new_pod_out(view: View, pod: Pod, moment: Moment) -> bool:
    kept_out = (new for new in surge.list_new_pods(view, pod) if _is_kept_out_by(view, new, pod))
    return not all(_may_get_new_domain(view, new, moment) for new in kept_out)


def is_in_the_way(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether the successor could start if only the released pod were gone."""
    if (adopter := surge.find_adopter(view, pod)) is None:
        return False
    if new := workload_health.list_replicas(view, adopter.uid):
        return all(_is_kept_out_by(view, replica, pod) for replica in new)
    # By the timeout, the ReplicaSet has been refused so often that it would not retry for minutes.
    is_retried = not surge_timeout.has_timed_out(view, pod, moment)
    return is_retried and workload_health.frees_quota(view, adopter, pod, moment)


def _may_get_new_domain(view: View, replica: Pod, moment: Moment) -> bool:
    """Return whether a node may be coming for a pod that a topology constraint keeps out.

    With replicas in two of three zones, provisioning launches a node in the third, as it does for a
    rolling update. With a replica in every zone, it launches none.
    """
    since = replica.created_at
    if moment.is_recent(since, LAUNCH_WAIT_S):
        return True
    new_claims = (claim for claim in view.all(NODE_CLAIMS).values() if claim.created_at >= since)
    if any(not (claim.is_initialized or claim.replacement_for) for claim in new_claims):
        return True
    new_nodes = (node for node in view.present_nodes() if node.created_at >= since)
    return any(
        not node.is_ready or moment.is_recent(node.created_at, LAUNCH_WAIT_S) for node in new_nodes
    )


def _is_kept_out_by(view: View, replica: Pod, released: Pod) -> bool:
    """Return whether the replica is pending for a topology constraint that counts the old pod."""
    if not pod_constraints.is_pending_for_topology(replica):
        return False
    if any(rule.matches_pod(released) for rule in pod_constraints.list_repelled(view, replica)):
        return True
    # A constraint on the hostname rules out only the node that goes anyway.
    return any(
        build_spread_selector(replica, spread).matches_pod(released)
        for spread in replica.spec.topology_spread_constraints
        if spread.is_hard and spread.topology_key != names.HOSTNAME
    )
