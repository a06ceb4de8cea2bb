"""The invariant that voluntary disruption leaves a replicated workload one ready pod.

It reads raw objects and shares no code with the policy that it checks.
"""

from __future__ import annotations

from collections.abc import Iterator
from math import inf

from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.invariants.command_history import CommandHistory, command_phase, evicting_command
from unmoor.sim.invariants.ground_truth import (
    controller_ref,
    deleted_at,
    get_annotations,
    get_status,
    has_condition,
    is_active,
    is_deleting,
    name_of,
    owner_uid,
    uid_of,
)

CONTROLLER_KINDS = ("ReplicaSet", "StatefulSet")
DEADLINE_MARGIN_S = 15.0
"""How much earlier than its grace period requires a pod may be evicted before a drain deadline."""


class LastReplicaInvariant:
    """A command does not evict the last ready pod of a workload with two or more replicas.

    It may do so once the wait has timed out, before a drain deadline, after a spot warning, or if
    the workload's pods keep returning to the node. A replica that something else took away, or a
    change of the replica count, is an excuse for as long as unmoor may not know about it. The
    evictions of commands never are.
    """

    name = "one-replica-stays-ready"

    def __init__(self, history: CommandHistory) -> None:
        self._history = history
        self._truth = history.truth
        self._disturbed_at: dict[str, float] = {}
        """By ReplicaSet or StatefulSet UID: when it was last scaled, or lost a ready pod other than
        to a command.
        """
        self._validated_by: dict[str, str] = {}
        """By command UID: the process that validated it."""

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        if entry.old is None or not _loses_ready_pod(entry):
            return
        pod = entry.old
        if not self._must_wait(pod, writer):
            return
        controllers = self._list_controllers(pod)
        replicas = sum(controller["spec"].get("replicas", 1) for controller in controllers)
        uids = {uid_of(controller) for controller in controllers}
        others = (p for p in self._truth.all("Pod") if uid_of(p) != uid_of(pod))
        if replicas <= 1 or any(owner_uid(p) in uids and _is_serving(p) for p in others):
            return
        # One stale decision can rely on a pod that another stale decision has evicted.
        known_until_s = self._truth.time_s() - 2 * self._history.tolerances.staleness_s
        if all(self._disturbed_at.get(uid, -inf) < known_until_s for uid in uids):
            yield f"it was the last ready pod of a workload with {replicas} replicas"

    def record(self, entry: WriteRecord, writer: str) -> None:
        obj, old = entry.obj, entry.old
        if obj.get("kind") == "Disruption" and command_phase(obj) == "Deleting":
            self._validated_by.setdefault(uid_of(obj), writer)
        elif obj.get("kind") in CONTROLLER_KINDS:
            if old is None or old["spec"].get("replicas") != obj["spec"].get("replicas"):
                self._disturbed_at[uid_of(obj)] = self._truth.time_s()
        elif old and _loses_ready_pod(entry) and not (writer and self._must_wait(old, writer)):
            self._disturbed_at[owner_uid(old)] = self._truth.time_s()

    def _list_controllers(self, pod: JSON) -> list[JSON]:
        """Return the pod's StatefulSet or ReplicaSet, and the Deployment's other ReplicaSets."""
        controllers = [obj for kind in CONTROLLER_KINDS for obj in self._truth.all(kind)]
        own = [obj for obj in controllers if uid_of(obj) == owner_uid(pod)]
        if not own or controller_ref(own[0]).get("kind") != "Deployment":
            return own
        return [obj for obj in controllers if owner_uid(obj) == owner_uid(own[0])]

    def _must_wait(self, pod: JSON, writer: str) -> bool:
        """Return whether a command drains the pod's node, and no exemption applies."""
        truth, tolerances = self._truth, self._history.tolerances
        node = truth.get("Node", pod["spec"].get("nodeName", ""))
        command = evicting_command(truth, pod)
        if node is None or command is None or not is_active(command):
            return False
        if name_of(node) in (get_status(command).get("leftOut") or {}):
            return False
        if is_deleting(node) and uid_of(node) not in self._history.deleted_for:
            return False
        draining_s = truth.time_s() - self._history.validated_at.get(uid_of(command), -inf)
        is_own = self._validated_by.get(uid_of(command)) == writer
        is_known = is_own or draining_s > tolerances.staleness_s
        node_claims = truth.node_claims_for(node["spec"].get("providerID", ""))
        evictions = truth.eviction_counts[name_of(node), owner_uid(pod)]
        return (
            is_known
            and draining_s < tolerances.last_replica_wait_s
            and all(
                map(
                    {names.RECLAIM_AT, names.INTERRUPTED}.isdisjoint,
                    map(get_annotations, node_claims),
                )
            )
            and not (evictions > tolerances.returning_pods_threshold and _tolerates_cordon(pod))
            and not self._is_deadline_near(node, pod)
        )

    def _is_deadline_near(self, node: JSON, pod: JSON) -> bool:
        tolerances = self._history.tolerances
        if names.DRAIN_DEADLINE in get_annotations(node):
            return True
        if tolerances.deadline_s is None or not is_deleting(node):
            return False
        elapsed_s = (self._truth.now() - deleted_at(node)).total_seconds() + tolerances.skew_s
        grace_s: float = pod["spec"].get("terminationGracePeriodSeconds", 30)
        return elapsed_s + grace_s + DEADLINE_MARGIN_S >= tolerances.deadline_s


def _is_serving(pod: JSON) -> bool:
    return has_condition(pod, "Ready") and not is_deleting(pod)


def _loses_ready_pod(entry: WriteRecord) -> bool:
    if entry.obj.get("kind") != "Pod" or entry.old is None or not _is_serving(entry.old):
        return False
    return entry.type == "DELETED" or not _is_serving(entry.obj)


def _tolerates_cordon(pod: JSON) -> bool:
    tolerations = pod["spec"].get("tolerations") or ()
    return any(toleration.get("key", "") in {"", names.UNSCHEDULABLE} for toleration in tolerations)
