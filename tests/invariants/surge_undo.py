"""The invariant that undoing a surge costs a Deployment no ready pod that it needs.

It reads raw objects and shares no code with the policy or with the simulated controllers.
"""

from collections.abc import Iterable, Iterator
from math import inf

from tests.invariants.command_history import CommandHistory, WriteInvariant
from tests.invariants.ground_truth import (
    get_annotations,
    is_deleting,
    is_serving,
    name_of,
    owner_uid,
    uid_of,
)
from tests.invariants.surge import ReadyBeforeRelease, is_released, stops_serving
from tests.invariants.tally import Check
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.storage import WriteRecord

REACTION_S = 1.0
"""A pod that goes within this time of an undo has gone because of it."""


class SurgeUndoInvariant(WriteInvariant):
    """No undo lowers a Deployment's ready pods below its replicas less ``maxUnavailable``.

    An undo restores a released pod, or evicts it from a node that stays. A ReplicaSet deletes the
    pods that exceed its size without regard to PDBs, so a restored pod counts only if there is room
    for it. A rollout, a change of the replica count or a pod that something else took away is an
    excuse for as long as unmoor may not know about it.
    """

    name = "an-undo-keeps-needed-pods-ready"
    checked_kinds: tuple[str, ...] = ("Pod",)
    recorded_kinds: tuple[str, ...] = ("Pod", "ReplicaSet", "Deployment")

    def __init__(self, history: CommandHistory) -> None:
        super().__init__(history)
        self._disturbed_at: dict[str, float] = {}
        """By Deployment UID: when it or one of its ReplicaSets last changed or lost a ready pod."""
        self._undone_at: dict[str, float] = {}
        self._before = ReadyBeforeRelease(history)

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        old, truth = entry.old, self._truth
        if old is None or not (is_released(old) and is_serving(old)):
            return
        if stops_serving(entry) and self._is_drained(old, writer):
            return
        for deployment in self._list_deployments(old):
            yield Check.APPLIES
            others = [pod for pod in truth.all("Pod") if uid_of(pod) != uid_of(old)]
            before = self._count_ready(deployment, [*others, old])
            after = self._count_ready(
                deployment, others + ([] if stops_serving(entry) else [entry.obj])
            )
            if after >= before:
                continue
            self._undone_at[uid_of(deployment)] = truth.time_s()
            known_until_s = truth.time_s() - self._history.tolerances.staleness_s
            is_known = self._disturbed_at.get(uid_of(deployment), -inf) < known_until_s
            needed = self._before.limit(old, _count_needed(deployment))
            if is_known and after < needed:
                yield f"Deployment {name_of(deployment)} keeps {after} of {needed} needed pods"

    def record(self, entry: WriteRecord, _writer: str) -> None:
        self._before.record(entry)
        obj, old, now_s = entry.obj, entry.old, self._truth.time_s()
        if old is None:
            return
        if obj.get("kind") in {"Deployment", "ReplicaSet"} and old["spec"] != obj["spec"]:
            self._disturbed_at[owner_uid(obj) or uid_of(obj)] = now_s
        elif obj.get("kind") == "Pod" and is_serving(old) and stops_serving(entry):
            for uid in map(uid_of, self._list_deployments(old)):
                if now_s > self._undone_at.get(uid, -inf) + REACTION_S:
                    self._disturbed_at[uid] = now_s

    def _is_drained(self, pod: JSON, writer: str) -> bool:
        """Return whether an eviction belongs to a drain, which makes it no undo."""
        history, node = self._history, self._truth.get("Node", pod["spec"]["nodeName"])
        if node is None or is_deleting(node) or history.voluntary_drain(pod, writer):
            return True
        claims = self._truth.node_claims_of(node)
        marks = {names.RECLAIM_AT, names.INTERRUPTED}
        is_leaving = any(is_deleting(c) or marks & get_annotations(c).keys() for c in claims)
        return is_leaving or any(
            history.is_forced(node, c) for c in history.commands_for_node(node)
        )

    def _list_deployments(self, pod: JSON) -> list[JSON]:
        return [owner for owner in self._truth.all("Deployment") if _selects(owner, pod)]

    def _count_ready(self, deployment: JSON, pods: Iterable[JSON]) -> int:
        """Count the ready pods that remain once each ReplicaSet has deleted its surplus."""
        ready = [pod for pod in pods if is_serving(pod) and _selects(deployment, pod)]
        surpluses = (
            sum(_selects(replica_set, pod) for pod in ready) - replica_set["spec"]["replicas"]
            for replica_set in self._truth.all("ReplicaSet")
            if owner_uid(replica_set) == uid_of(deployment)
        )
        return len(ready) - sum(max(int(surplus), 0) for surplus in surpluses)


def _selects(owner: JSON, pod: JSON) -> bool:
    required: JSON = owner["spec"]["selector"].get("matchLabels") or {}
    is_nearby = owner["metadata"]["namespace"] == pod["metadata"]["namespace"]
    return is_nearby and required.items() <= (pod["metadata"].get("labels") or {}).items()


def _count_needed(deployment: JSON) -> int:
    replicas: int = deployment["spec"].get("replicas", 1)
    rolling = (deployment["spec"].get("strategy") or {}).get("rollingUpdate") or {}
    limit = str(rolling.get("maxUnavailable", "25%"))
    return replicas - (replicas * int(limit[:-1]) // 100 if limit.endswith("%") else int(limit))
