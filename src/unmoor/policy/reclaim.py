"""Times the evictions on a node that the cloud will reclaim at a known time.

Evicting at once would leave a pod Pending while its replacement node boots, although it could have
kept running. So a pod for which a Machine is coming up stays until that Machine is initialized, but
no longer than leaves it its grace period. Every pod still goes through the Eviction API.
"""

from __future__ import annotations

from datetime import datetime

import msgspec

from unmoor.model.moment import Moment
from unmoor.model.node import Node
from unmoor.model.pod import Pod
from unmoor.model.snapshot import View
from unmoor.policy.drain import Plan

MARGIN_S = 10.0
"""A pod is evicted early enough to end this long before the instance does."""
PLANNING_S = 3.0
"""How long provisioning gets to create a Machine for a pod. Without one, the pod goes."""


def reclaim_at(view: View, node: Node) -> datetime | None:
    """Return when the cloud reclaims the node's instance, None if it has not warned."""
    times = (machine.reclaim_at for machine in view.machines_of(node.provider_id))
    return min(filter(None, times), default=None)


def seconds_left(view: View, node: Node, moment: Moment) -> float | None:
    """Return the time in which the node's pods must end, None without a warning."""
    deadline = reclaim_at(view, node)
    return None if deadline is None else (deadline - moment.wall).total_seconds() - MARGIN_S


def select_evictions(view: View, plan: Plan, *, left_s: float, draining_s: float) -> Plan:
    """Return the plan with the pods to evict now. Those out of time go first, in any tier."""
    urgent = [pod for pod in plan.waiting if not pod.is_deleting and pod.grace_s >= left_s]
    if plan.forced:
        return plan
    movable = [
        pod
        for pod in plan.turn
        if pod.grace_s < left_s and not _awaits_replacement(view, pod, draining_s)
    ]
    urgent.sort(key=lambda pod: (-pod.grace_s, pod.key))
    return msgspec.structs.replace(plan, turn=(*urgent, *movable))


def _awaits_replacement(view: View, pod: Pod, draining_s: float) -> bool:
    return not pod.is_naked and (draining_s < PLANNING_S or bool(view.machines_coming_for(pod)))
