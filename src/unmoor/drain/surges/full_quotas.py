"""Decides when a quota that refuses the successor of a surge counts as full.

Other surges and terminating pods use a quota only for a while. A ReplicaSet keeps the condition of
its last refusal until it tries again, and doubles the delay between its attempts.
"""

from collections.abc import Iterator
from datetime import datetime

from unmoor.drain.surges import surge
from unmoor.drain.workloads import workload_health
from unmoor.model import kinds
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import ReplicaSet
from unmoor.model.memo import memoize
from unmoor.model.moment import MINUTE, Moment, add_seconds
from unmoor.model.state.snapshot import View

QUIET_S = 1 * MINUTE
MAX_WAIT_S = 6 * MINUTE
"""A busy namespace always has a terminating pod. A ReplicaSet retries after 328 seconds."""
MAX_STOP_S = 30.0
"""Nothing shows when a replaced pod has gone, so it is assumed to stop within this time."""


def is_refused(view: View, released: Pod) -> bool:
    """Return whether a quota has refused the pod's successor."""
    return has_refusal(view, released) and not surge.has_replacement(view, released)


def has_refusal(view: View, released: Pod) -> bool:
    """Return whether a quota has refused any pod of its Deployment."""
    return any(map(workload_health.get_quota_refusal, surge.list_replica_sets(view, released)))


def is_lasting(view: View, released: Pod, moment: Moment) -> bool:
    """Return whether the namespace has been quiet for a minute, and its ReplicaSet has retried.

    All refused surges of a namespace end together. Otherwise the successor of one could take the
    quota that the eviction of another has freed.
    """
    since = min(map(surge.get_since, (released, *list_refused(view, released.namespace))))
    is_new = moment.is_recent(surge.get_since(released), QUIET_S)
    if not (is_new or moment.is_recent(since, MAX_WAIT_S)):
        return True
    busy_until = _get_last_activity(view, released.namespace, since, moment)
    quiet_s = max(QUIET_S, (busy_until - since).total_seconds())
    return moment.wall >= add_seconds(busy_until, quiet_s)


@memoize()
def list_refused(view: View, namespace: str) -> list[Pod]:
    released = (pod for pod in list_pods(view, namespace) if pod.is_released)
    return [pod for pod in released if not pod.is_deleting and is_refused(view, pod)]


@memoize()
def _get_last_activity(view: View, namespace: str, since: datetime, moment: Moment) -> datetime:
    return max((since, *_list_activity(view, namespace, since, moment)))


def find_awaiting_own_pod(view: View, namespace: str, moment: Moment) -> ReplicaSet | None:
    """Return a ReplicaSet that needs the quota which one of its own pods is about to free."""
    for waiting in view.replica_sets_over_quota(namespace):
        stopping = (pod for pod in view.pods_owned_by(waiting.uid) if pod.is_deleting)
        if any(moment.since_s(pod.stops_by) < QUIET_S for pod in stopping):
            return waiting
    return None


def _list_activity(
    view: View, namespace: str, since: datetime, moment: Moment
) -> Iterator[datetime]:
    """Yield the times until which other pods may have used the quota only for a while."""
    for pod in list_pods(view, namespace):
        if pod.is_deleting:
            yield moment.wall
        elif pod.is_released:
            yield surge.get_since(pod) if is_refused(view, pod) else moment.wall
        elif pod.created_at >= add_seconds(since, -QUIET_S) and not pod.is_terminal:
            # The only trace of a pod that has gone is its successor.
            replaced_at = (pod.ready_changed_at if pod.is_ready else None) or pod.created_at
            yield add_seconds(replaced_at, min(pod.grace_s, MAX_STOP_S))


@memoize(kinds.PODS)
def list_pods(view: View, namespace: str) -> list[Pod]:
    return [pod for pod in view.all(kinds.PODS).values() if pod.namespace == namespace]
