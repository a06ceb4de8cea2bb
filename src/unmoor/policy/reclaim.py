"""Times the evictions on a node that the cloud will reclaim at a known time.

Evicting at once would leave a pod Pending while its replacement node boots, although it could have
kept running. So a pod stays until the node that provisioning has planned for it is initialized, as
long as there is still time for its grace period. Every pod goes through the Eviction API.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime

import msgspec

from unmoor.model.base import Key
from unmoor.model.kinds import MACHINES
from unmoor.model.machine import Machine
from unmoor.model.moment import Moment
from unmoor.model.node import Node
from unmoor.model.observation import Asked
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View
from unmoor.policy.drain import Plan

MARGIN_S = 10.0
"""A pod is evicted early enough to end this long before the instance does."""
PLANNING_S = 10.0
"""How long provisioning gets to plan a destination for a pod. Without one, the pod goes."""


def reclaim_at(view: View, node: Node) -> datetime | None:
    """Return when the cloud reclaims the node's instance, None if it has not warned."""
    times = (machine.reclaim_at for machine in view.machines_of(node.provider_id))
    return min(filter(None, times), default=None)


def seconds_left(view: View, node: Node, moment: Moment) -> float | None:
    """Return the time in which the node's pods must end, None without a warning."""
    deadline = reclaim_at(view, node)
    return None if deadline is None else (deadline - moment.wall).total_seconds() - MARGIN_S


def find_displaced(view: View, pods: Sequence[Pod]) -> dict[str, Key]:
    """Return, by uid, the pods that are on a warned node or may replace a pod that is."""
    owners = {
        owner.uid
        for machine in view.all(MACHINES).values()
        if machine.is_deleting and machine.reclaim_at is not None
        for node in view.nodes_of(machine.provider_id)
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
    view: View, plan: Plan, moment: Moment, *, left_s: float, draining_s: float
) -> Plan:
    """Return the plan with the pods to evict now. Those out of time go first, in any tier."""
    if plan.forced:
        return plan
    urgent = [pod for pod in plan.waiting if not pod.is_deleting and pod.grace_s >= left_s]
    movable = [
        pod
        for pod in plan.turn
        if pod.grace_s < left_s and not _awaits_replacement(view, pod, moment, draining_s)
    ]
    urgent.sort(key=lambda pod: (-pod.grace_s, pod.key))
    return msgspec.structs.replace(plan, turn=(*urgent, *movable))


def _takes_pods(view: View, destination: Machine | Node | None) -> bool:
    if destination is None or destination.is_deleting:
        return False
    if isinstance(destination, Machine):
        return destination.is_initialized
    is_unmanaged = not view.machines_of(destination.provider_id)
    return destination.is_ready and (destination.is_initialized or is_unmanaged)


def _awaits_replacement(view: View, pod: Pod, moment: Moment, draining_s: float) -> bool:
    """Provisioning renews a destination for as long as it stands, and replaces one that failed."""
    planned = view.answer(Asked.DESTINATION, pod.uid)
    if planned is None or planned.result is None:
        return not pod.is_naked and draining_s < PLANNING_S
    if _takes_pods(view, view.find(planned.result)):
        return False
    return moment.mono < planned.at.after(view.settings.cadence.pending_pod_retry_s + PLANNING_S)
