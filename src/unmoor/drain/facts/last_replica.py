"""Finds the workloads that must keep a ready replica, and predicts which replica goes last.

They are all workloads that have not opted out. Jobs, DaemonSets and bare pods have no workload.
"""

from collections.abc import Iterable, Sequence

from unmoor.drain.facts.voluntary_drain import get_draining_command, is_interrupted
from unmoor.drain.workloads import workload_health
from unmoor.drain.workloads.workload_health import StartTime, Workload
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import MovedOwner
from unmoor.model.memo import by_identity, memoize
from unmoor.model.moment import Moment
from unmoor.model.state.modes import get_mode
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View


@memoize(key=by_identity)
def get_protected_workload(view: View, pod: Pod) -> Workload | None:
    """Return the workload of which another replica must be ready before the pod is evicted."""
    is_opted_out = workload_health.is_opted_out(view, pod)
    return None if is_opted_out else workload_health.get_workload(view, pod)


def can_have_other_replica(
    view: View, pod: Pod, workload: Workload, moved: Iterable[MovedOwner], moment: Moment
) -> bool:
    """Return whether a second replica should serve, and could do so on another node."""
    return workload.has_several_replicas(view, moved) and not (
        workload_health.is_stuck_release(view, pod, workload, moment)
        or workload_health.find_claim_of_all_replicas(view, pod, workload)
    )


def is_replacement_delayed(view: View, workload: Workload, moment: Moment) -> bool:
    """Return whether the owner cannot replace a pod yet, because it is still in its grace period.

    A StatefulSet reuses the pod's name, and a full quota or node has no room before the pod is
    gone. The wait for another replica begins only afterwards.
    """
    unready = workload.list_unready(view)
    is_stopping = any(pod.stops_by and pod.stops_by > moment.wall for pod in unready)
    if not is_stopping:
        return False
    bound = [pod for pod in workload.list_pods(view) if pod.node_name]
    is_short = workload.replicas is None or len(bound) < workload.replicas
    return is_short and all(pod.is_ready for pod in bound)


def was_evicted(view: View, pod: Pod) -> bool:
    observation = view.observation(QueryKind.EVICTION, pod.uid)
    return observation is not None and observation.result is True


@memoize(key=lambda pod: pod.spec.node_name)
def may_go_at_any_time(view: View, pod: Pod) -> bool:
    """Return whether the pod's node is removed by something that ignores the floor."""
    node = view.node(pod.node_name)
    if node is None or is_interrupted(view, node):
        return True
    if get_mode(view.identity).is_disrupted_by_another(view, node):
        return True  # Karpenter ignores it even on a node of a command.
    return node.is_deleting and get_draining_command(view, node) is None


def predict_kept_pods(
    view: View, node_names: Sequence[str], evicted: Iterable[Pod], moment: Moment
) -> set[str]:
    """Return the UIDs of the pods that will wait for a replacement pod if these nodes are drained.

    ``node_names`` is in command order, and ``evicted`` are the pods on those nodes.
    """
    if view.settings.last_replica_wait_s is None:
        return set()
    positions = {name: index for index, name in enumerate(node_names)}
    by_owner = {owner.uid: pod for pod in evicted if (owner := pod.metadata.controller)}
    kept = set()
    for workload in filter(None, (get_protected_workload(view, p) for p in by_owner.values())):
        if any(p.node_name not in positions for p in workload.list_reliable(view, moment)):
            continue  # A replica on another node keeps serving.
        ready = workload.list_reliable(view, moment)
        last = max(ready, key=lambda p: (positions[p.node_name], p.key), default=None)
        if last and can_have_other_replica(view, last, workload, (), moment):
            kept.add(last.uid)
    return kept


def get_start_time(view: View, pod: Pod, moved: Iterable[MovedOwner]) -> StartTime:
    """Return the start time of the pod's siblings, including those that a command has evicted."""
    owner = pod.metadata.controller
    recorded = (o.start_seconds for o in moved if owner and o.uid == owner.uid)
    return workload_health.get_start_time(view, pod, max(recorded, default=0))
