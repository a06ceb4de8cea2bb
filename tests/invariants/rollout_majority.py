"""The invariant that a rollout costs no majority, if new pods start and nothing else fails.

It judges by what happened to the members. No method, setting, PDB, toleration or grace period
exempts a drain, so it also finds an exception of the policy that is too wide.
"""

from collections import defaultdict
from collections.abc import Iterator
from math import inf

import msgspec

from tests.invariants import drain_deadlines, repair
from tests.invariants.command_history import CommandHistory, WriteInvariant
from tests.invariants.ground_truth import (
    GroundTruth,
    controller_ref,
    get_annotations,
    get_evicted_pod,
    has_taint,
    is_deleting,
    is_serving,
    name_of,
    owner_uid,
    uid_of,
)
from tests.invariants.judge import workloads
from tests.invariants.judge.objects import get_condition
from tests.invariants.tally import Check
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.node.pod_start import STUCK

MAX_MOVE_S = 300.0
"""A member that has been away for this long has failed to start."""


class _MemberMove(msgspec.Struct):
    """A ready member that a drain took from ``node``, and when its new pod became ready."""

    node: str
    left_at_s: float
    ready_at_s: float = inf


class RolloutMajorityInvariant(WriteInvariant):
    """It covers Karpenter's evictions too, once unmoor has deleted the NodeClaim.

    A loss is undecided if something else has failed: the node is unhealthy, a missing member was
    not taken by a drain or does not start, kube-scheduler has put a member back on the node, or
    the node's time has run out without any of it going to the members of other nodes.
    """

    name = "a-rollout-costs-no-majority"
    checked_kinds: tuple[str, ...] = ("Pod",)
    recorded_kinds: tuple[str, ...] = ("Pod", "StatefulSet")
    checks_other_writers = True

    def __init__(self, history: CommandHistory) -> None:
        super().__init__(history)
        self._moves: defaultdict[str, dict[str, _MemberMove]] = defaultdict(dict)
        """By StatefulSet UID and pod name: the last move since the StatefulSet was edited."""

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        pod = _get_removed_member(entry)
        if pod is None or (drain := self._find_drain(pod, writer)) is None:
            return
        members = [p for p in self._truth.pods_of(owner_uid(pod)) if uid_of(p) != uid_of(pod)]
        if not _is_protected(self._truth, pod) or _moves_with(pod, members):
            return
        ready = sum(map(is_serving, members))
        for owner in self._truth.revisions_of(owner_uid(pod)):
            if not (majority := workloads.get_kept_majority(owner)):
                continue
            yield Check.APPLIES
            if ready != majority - 1:
                continue
            if not self._are_missing_starting(owner, ready) or self._has_drain_failed(*drain, pod):
                yield Check.UNDECIDED
            else:
                yield (
                    f"StatefulSet {name_of(owner)} has {ready} of {owner['spec']['replicas']} pods "
                    "ready, although its new pods start and nothing else has failed"
                )

    def _find_drain(self, pod: JSON, writer: str) -> tuple[JSON, JSON] | None:
        """Return the pod's node and its command, if that command is why the pod is removed."""
        if (drain := self._history.voluntary_drain(pod, writer)) is None:
            return self._history.partial_drain(pod) if writer else None
        node, _ = drain
        if uid_of(node) in self._history.deleted_for:
            return drain if writer or self._truth.is_beside else None
        is_deleted = any(map(is_deleting, self._truth.node_claims_of(node)))
        is_taken_over = self._truth.is_beside and has_taint(node, names.KARPENTER_DISRUPTED)
        return drain if writer and not (is_deleted or is_taken_over) else None

    def _are_missing_starting(self, owner: JSON, ready: int) -> bool:
        since_s = self._truth.time_s() - MAX_MOVE_S + self._history.tolerances.watch_lag_s
        moves = self._moves[uid_of(owner)].values()
        starting = sum(move.ready_at_s == inf and move.left_at_s > since_s for move in moves)
        already_missing: int = owner["spec"]["replicas"] - ready - 1
        return starting >= already_missing and STUCK not in get_annotations(owner)

    def _has_drain_failed(self, node: JSON, command: JSON, pod: JSON) -> bool:
        history = self._history
        if repair.is_for_unhealthy_node(command, node, self._truth.node_pool_for(node)):
            return True
        if _has_replica_returned(history, node, command, pod):
            return True
        start_s = history.validated_at.get(uid_of(command), inf)
        has_waited_for_other_nodes = any(
            move.node != name_of(node) and start_s < move.ready_at_s < inf
            for move in self._moves[owner_uid(pod)].values()
        )
        is_out_of_time = drain_deadlines.overrides_floor(history, node, pod)
        return is_out_of_time and not has_waited_for_other_nodes

    def record(self, entry: WriteRecord, writer: str) -> None:
        obj = entry.obj
        now_s = self._truth.time_s()
        if obj.get("kind") == "StatefulSet":
            if entry.old is not None and entry.old["spec"] != obj["spec"]:
                self._moves.pop(uid_of(obj), None)
        elif (pod := _get_removed_member(entry)) and self._find_drain(pod, writer):
            self._moves[owner_uid(pod)][name_of(pod)] = _MemberMove(pod["spec"]["nodeName"], now_s)
        elif (move := self._moves.get(owner_uid(obj), {}).get(name_of(obj))) and is_serving(obj):
            move.ready_at_s = min(move.ready_at_s, now_s)


def _get_removed_member(entry: WriteRecord) -> JSON | None:
    pod = get_evicted_pod(entry)
    if pod is None or controller_ref(pod).get("kind") != "StatefulSet":
        return None
    return pod if is_serving(pod) else None


def _is_protected(truth: GroundTruth, pod: JSON) -> bool:
    """Return False for a pod that has opted out, or whose node is unreachable."""
    sources = (pod, *truth.revisions_of(owner_uid(pod)))
    values = (get_annotations(obj).get(names.WORKLOAD_PROTECTION) for obj in sources)
    node = truth.get("Node", pod["spec"].get("nodeName", "")) or {}
    is_unreachable = get_condition(node, "Ready").get("status") == "Unknown"
    return next(filter(None, values), "") != names.FALSE and not is_unreachable


def _moves_with(pod: JSON, others: list[JSON]) -> bool:
    """Return whether the pod shares a gang or a volume with one of the other members."""
    return any(
        list_shared(pod) & list_shared(other)
        for list_shared in (workloads.list_gangs, workloads.list_claim_names)
        for other in others
    )


def _has_replica_returned(history: CommandHistory, node: JSON, command: JSON, pod: JSON) -> bool:
    """Return whether a pod of this pod's owner has been bound to the node during its drain."""
    truth = history.truth
    start_s = history.validated_at.get(uid_of(command), inf)
    return any(
        owner_uid(other) == owner_uid(pod) and truth.bound_at.get(uid_of(other), -inf) >= start_s
        for other in (pod, *truth.pods_since(name_of(node), inf))
    )
