"""Decides which pods a command's drain holds back, and when the command keeps their node instead.

``serving_pods`` has the rules. A drain never evicts such a pod, so its command cancels the drain
once the pod has been held for long enough. The node then stays for as long as the cause lasts.
"""

from __future__ import annotations

from collections.abc import Iterable

from unmoor.model.config.settings import LAST_REPLICA_WAIT
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption, DisruptionPhase, MovedOwner
from unmoor.model.moment import MINUTE, Moment
from unmoor.model.state.snapshot import View
from unmoor.policy import pods
from unmoor.policy.disruption.schedules import drain_timing, max_wait
from unmoor.policy.pod_moves import last_replica, surge, surge_eligibility, workload_health
from unmoor.policy.pod_moves.serving_pods import KeptPod, ServingPods
from unmoor.policy.termination import forced_drain
from unmoor.policy.verdict import EVENTUAL_METHODS

FAILURE_GRACE_S = 1 * MINUTE
"""A command keeps a node only after a failure has lasted this long, since one retry may end it."""


def find_held_pods(
    view: View,
    node: Node,
    node_pods: Iterable[Pod],
    method: str,
    moved: Iterable[MovedOwner],
    moment: Moment,
) -> list[KeptPod]:
    """Return those of the node's pods that a drain for this method must not evict now.

    A deletion cannot be undone, so on a deleted node only the wait for a last replica remains.
    """
    held = [*ServingPods(view, moment).find_held(node, node_pods, method, moved)] if method else []
    if not held or not _may_wait(view, node, method, moment):
        return []
    return [kept for kept in held if not surge_eligibility.will_surge(view, kept.pod)]


def _may_wait(view: View, node: Node, method: str, moment: Moment) -> bool:
    is_over = method in EVENTUAL_METHODS and max_wait.is_over(view, node, moment.wall)
    return not (is_over or surge.is_leaving(view, node))


def may_keep_node(view: View, command: Disruption, node: Node, moment: Moment) -> bool:
    """Return whether the command would cancel the node's drain for a held pod.

    A forced drain does not. It holds the pod until its deadline is near.
    """
    is_cancellable = can_cancel(view, command, node, moment)
    return is_cancellable and _may_wait(view, node, command.spec.method, moment)


def can_cancel(view: View, command: Disruption, node: Node, moment: Moment) -> bool:
    """Return whether the node's drain is not forced, and nothing else removes the node."""
    method, since = command.spec.method, command.status.phase_since or moment.wall
    return not (forced_drain.is_forced(view, node, method, since) or surge.is_leaving(view, node))


def list_held(view: View, command: Disruption, node: Node, moment: Moment) -> list[KeptPod]:
    """Return the held pods on one of a command's nodes."""
    node_pods = view.pods_on(node.name)
    return find_held_pods(view, node, node_pods, command.spec.method, command.moved, moment)


def delays_deletion(view: View, command: Disruption, node: Node, moment: Moment) -> bool:
    """Return whether the node is drained before its deletion, so that a pod can still keep it."""
    if surge.delays_deletion(view, command, node):
        return True
    if not can_cancel(view, command, node, moment):
        return False
    if _may_need_to_wait(view, command, node, moment):
        return True
    if not _may_wait(view, node, command.spec.method, moment):
        return False
    waits = (
        last_replica.find_kept_workload(view, p, command.moved, moment)
        for p in view.pods_on(node.name)
    )
    return any(waits) or bool(list_held(view, command, node, moment))


def _may_need_to_wait(view: View, command: Disruption, node: Node, moment: Moment) -> bool:
    """Return whether a pod's window or another domain could still stop the drain.

    Such a wait must come before the deletion, or a user could not end it by deleting the node.
    """
    windowed = drain_timing.list_windowed_pods(view, command, node, moment.wall)
    # A pod that keeps returning to the cordoned node would otherwise be evicted without end.
    if any(cause or not _is_new(pod, command) for pod, cause in windowed):
        return True
    if drain_timing.get_command_domain(view, command, node, moment.wall) is None:
        return False
    left = pods.filter_evictable(view.pods_on(node.name), moment, pods.get_stuck_timeouts(view))
    return any(not (pod.is_deleting or _is_new(pod, command)) for pod in left)


def _is_new(pod: Pod, command: Disruption) -> bool:
    """Return whether the pod was created during the command's drain."""
    created_at, since = pod.metadata.creation_timestamp, command.status.phase_since
    is_draining = command.phase is DisruptionPhase.DELETING
    return bool(is_draining and created_at and since and created_at >= since.replace(microsecond=0))


def get_wait_s(view: View, command: Disruption, kept: KeptPod) -> float:
    """Return for how long a pod is held at most, before the command keeps its node."""
    start = last_replica.get_start_time(view, kept.pod, command.moved)
    wait_s = workload_health.get_timeout_s(view, LAST_REPLICA_WAIT, start.limit_s)
    return max(wait_s, FAILURE_GRACE_S) if kept.failure else wait_s


def has_begun(view: View, command: Disruption, node: Node) -> bool:
    is_draining = node.has_drain_signal or bool(surge.list_released(view, node.name))
    return command.phase is DisruptionPhase.DELETING and is_draining
