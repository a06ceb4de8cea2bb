"""Invariants for the evictions that only make room on a node that stays.

Those of budgets, windows, paces, domains and last replicas cover these evictions too.
"""

from collections.abc import Iterator
from math import inf

from tests.invariants.command_history import CommandHistory, WriteInvariant, command_phase
from tests.invariants.ground_truth import (
    get_annotations,
    get_evicted_pod,
    get_status,
    is_active,
    is_deleting,
    is_serving,
    is_workload,
    list_marks,
    list_partial_drains,
    name_of,
    owner_uid,
    uid_of,
)
from tests.invariants.replacements import check_replacements_initialized
from tests.invariants.tally import Check
from unmoor.model import names
from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.storage import WriteRecord

REPACK_SETTING = "unmoor.repack"
MIN_BACKOFF_S = 3600.0
_STATELESS_VOLUME_FIELDS = {"name", "configMap", "secret", "projected", "downwardAPI"}


class _EvictionInvariant(WriteInvariant):
    """Checks each eviction of a partial drain, given the objects whose state forbids one."""

    checked_kinds: tuple[str, ...] = ("Pod",)

    def __init__(self, history: CommandHistory) -> None:
        super().__init__(history)
        self._forbids_since: dict[str, float] = {}
        """By UID: since when an object has continuously been in such a state."""

    def check(self, entry: WriteRecord, _writer: str) -> Iterator[str]:
        if (pod := get_evicted_pod(entry)) and (found := self._history.partial_drain(pod)):
            yield Check.APPLIES
            yield from self._check_eviction(pod, *found)

    def record(self, entry: WriteRecord, _writer: str) -> None:
        if self._forbids(entry):
            self._forbids_since.setdefault(uid_of(entry.obj), self._truth.time_s())
        else:
            self._forbids_since.pop(uid_of(entry.obj), None)

    def _is_known_to_forbid(self, uid: str) -> bool:
        cutoff_s = self._truth.time_s() - self._history.tolerances.staleness_s
        return self._forbids_since.get(uid, inf) < cutoff_s

    def _forbids(self, entry: WriteRecord) -> bool:
        raise NotImplementedError

    def _check_eviction(self, pod: JSON, node: JSON, command: JSON) -> Iterator[str]:
        raise NotImplementedError


class SpareReplicaInvariant(_EvictionInvariant):
    """No single replica, running work or pod with a volume is evicted to make room."""

    name = "only-spare-replicas-make-room"
    recorded_kinds: tuple[str, ...] = ("ReplicaSet",)

    def _forbids(self, entry: WriteRecord) -> bool:
        obj = entry.obj
        return obj.get("kind") == "ReplicaSet" and obj["spec"].get("replicas", 1) <= 1

    def _check_eviction(self, pod: JSON, node: JSON, command: JSON) -> Iterator[str]:
        del node, command
        parents = {uid_of(rs): owner_uid(rs) for rs in self._truth.all("ReplicaSet")}
        parent = parents.get(owner_uid(pod))
        has_revisions = bool(parent) and [*parents.values()].count(parent or "") > 1
        if not owner_uid(pod) or (self._is_known_to_forbid(owner_uid(pod)) and not has_revisions):
            yield "it is a single replica"
        if pod["spec"].get("restartPolicy", "Always") != "Always":
            yield "it runs to completion"
        for volume in pod["spec"].get("volumes") or ():
            if volume.keys() - _STATELESS_VOLUME_FIELDS:
                yield f"it has the volume {volume['name']}"


class HoldInvariant(_EvictionInvariant):
    """A partial drain waits for its replacements, and stops with its command, for a hold, or when
    ``unmoor.repack`` is turned off.
    """

    name = "a-partial-drain-respects-holds"
    recorded_kinds: tuple[str, ...] = ("Pod", "Node", "NodePool", "Disruption", "ConfigMap")

    def _forbids(self, entry: WriteRecord) -> bool:
        if entry.obj.get("kind") == "Disruption":
            return entry.type == "DELETED" or not is_active(entry.obj)
        if entry.obj.get("kind") == "ConfigMap":
            return bool((entry.obj.get("data") or {}).get(REPACK_SETTING) == names.FALSE)
        keys = (names.DO_NOT_DISRUPT, names.DO_NOT_EVICT, names.PAUSED)
        return names.TRUE in map(get_annotations(entry.obj).get, keys)

    def _check_eviction(self, pod: JSON, node: JSON, command: JSON) -> Iterator[str]:
        yield from check_replacements_initialized(self._truth, command)
        if self._is_known_to_forbid(uid_of(command)):
            yield f"{name_of(command)} has ended"
        if any(self._is_known_to_forbid(uid_of(config)) for config in self._truth.all("ConfigMap")):
            yield f"{REPACK_SETTING} is off"
        for obj in filter(None, (pod, node, self._truth.node_pool_for(node))):
            if self._is_known_to_forbid(uid_of(obj)):
                yield f"an annotation protects {obj['kind']} {name_of(obj)}"


class TaintInvariant(_EvictionInvariant):
    """The node is tainted while its pods leave, and is otherwise left in service.

    The taint and those pods are gone before the command drains the nodes that it removes.
    """

    name = "a-partly-drained-node-is-only-tainted"
    checked_kinds: tuple[str, ...] = ("Pod", "Node")
    recorded_kinds: tuple[str, ...] = ("Node",)

    def _forbids(self, entry: WriteRecord) -> bool:
        return not _get_taint_value(entry.obj)

    def _check_eviction(self, pod: JSON, node: JSON, command: JSON) -> Iterator[str]:
        del pod, command
        if self._is_known_to_forbid(uid_of(node)):
            yield f"node {name_of(node)} is not tainted, so its replacement pod may return there"

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        yield from super().check(entry, writer)
        if entry.old and entry.obj.get("kind") == "Node":
            yield from self._check_marks(entry.old, entry.obj)
        for _, command in self._history.drains_by_command(entry):
            for drain in list_partial_drains(command):
                yield Check.APPLIES
                yield from self._check_room(command, drain)

    def _check_marks(self, old: JSON, new: JSON) -> Iterator[str]:
        """A node that is deleted, or that a later command removes, is drained as usual."""
        is_removed = name_of(new) in self._truth.deleted_nodes
        if not _get_taint_value(new) or is_removed or self._history.commands_for_node(new):
            return
        yield Check.APPLIES
        if new["spec"].get("unschedulable") and not old["spec"].get("unschedulable"):
            yield "the node is cordoned although it stays"
        added = set(list_marks(new)).difference(list_marks(old))
        for mark in sorted(added & {names.EXCLUDE_FROM_LOAD_BALANCERS, names.TO_BE_DELETED}):
            yield f"{mark} takes the node out of its load balancers although it stays"

    def _check_room(self, command: JSON, drain: JSON) -> Iterator[str]:
        node = self._truth.get("Node", drain["node"]["name"])
        if node is None:
            return
        if _get_taint_value(node) == name_of(command):
            yield f"node {name_of(node)} still has the taint {names.MAKING_ROOM}"
        for pod in filter(is_workload, self._truth.pods_on(name_of(node))):
            if uid_of(pod) in drain["pods"].values():
                yield f"pod {name_of(pod)} still takes up the room on node {name_of(node)}"


class RecordInvariant(_EvictionInvariant):
    """After a command is cancelled, its workloads are not displaced again for an hour.

    A user who deletes the cancelled Disruption allows another attempt.
    """

    name = "a-partial-drain-is-remembered"
    recorded_kinds: tuple[str, ...] = ("Pod", "Disruption")

    def __init__(self, history: CommandHistory) -> None:
        super().__init__(history)
        self._owners: dict[str, set[str]] = {}
        """By command UID: the owners whose pods it has evicted to make room."""

    def _forbids(self, entry: WriteRecord) -> bool:
        return entry.obj.get("kind") == "Disruption" and command_phase(entry.obj) == "Cancelled"

    def record(self, entry: WriteRecord, writer: str) -> None:
        super().record(entry, writer)
        pod = get_evicted_pod(entry) if writer else None
        if pod and (found := self._history.partial_drain(pod)):
            self._owners.setdefault(uid_of(found[1]), set()).add(owner_uid(pod))
        elif not writer and (entry.type == "DELETED" or is_deleting(entry.obj)):
            self._owners.pop(uid_of(entry.obj), None)

    def _check_eviction(self, pod: JSON, node: JSON, command: JSON) -> Iterator[str]:
        del node
        tolerances = self._history.tolerances
        _, created_s = self._truth.command_starts[uid_of(command)]
        for uid, owners in self._owners.items():
            gap_s = created_s - self._forbids_since.get(uid, inf)
            is_early = tolerances.staleness_s < gap_s < MIN_BACKOFF_S - 2 * tolerances.skew_s
            if is_early and owner_uid(pod) in owners:
                yield f"a command that was cancelled {gap_s:.0f}s earlier evicted its workload too"


class RecoveryInvariant(WriteInvariant):
    """A command succeeds only once a displaced workload has a new ready pod, or says that it has
    stopped waiting.

    A workload is exempt once it is scaled or loses an unready pod, since the pod that it lacks may
    then be missing for another reason.
    """

    name = "a-displaced-workload-is-awaited"
    checked_kinds: tuple[str, ...] = ("Disruption",)
    recorded_kinds: tuple[str, ...] = ("Pod", "ReplicaSet")

    def __init__(self, history: CommandHistory) -> None:
        super().__init__(history)
        self._awaited: dict[str, tuple[str, str, float]] = {}
        """By owner UID: the UID of the command, the name of the evicted pod, and the time."""

    def check(self, entry: WriteRecord, _writer: str) -> Iterator[str]:
        command = entry.obj
        if not list_partial_drains(command):
            return
        if command_phase(command) == "Succeeded" != command_phase(entry.old or {}):
            yield Check.APPLIES
            cutoff_s = self._truth.time_s() - self._history.tolerances.staleness_s
            has_given_up = get_status(command).get("outcome") == "NotRecovered"
            for uid, name, at_s in self._awaited.values():
                if uid == uid_of(command) and at_s < cutoff_s and not has_given_up:
                    yield f"no pod has become ready in place of {name}"

    def record(self, entry: WriteRecord, writer: str) -> None:
        obj, old, pod = entry.obj, entry.old, get_evicted_pod(entry)
        if writer and pod and (found := self._history.partial_drain(pod)):
            if self._leaves_too_few(pod, found[1]):
                eviction = (uid_of(found[1]), name_of(pod), self._truth.time_s())
                self._awaited[owner_uid(pod)] = eviction
        elif old and obj.get("kind") == "ReplicaSet":
            if entry.type == "DELETED" or old["spec"] != obj["spec"]:
                self._awaited.pop(uid_of(obj), None)
        elif old and obj.get("kind") == "Pod" and not is_serving(old) and (pod or is_serving(obj)):
            self._awaited.pop(owner_uid(obj), None)

    def _leaves_too_few(self, pod: JSON, command: JSON) -> bool:
        """Pods that were unready before the command began do not count as missing."""
        uid = owner_uid(pod)
        moved = (*command["spec"].get("moved", ()), *get_status(command).get("moved", ()))
        before = [owner.get("ready", 0) for owner in moved if owner["uid"] == uid]
        owners = (rs for rs in self._truth.all("ReplicaSet") if uid_of(rs) == uid)
        desired = sum(rs["spec"].get("replicas", 1) for rs in owners)
        return bool(sum(map(is_serving, self._truth.pods_of(uid))) < min([desired, *before]))


def _get_taint_value(node: JSON) -> str:
    taints = node["spec"].get("taints") or ()
    return next((str(t.get("value", "")) for t in taints if t["key"] == names.MAKING_ROOM), "")
