"""Invariants for voluntary disruption: protection and workload cooldown."""

from collections.abc import Iterator
from math import inf

from tests.invariants import (
    command_history,
    concurrency,
    partial_drains,
    repair,
    rollout_deadlines,
    surge,
)
from tests.invariants.availability import COVERED, EvictionInvariant, ServerJudge
from tests.invariants.budgets import BudgetInvariant, DrainBudgetInvariant
from tests.invariants.command_history import CommandHistory, WriteInvariant
from tests.invariants.cost import CommittedCostInvariant, CostInvariant
from tests.invariants.devices import DeviceInvariant
from tests.invariants.drain_deadlines import is_deadline_near
from tests.invariants.ground_truth import (
    created_at,
    get_annotations,
    get_evicted_pod,
    get_status,
    has_condition,
    is_deleting,
    name_of,
    owner_uid,
    pdb_selects,
    uid_of,
)
from tests.invariants.methods import command_method, is_cost_driven
from tests.invariants.rollout_controls import DomainInvariant, PaceInvariant, PodWindowInvariant
from tests.invariants.rollout_majority import RolloutMajorityInvariant
from tests.invariants.running_work import RunningWorkInvariant
from tests.invariants.soft_taints import SoftTaintInvariant
from tests.invariants.surge_undo import SurgeUndoInvariant
from tests.invariants.tally import Check
from tests.invariants.windows import WindowInvariant
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.storage import WriteRecord


class ProtectionInvariant(WriteInvariant):
    """Commands do not disrupt protected pods or nodes.

    A pod is protected by ``karpenter.sh/do-not-evict``, by an exhausted PDB while it is ready, or
    by more than one PDB. A node is protected by ``do-not-disrupt``. Protection counts if it began
    before validation and still holds when the drain starts. The API server enforces PDBs, so the
    harm is a drain that cannot proceed. An exhausted PDB therefore does not count if a repair, a
    surge that the user allows, or another command that has moved one of its pods may give it room.

    Expiration and drift may take a node with protected pods if its NodeClaim has a
    ``terminationGracePeriod``. An annotated pod then stays until it needs the rest of the drain to
    stop, and ``a-pod-leaves-by-eviction`` holds PDBs until then. A protected node always stays.
    A rollout's deadline ends the protection of pods, except by the PDB of a leader or a controller.
    """

    name = "what-is-protected-stays"
    checked_kinds: tuple[str, ...] = ("Pod", "Node")
    recorded_kinds: tuple[str, ...] = ("Pod", "Node", "PodDisruptionBudget")

    def __init__(self, history: CommandHistory) -> None:
        super().__init__(history)
        self._ready_at: dict[str, float] = {}
        """By UID: since when a pod has been continuously ready."""
        self._annotated_at: dict[str, float] = {}
        """By UID: since when a pod or node has had its protecting annotation."""
        self._pdb_changed_at: dict[str, float] = {}
        """By UID: when a PDB's spec last changed."""
        self._pdb_exhausted_at: dict[str, float] = {}
        """By UID: since when a PDB has continuously allowed no disruptions."""
        self._pdb_users: dict[str, set[str]] = {}
        """By UID: the names of the commands that have moved a pod of the PDB."""

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        yield from self._check_forced_drain(entry, writer)
        for node, command in self._history.drains_by_command(entry):
            yield Check.APPLIES
            cutoff_s = self._history.knowledge_cutoff_s(command)
            if self._annotated_at.get(uid_of(node), cutoff_s) < cutoff_s:
                yield f'the node has the annotation "{names.DO_NOT_DISRUPT}"'
            if not self._history.is_forced(node, command):
                for pod in self._history.known_pods(node, command, entry):
                    yield from self._check_pod(node, pod, command, cutoff_s)

    def _check_forced_drain(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        pod, history = entry.old, self._history
        if pod is None or pod.get("kind") != "Pod" or is_deleting(pod):
            return
        if (found := history.voluntary_drain(pod, writer)) is None or not history.is_forced(*found):
            return
        yield Check.APPLIES
        cutoff_s = self._truth.time_s() - history.tolerances.staleness_s
        is_protected = self._annotated_at.get(uid_of(pod), cutoff_s) < cutoff_s
        is_protected = is_protected and not rollout_deadlines.has_given_way(found[0])
        if is_protected and not is_deadline_near(history, found[0], pod):
            yield f'the pod has the annotation "{names.DO_NOT_EVICT}", and the deadline is not near'

    def _check_pod(self, node: JSON, pod: JSON, command: JSON, cutoff_s: float) -> Iterator[str]:
        name = f"{pod['metadata']['namespace']}/{name_of(pod)}"
        is_annotated = self._annotated_at.get(uid_of(pod), cutoff_s) < cutoff_s
        if is_annotated and not rollout_deadlines.has_given_way(node):
            yield f'pod {name} has the annotation "{names.DO_NOT_EVICT}"'
        pdbs = [
            pdb
            for pdb in self._truth.all("PodDisruptionBudget")
            if pdb_selects(pdb, pod) and self._pdb_changed_at.get(uid_of(pdb), cutoff_s) < cutoff_s
        ]
        if all(rollout_deadlines.overrides_pdb(node, pdb) for pdb in pdbs):
            return
        is_ready = self._ready_at.get(uid_of(pod), cutoff_s) < cutoff_s
        is_repair = command_method(command) == "repair"
        if len(pdbs) > 1 and (is_ready or not is_repair):
            yield f"pod {name} is covered by {len(pdbs)} PDBs"
        if is_repair or not is_ready or surge.is_annotated(self._truth, pod):
            return
        for pdb in pdbs:
            if self._is_used_by_other(pdb, command, cutoff_s):
                continue
            if command_method(command) in {"drift", "expiration"} and self._is_leader(pod, pdb):
                continue
            is_exhausted = self._pdb_exhausted_at.get(uid_of(pdb), cutoff_s) < cutoff_s
            if is_exhausted and not surge.may_pass_pdb(self._truth, node, pod, pdb):
                yield f"PDB {name_of(pdb)} of pod {name} allows no disruptions"

    def _is_leader(self, pod: JSON, pdb: JSON) -> bool:
        """Return whether the PDB selects the pod by a role that another member could take over."""
        labels = pdb["spec"]["selector"].get("matchLabels", {})
        if {"primary", "master"}.isdisjoint(labels.values()):
            return False
        members = self._truth.pods_of(owner_uid(pod)) if owner_uid(pod) else ()
        return not all(pdb_selects(pdb, member) for member in members)

    def _is_used_by_other(self, pdb: JSON, command: JSON, since_s: float) -> bool:
        others = self._pdb_users.get(uid_of(pdb), set()) - {name_of(command)}
        return any(self._truth.ended_at.get(name, inf) >= since_s for name in others)

    def _record_move(self, pod: JSON) -> None:
        partial = self._history.partial_drain(pod)
        command = partial[1] if partial else command_history.evicting_command(self._truth, pod)
        for pdb in self._truth.all("PodDisruptionBudget"):
            if command is not None and pdb_selects(pdb, pod):
                self._pdb_users.setdefault(uid_of(pdb), set()).add(name_of(command))

    def record(self, entry: WriteRecord, _writer: str) -> None:
        obj, exists = entry.obj, entry.type != "DELETED"
        match obj.get("kind"):
            case "Pod":
                if get_evicted_pod(entry) or surge.is_release(entry):
                    self._record_move(obj)
                is_annotated = get_annotations(obj).get(names.DO_NOT_EVICT) == names.TRUE
                self._track(self._annotated_at, obj, holds=exists and is_annotated)
                self._track(self._ready_at, obj, holds=exists and has_condition(obj, "Ready"))
            case "Node":
                is_annotated = names.DO_NOT_DISRUPT in get_annotations(obj)
                self._track(self._annotated_at, obj, holds=exists and is_annotated)
            case "PodDisruptionBudget":
                is_same = entry.old is not None and entry.old["spec"] == obj["spec"]
                self._track(self._pdb_changed_at, obj, holds=exists and is_same)
                self._track(self._pdb_changed_at, obj, holds=exists)
                status = obj.get("status") or {}
                is_exhausted = status.get("disruptionsAllowed", 0) <= 0
                self._track(self._pdb_exhausted_at, obj, holds=exists and is_exhausted)
            case _:
                pass

    def _track(self, since: dict[str, float], obj: JSON, *, holds: bool) -> None:
        if holds:
            since.setdefault(uid_of(obj), self._truth.time_s())
        else:
            since.pop(uid_of(obj), None)


class CooldownInvariant(WriteInvariant):
    """A consolidation that launches replacements does not move a workload again within its
    cooldown. On NodePools, that holds only if a user has set the cooldown.

    A workload counts as moved when the server admits the eviction of one of its pods from a
    command's node.
    """

    name = "a-workload-is-moved-once"
    checked_kinds: tuple[str, ...] = ("Pod", "Node")
    recorded_kinds: tuple[str, ...] = ("Pod", "Disruption")

    def __init__(self, history: CommandHistory) -> None:
        super().__init__(history)
        self._moved: dict[str, dict[str, float]] = {}
        """By owner UID, then command UID: when the command last evicted one of its pods."""

    def check(self, entry: WriteRecord, _writer: str) -> Iterator[str]:
        tolerances = self._history.tolerances
        for node, command in self._history.drains_by_command(entry):
            if not command["spec"].get("replacements") or not is_cost_driven(command):
                continue
            pool = self._truth.node_pool_for(node) or {}
            if not tolerances.is_cooldown_set and pool.get("kind") != "Provisioner":
                continue
            yield Check.APPLIES
            validated_s = self._history.knowledge_cutoff_s(command) + tolerances.staleness_s
            after_s = validated_s - max(tolerances.cooldown_s - tolerances.skew_s, 0.0)
            for pod in self._history.known_pods(node, command, entry):
                yield from self._check_pod(pod, command, after_s)

    def _check_pod(self, pod: JSON, command: JSON, after_s: float) -> Iterator[str]:
        for command_uid, at_s in self._moved.get(owner_uid(pod), {}).items():
            if command_uid != uid_of(command) and at_s > after_s:
                yield (f"the workload of pod {name_of(pod)} was already moved at t={at_s:.0f}s")

    def record(self, entry: WriteRecord, writer: str) -> None:
        old, new = entry.old, entry.obj
        if new.get("kind") == "Disruption":
            if entry.type == "DELETED" and not writer:
                self._forget(uid_of(new))
            return
        if not writer or old is None or is_deleting(old):
            return
        partial = self._history.partial_drain(old)
        command = partial[1] if partial else command_history.evicting_command(self._truth, old)
        if command is None:
            return
        # Skip a pod that arrived after validation by tolerating the cordon: the command could not
        # have known about it.
        if created_at(old) > created_at(command) and not _is_in_moved_status(old, command):
            return
        # A command deletes nothing before validation, so this drain follows a user's deletion.
        if uid_of(command) not in self._history.validated_at and not partial:
            return
        if owner_uid(old):
            by_command = self._moved.setdefault(owner_uid(old), {})
            by_command[uid_of(command)] = self._truth.time_s()

    def _forget(self, command: str) -> None:
        """Forget the evictions of a Disruption that a user deleted, because unmoor has lost them
        too.
        """
        for moved in self._moved.values():
            moved.pop(command, None)


class OscillationInvariant(WriteInvariant):
    """Consolidation does not go round in circles.

    Every command lowers the price, as ``no-bill-rises`` checks. An earlier state can therefore
    return only if a moved pod finds no room and a node is launched for it. After that, no
    consolidation that begins within the cooldown moves its workload again.
    """

    name = "consolidation-does-not-oscillate"
    checked_kinds: tuple[str, ...] = ("Pod", "Node")
    recorded_kinds: tuple[str, ...] = ("Disruption",)

    def __init__(self, history: CommandHistory) -> None:
        super().__init__(history)
        self._stranded: dict[str, tuple[float, list[str]]] = {}
        """By command UID: when it succeeded, and the owners whose pods found no room."""
        self._created_at: dict[str, float] = {}

    def check(self, entry: WriteRecord, _writer: str) -> Iterator[str]:
        history, tolerances = self._history, self._history.tolerances
        for node, command in history.drains_by_command(entry):
            if not is_cost_driven(command):
                continue
            yield Check.APPLIES
            owners = {owner_uid(pod): pod for pod in history.known_pods(node, command, entry)}
            known_until_s = self._created_at.get(uid_of(command), -inf) - tolerances.staleness_s
            since_s = history.truth.time_s() - tolerances.cooldown_s + tolerances.skew_s
            for at_s, uids in self._stranded.values():
                if not since_s < at_s < known_until_s:
                    continue
                for uid in owners.keys() & uids:
                    yield f"the workload of pod {name_of(owners[uid])} had no room at t={at_s:.0f}s"

    def record(self, entry: WriteRecord, _writer: str) -> None:
        command, now_s = entry.obj, self._history.truth.time_s()
        self._created_at.setdefault(uid_of(command), now_s)
        if entry.type == "DELETED":
            self._stranded.pop(uid_of(command), None)
        elif command_history.command_phase(command) == "Succeeded":
            owners = list(get_status(command).get("homeless") or ())
            self._stranded.setdefault(uid_of(command), (now_s, owners))


def _is_in_moved_status(pod: JSON, command: JSON) -> bool:
    """Return whether validation recorded the pod's owner in ``status.moved``."""
    moved = get_status(command).get("moved") or ()
    return owner_uid(pod) in {owner["uid"] for owner in moved}


def disruption_invariants(
    history: CommandHistory, judge: ServerJudge
) -> tuple[WriteInvariant, ...]:
    return (
        ProtectionInvariant(history),
        rollout_deadlines.RolloutDeadlineInvariant(history),
        BudgetInvariant(history),
        DrainBudgetInvariant(history),
        WindowInvariant(history),
        PodWindowInvariant(history),
        PaceInvariant(history),
        DomainInvariant(history),
        repair.RepairInvariant(history),
        CooldownInvariant(history),
        CostInvariant(history),
        CommittedCostInvariant(history),
        OscillationInvariant(history),
        concurrency.CommandLimitInvariant(history),
        concurrency.ReservationInvariant(history),
        *(EvictionInvariant(history, judge, name) for name in COVERED),
        RolloutMajorityInvariant(history),
        RunningWorkInvariant(history),
        surge.SurgeRecoveryInvariant(history, judge),
        SurgeUndoInvariant(history),
        DeviceInvariant(history),
        SoftTaintInvariant(history),
        partial_drains.SpareReplicaInvariant(history),
        partial_drains.HoldInvariant(history),
        partial_drains.TaintInvariant(history),
        partial_drains.RecordInvariant(history),
        partial_drains.RecoveryInvariant(history),
    )
