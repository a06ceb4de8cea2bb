"""The invariants that voluntary disruption leaves a replicated workload enough ready pods."""

from collections.abc import Iterator
from math import ceil, inf

from unmoor.model import names
from unmoor.model.config.settings import LAST_REPLICA_WAIT
from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.invariants.command_history import CommandHistory, WriteInvariant
from unmoor.sim.invariants.ground_truth import (
    CONTROLLER_KINDS,
    GroundTruth,
    controller_ref,
    deleted_at,
    get_annotations,
    has_taint,
    is_active,
    is_deleting,
    is_serving,
    is_unschedulable,
    is_workload,
    name_of,
    owner_uid,
    pdb_selects,
    uid_of,
)
from unmoor.sim.invariants.methods import is_cost_driven
from unmoor.sim.invariants.repair import is_for_unhealthy_node
from unmoor.sim.invariants.tally import Check

DEADLINE_MARGIN_S = 15.0
"""How much earlier than its grace period requires a pod may be evicted before a drain deadline."""
SHORTLY_S = 120.0
"""A wait may end this long before its pod has to stop for a deadline."""
CREATION_WAIT_S = 180.0
"""An unknown owner has this long to replace a pod. After that, it may have been scaled in."""


class LastReplicaInvariant(WriteInvariant):
    """A command does not evict the last ready pod of a workload with two or more replicas.

    It may do so once the wait has timed out, before a drain deadline, after a spot warning, or if
    the workload's pods keep returning to the node. A replica that something else took away, or a
    change of the replica count, is an excuse for as long as unmoor may not know about it. The
    evictions of commands never are.
    """

    name = "one-replica-stays-ready"
    checked_kinds: tuple[str, ...] = ("Pod",)
    recorded_kinds: tuple[str, ...] = ("Pod", "ReplicaSet", "StatefulSet", "PodDisruptionBudget")

    def __init__(self, history: CommandHistory) -> None:
        super().__init__(history)
        self._disturbed_at: dict[str, float] = {}
        """By ReplicaSet or StatefulSet UID: when it was last scaled, or lost a ready pod other than
        to a command.
        """

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        if entry.old is None or not _loses_ready_pod(entry):
            return
        pod = entry.old
        if not self._must_wait(pod, writer) or not is_protected(self._truth, pod):
            return
        yield Check.APPLIES
        controllers = self._truth.revisions_of(owner_uid(pod))
        replicas = sum(controller["spec"].get("replicas", 1) for controller in controllers)
        uids = {uid_of(controller) for controller in controllers}
        others = (p for uid in uids for p in self._truth.pods_of(uid) if uid_of(p) != uid_of(pod))
        if replicas <= 1 or any(map(is_serving, others)):
            return
        # One stale decision can rely on a pod that another stale decision has evicted.
        known_until_s = self._truth.time_s() - 2 * self._history.tolerances.staleness_s
        if all(self._disturbed_at.get(uid, -inf) < known_until_s for uid in uids):
            yield f"it was the last ready pod of a workload with {replicas} replicas"

    def record(self, entry: WriteRecord, writer: str) -> None:
        obj, old = entry.obj, entry.old
        if obj.get("kind") in CONTROLLER_KINDS:
            if old is None or old["spec"].get("replicas") != obj["spec"].get("replicas"):
                self._disturbed_at[uid_of(obj)] = self._truth.time_s()
        elif old and _loses_ready_pod(entry) and not (writer and self._is_foreseen(old, writer)):
            self._disturbed_at[owner_uid(old)] = self._truth.time_s()

    def _is_foreseen(self, pod: JSON, writer: str) -> bool:
        """Return whether the next eviction must take account of this one, however soon it is."""
        return self._must_wait(pod, writer)

    def _must_wait(self, pod: JSON, writer: str) -> bool:
        """Return whether a command drains the pod's node, and no exemption applies."""
        truth, tolerances = self._truth, self._history.tolerances
        if (found := self._history.voluntary_drain(pod, writer)) is None:
            return self._history.partial_drain(pod) is not None
        node, command = found
        draining_s = truth.time_s() - self._history.validated_at[uid_of(command)]
        evictions = truth.eviction_counts[name_of(node), owner_uid(pod)]
        return (
            draining_s < tolerances.last_replica_wait_s
            and not (evictions > tolerances.returning_pods_threshold and tolerates_cordon(pod))
            and not overrides_floor(self._history, node, pod)
        )


class ConsolidationReplicaInvariant(LastReplicaInvariant):
    """Consolidation never evicts the last ready pod of a workload with two or more replicas.

    No time limit excuses it, except a drain deadline that a user has set, once the node is deleted.
    """

    name = "consolidation-keeps-a-replica"

    def _must_wait(self, pod: JSON, writer: str) -> bool:
        if (found := self._history.voluntary_drain(pod, writer)) is None:
            return self._history.partial_drain(pod) is not None
        node, command = found
        is_cut_off = is_deleting(node) and overrides_floor(self._history, node, pod)
        return is_cost_driven(command) and not is_cut_off

    def _is_foreseen(self, pod: JSON, writer: str) -> bool:
        return self._must_wait(pod, writer) or super()._must_wait(pod, writer)


class UnavailableLimitInvariant(LastReplicaInvariant):
    """All running commands together take no more pods from a workload than its own rolling update
    does, or one. Only a StatefulSet's PDB with ``maxUnavailable`` or a percentage can allow more.
    ``describe_workload`` has the limits of the other owners.

    An evicted pod is away until another becomes ready. Pods that something else took do not count.
    """

    name = "a-drain-is-as-gentle-as-a-rolling-update"

    def __init__(self, history: CommandHistory) -> None:
        super().__init__(history)
        self._away: dict[str, list[str]] = {}
        """By controller UID: the name of the command that evicted each pod that is away."""
        self._counts: dict[str, tuple[int, float]] = {}
        """By controller UID: its number of pods before its last eviction, and the time of that."""
        self._pdbs: dict[str, tuple[JSON, float]] = {}
        """By UID: a PDB, and when it was deleted."""

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        if (pod := entry.old) is None or not _loses_ready_pod(entry):
            return
        if not (self._must_wait(pod, writer) and is_protected(self._truth, pod)):
            return
        if (found := describe_workload(self._truth, pod, self._count_pods(pod))) is None:
            return
        workload, uids = found
        others = [p for p in self._list_pods(uids) if uid_of(p) != uid_of(pod)]
        known_until_s = self._truth.time_s() - 2 * self._history.tolerances.staleness_s
        if not moves_with(pod, others):
            is_known = all(self._disturbed_at.get(u, -inf) < known_until_s for u in uids)
            results = self._check_workload(workload, uids, pod, sum(map(is_serving, others)))
            yield from (result for result in results if is_known or result is Check.APPLIES)

    def _count_pods(self, pod: JSON) -> int:
        """Count the pods of this pod's owner, with those that it may be about to replace."""
        others = (p for p in self._truth.pods_of(owner_uid(pod)) if uid_of(p) != uid_of(pod))
        present = 1 + sum(is_workload(other) and not is_deleting(other) for other in others)
        before, at_s = self._counts.get(owner_uid(pod), (0, -inf))
        return max(present, before if self._truth.time_s() < at_s + CREATION_WAIT_S else 0)

    def _check_workload(
        self, workload: JSON, uids: set[str], pod: JSON, ready: int
    ) -> Iterator[str]:
        yield Check.APPLIES
        running = {name_of(c) for c in self._truth.all("Disruption") if is_active(c)}
        evicted = 1 + sum(name in running for uid in uids for name in self._away.get(uid, ()))
        away = min(evicted, workload["spec"].get("replicas", 1) - ready)
        if away > (limit := self._get_limit(workload, pod)):
            yield f"{away} pods of {name_of(workload)} are away, and its limit is {limit}"

    def record(self, entry: WriteRecord, writer: str) -> None:
        super().record(entry, writer)
        obj, old, history = entry.obj, entry.old, self._history
        if obj.get("kind") == "PodDisruptionBudget":
            self._pdbs[uid_of(obj)] = obj, self._truth.time_s() if entry.type == "DELETED" else inf
        elif old and obj.get("kind") in CONTROLLER_KINDS and old["spec"] != obj["spec"]:
            self._away.pop(uid_of(obj), None)
        elif old and writer and _loses_ready_pod(entry):
            if found := history.voluntary_drain(old, writer) or history.partial_drain(old):
                self._away.setdefault(owner_uid(old), []).append(name_of(found[1]))
                self._counts[owner_uid(old)] = self._count_pods(old), self._truth.time_s()
        elif old and obj.get("kind") == "Pod" and is_serving(obj) and not is_serving(old):
            del self._away.get(owner_uid(obj), [])[-1:]

    def _list_pods(self, owners: set[str]) -> list[JSON]:
        return [pod for uid in sorted(owners) for pod in self._truth.pods_of(uid)]

    def _get_limit(self, workload: JSON, pod: JSON) -> int:
        limit = max(get_max_unavailable(workload), 1)
        if workload["kind"] == "StatefulSet":
            known_until_s = self._truth.time_s() - 2 * self._history.tolerances.staleness_s
            for pdb, deleted_at_s in self._pdbs.values():
                if pdb_selects(pdb, pod) and deleted_at_s > known_until_s:
                    limit = max(limit, _get_pdb_limit(pdb, workload["spec"].get("replicas", 1)))
        return limit

    def _must_wait(self, pod: JSON, writer: str) -> bool:
        history = self._history
        if (found := history.voluntary_drain(pod, writer)) is None:
            return history.partial_drain(pod) is not None
        if is_wait_over(history, *found, pod):
            return False
        return super()._must_wait(pod, writer) or not self._may_stop_waiting(*found, pod)

    def _may_stop_waiting(self, node: JSON, command: JSON, pod: JSON) -> bool:
        """Return whether a wait that has timed out may end with an eviction."""
        if self._may_cost_majority(node, command, pod):
            return True
        configs = self._truth.all("ConfigMap")
        is_wait_set = any(LAST_REPLICA_WAIT in (config.get("data") or ()) for config in configs)
        is_pending = any(map(is_unschedulable, self._truth.pods_of(owner_uid(pod))))
        return (is_wait_set or is_pending) and not is_cost_driven(command)

    def _may_cost_majority(self, node: JSON, command: JSON, pod: JSON) -> bool:
        is_unhealthy = is_for_unhealthy_node(self._truth, node, command)
        return is_unhealthy or has_replica_returned(self._history, node, command, pod)


class MajorityInvariant(UnavailableLimitInvariant):
    """No command costs a StatefulSet its majority, whatever took the other pods.

    Neither a PDB, a Pending member nor ``unmoor.lastReplicaWait`` makes an exception.
    """

    name = "a-quorum-keeps-its-majority"

    def _check_workload(
        self, workload: JSON, uids: set[str], pod: JSON, ready: int
    ) -> Iterator[str]:
        del uids, pod
        if majority := get_kept_majority(workload):
            yield Check.APPLIES
            if ready == majority - 1:
                replicas = workload["spec"]["replicas"]
                yield f"StatefulSet {name_of(workload)} has {ready} of {replicas} pods ready"

    def _may_stop_waiting(self, node: JSON, command: JSON, pod: JSON) -> bool:
        return self._may_cost_majority(node, command, pod)


def describe_workload(truth: GroundTruth, pod: JSON, pods: int) -> tuple[JSON, set[str]] | None:
    """Return the pod's workload as a Deployment or StatefulSet, and the UIDs of its pods' owners.

    A ReplicaSet is a default Deployment, and the single-replica StatefulSets of one controller are
    one StatefulSet. An unknown owner is a StatefulSet of its ``pods``, of which a tenth may be away
    if they have no claims.
    """
    ref, own = controller_ref(pod), truth.controller_of(pod)
    if own is None:
        is_replica = ref and ref["kind"] not in {*CONTROLLER_KINDS, "Job"} and is_workload(pod)
        if not is_replica or pod["spec"].get("restartPolicy", "Always") != "Always":
            return None
        limit = 1 if _list_claims(pod) else "10%"
        return _build_workload("StatefulSet", ref["name"], pods, limit), {ref["uid"]}
    if own["kind"] not in CONTROLLER_KINDS:
        return None
    replicas = {uid_of(o): o["spec"].get("replicas", 1) for o in truth.siblings_of(own)}
    if own["kind"] == "StatefulSet":
        members = {uid for uid, count in replicas.items() if count == 1}
        if uid_of(own) in members and len(members) > 1:
            name = controller_ref(own)["name"]
            return _build_workload("StatefulSet", name, len(members), 1), members
        return own, {uid_of(own)}
    parent = truth.controller_of(own) or {}
    if parent.get("kind") == "Deployment":
        return parent, set(replicas)
    if parent.get("kind") == "Rollout":
        strategy = next(iter(parent["spec"].get("strategy", {}).values()), None) or {}
        declared = parent["spec"].get("replicas", 1), strategy.get("maxUnavailable", "25%")
        limit = get_max_unavailable(_build_workload("Deployment", "", *declared))
        total = sum(replicas.values())
        return _build_workload("Deployment", name_of(parent), total, limit), set(replicas)
    return _build_workload("Deployment", name_of(own), replicas[uid_of(own)], "25%"), {uid_of(own)}


def _build_workload(kind: str, name: str, replicas: int, max_unavailable: int | str) -> JSON:
    strategy = {"rollingUpdate": {"maxUnavailable": max_unavailable}}
    spec = {"replicas": replicas, "strategy": strategy}
    return {"kind": kind, "metadata": {"name": name}, "spec": spec}


def is_protected(truth: GroundTruth, pod: JSON) -> bool:
    """Return False for a pod that has opted out, is unreachable, or is a single replica."""
    owners = [c for c in truth.revisions_of(owner_uid(pod)) if uid_of(c) == owner_uid(pod)]
    values = (get_annotations(obj).get(names.WORKLOAD_PROTECTION) for obj in (pod, *owners))
    parents = {owner_uid(owner) for owner in owners}
    deployments = (d for d in truth.all("Deployment") if uid_of(d) in parents)
    node = truth.get("Node", pod["spec"].get("nodeName", "")) or {}
    states = ((c["type"], c["status"]) for c in node.get("status", {}).get("conditions") or ())
    return (
        next(filter(None, values), "") != names.FALSE
        and ("Ready", "Unknown") not in states
        and all(deployment["spec"].get("replicas", 1) > 1 for deployment in deployments)
    )


def moves_with(pod: JSON, others: list[JSON]) -> bool:
    """Return whether the pod shares a gang or a volume with one of the other replicas."""
    if (gangs := _list_gangs(pod)) and not others:
        return True
    claims = _list_claims(pod)
    return any(gangs & _list_gangs(other) or claims & _list_claims(other) for other in others)


def _list_gangs(pod: JSON) -> set[tuple[str, str]]:
    labels = pod["metadata"].get("labels") or {}
    return {(key, labels[key]) for key in names.GANG_LABELS if key in labels}


def has_replica_returned(history: CommandHistory, node: JSON, command: JSON, pod: JSON) -> bool:
    """Return whether a pod of this pod's owner has been bound to the node during its drain."""
    truth = history.truth
    start_s = history.validated_at.get(uid_of(command), inf)
    return any(
        owner_uid(other) == owner_uid(pod) and truth.bound_at.get(uid_of(other), -inf) >= start_s
        for other in (pod, *truth.pods_since(name_of(node), inf))
    )


def get_kept_majority(workload: JSON) -> int:
    """Return the majority of a StatefulSet whose own rolling update keeps it, or else 0."""
    replicas: int = workload["spec"].get("replicas", 1)
    majority = replicas // 2 + 1
    is_kept = replicas - max(get_max_unavailable(workload), 1) >= majority
    return majority if workload["kind"] == "StatefulSet" and is_kept else 0


def _get_pdb_limit(pdb: JSON, replicas: int) -> int:
    """Return how many pods the PDB lets move at once. An integer ``minAvailable`` states none."""
    spec = pdb["spec"]
    if isinstance(spec.get("minAvailable"), str):
        return replicas - _round_up(spec["minAvailable"], replicas)
    return _round_up(spec.get("maxUnavailable", 0), replicas)


def _round_up(value: int | str, replicas: int) -> int:
    return ceil(int(value.removesuffix("%")) * replicas / 100) if isinstance(value, str) else value


def get_max_unavailable(workload: JSON) -> int:
    spec, default = workload["spec"], "25%" if workload["kind"] == "Deployment" else 1
    strategy = spec.get("strategy") or spec.get("updateStrategy") or {}
    value = (strategy.get("rollingUpdate") or {}).get("maxUnavailable", default)
    if strategy.get("type") == "Recreate":
        value = "100%"
    if isinstance(value, str):
        value = int(value.removesuffix("%")) * spec.get("replicas", 1) // 100
    return int(value)


def _list_claims(pod: JSON) -> set[str]:
    sources = (volume.get("persistentVolumeClaim") for volume in pod["spec"].get("volumes") or ())
    return {source["claimName"] for source in sources if source}


def is_wait_over(history: CommandHistory, node: JSON, command: JSON, pod: JSON) -> bool:
    """Return whether a deadline forces the pod out, or Karpenter removes its node anyway."""
    truth = history.truth
    claims = truth.node_claims_of(node)
    is_tainted = has_taint(node, names.KARPENTER_DISRUPTED)
    if truth.is_beside and (is_tainted or any(map(is_deleting, claims))):
        return True
    start_s = history.validated_at.get(uid_of(command), inf)
    ends = [start_s + length_s for length_s in history.drain_deadlines_s(node) if is_deleting(node)]
    if not is_cost_driven(command):
        wait_end_s = history.wait_end_s(node)
        ends += [start_s + history.wait_limit_s(node), inf if wait_end_s is None else wait_end_s]
    lead_s = _get_claimed_grace_s(history, node, pod) + SHORTLY_S + 2 * history.tolerances.skew_s
    return truth.time_s() + lead_s >= min(ends, default=inf)


def is_deadline_near(history: CommandHistory, node: JSON, pod: JSON) -> bool:
    """Return whether the pod may need the rest of its node's drain to stop."""
    return _is_deadline_within(history, node, pod["spec"].get("terminationGracePeriodSeconds", 30))


def overrides_floor(history: CommandHistory, node: JSON, pod: JSON) -> bool:
    """Return whether the node's deadline is so near that the pod need not wait for its replicas."""
    return _is_deadline_within(history, node, _get_claimed_grace_s(history, node, pod))


def _get_claimed_grace_s(history: CommandHistory, node: JSON, pod: JSON) -> float:
    """A pod's grace period claims at most half of the node's ``terminationGracePeriod``."""
    grace_s: float = pod["spec"].get("terminationGracePeriodSeconds", 30)
    period_s = history.grace_period_s(node)
    return grace_s if period_s is None else min(grace_s, period_s / 2)


def _is_deadline_within(history: CommandHistory, node: JSON, grace_s: float) -> bool:
    period_s = history.grace_period_s(node) or 0.0
    is_forced_out = history.get_forced_for_s(node) + grace_s + DEADLINE_MARGIN_S >= period_s
    if is_forced_out or history.truth.is_beside:  # There, only a forced drain has a deadline.
        return is_forced_out
    if names.DRAIN_DEADLINE in get_annotations(node):
        return True
    if not is_deleting(node):
        return False
    elapsed_s = (history.truth.now() - deleted_at(node)).total_seconds() + history.tolerances.skew_s
    deadline_s = min(history.drain_deadlines_s(node), default=inf)
    return elapsed_s + grace_s + DEADLINE_MARGIN_S >= deadline_s


def _loses_ready_pod(entry: WriteRecord) -> bool:
    if entry.obj.get("kind") != "Pod" or entry.old is None or not is_serving(entry.old):
        return False
    return entry.type == "DELETED" or not is_serving(entry.obj)


def tolerates_cordon(pod: JSON) -> bool:
    tolerations = pod["spec"].get("tolerations") or ()
    return any(toleration.get("key", "") in {"", names.UNSCHEDULABLE} for toleration in tolerations)
