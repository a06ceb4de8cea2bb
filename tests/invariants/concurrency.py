"""Invariants for commands that run at the same time: their number, workloads and capacity.

Each is checked when a Disruption is created, against the commands that its creator must have seen.
Reservations are checked again whenever the command gets a new plan.
"""

from collections.abc import Iterable, Iterator
from math import inf

from tests.invariants.command_history import CommandHistory, WriteInvariant, command_phase
from tests.invariants.ground_truth import (
    TERMINAL_POD_PHASES,
    get_status,
    is_active,
    is_deleting,
    list_drained,
    list_partly_drained,
    name_of,
    uid_of,
)
from tests.invariants.replacements import get_moves
from tests.invariants.tally import Check
from unmoor.model import quantity
from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.storage import WriteRecord


class _ConcurrencyInvariant(WriteInvariant):
    checked_kinds: tuple[str, ...] = ("Disruption",)
    recorded_kinds: tuple[str, ...] = ("Disruption",)

    def __init__(self, history: CommandHistory) -> None:
        super().__init__(history)
        self._stalled_until: dict[str, float] = {}
        """By command UID: when its mark as stalled was last removed."""

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        command, staleness_s = entry.obj, self._history.tolerances.staleness_s
        if not self._is_checked(entry):
            return
        others = [
            other
            for other in self._truth.all("Disruption")
            if uid_of(other) != uid_of(command)
            and is_active(other)
            and not get_status(other).get("stalled")
            and self._stalled_until.get(uid_of(other), -inf) < self._truth.time_s() - staleness_s
            and not self._truth.is_unseen_command(other, writer, staleness_s)
        ]
        if others:
            yield Check.APPLIES
            yield from self._check_new(command, others)

    def _is_checked(self, entry: WriteRecord) -> bool:
        return entry.type == "ADDED"

    def _check_new(self, command: JSON, others: list[JSON]) -> Iterator[str]:
        raise NotImplementedError

    def record(self, entry: WriteRecord, _writer: str) -> None:
        if get_status(entry.old).get("stalled"):
            self._stalled_until[uid_of(entry.obj)] = self._truth.time_s()


class CommandLimitInvariant(_ConcurrencyInvariant):
    """No more commands are active than ``unmoor.maxConcurrentCommands`` allows, not counting
    stalled ones. Without that setting, only one at a time disrupts Provisioners' nodes.
    """

    name = "one-command-at-a-time"

    def _check_new(self, command: JSON, others: list[JSON]) -> Iterator[str]:
        self._history.coverage["commands concurrent"] += 1
        limit = self._history.tolerances.max_concurrent_commands
        if limit is None:
            limit = 1
            others = [other for other in others if not other["spec"].get("concurrent")]
            others = others if self._has_node_pool_node(command) else []
        if len(others) >= limit:
            yield f"command {name_of(others[0])} is still active, and the limit is {limit}"

    def _has_node_pool_node(self, command: JSON) -> bool:
        nodes = (self._truth.get("Node", node["name"]) for node in command["spec"]["nodes"])
        pools = (self._truth.node_pool_for(node) for node in nodes if node is not None)
        return any(pool is not None and pool["kind"] == "Provisioner" for pool in pools)


class ReservationInvariant(_ConcurrencyInvariant):
    """A command leaves alone the capacity that is planned for the pods of others.

    If a user has set a workload cooldown, it also leaves alone the workloads that they move.
    A command whose template has failed keeps no workload, since only another move can repair it.
    A running command can add a target while a search chooses that node. The new command cannot
    have seen that, so it has until the end of the phase Pending to leave the node out.
    """

    name = "no-capacity-is-promised-twice"

    def __init__(self, history: CommandHistory) -> None:
        super().__init__(history)
        self._added_at: dict[str, float] = {}
        """By target: when a running command last added it to its moves."""
        self._contested: dict[str, list[str]] = {}
        """By command UID: its nodes that became the targets of others while it was created."""

    def check(self, entry: WriteRecord, writer: str) -> Iterator[str]:
        yield from super().check(entry, writer)
        command = entry.obj
        if command_phase(command) in {"Launching", "Deleting"}:
            yield from self._check_contested(command)

    def record(self, entry: WriteRecord, writer: str) -> None:
        super().record(entry, writer)
        if entry.old is not None:
            added = get_moves(entry.obj).keys() - get_moves(entry.old).keys()
            self._added_at |= dict.fromkeys(added, self._truth.time_s())

    def _check_contested(self, command: JSON) -> Iterator[str]:
        left_out = get_status(command).get("leftOut") or {}
        for node in self._contested.pop(uid_of(command), ()):
            launching = (
                c for c in self._truth.all("Disruption") if command_phase(c) == "Launching"
            )
            if node not in left_out and any(f"node/{node}" in get_moves(c) for c in launching):
                yield f"another command is about to move pods to node {node}"

    def _is_checked(self, entry: WriteRecord) -> bool:
        """A new plan replaces the spec, and an added replacement changes only the moves."""
        if entry.old is None:
            return True
        has_new_spec = entry.old["spec"] != entry.obj["spec"]
        return has_new_spec or get_moves(entry.old) != get_moves(entry.obj)

    def _check_new(self, command: JSON, others: list[JSON]) -> Iterator[str]:
        moving = (other for other in others if not _has_failed_health(other))
        moved = {owner["uid"] for other in moving for owner in other["spec"].get("moved") or ()}
        for owner in command["spec"].get("moved") or ():
            if owner["uid"] in moved:
                self._history.coverage["commands share a workload"] += 1
                if self._history.tolerances.cooldown_s and self._history.tolerances.is_cooldown_set:
                    yield f"another command is still moving {owner['kind']} {owner['name']}"
        launching = [other for other in others if command_phase(other) == "Launching"]
        targets = {target for other in launching for target in get_moves(other)}
        partly_drained = {
            node["name"] for other in launching for node in list_partly_drained(other)
        }
        seen_until_s = self._truth.time_s() - self._history.tolerances.staleness_s
        for ref in list_drained(command):
            target = f"node/{ref['name']}"
            if target in targets and self._added_at.get(target, -inf) > seen_until_s:
                self._contested.setdefault(uid_of(command), []).append(ref["name"])
            elif target in targets or ref["name"] in partly_drained:
                yield f"another command is about to move pods to node {ref['name']}"
        for target in sorted(targets.intersection(get_moves(command))):
            node = self._truth.get("Node", target.removeprefix("node/"))
            if node is not None:
                yield from self._check_node(node, command, launching)

    def _check_node(self, node: JSON, command: JSON, others: list[JSON]) -> Iterator[str]:
        """Reservations that no longer fit by themselves are exempt: their pods go elsewhere."""
        cutoff_s = self._history.knowledge_cutoff_s(command)
        bound = [
            pod
            for pod in self._truth.pods_on(name_of(node))
            if get_status(pod).get("phase") not in TERMINAL_POD_PHASES
        ]
        known = [pod for pod in bound if self._truth.bound_at.get(uid_of(pod), inf) < cutoff_s]
        reserved = [pod for other in others for pod in self._list_planned(other, node)]
        planned = list(self._list_planned(command, node))
        for resource in ("cpu", "memory"):
            allocatable = quantity.parse(get_status(node)["allocatable"][resource])
            fits = _sum_requests([*bound, *reserved], resource) <= allocatable
            if fits and _sum_requests([*known, *reserved, *planned], resource) > allocatable:
                yield f"the {resource} of node {name_of(node)} is reserved for another command"

    def _list_planned(self, command: JSON, target: JSON) -> Iterator[JSON]:
        left_out = get_status(command).get("leftOut") or {}
        sources = {node["name"] for node in list_drained(command)}.difference(left_out)
        for key in get_moves(command).get(f"node/{name_of(target)}", ()):
            namespace, _, name = key.partition("/")
            pod = self._truth.get("Pod", name, namespace)
            if pod is not None and pod["spec"].get("nodeName") in sources and not is_deleting(pod):
                yield pod


def _has_failed_health(command: JSON) -> bool:
    results = (health["result"] for health in (get_status(command).get("health") or {}).values())
    return any(result not in {"Healthy", "Inconclusive"} for result in results)


def _sum_requests(pods: Iterable[JSON], resource: str) -> int:
    """Simulated users' pods have no init containers or overhead."""
    containers = (container for pod in pods for container in pod["spec"]["containers"])
    requests = (
        (container.get("resources") or {}).get("requests") or {} for container in containers
    )
    return sum(quantity.parse(amounts.get(resource, 0)) for amounts in requests)
