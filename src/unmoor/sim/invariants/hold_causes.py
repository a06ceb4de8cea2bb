"""unmoor holds a node for a zone outage or a broken workload only while that cause is there.

Unlike ``holds``, this is checked on every step, also while faults are injected. The verdicts say
what unmoor holds back, and the causes are read from the server's true state.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from math import inf
from typing import TYPE_CHECKING, Any

from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import Resource
from unmoor.runtime.trace import StepRecord
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.invariants.availability import CONTROLLER_KINDS
from unmoor.sim.invariants.command_history import CommandHistory
from unmoor.sim.invariants.ground_truth import (
    get_annotations,
    get_status,
    get_zone,
    has_condition,
    is_deleting,
    is_workload,
    name_of,
    owner_uid,
    uid_of,
)
from unmoor.sim.invariants.methods import METHODS
from unmoor.sim.invariants.surge import is_serving

if TYPE_CHECKING:
    from unmoor.policy.verdict import Verdict

INVARIANT = "a-hold-has-its-cause"
PASS_S = 60.0
"""A pass may report a verdict this long after it has read its view."""
ZONE_CALM_S = 300.0
"""A zone counts as down for this long after its nodes are back."""
LOST_ZONE_S = 4 * 3600.0
"""A failed node that is deleted counts for at most this long, until one is Ready in its zone."""
CRASH_CALM_S = 600.0
MIN_FAILED_NODES = 2
COMMON_FAILURES = ("have not recovered", "is unschedulable")
"""A circuit breaker with one of these texts needs several workloads as its cause."""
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
        self._pods_changed_at: dict[str, float] = {}
        """By owner UID, and by node name: when its pods, or their desired number, last changed."""
        self._tainted_until: dict[str, float] = {}
        """By node name: until when Karpenter had chosen it for removal."""
        self._command_deleted_at = -inf
        self._truth.tally.declare([INVARIANT])
        self._truth.server.observers.append(self._observe)

    def check(self, record: StepRecord) -> Iterator[str]:
        tolerances = self._history.tolerances
        margin_s = PASS_S + tolerances.staleness_s + tolerances.skew_s
        for verdict in record.step.verdicts:
            if (end_s := self._get_cause_end_s(verdict)) is None:
                continue
            since_s = self._truth.time_s() - end_s
            self._truth.tally.count(INVARIANT, excused=PASS_S < since_s <= margin_s)
            if since_s > margin_s:
                yield f"{verdict.subject} is held without a cause: {verdict.message}"

    def _get_cause_end_s(self, verdict: Verdict) -> float | None:
        """Return until when the hold's cause may have lasted, or None for another verdict."""
        if verdict.reason == "rule-failed":  # No state of the cluster justifies an error.
            return -inf
        if verdict.reason == "zone-outage":
            return self.get_outage_end_s()
        if verdict.reason == "braked" and any(text in verdict.message for text in COMMON_FAILURES):
            return self._get_common_failure_end_s()
        if verdict.reason not in WORKLOAD_REASONS or verdict.subject.kind != "Node":
            return None
        pods = self._truth.pods_on(verdict.subject.name)
        if verdict.method in METHODS:  # A workload without a serving pod keeps no node.
            owners = {owner_uid(pod) for pod in pods if is_serving(pod)} - {""}
            # A workload that lacks pods may also compete for the quota of a healthy one.
            competing = (
                uid_of(other)
                for other in self._truth.all("ReplicaSet")
                if f"/{name_of(other)} waits for a full quota" in verdict.message
            )
            ends = [self._get_shortage_end_s(uid) for uid in (*owners, *competing)]
            if verdict.reason != "pods-cannot-start":
                replicas = (p for p in self._truth.all("Pod") if owner_uid(p) in owners)
                nodes = {p["spec"].get("nodeName", "") for p in replicas} - {verdict.subject.name}
                ends += map(self._get_removal_end_s, nodes)
        elif verdict.method == "lifecycle":
            # A node is blamed only while two of its pods fail, so the later end does not count.
            failing = (self._get_crash_end_s(p) if has_condition(p, "Ready") else inf for p in pods)
            ends = sorted(failing)[:-1]
        else:
            return None
        return max([*ends, self._pods_changed_at.get(verdict.subject.name, -inf)])

    def _get_removal_end_s(self, node_name: str) -> float:
        """Return until when a node was being removed, so that its replicas could go at any time."""
        if (node := self._truth.get("Node", node_name)) is None or is_deleting(node):
            return inf
        claims = self._truth.node_claims_for(node["spec"].get("providerID", ""))
        if any(is_deleting(c) or names.INTERRUPTED in get_annotations(c) for c in claims):
            return inf
        return self._tainted_until.get(node_name, -inf)

    def _get_common_failure_end_s(self) -> float:
        """Return until when several workloads that commands have moved lacked ready pods."""
        parts = (p for c in self._truth.all("Disruption") for p in (c["spec"], get_status(c)))
        moved = {owner["uid"] for part in parts for owner in part.get("moved") or ()}
        ends = sorted([-inf, -inf, *map(self._get_shortage_end_s, moved)])
        return max(ends[-2], self._command_deleted_at)

    def _get_shortage_end_s(self, uid: str) -> float:
        """Return until when an owner, or any ReplicaSet of its Deployment, lacked ready pods."""
        controllers = [obj for kind in CONTROLLER_KINDS for obj in self._truth.all(kind)]
        parents = {owner_uid(obj) for obj in controllers if uid_of(obj) == uid} - {""}
        related = [obj for obj in controllers if uid_of(obj) == uid or owner_uid(obj) in parents]
        uids = {uid, *map(uid_of, related)}
        pods = [p for p in self._truth.all("Pod") if owner_uid(p) in uids and is_workload(p)]
        desired = sum(obj["spec"].get("replicas", 1) for obj in related)
        if len(pods) < desired or not all(map(is_serving, pods)):
            return inf
        ends = [self._pods_changed_at.get(uid, -inf) for uid in uids]
        return max([*ends, *map(self._get_doubt_end_s, pods)])

    def _get_doubt_end_s(self, pod: JSON) -> float:
        """Return until when a failed node or recent crashes contradicted a Ready pod."""
        node = self._truth.get("Node", pod["spec"].get("nodeName", ""))
        _, end_s = self._failures.get(uid_of(node) if node else "", ("", -inf))
        return max(end_s, self._get_crash_end_s(pod))

    def _get_crash_end_s(self, pod: JSON) -> float:
        """Return until when a Ready pod may only have been between two crashes."""
        if any(s.get("restartCount") for s in get_status(pod).get("containerStatuses") or ()):
            return self._pods_changed_at.get(owner_uid(pod), -inf) + CRASH_CALM_S
        return -inf

    def get_outage_end_s(self) -> float:
        """Return until when some zone has had several nodes that were NotReady or just back."""
        seen: Counter[str] = Counter()
        failures = ((zone, self._limit_loss_s(uid)) for uid, (zone, _) in self._failures.items())
        for zone, end_s in sorted(failures, key=lambda failure: -failure[1]):
            seen[zone] += 1
            if seen[zone] >= MIN_FAILED_NODES:
                return end_s + ZONE_CALM_S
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
            self._pods_changed_at |= dict.fromkeys(keys, now_s)
        elif obj.get("kind") in CONTROLLER_KINDS:
            self._pods_changed_at[uid_of(obj)] = now_s
        elif obj.get("kind") == "Disruption" and entry.type == "DELETED":
            self._command_deleted_at = now_s
        elif obj.get("kind") == "Node":
            self._record_node(entry, now_s)

    def _record_node(self, entry: WriteRecord, now_s: float) -> None:
        obj = entry.obj
        if any(t["key"] == names.KARPENTER_DISRUPTED for t in obj["spec"].get("taints") or ()):
            self._tainted_until[name_of(obj)] = inf
        elif self._tainted_until.get(name_of(obj)) == inf:
            self._tainted_until[name_of(obj)] = now_s
        zone, end_s = self._failures.get(uid_of(obj), (get_zone(obj), -inf))
        if entry.type != "DELETED" and has_condition(obj, "Ready"):
            self._ready_since.setdefault(uid_of(obj), (get_zone(obj), now_s))
        else:
            self._ready_since.pop(uid_of(obj), None)
        if entry.type == "DELETED" and end_s == inf:
            self._lost_at[uid_of(obj)] = now_s
        if entry.type == "DELETED" or has_condition(obj, "Ready"):
            is_back = entry.type != "DELETED"
            if end_s == inf:
                self._failures[uid_of(obj)] = (zone, now_s if is_back else now_s + LOST_ZONE_S)
        elif has_condition(entry.old, "Ready"):
            self._failures[uid_of(obj)] = (zone, inf)
