"""Counts the pods of a workload that are available, to compare them with its floor.

The count includes the evictions that are in flight, so it is the same for all drains, and two of
them never rely on each other's pod.
"""

from collections import Counter
from collections.abc import Iterable
from enum import IntEnum, auto
from typing import NamedTuple

from unmoor.drain import pods
from unmoor.drain.clients import drainers
from unmoor.drain.facts import last_replica, leaving_nodes, load_balancers
from unmoor.drain.facts.voluntary_drain import is_deleted_by_command
from unmoor.drain.surges import surge
from unmoor.drain.workloads import stateful_updates, workload_health
from unmoor.drain.workloads.workload_health import Workload
from unmoor.model import kinds
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption
from unmoor.model.memo import memoize
from unmoor.model.moment import MINUTE, Moment
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View

MAX_IN_FLIGHT_S = 2 * MINUTE
"""An eviction whose outcome is unknown may take effect for this long."""
ADMITTED_S = 30.0
"""So may one that the webhook has admitted, since a PDB can still delay or refuse it."""
CREATION_WAIT_S = 3 * MINUTE
"""An owner whose pods are counted is expected to replace an evicted one within this time."""


class ReplicaState(IntEnum):
    """How far a workload can depend on one of its pods, from least to most."""

    BROKEN = auto()
    STARTING = auto()
    EVICTED = auto()
    NEXT_TO_UPDATE = auto()
    """Its StatefulSet's running update is about to delete it."""
    UNPROTECTED = auto()
    """Its node is interrupted, or is drained by something that ignores the floor."""
    NOT_SERVING = auto()
    """It is Ready, but in a shifted zone or on a node that is unreachable or gone."""
    UNRELIABLE = auto()
    """It keeps crashing, or its node is NotReady."""
    NEWLY_READY = auto()
    """It has not been ready for ``minReadySeconds``."""
    REGISTERING = auto()
    """Its node is so new that its load balancer may not send it traffic yet."""
    ON_DELETED_NODE = auto()
    """Its command's drain still keeps it if it is the last replica."""
    EXCLUDED = auto()
    """Its load balancer cannot reach it, because a user has excluded its node."""
    EXCLUDED_BY_DRAIN = auto()
    AVAILABLE = auto()


_MOVING_STATES = (
    ReplicaState.STARTING,
    ReplicaState.EVICTED,
    ReplicaState.NEXT_TO_UPDATE,
    ReplicaState.NEWLY_READY,
    ReplicaState.REGISTERING,
    ReplicaState.ON_DELETED_NODE,
    ReplicaState.EXCLUDED_BY_DRAIN,
)


class Availability(NamedTuple):
    """The state of each pod of a workload by UID, and their totals."""

    states: dict[str, ReplicaState]
    counts: Counter[ReplicaState]
    """These include the pods that the owner has yet to create."""
    surplus: int
    """The ready pods that a scale-down is about to delete."""
    awaited: int
    """The pods that the owner is about to create."""
    queued: int
    """The pods that drains have yet to evict, or that a StatefulSet's update has yet to replace."""

    @property
    def moving(self) -> int:
        """How many pods are expected to become available, or to be replaced by one that does."""
        return sum(self.counts[state] for state in _MOVING_STATES)

    def count(self, at_least: ReplicaState, without: Iterable[Pod] = ()) -> int:
        """Count the pods in this state or a better one, apart from those in ``without``.

        A scale-down may take any pod, but leaves the last one that is ready. So with a surplus of
        2, five such pods count as three, and two count as one.
        """
        total = sum(count for state, count in self.counts.items() if state >= at_least)
        left_out = sum(self.states.get(pod.uid, 0) >= at_least for pod in without)
        remaining = total - left_out
        last_pod = min(remaining, 1)
        return max(remaining - self.surplus, last_pod)


@memoize()
def measure(view: View, workload: Workload, min_ready_s: int, moment: Moment) -> Availability:
    """Count the workload's pods by state.

    Take a Deployment of 4 that has three available pods. A surge has just released a fourth, whose
    successor does not exist yet. The successor counts as starting, and the released pod as
    available in its place. That makes four available pods and one that is starting.
    """
    replicas = [*workload.list_pods(view)]
    states = {pod.uid: get_state(view, pod, min_ready_s, moment) for pod in replicas}
    update = stateful_updates.find_running(view, workload, moment)
    states |= {pod.uid: min(states[pod.uid], ReplicaState.NEXT_TO_UPDATE) for pod in update.due}
    counts = Counter(states.values())
    desired = len(states) if workload.replicas is None else workload.replicas
    ready = len(states) - counts[ReplicaState.BROKEN] - counts[ReplicaState.STARTING]

    awaited = max(desired - len(states), 0)
    if awaited and _cannot_create(view, workload, counts[ReplicaState.BROKEN], moment):
        counts[ReplicaState.BROKEN] += awaited
        awaited = 0
    counts[ReplicaState.STARTING] += awaited

    # A released pod serves in the place of its successor, and goes once that is available.
    unavailable = max(desired - counts[ReplicaState.AVAILABLE], 0)
    released = _list_available_released(view, workload, moment)
    counts[ReplicaState.AVAILABLE] += min(len(released), unavailable)
    states |= dict.fromkeys((pod.uid for pod in released), ReplicaState.AVAILABLE)

    return Availability(
        states,
        counts,
        surplus=max(ready - desired, 0),
        awaited=awaited,
        queued=update.remaining + sum(is_queued(view, pod, states[pod.uid]) for pod in replicas),
    )


def get_state(view: View, pod: Pod, min_ready_s: int, moment: Moment) -> ReplicaState:
    if not pod.is_ready:
        is_starting = workload_health.is_starting(view, pod, moment)
        return ReplicaState.STARTING if is_starting else ReplicaState.BROKEN
    if is_being_evicted(view, pod, moment):
        return ReplicaState.EVICTED
    node = view.node(pod.node_name)
    if node is None or not workload_health.is_serving(view, pod):
        return ReplicaState.NOT_SERVING
    is_node_removed = leaving_nodes.is_losing_pods(view, node)
    if is_node_removed and last_replica.may_go_at_any_time(view, pod):
        return ReplicaState.UNPROTECTED
    if not workload_health.is_reliable(view, pod, moment):
        return ReplicaState.UNRELIABLE
    if min_ready_s and moment.is_recent(pod.ready_changed_at, min_ready_s):
        return ReplicaState.NEWLY_READY
    if is_node_removed and not is_deleted_by_command(view, node):
        return ReplicaState.ON_DELETED_NODE if node.disruption else ReplicaState.UNPROTECTED
    is_target = load_balancers.is_local_target(view, pod)
    state = _get_target_state(view, node, moment) if is_target else ReplicaState.AVAILABLE
    is_evicted_soon = drainers.is_held_briefly(view, node, pod)
    return min(state, ReplicaState.ON_DELETED_NODE) if is_evicted_soon else state


def _get_target_state(view: View, node: Node, moment: Moment) -> ReplicaState:
    """Return the state of a healthy pod that clients reach only through its own node."""
    if load_balancers.is_excluded(node) or load_balancers.is_being_excluded(view, node, moment):
        return ReplicaState.EXCLUDED_BY_DRAIN if node.disruption else ReplicaState.EXCLUDED
    is_registering = load_balancers.is_registering(view, node, moment)
    return ReplicaState.REGISTERING if is_registering else ReplicaState.AVAILABLE


def is_queued(view: View, pod: Pod, state: ReplicaState) -> bool:
    """Return whether a drain has yet to evict the pod."""
    node = view.node(pod.node_name)
    if node is None or state is ReplicaState.EVICTED:
        return False
    if command := view.disruption(node.disruption):
        return not has_returned(pod, command)
    # The drains of the CLI and of other clients have no Disruption.
    return node.is_cordoned or drainers.is_guarded(view, node)


def _list_available_released(view: View, workload: Workload, moment: Moment) -> list[Pod]:
    """Return a Deployment's released pods that are available, and that it still needs."""
    deployment = view.get(kinds.DEPLOYMENTS, workload.name, workload.namespace)
    if deployment is None or not workload.can_surge:
        return []
    owned = view.pods_owned_by(deployment.uid)
    released = (pod for pod in owned if pod.is_released and pod.metadata.controller is None)
    running = (pod for pod in released if pod.is_ready and not pod.is_deleting)
    needed = (pod for pod in running if not surge.is_replaced(view, pod))
    return [pod for pod in needed if get_state(view, pod, 0, moment) is ReplicaState.AVAILABLE]


def is_being_evicted(view: View, pod: Pod, moment: Moment) -> bool:
    sent = view.observation(QueryKind.EVICTION_IN_FLIGHT, pod.uid)
    is_in_flight = sent is not None and moment.mono < sent.at.after(MAX_IN_FLIGHT_S)
    admitted = view.observation(QueryKind.ADMITTED_EVICTION, pod.uid)
    is_admitted = admitted is not None and moment.mono < admitted.at.after(ADMITTED_S)
    return is_in_flight or is_admitted or last_replica.was_evicted(view, pod)


def has_returned(pod: Pod, command: Disruption) -> bool:
    """Such pods may come and go until their node is gone, so their evictions are no progress."""
    return pods.tolerates_cordon(pod) and pod.created_at >= command.created_at


def _cannot_create(view: View, workload: Workload, broken: int, moment: Moment) -> bool:
    """Return whether a quota, or a member that is broken or stuck, delays the missing pods."""
    uids = workload.controller_uids
    unready = [*workload.list_unready(view)]
    if workload.is_counted and not any(pod.is_deleting for pod in unready):
        lost = view.observation(QueryKind.OWNER_COUNT, uids[0])
        if lost is None or moment.mono >= lost.at.after(CREATION_WAIT_S):
            return True
    if workload.is_quorum:
        return bool(broken or pods.filter_stuck(unready, moment, pods.get_stuck_timeouts(view)))
    return any(rs.uid in uids for rs in view.replica_sets_over_quota(workload.namespace))
