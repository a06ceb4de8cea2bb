"""Decides when the move of a pod has timed out.

| the move | it times out after |
|---|---|
| A surge | 10 minutes, or 20 to 60 without an error, or under a minute if the pod is refused |
| An eviction, while the cluster shows that the successor fails | 1 minute |
| An eviction of the last replica, or one that a topology constraint delays | 5 minutes |
| Any other eviction | 10 minutes |
| Any move under a cordon | ``unmoor.webhookCordonWait`` |

These are the defaults, and a workload whose probes or running pods show a slow start gets longer.
The clock has no state of its own. It counts from the start of the drain, or from the last change
that the workload's pods show.
"""

from collections.abc import Iterator
from datetime import datetime

from unmoor.drain import pods
from unmoor.drain.clients.drainers import Patience
from unmoor.drain.context import MoveContext
from unmoor.drain.facts import last_replica
from unmoor.drain.facts.availability import ReplicaState
from unmoor.drain.facts.floor import Floor, get_workload_floor
from unmoor.drain.facts.successor import SuccessorState
from unmoor.drain.surges import surge, surge_failure
from unmoor.drain.workloads import deployments, pod_groups, workload_health
from unmoor.drain.workloads.workload_health import Workload
from unmoor.model.config.settings import LAST_REPLICA_WAIT, RECOVERY_TIMEOUT
from unmoor.model.core.pod import Pod
from unmoor.model.memo import memoize
from unmoor.model.moment import HOUR, MIN_TIME, MINUTE, Moment, add_seconds, to_utc
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View

FAILURE_GRACE_S = 1 * MINUTE
"""A pod whose successor is known to fail still waits this long, since one retry may end that."""
MAX_CREATION_S = 1 * HOUR
"""No timestamp shows since when a pod is missing, so its owner gets this long to create it."""
_ABOUT_TO_CHANGE = (
    ReplicaState.EVICTED,
    ReplicaState.NEXT_TO_UPDATE,
    ReplicaState.NEWLY_READY,
    ReplicaState.REGISTERING,
)
"""A pod leaves each of these states within a known time, whatever becomes of its successor."""


def has_timed_out(ctx: MoveContext, pod: Pod) -> bool:
    view, moment = ctx.view, ctx.moment
    is_cordon = ctx.drain.patience is Patience.CORDON
    if pod.is_released and not is_cordon:
        return surge_failure.find_failure(view, pod, moment, ctx.drain.started) is not None
    floor = get_workload_floor(view, pod)
    # While a pod of the Deployment surges, that shows whether a successor can start.
    is_tried = surge.count_marked(view, deployments.get_deployment(view, pod)).released > 0
    has_failed = not is_tried and ctx.successors.get_failure(pod, only_lasting=True)
    since = get_start(ctx, pod)
    may_be_created = moment.since_s(since) < MAX_CREATION_S
    if floor and _is_changing(ctx, floor, awaits_creation=may_be_created and not has_failed):
        return False
    if is_cordon:
        timeout_s = view.settings.webhook_cordon_wait_s
        if floor and _has_bound_successor(ctx, floor):
            timeout_s = max(timeout_s, _get_start_time(ctx, pod).limit_s)
    elif has_failed:
        timeout_s = FAILURE_GRACE_S
    else:
        limit_s = _get_start_time(ctx, pod).limit_s
        timeout_s = workload_health.get_timeout_s(view, _get_setting(ctx, pod), limit_s)
    return moment.wall >= add_seconds(since, timeout_s)


def is_successor_starting(ctx: MoveContext, pod: Pod) -> bool:
    """Return whether a pod of the workload, or of its partners, is stopping or starting."""
    floor = get_workload_floor(ctx.view, pod)
    is_changing = floor is not None and _is_changing(ctx, floor, awaits_creation=True)
    return is_changing or has_starting_pod(ctx.view, pod, ctx.moment)


def has_starting_pod(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether a pod of the workload, or of its partners, is starting within its time."""
    floor = get_workload_floor(view, pod)
    unready = _list_unready(view, floor.workload) if floor else ()
    return any(workload_health.is_starting(view, other, moment) for other in unready)


def _is_changing(ctx: MoveContext, floor: Floor, *, awaits_creation: bool) -> bool:
    """Return whether the clock has yet to start, because the next new pod cannot exist yet."""
    now = ctx.moment.wall
    for workload in (floor.workload, *workload_health.list_partners(ctx.view, floor.workload)):
        replicas = ctx.measure(floor._replace(workload=workload))
        if any(replicas.counts[state] for state in _ABOUT_TO_CHANGE):
            return True
        if any(other.uid in replicas.states for other in ctx.evicting):
            return True
        if awaits_creation and replicas.awaited and not workload.is_counted:
            return True
    unready = _list_unready(ctx.view, floor.workload)
    is_stopping = any(other.stops_by and other.stops_by > now for other in unready)
    return is_stopping and last_replica.is_replacement_delayed(ctx.view, floor.workload, ctx.moment)


def _has_bound_successor(ctx: MoveContext, floor: Floor) -> bool:
    unready = _list_unready(ctx.view, floor.workload)
    return any(not (p.is_unschedulable or p.is_deleting or p.is_terminal) for p in unready)


def _list_unready(view: View, workload: Workload) -> Iterator[Pod]:
    """The workload also waits for its partners, and for the other pods of its gangs."""
    for each in (workload, *workload_health.list_partners(view, workload)):
        yield from each.list_unready(view)
    for replica in workload.list_pods(view):
        yield from (m for m in pod_groups.list_members(view, replica) if not m.is_ready)


def get_start(ctx: MoveContext, pod: Pod) -> datetime:
    """Return when the clock of a waiting pod last started."""
    view = ctx.view
    started = ctx.get_wait(pod).since if ctx.drain.has_client else ctx.drain.started
    released_at = surge.get_since(pod) if pod.is_released else MIN_TIME
    since = max(started or ctx.moment.wall, released_at, get_progress_time(view, pod, ctx.moment))
    if (floor := get_workload_floor(view, pod)) is None:
        return since
    # An operator may delete and create a failing pod again and again, which is no progress.
    latest = add_seconds(since, MAX_CREATION_S + pod.grace_s)
    return max(since, min(_get_change_time(view, floor.workload, ctx.moment), latest))


@memoize()
def _get_change_time(view: View, workload: Workload, moment: Moment) -> datetime:
    """Return when a pod last stopped or began to start. A crash loop restarts no clock."""
    times = [MIN_TIME]
    for pod in _list_unready(view, workload):
        node = view.node(pod.node_name)
        if node and node.is_cordoned_or_tainted and pods.tolerates_cordon(pod):
            continue  # Such pods may come and go until their node is gone.
        if pod.is_deleting:
            times.append(pod.deleted_at or MIN_TIME)
        elif pod.restarted_containers or workload_health.get_start_error(pod):
            times.append(pod.created_at)
        else:
            times.append(workload_health.get_failed_at(pod))
    losses = (view.observation(QueryKind.OWNER_COUNT, uid) for uid in workload.controller_uids)
    times += (lost.at.wall for lost in losses if lost)
    return max(time for time in times if time <= moment.plus(MINUTE))


def get_progress_time(view: View, pod: Pod, moment: Moment) -> datetime:
    """Return when a new replica of the pod's workload last became available on another node."""
    floor = get_workload_floor(view, pod)
    if floor is None:
        return MIN_TIME
    workloads = (floor.workload, *workload_health.list_partners(view, floor.workload))
    return max(_get_progress_time(view, each, pod.node_name, moment) for each in workloads)


@memoize()
def _get_progress_time(view: View, workload: Workload, node_name: str, moment: Moment) -> datetime:
    """A pod that becomes ready long after its creation has only recovered, and is not new."""
    times = [MIN_TIME]
    for pod in workload.list_reliable(view, moment):
        ready_at = to_utc(pod.ready_changed_at or MIN_TIME)
        is_new = ready_at <= add_seconds(pod.created_at, workload_health.MAX_START_S)
        if is_new and pod.node_name != node_name:
            times.append(add_seconds(ready_at, workload.min_ready_s))
    return max(time for time in times if time <= moment.plus(workload.min_ready_s + MINUTE))


def _get_start_time(ctx: MoveContext, pod: Pod) -> workload_health.StartTime:
    return last_replica.get_start_time(ctx.view, pod, ctx.drain.moved)


def _get_setting(ctx: MoveContext, pod: Pod) -> str:
    """Return the key of the setting that limits the wait of a pod that does not surge."""
    if ctx.view.settings.is_set(LAST_REPLICA_WAIT) and not ctx.drain.is_optional:
        return LAST_REPLICA_WAIT
    floor = get_workload_floor(ctx.view, pod)
    if floor:
        replicas = ctx.measure(floor)
        others = replicas.count(ReplicaState.ON_DELETED_NODE, without=[pod])
        if others <= replicas.counts[ReplicaState.EXCLUDED]:
            return LAST_REPLICA_WAIT
    # A new pod that a topology constraint holds back needs time for a node, but none to start.
    is_blocked = ctx.successors.assess(pod) is SuccessorState.BLOCKED
    return LAST_REPLICA_WAIT if is_blocked else RECOVERY_TIMEOUT


def describe_limit(ctx: MoveContext, pod: Pod) -> str:
    start = _get_start_time(ctx, pod)
    return workload_health.describe_timeout(ctx.view, _get_setting(ctx, pod), start)
