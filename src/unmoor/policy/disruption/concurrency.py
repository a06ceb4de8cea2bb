"""Decides when a command may start while others run, and which nodes it must leave alone.

Commands start one after another: the next is proposed once the others have passed their first
validation and created their replacements. By then budgets count their nodes, and limits count their
replacements. Running commands never share a workload or a PDB, so each has the PDB's whole
allowance and its own baseline of ready pods (R3).

A stalled command does not count against ``unmoor.maxConcurrentCommands``, and holds only the
workloads that it is stuck on.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption, DisruptionPhase, StallReason
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import DISRUPTIONS, NODE_POOLS
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption import stall, workload_recovery
from unmoor.policy.disruption.types import Candidate, reject_candidate
from unmoor.policy.provisioning import reservations
from unmoor.policy.termination import drain
from unmoor.policy.verdict import Method, Reason, Verdict

SETTING = "unmoor.maxConcurrentCommands"
MAX_STALLED_PER_REASON = 3
"""When this many commands are stalled for a reason that may affect every node, such as a failing
cloud API, no further command starts.
"""
_WORKLOAD_STALLS = frozenset({StallReason.PDB, StallReason.TERMINATING_POD})


def list_running(view: View, *, before: Disruption | None = None) -> list[Disruption]:
    """Return the running commands, oldest first.

    With ``before``, return only the other commands that have started or are older than that one.
    """
    running = sorted(
        (c for c in view.sorted(DISRUPTIONS) if c.is_running), key=lambda c: c.sort_key
    )
    if before is None:
        return running
    others = (command for command in running if command.name != before.name)
    return [c for c in others if c.sort_key < before.sort_key or has_started(view, c)]


def has_started(view: View, command: Disruption) -> bool:
    return command.phase is not DisruptionPhase.PENDING or bool(view.nodes_in(command.name))


def allows_concurrency(view: View, pool: NodePool) -> bool:
    """Return whether several commands may disrupt the pool's nodes at once."""
    limit = view.settings.max_concurrent_commands
    return pool.origin is Origin.NODE_POOL if limit is None else limit > 1


def find_start_blockers(view: View, waiting: Disruption | None = None) -> dict[str, str]:
    """Return the commands that keep another from starting, by name, each with a message.

    ``waiting`` is a stored command that has not started. Without it, any new command is meant.
    """
    running = list_running(view, before=waiting)
    active = [command for command in running if not command.stall]
    limit = view.settings.max_concurrent_commands
    if limit is not None:
        counted = active if len(active) >= limit else []
    elif waiting is not None:
        counted = [] if waiting.spec.is_concurrent else _filter_serial(active)
    else:
        has_concurrent = any(allows_concurrency(view, p) for p in view.sorted(NODE_POOLS))
        counted = _filter_serial(active) if not has_concurrent else []
    blockers = {c.name: f"disruption {c.name} is {c.phase} and must finish first" for c in counted}
    for command in active:
        if command.name not in blockers and (cause := _explain_unknown_usage(view, command)):
            blockers[command.name] = f"disruption {command.name} {cause}"
    return blockers | dict(_find_repeated_stalls(view, running))


def _filter_serial(commands: Iterable[Disruption]) -> list[Disruption]:
    return [command for command in commands if not command.spec.is_concurrent]


def _explain_unknown_usage(view: View, command: Disruption) -> str:
    """Say why the command's use of budgets, limits or capacity is not known yet, or return ""."""
    if command.phase is DisruptionPhase.PENDING:
        return "must pass validation first"
    if command.phase is DisruptionPhase.LAUNCHING:
        is_created = all(r.name in command.status.launched for r in command.spec.replacements)
        return "" if is_created else "must create its replacements first"
    since = command.metadata.creation_timestamp
    for workload in workload_recovery.find_unrecovered(view, command.moved, since):
        if workload.unschedulable_pod:
            return f"has moved pod {workload.unschedulable_pod}, which is unschedulable"
    return ""


def _find_repeated_stalls(view: View, running: Sequence[Disruption]) -> Iterator[tuple[str, str]]:
    # A forced drain is expected to wait for a protected pod.
    stalls = {
        command.name: command.stall
        for command in running
        if command.stall
        and not (command.stall.reason is StallReason.POD and stall.get_deadline(view, command))
    }
    counts = Counter(stalled.reason for stalled in stalls.values())
    for name, stalled in stalls.items():
        count = counts[stalled.reason]
        if count >= MAX_STALLED_PER_REASON and stalled.reason not in _WORKLOAD_STALLS:
            yield (
                name,
                (
                    f"{pluralize(count, 'disruption')} are stalled for the same reason, and one "
                    f"must finish first; {name}: {stalled.message}"
                ),
            )


class CommandLocks:
    """The nodes, workloads, PDBs and finalizers that running commands keep others away from."""

    def __init__(self, view: View, commands: Sequence[Disruption], moment: Moment) -> None:
        self._view = view
        self._locks: dict[tuple[str, str], Disruption] = {}
        """The command that holds each lock, by the kind of the object and its name or UID."""
        for command in commands:
            self._locks |= dict.fromkeys(_list_locks(view, command, moment), command)
        is_default = view.settings.max_concurrent_commands is None
        serial = _filter_serial(c for c in commands if is_default and not c.stall)
        self._serial = serial[0] if serial else None

    def check(self, candidate: Candidate, method: Method) -> Verdict | None:
        """Return a blocking verdict if the node must wait for a running command."""
        for command, cause in self._find_conflicts(candidate) if self._locks else ():
            state = "stalled" if command.stall else "running"
            message = f"it waits for the {state} disruption {command.name}, {cause}"
            return reject_candidate(
                candidate, method, Reason.COMMAND_RUNNING, message, disruption=command.name
            )
        return None

    def _find_conflicts(self, candidate: Candidate) -> Iterator[tuple[Disruption, str]]:
        node, locks = candidate.node, self._locks
        if self._serial and not allows_concurrency(self._view, candidate.node_pool):
            yield self._serial, f"since Provisioners run one command at a time ({SETTING})"
        if command := locks.get(("Node", node.name)):
            yield command, "which removes it"
        if command := locks.get(("Target", node.name)):
            yield command, "which moves pods to it"
        for finalizer in node.metadata.finalizers:
            if command := locks.get(("Finalizer", finalizer)):
                yield command, f"whose node has the same finalizer {finalizer}"
        for pod in candidate.pods:
            for kind, name in _list_pod_locks(self._view, pod):
                if command := locks.get((kind, name)):
                    shared = f"PDB {name}" if kind == "PDB" else "the owner"
                    yield command, f"whose pods share {shared} with pod {'/'.join(pod.key)}"


def _list_locks(view: View, command: Disruption, moment: Moment) -> Iterator[tuple[str, str]]:
    yield from (("Node", node.name) for node in command.nodes)
    if any(health.is_failure for health in command.status.health.values()):
        return  # Its workloads recover only if another command replaces its new nodes.
    yield from (("Target", name) for name in reservations.list_replacement_nodes(view, command))
    if stalled := command.stall:
        if stalled.reason is StallReason.FINALIZER:
            yield "Finalizer", stalled.blocker
        pods = stall.list_awaited_pods(view, command, moment)
    else:
        targets = reservations.get_recorded_placements(view, command).values()
        yield from (("Target", name) for name in targets)
        yield from (("Owner", owner.uid) for owner in command.moved)
        pods = [pod for owner in command.moved for pod in view.pods_owned_by(owner.uid)[:1]]
        pods += [pod for node in view.nodes_in(command.name) for pod in view.pods_on(node.name)]
    for pod in pods:
        if not (pod.is_daemon_or_static or pod.is_terminal):
            yield from _list_pod_locks(view, pod)


def _list_pod_locks(view: View, pod: Pod) -> Iterator[tuple[str, str]]:
    yield from (("PDB", "/".join(pdb.key)) for pdb in drain.get_pdbs(view, pod))
    if (owner := pod.metadata.controller) is not None:
        yield "Owner", owner.uid
