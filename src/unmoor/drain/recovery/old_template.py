"""Finds what a workload's pods do on the nodes from before a rollout.

A failure on those nodes cannot be due to the new template.
"""

from datetime import datetime

from unmoor.drain.workloads import deployments, workload_health
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.moment import MAX_TIME, Moment
from unmoor.model.state.snapshot import View


def get_first_drift_time(view: View, pool: str) -> datetime:
    """Return when the pool's first node drifted. A newer node may have a bad template."""
    claims = (claim for claim in view.present_node_claims(pool) if claim.has(CLAIM_DRIFTED))
    return min(filter(None, (claim.since(CLAIM_DRIFTED) for claim in claims)), default=MAX_TIME)


def is_on_older_node(view: View, pod: Pod, since: datetime) -> bool:
    node = view.node(pod.node_name)
    if node is None or not node.is_ready:
        return False
    return (view.node_claim_for_node(node) or node).created_at < since


def find_failed_start(view: View, pods: list[Pod], moment: Moment) -> Pod | None:
    """Return the newest of a workload's pods if it has failed to start for a common cause."""
    newest = max(pods, key=lambda pod: (pod.created_at, not pod.is_ready), default=None)
    if newest is None or workload_health.has_failed_late(newest):
        return None
    if not workload_health.has_failed_to_start(view, newest, moment):
        return None
    working = [pod for pod in pods if pod.is_ready and pod is not newest]
    is_own_fault = workload_health.may_fail_for_own_volume(newest, working)
    is_node_at_fault = workload_health.StuckNodes(view, moment).is_at_fault(newest)
    return None if is_own_fault or is_node_at_fault else newest


def list_standbys(view: View, owner_uid: str) -> list[Pod]:
    """Return the other pods of an owner with one ready pod, unless any has an error."""
    unready = [pod for pod in workload_health.list_replicas(view, owner_uid) if not pod.is_ready]
    if not unready or any(map(workload_health.get_start_error, unready)):
        return []
    # During its surge, the leader belongs to the Deployment.
    deployment = deployments.get_deployment(view, unready[0])
    owned = view.pods_owned_by(deployment.uid) if deployment else ()
    released = sum(pod.is_released and pod.is_ready for pod in owned)
    return unready if workload_health.count_ready(view, owner_uid) + released == 1 else []


def has_standbys(view: View, owner_uid: str, moment: Moment) -> bool:
    """Return whether the owner has a leader, and a standby that is unready on an old node too."""
    if not view.count_unready_pods(owner_uid):
        return False
    for pod in list_standbys(view, owner_uid):
        node = view.node(pod.node_name)
        since = get_first_drift_time(view, node.node_pool_name) if node else MAX_TIME
        is_old = since < MAX_TIME and is_on_older_node(view, pod, since)
        is_running = pod.status.phase == "Running"
        if is_old and is_running and workload_health.has_failed_to_start(view, pod, moment):
            return True
    return False
