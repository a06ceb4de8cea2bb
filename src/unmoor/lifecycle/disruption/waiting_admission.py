"""Lets the pods that can run nowhere else onto a node that waits for its work to finish.

The DaemonSet controller creates no pod on a node whose NoSchedule taint the template does not
tolerate, so an agent that is updated or deleted would stay away until the node goes. A pipeline
whose next task needs the node would never finish. While such a pod is missing, the taint has the
effect PreferNoSchedule. Its ``timeAdded`` stays, and so does the node's deadline.

A cordon would let DaemonSets in, but database operators take it for a drain and restart the pods
that the node is waiting for.
"""

from collections.abc import Mapping

import msgspec
from msgspec.structs import replace

from unmoor.lifecycle.disruption.running_work import patch_taints
from unmoor.model import names
from unmoor.model.core import taint
from unmoor.model.core.node import Node
from unmoor.model.core.workload import DaemonSet
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment, earliest
from unmoor.model.state import ownership
from unmoor.model.state.snapshot import View
from unmoor.policy.jobs import waiting_taint
from unmoor.steps.effects import Publish
from unmoor.steps.step import Step

ADMISSION_TIMEOUT_S = 60.0
"""How long a missing pod is awaited. It is short, since other pods can land on the node too."""
POLL_INTERVAL_S = 30.0
"""How often unschedulable pods are checked again, since room on the node may have become free."""


class Memory(msgspec.Struct, frozen=True):
    """Until when each missing pod is awaited, by its UID, or its DaemonSet's UID and generation."""

    deadlines: Mapping[tuple[str, int], float] = {}


def reconcile(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    node = view.node(key)
    if node is None or not node.is_waiting or not ownership.is_managed_node(view, node):
        return Step()
    missing = [*waiting_taint.find_missing_daemon_sets(view, node)]
    pending = [pod for pod in view.pods_without_node() if pod.is_unschedulable]
    excluded = waiting_taint.find_excluded_pods(view, node, pending, moment)
    keys = [(obj.uid, obj.metadata.generation) for obj in (*missing, *excluded)]
    known, timeout_at = (memory or Memory()).deadlines, moment.after(ADMISSION_TIMEOUT_S)
    deadlines = {key: known.get(key, timeout_at) for key in keys}
    awaited = [at for at in deadlines.values() if at > moment.mono]
    wake_at = earliest(*awaited, moment.after(POLL_INTERVAL_S) if pending else None)
    step = Step(memory=Memory(deadlines) if deadlines else None, wake_at=wake_at)
    changed = waiting_taint.with_effect(
        node, taint.PREFER_NO_SCHEDULE if awaited else taint.NO_SCHEDULE
    )
    if changed == node:
        return step
    if awaited:
        return replace(step, effects=(patch_taints(changed, "a pod can run only on it"),))
    warnings = (_warn(node, owner) for owner in missing)
    return replace(step, effects=(patch_taints(changed, "keeping new pods away again"), *warnings))


def _warn(node: Node, daemon_set: DaemonSet) -> Publish:
    message = (
        f"DaemonSet {'/'.join(daemon_set.key)} has no pod on node {node.name}, whose taint "
        f"{names.WAITING} now keeps it away; see the DaemonSet's events for why its pod did not "
        "start, and add a toleration for the taint"
    )
    return Publish(
        regarding=object_ref(node), reason="DaemonSetPodMissing", message=message, is_warning=True
    )
