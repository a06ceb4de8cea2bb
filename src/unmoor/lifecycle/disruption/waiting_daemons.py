"""Lets the pod of a DaemonSet return to a node that waits for its work to finish.

The DaemonSet controller creates no pod on a node whose NoSchedule taint the template does not
tolerate, so an agent that is updated or deleted would stay away until the node goes. While such a
pod is missing, the taint has the effect PreferNoSchedule. Its ``timeAdded`` stays, and so does the
node's deadline.

A cordon would let DaemonSets in, but database operators take it for a drain and restart the pods
that the node is waiting for.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

import msgspec
from msgspec.structs import replace

from unmoor.engine.scheduling.filters import filter_daemon_pod
from unmoor.lifecycle.disruption.running_work import patch_taints
from unmoor.lifecycle.effects import Publish
from unmoor.lifecycle.step import Step
from unmoor.model import names
from unmoor.model.core import taint
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import DAEMON_TOLERATIONS, DaemonSet
from unmoor.model.kinds import DAEMON_SETS, object_ref
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy import ownership

ADMISSION_TIMEOUT_S = 60.0
"""How long a missing pod is awaited. It is short, since other pods can land on the node too."""


class Memory(msgspec.Struct, frozen=True):
    """Until when each missing pod is awaited, by the UID and generation of its DaemonSet."""

    deadlines: Mapping[tuple[str, int], float] = {}


def reconcile(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    node = view.node(key)
    if node is None or not node.is_waiting or not ownership.is_managed_node(view, node):
        return Step()
    missing = {(owner.uid, owner.metadata.generation): owner for owner in _find_missing(view, node)}
    known, timeout_at = (memory or Memory()).deadlines, moment.after(ADMISSION_TIMEOUT_S)
    deadlines = {version: known.get(version, timeout_at) for version in missing}
    awaited = [at for at in deadlines.values() if at > moment.mono]
    step = Step(memory=Memory(deadlines) if deadlines else None, wake_at=min(awaited, default=None))
    changed = _with_effect(node, taint.PREFER_NO_SCHEDULE if awaited else taint.NO_SCHEDULE)
    if changed == node:
        return step
    if awaited:
        return replace(step, effects=(patch_taints(changed, "a DaemonSet has no pod on it"),))
    warnings = (_warn(node, owner) for owner in missing.values())
    return replace(step, effects=(patch_taints(changed, "keeping new pods away again"), *warnings))


def _with_effect(node: Node, effect: str) -> Node:
    taints = taint.with_waiting_effect(node.spec.taints, effect)
    return replace(node, spec=replace(node.spec, taints=taints))


def _find_missing(view: View, node: Node) -> Iterator[DaemonSet]:
    """Yield the DaemonSets that have no pod on the node only because it waits."""
    if node.is_deleting or node.disruption:
        return
    present = {owner.uid for pod in view.pods_on(node.name) if (owner := pod.metadata.controller)}
    closed, opened = (_with_effect(node, e) for e in (taint.NO_SCHEDULE, taint.PREFER_NO_SCHEDULE))
    for daemon_set in view.sorted(DAEMON_SETS):
        if daemon_set.uid in present or daemon_set.is_deleting:
            continue
        spec = daemon_set.spec.template.spec
        pod = Pod(spec=replace(spec, tolerations=(*spec.tolerations, *DAEMON_TOLERATIONS)))
        if filter_daemon_pod(pod, closed) and not filter_daemon_pod(pod, opened):
            yield daemon_set


def _warn(node: Node, daemon_set: DaemonSet) -> Publish:
    message = (
        f"DaemonSet {'/'.join(daemon_set.key)} has no pod on node {node.name}, whose taint "
        f"{names.WAITING} now keeps it away; see the DaemonSet's events for why its pod did not "
        "start, and add a toleration for the taint"
    )
    return Publish(
        regarding=object_ref(node), reason="DaemonSetPodMissing", message=message, is_warning=True
    )
