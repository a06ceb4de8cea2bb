"""A wait for failed nodes or pods ends soon after they have recovered.

Unlike ``holds``, this is checked on every step, also while faults are injected. Which failures
justify a hold is the policy's decision. A hold is reported only if no recent failure explains it.
"""

from collections import Counter
from collections.abc import Iterator
from math import inf
from typing import Any

from tests.invariants.command_history import CommandHistory
from tests.invariants.ground_truth import (
    CONTROLLER_KINDS,
    get_annotations,
    get_zone,
    has_condition,
    has_taint,
    is_deleting,
    is_serving,
    is_workload,
    name_of,
    owner_uid,
    uid_of,
)
from tests.invariants.holds import MAX_HOLD_S, REPORT_INTERVAL_S
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import Resource
from unmoor.runtime.trace import StepRecord
from unmoor.sim.apiserver.storage import WriteRecord

INVARIANT = "a-hold-has-its-cause"
RECOVERY_S = 720.0
"""How long a hold may outlast the failure that caused it."""
WORKLOAD_REASONS = frozenset({"pods-cannot-start", "last-replica", "max-unavailable"})


class HoldCauseChecker:
    """Records when each cause was last there, and finds the holds that have none."""

    def __init__(self, history: CommandHistory) -> None:
        self._history, self._truth = history, history.truth
        self._failures: dict[str, tuple[str, float]] = {}
        """By UID of a node that has ceased to be Ready: its zone, and when it was back or gone."""
        self._lost_at: dict[str, float] = {}
        """By UID of a failed node: when it was deleted."""
        self._ready_since: dict[str, tuple[str, float]] = {}
        """By UID of a Ready node: its zone, and when it became Ready."""
        self._changed_at: dict[str, float] = {}
        """By workload UID or node name: when its pods, replicas or taints last changed."""
        self._refused: set[str] = set()
        """The UIDs of the workloads whose new pods were ever refused."""
        self._outlasted_at = -inf
        self._truth.tally.declare([INVARIANT])
        self._truth.server.observers.append(self._observe)

    def check(self, record: StepRecord) -> Iterator[str]:
        tolerances = self._history.tolerances
        limit_s = RECOVERY_S + tolerances.staleness_s + tolerances.skew_s
        for verdict in record.step.verdicts:
            if verdict.reason == "rule-failed":  # No state of the cluster justifies an error.
                end_s = -inf
            elif verdict.reason == "zone-outage":
                end_s = self.get_outage_end_s()
            elif verdict.reason in WORKLOAD_REASONS and verdict.subject.kind == "Node":
                end_s = self._get_shortage_end_s(verdict.subject.name)
            else:
                continue
            since_s = self._truth.time_s() - end_s
            self._truth.tally.count(INVARIANT, excused=RECOVERY_S < since_s <= limit_s)
            if since_s > REPORT_INTERVAL_S:
                self._outlasted_at = self._truth.time_s()
            if since_s > limit_s:
                yield f"{verdict.subject} is held without a cause: {verdict.message}"

    def is_settled(self) -> bool:
        """Return False while unmoor still reports a hold for a failure that has ended."""
        return self._truth.time_s() - self._outlasted_at > REPORT_INTERVAL_S

    def _get_shortage_end_s(self, name: str) -> float:
        """Return until when a workload on the node lacked a pod, or was about to lose one.

        Any workload that cannot create its pods counts too, since it may compete for a quota.
        """
        truth, ends = self._truth, [self._changed_at.get(name, -inf)]
        pods = truth.pods_on(name)
        owners = {owner_uid(pod) for pod in pods if is_workload(pod)} - {""}
        owners |= {uid_of(obj) for uid in owners for obj in truth.revisions_of(uid)}
        pods += (pod for uid in owners for pod in truth.pods_of(uid) if is_workload(pod))
        for pod in pods:
            node = truth.get("Node", pod["spec"].get("nodeName", ""))
            if not (node and is_serving(pod)) or (name_of(node) != name and self._is_leaving(node)):
                return inf
            ends += (self._changed_at.get(key, -inf) for key in (owner_uid(pod), name_of(node)))
            ends.append(self._failures.get(uid_of(node), ("", -inf))[1])
        for owner in (obj for kind in CONTROLLER_KINDS for obj in truth.all(kind)):
            if uid_of(owner) not in owners | self._refused:
                continue
            existing = (p for p in truth.pods_of(uid_of(owner)) if not is_deleting(p))
            if sum(map(is_workload, existing)) < owner["spec"].get("replicas", 1):
                return inf
            ends.append(self._changed_at.get(uid_of(owner), -inf))
        return max(ends)

    def _is_leaving(self, node: JSON) -> bool:
        objects = (node, *self._truth.node_claims_of(node))
        return has_taint(node, names.KARPENTER_DISRUPTED) or any(
            is_deleting(obj) or names.INTERRUPTED in get_annotations(obj) for obj in objects
        )

    def get_outage_end_s(self) -> float:
        """Return until when some zone has had several nodes that were NotReady."""
        seen: Counter[str] = Counter()
        failures = ((zone, self._limit_loss_s(uid)) for uid, (zone, _) in self._failures.items())
        for zone, end_s in sorted(failures, key=lambda failure: -failure[1]):
            seen[zone] += 1
            if seen[zone] > 1:
                return end_s
        return -inf

    def _limit_loss_s(self, uid: str) -> float:
        """Return the end of a node's failure. A later node that works in its zone ends its loss."""
        zone, end_s = self._failures[uid]
        if (lost_s := self._lost_at.get(uid)) is None:
            return end_s
        later = (at_s for own, at_s in self._ready_since.values() if own == zone and at_s > lost_s)
        return min((end_s, *later))

    def _observe(self, _resource: Resource[Any], entry: WriteRecord) -> None:
        obj, now_s = entry.obj, self._truth.time_s()
        if obj.get("kind") == "Pod":
            keys = (owner_uid(obj), owner_uid(entry.old or obj), obj["spec"].get("nodeName", ""))
            self._changed_at |= dict.fromkeys(keys, now_s)
        elif obj.get("kind") in CONTROLLER_KINDS:
            self._changed_at[uid_of(obj)] = now_s
            if has_condition(obj, "ReplicaFailure"):
                self._refused.add(uid_of(obj))
        elif obj.get("kind") == "Node":
            self._record_node(entry, now_s)

    def _record_node(self, entry: WriteRecord, now_s: float) -> None:
        obj = entry.obj
        if entry.old and entry.old["spec"] != obj["spec"]:
            self._changed_at[name_of(obj)] = now_s
        zone, end_s = self._failures.get(uid_of(obj), (get_zone(obj), -inf))
        if entry.type != "DELETED" and has_condition(obj, "Ready"):
            self._ready_since.setdefault(uid_of(obj), (get_zone(obj), now_s))
        else:
            self._ready_since.pop(uid_of(obj), None)
        if entry.type == "DELETED" and end_s == inf:
            self._lost_at[uid_of(obj)] = now_s
        if entry.type == "DELETED" or has_condition(obj, "Ready"):
            is_back = entry.type != "DELETED"
            # A failed node that is being deleted is lost, even if it is Ready once more.
            if end_s == inf and not (is_back and is_deleting(obj)):
                self._failures[uid_of(obj)] = (zone, now_s if is_back else now_s + MAX_HOLD_S)
        elif has_condition(entry.old, "Ready"):
            self._failures[uid_of(obj)] = (zone, inf)
