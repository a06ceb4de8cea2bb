"""The history of disruption commands, and which command deleted which node.

A command has passed validation when its phase becomes ``Deleting``. The invariants assume that
validation saw every change older than ``staleness_s``, the maximum age of unmoor's cache.
"""

from collections import Counter
from collections.abc import Iterator
from datetime import datetime
from math import inf

from tests.invariants import local_volumes
from tests.invariants.ground_truth import (
    GroundTruth,
    InvariantTolerances,
    created_at,
    get_annotations,
    get_evicted_pod,
    get_status,
    is_active,
    is_deleting,
    is_observed,
    is_terminating,
    is_workload,
    list_marks,
    name_of,
    read_wait_starts,
    starts_partial_drain,
    uid_of,
)
from tests.invariants.methods import is_eventual
from unmoor.model import duration, names
from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.storage import WriteRecord

EXPIRY_LEAD_S = 600.0
"""Beside Karpenter, a wait ends this long before the node expires, to replace it first."""


class CommandHistory:
    """Records when each command passed validation and which nodes it deleted.

    ``validated_at`` is keyed by command UID. ``deleted_for`` maps a node's UID to its command's
    UID.
    """

    def __init__(self, truth: GroundTruth, tolerances: InvariantTolerances) -> None:
        self.truth = truth
        self.tolerances = tolerances
        self.validated_at: dict[str, float] = {}
        self.deleted_for: dict[str, str] = {}
        self._deleted_nodes: dict[str, tuple[JSON, float]] = {}
        self._grace_periods: dict[str, float] = {}
        """By provider ID: the NodeClaim's ``terminationGracePeriod``, in seconds."""
        self._validated_by: dict[str, str] = {}
        """By command UID: the process that validated it."""
        self._started_drains: set[tuple[str, str]] = set()
        """The UIDs of the node and the command, for each drain that has started."""
        self.coverage: Counter[str] = Counter()
        """Number of commands that reached each phase, keyed as ``METHOD/delete PHASE``."""

    def deletions_by_command(self, entry: WriteRecord) -> Iterator[tuple[JSON, JSON]]:
        """Yield (node, command) if unmoor's write deletes a node for a command.

        Beside Karpenter it deletes the NodeClaim for that. A node that goes anyway, because its
        counterpart or instance is terminating, does not count.
        """
        old, truth = entry.old, self.truth
        if (
            old is None
            or is_deleting(old)
            or not (entry.type == "DELETED" or is_deleting(entry.obj))
        ):
            return
        if old.get("kind") == "Node" and self._has_live_claim(old):
            yield from self._pair_with_commands(old)
        elif old.get("kind") == "NodeClaim" and truth.is_beside:
            for node in truth.nodes_for(get_status(old).get("providerID", "")):
                yield from self._pair_with_commands(node)

    def drains_by_command(self, entry: WriteRecord) -> Iterator[tuple[JSON, JSON]]:
        """Yield (node, command) if unmoor's write starts a command's drain of a node.

        That write is the node's deletion, or beside Karpenter the taint that announces the drain.
        A node that stays in its load balancers gets that taint after its first eviction.
        """
        if not self.truth.is_beside:
            yield from self.deletions_by_command(entry)
            return
        for node, command in (*self.announcements_by_command(entry), *self._early_evictions(entry)):
            if (uid_of(node), uid_of(command)) not in self._started_drains:
                yield node, command

    def _early_evictions(self, entry: WriteRecord) -> Iterator[tuple[JSON, JSON]]:
        pod = get_evicted_pod(entry)
        name = pod["spec"].get("nodeName", "") if pod else ""
        node = self.truth.get("Node", name) if name in self.truth.load_balancer_nodes else None
        if node is not None and self._has_live_claim(node):
            yield from self._pair_with_commands(node)

    def announcements_by_command(self, entry: WriteRecord) -> Iterator[tuple[JSON, JSON]]:
        """Yield (node, command) if unmoor's write announces a drain before the node's deletion."""
        if (node := entry.old) and node.get("kind") == "Node" and self._has_live_claim(node):
            added = set(list_marks(entry.obj)).difference(list_marks(node))
            yield from self._pair_with_commands(node) if names.TO_BE_DELETED in added else ()

    def _has_live_claim(self, node: JSON) -> bool:
        claims = self.truth.node_claims_of(node)
        return bool(claims) and not any(map(is_deleting, claims))

    def _pair_with_commands(self, node: JSON) -> Iterator[tuple[JSON, JSON]]:
        instance = self.truth.instance_for(node["spec"].get("providerID", ""))
        if is_deleting(node) or instance is None or is_terminating(instance):
            return
        commands = self.commands_for_node(node)
        active = [command for command in commands if is_active(command)]
        # Prefer the command named in the node's annotation to one that a user deleted.
        annotated = self.truth.get("Disruption", get_annotations(node).get(names.DISRUPTION, ""))
        named = [c for c in active if annotated is not None and uid_of(c) == uid_of(annotated)]
        yield from ((node, command) for command in named or active or commands)

    def commands_for_node(self, node: JSON) -> list[JSON]:
        """Return the commands that include the node, including recently deleted ones."""
        commands = self.truth.commands_since(self.tolerances.staleness_s)
        return [c for c in commands if uid_of(node) in command_node_uids(c)]

    def grace_period_s(self, node: JSON) -> float | None:
        return self._grace_periods.get(node["spec"].get("providerID", ""))

    def wait_limit_s(self, node: JSON) -> float:
        period_s = self.grace_period_s(node)
        return self.tolerances.max_wait_s if period_s is None else period_s

    def has_no_deadline(self, node: JSON) -> bool:
        """Return whether a local volume exempts the node from the end of its wait."""
        is_set = self.tolerances.is_max_wait_set or self.grace_period_s(node) is not None
        return local_volumes.has_no_deadline(self.truth, node, is_limit_set=is_set)

    def is_kept_by_volume(self, node: JSON) -> bool:
        """Return whether a local volume may keep the node for longer than any limit."""
        return self.has_no_deadline(node) or local_volumes.awaits_replica(self.truth, node)

    def wait_end_s(self, node: JSON) -> float | None:
        """Return when the node's wait ends, if it has an end. Karpenter's expiry limits it too."""
        if self.has_no_deadline(node):
            return None
        truth, ends = self.truth, [self._get_announced_end_s(node)]
        if truth.is_beside:
            for claim in truth.node_claims_of(node):
                if (lifetime := claim["spec"]["expireAfter"]) != "Never":
                    left_s = (
                        duration.parse(lifetime) - (truth.now() - created_at(claim)).total_seconds()
                    )
                    ends.append(truth.time_s() + left_s - EXPIRY_LEAD_S)
        return min((end_s for end_s in ends if end_s is not None), default=None)

    def _get_announced_end_s(self, node: JSON) -> float | None:
        starts = [*read_wait_starts(node).values()]
        if self.grace_period_s(node) is not None:
            taints = node["spec"].get("taints") or ()
            starts += [
                datetime.fromisoformat(t["timeAdded"]) for t in taints if t["key"] == names.WAITING
            ]
        if not starts:
            return None
        waited = self.truth.now() - min(starts)
        return self.truth.time_s() - waited.total_seconds() + self.wait_limit_s(node)

    def is_forced(self, node: JSON, command: JSON) -> bool:
        """Return whether the command may take the node despite its PDBs and protected pods."""
        return is_eventual(command) and self.grace_period_s(node) is not None

    def get_forced_for_s(self, node: JSON) -> float:
        """Return how long a forced drain has lasted. It may start before the node's deletion."""
        forcing = (c for c in self.commands_for_node(node) if self.is_forced(node, c))
        start_s = min((self.validated_at.get(uid_of(c), inf) for c in forcing), default=inf)
        # One wrong clock writes the start, and another reads it.
        return self.truth.time_s() - start_s + 2 * self.tolerances.skew_s

    def drain_deadlines_s(self, node: JSON) -> list[float]:
        """Return each time after the node's deletion at which its drain may be cut off."""
        annotation = get_annotations(node).get(names.DRAIN_DEADLINE, "")
        is_valid = annotation.endswith("s") and annotation[:-1].isdigit()
        annotated_s = float(annotation[:-1]) if is_valid else None
        lengths = (self.tolerances.deadline_s, annotated_s, self.grace_period_s(node))
        return [length_s for length_s in lengths if length_s is not None]

    def voluntary_drain(self, pod: JSON, writer: str) -> tuple[JSON, JSON] | None:
        """Return the pod's node and the command that drains it, if the writer must know of that.

        A drain is not voluntary once a user has deleted the node or the cloud interrupts it.
        """
        truth = self.truth
        node = truth.get("Node", pod["spec"].get("nodeName", ""))
        command = evicting_command(truth, pod)
        if node is None or command is None or not is_active(command):
            return None
        if name_of(node) in (get_status(command).get("leftOut") or {}):
            return None
        if is_deleting(node) and uid_of(node) not in self.deleted_for:
            return None
        draining_s = truth.time_s() - self.validated_at.get(uid_of(command), inf)
        is_own = self._validated_by.get(uid_of(command)) == writer
        claims = truth.node_claims_of(node)
        marks = {names.RECLAIM_AT, names.INTERRUPTED}
        is_interrupted = any(marks & get_annotations(claim).keys() for claim in claims)
        is_known = is_own or draining_s > self.tolerances.staleness_s
        return (node, command) if is_known and not is_interrupted else None

    def partial_drain(self, pod: JSON) -> tuple[JSON, JSON] | None:
        """Return the pod's node and the command that evicts the pod to make room there, if any."""
        if (command := self.truth.displaced_by.get(uid_of(pod))) is None:
            return None
        node = self.truth.get("Node", pod["spec"].get("nodeName", ""))
        return (node, command) if node and name_of(node) not in self.truth.deleted_nodes else None

    def recent_node(self, name: str) -> JSON | None:
        """Return the named node, or its last state if it was deleted too recently for unmoor to
        know.
        """
        deleted, at_s = self._deleted_nodes.get(name, (None, 0.0))
        is_recent = self.truth.time_s() - at_s < self.tolerances.watch_lag_s
        return self.truth.get("Node", name) or (deleted if is_recent else None)

    def knowledge_cutoff_s(self, command: JSON) -> float:
        """Return the time after which changes may be unknown to the command."""
        at_s = self.validated_at.get(uid_of(command), self.truth.time_s())
        return at_s - self.tolerances.staleness_s

    def known_pods(self, node: JSON, command: JSON, entry: WriteRecord | None = None) -> list[JSON]:
        """Return the node's non-terminating workload pods that the command must have seen.

        They include the pod that the write ``entry`` evicts.
        """
        cutoff_s = self.knowledge_cutoff_s(command)
        pods = self.truth.pods_on(name_of(node))
        if entry is not None and (evicted := get_evicted_pod(entry)):
            pods.append(evicted)
        return [
            pod
            for pod in pods
            if is_workload(pod)
            and not is_deleting(pod)
            and self.truth.bound_at.get(uid_of(pod), cutoff_s) < cutoff_s
        ]

    def record(self, entry: WriteRecord, writer: str) -> None:
        """Record a write. ``writer`` is "" unless unmoor made it."""
        obj = entry.obj
        if obj.get("kind") == "Disruption" and entry.type != "DELETED" and not is_observed(obj):
            self._record_phase(entry.old, obj)
            if starts_partial_drain(entry, "taintedAt"):
                self.coverage["commands with a partial drain"] += 1
            if command_phase(obj) == "Deleting":
                self._validated_by.setdefault(uid_of(obj), writer)
        if obj.get("kind") == "NodeClaim" and (period := obj["spec"].get("terminationGracePeriod")):
            self._grace_periods[get_status(obj).get("providerID", "-")] = duration.parse(period)
        if obj.get("kind") == "Node" and entry.type == "DELETED":
            self._deleted_nodes[name_of(obj)] = (obj, self.truth.time_s())
        if writer:
            for node, command in self.drains_by_command(entry):
                self._started_drains.add((uid_of(node), uid_of(command)))
            for node, command in self.deletions_by_command(entry):
                self.deleted_for[uid_of(node)] = uid_of(command)
                if self.is_forced(node, command):
                    self.coverage["commands with a grace period"] += 1

    def _record_phase(self, old: JSON | None, new: JSON) -> None:
        phase = command_phase(new)
        if phase == "Deleting":
            self.validated_at.setdefault(uid_of(new), self.truth.time_s())
        if old is None or phase != command_phase(old):
            action = "replace" if new["spec"].get("replacements") else "delete"
            self.coverage[f"{new['spec'].get('method', '')}/{action} {phase}"] += 1
            is_consolidation = new["spec"].get("method") == "consolidation"
            if (
                is_consolidation
                and phase == "Succeeded"
                and new["spec"].get("replacements", ())[1:]
            ):
                self.coverage["commands repack"] += 1


class WriteInvariant:
    """An invariant with a history of its own. It sees only writes to the kinds that it names."""

    name: str
    checked_kinds: tuple[str, ...]
    recorded_kinds: tuple[str, ...] = ()
    checks_other_writers = False
    """Whether ``check`` also gets the writes that unmoor did not make, with "" as the writer."""

    def __init__(self, history: CommandHistory) -> None:
        self._history, self._truth = history, history.truth

    def check(self, entry: WriteRecord, writer: str, /) -> Iterator[str]:
        """Yield the violations in one of unmoor's writes. Called before ``record``."""
        raise NotImplementedError

    def record(self, entry: WriteRecord, writer: str, /) -> None:
        """Record a write. ``writer`` is "" unless unmoor made it."""
        raise NotImplementedError


def command_node_uids(command: JSON) -> list[str]:
    return [str(node["uid"]) for node in command["spec"].get("nodes") or ()]


def command_phase(command: JSON) -> str:
    return str(get_status(command).get("phase", "Pending"))


def evicting_command(truth: GroundTruth, pod: JSON) -> JSON | None:
    """Return the command named in the annotation of the pod's node, if the command lists that
    node.
    """
    node = truth.get("Node", pod["spec"].get("nodeName", ""))
    name = get_annotations(node).get(names.DISRUPTION, "") if node is not None else ""
    command = truth.get("Disruption", name) if name else None
    owns_node = (
        node is not None and command is not None and uid_of(node) in command_node_uids(command)
    )
    return command if owns_node else None
