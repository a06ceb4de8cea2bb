"""Records when state that affects scheduling last changed.

Nominating a pod to a node where it does not fit is a violation only if unmoor had time to see the
relevant state. That state is the target node and, for a pod with topology constraints, the related
pods and their nodes. Recent changes to anything else are no excuse.
"""

from collections.abc import Hashable, Iterable
from math import inf
from typing import Any

import msgspec

from tests.invariants.ground_truth import (
    TERMINAL_POD_PHASES,
    GroundTruth,
    get_status,
    is_deleting,
    kind_of,
    name_of,
    node_scheduling_fields,
    typed,
    uid_of,
)
from unmoor.engine.pods.pod_info import PodInfo, required_anti_affinity
from unmoor.engine.reasons import Constraint, FilterFailure
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.model.core.pod import Pod
from unmoor.model.state.snapshot import View
from unmoor.sim.apiserver.storage import WriteRecord

NODE_LOCAL_CONSTRAINTS = frozenset(
    (
        Constraint.UNSCHEDULABLE,
        Constraint.TAINT,
        Constraint.NODE_SELECTOR,
        Constraint.NODE_AFFINITY,
        Constraint.RESOURCES,
        Constraint.HOST_PORT,
        Constraint.DISK,
        Constraint.REQUIREMENTS,
        Constraint.INSTANCE_TYPE,
    )
)
"""Constraints that depend only on the node and its pods."""
TOPOLOGY_CONSTRAINTS = frozenset(
    (Constraint.SPREAD, Constraint.POD_AFFINITY, Constraint.POD_ANTI_AFFINITY)
)
"""Constraints that also depend on pods elsewhere."""


class ChangeLog:
    """The times of the last changes, in simulated seconds."""

    def __init__(self, truth: GroundTruth) -> None:
        self._truth = truth
        self._any_changed_at = -inf
        self._changed_at: dict[str, float] = {}
        """By name: the last change to a node or NodeClaim, or to its pods."""
        self._daemon_sets_changed_at = -inf
        self._nodes_changed_at = -inf
        """When any node, NodeClaim or NodePool last changed. These define the topology domains."""
        self._signatures: dict[Hashable, tuple[Pod, float]] = {}
        """For each group of pods with the same ``_pod_signature``: a sample pod, and when any of
        them last changed.
        """

    def observe(self, entry: WriteRecord) -> None:
        """Record a write. unmoor's own NodeClaim creations are ignored."""
        old = None if entry.old is None else _scheduling_fields(entry.old)
        new = None if entry.type == "DELETED" else _scheduling_fields(entry.obj)
        is_irrelevant = old == new and not _is_pending_pod_deleted(entry)
        if is_irrelevant or self._is_created_by_unmoor(entry):
            return
        now = self._any_changed_at = self._truth.time_s()
        match kind_of(entry.obj):
            case "Pod":
                if node := entry.obj["spec"].get("nodeName"):
                    self._changed_at[node] = now
                self._record_signatures(entry, now)
            case "ResourceSlice":
                self._changed_at[entry.obj["spec"]["nodeName"]] = now
            case "DaemonSet":
                self._daemon_sets_changed_at = now
            case _:
                self._changed_at[name_of(entry.obj)] = self._nodes_changed_at = now

    def _record_signatures(self, entry: WriteRecord, now: float) -> None:
        """Record a change to the pod's signature group, and to its previous group if it has
        moved.
        """
        pods = [entry.obj]
        if entry.old is not None and _pod_signature(entry.old) != _pod_signature(entry.obj):
            pods.append(entry.old)
        for pod in pods:
            signature = _pod_signature(pod)
            cached = self._signatures.get(signature)
            self._signatures[signature] = (typed(pod) if cached is None else cached[0], now)

    def _is_created_by_unmoor(self, entry: WriteRecord) -> bool:
        is_new = kind_of(entry.obj) == "NodeClaim" and entry.type == "ADDED"
        return is_new and uid_of(entry.obj) in self._truth.created_node_claims

    @property
    def daemon_sets_changed_at(self) -> float:
        return self._daemon_sets_changed_at

    def target_changed_at(self, target: str) -> float:
        """Return when a node or NodeClaim, its pods or any DaemonSet last changed.

        ``target`` is ``node/NAME`` or ``machine/NAME``.
        """
        times = (self._changed_at.get(name, -inf) for name in self._aliases(target))
        return max(self._daemon_sets_changed_at, *times)

    def _aliases(self, target: str) -> Iterable[str]:
        """Return the target's name and that of its node or NodeClaim."""
        kind, _, name = target.partition("/")
        if kind == "machine":
            node_claim = self._truth.get("NodeClaim", name) or {}
            provider_id = get_status(node_claim).get("providerID", "")
            counterparts = self._truth.nodes_for(provider_id)
        else:
            node = self._truth.get("Node", name) or {"spec": {}}
            counterparts = self._truth.node_claims_of(node)
        return [name, *map(name_of, counterparts)]

    def topology_changed_at(self, pod_info: PodInfo) -> float:
        """Return when the nodes, or pods related to this one by a constraint, last changed."""
        selections = [spread.pod_selector for spread in pod_info.spreads]
        selections += [
            term.pod_selector
            for group in (*pod_info.pod_affinity, pod_info.pod_anti_affinity)
            for term in group
        ]
        changed_at = self._nodes_changed_at
        for pod, at in self._signatures.values():
            anti_affinity = required_anti_affinity(pod, View.from_objects())
            if any(selection.matches_pod(pod) for selection in selections) or any(
                term.pod_selector.matches_pod(pod_info.pod) for term in anti_affinity
            ):
                changed_at = max(changed_at, at)
        return changed_at

    def failure_changed_at(self, failure: FilterFailure, target: str, pod_info: PodInfo) -> float:
        """Return when the state behind this filter failure last changed."""
        is_anti_affinity = failure.constraint is Constraint.POD_ANTI_AFFINITY
        if failure.constraint in NODE_LOCAL_CONSTRAINTS or (
            is_anti_affinity and failure.subject == names.HOSTNAME
        ):
            return self.target_changed_at(target)
        if failure.constraint in TOPOLOGY_CONSTRAINTS:
            return max(self.target_changed_at(target), self.topology_changed_at(pod_info))
        return self._any_changed_at


def _is_pending_pod_deleted(entry: WriteRecord) -> bool:
    """Return whether the write deletes a pending pod, on which other nominations may have
    depended.
    """
    obj = entry.obj
    is_waiting = obj.get("kind") == "Pod" and not obj["spec"].get("nodeName")
    return is_waiting and (entry.type == "DELETED" or is_deleting(obj))


def _pod_signature(pod: JSON) -> Hashable:
    """Return the fields that other pods' constraints depend on."""
    meta = pod["metadata"]
    anti = (pod["spec"].get("affinity") or {}).get("podAntiAffinity")
    signature = (meta.get("namespace", ""), meta.get("labels"), anti)
    return msgspec.json.encode(signature, order="sorted")


def _scheduling_fields(obj: JSON) -> Any:
    """Return the fields that affect scheduling, or None if there are none."""
    meta, status = obj["metadata"], obj.get("status") or {}
    match kind_of(obj):
        case "Pod" if obj["spec"].get("nodeName"):
            is_terminal = status.get("phase") in TERMINAL_POD_PHASES
            return [obj["spec"], meta.get("labels"), is_deleting(obj), is_terminal]
        case "Node":
            return node_scheduling_fields(obj)
        case "NodeClaim":
            ignored = {"conditions", "lastPodEventTime"}
            status_fields = {k: v for k, v in status.items() if k not in ignored}
            # A launch writes the labels of the chosen instance type before the status.
            return [meta.get("labels"), status_fields, is_deleting(obj)]
        case "NodePool" | "DaemonSet" | "ResourceSlice":
            return [obj.get("spec"), is_deleting(obj)]
        case _:
            return None
