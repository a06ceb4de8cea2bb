"""Decides when a command may start while others run, and which nodes it must leave alone.

Commands start one after another: the next is proposed once the others have passed their first
validation and created their replacements. By then budgets count their nodes, and limits count their
replacements.

Commands on NodePools may move pods of the same workload. The Eviction API enforces its PDB across
commands, and ``last_replica`` orders the nodes of all of them. A drain is predicted for one command
at a time, however, so pods that could deadlock it are left to one command.

A stalled command does not count against ``unmoor.maxConcurrentCommands``, and holds only the
workloads that it is stuck on.
"""

from collections import Counter
from collections.abc import Hashable, Iterable, Iterator, Sequence

from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.pods import tolerates_cordon
from unmoor.drain.recovery import displaced_pods, stall, workload_recovery
from unmoor.drain.surges import surge_eligibility
from unmoor.drain.workloads import pod_constraints
from unmoor.drain.workloads.workload_health import is_serving
from unmoor.engine.pods.affinity_terms import PodIndex, PodSelector
from unmoor.model.core.node import Node
from unmoor.model.core.pdb import PodDisruptionBudget
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption, DisruptionPhase, StallReason
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import DISRUPTIONS, NODE_POOLS
from unmoor.model.memo import by_identity, memoize
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.drift import rollout
from unmoor.policy.drift.unready import is_on_current_template
from unmoor.policy.provisioning import reservations
from unmoor.policy.schedules.rounds import allows_concurrency
from unmoor.policy.types import Candidate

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
        if command.name not in blockers and (cause := _explain_unknown_usage(command)):
            blockers[command.name] = f"disruption {command.name} {cause}"
    return blockers | dict(_find_repeated_stalls(view, running))


def is_next_to_launch(view: View, command: Disruption) -> bool:
    """Return whether no other command creates NodeClaims first. Added replacements come last."""
    launching = (c for c in list_running(view) if c.phase is DisruptionPhase.LAUNCHING)
    due = filter(_explain_unknown_usage, launching)
    first = min(due, key=lambda c: bool(c.status.added.replacements), default=command)
    return first.name == command.name


def _filter_serial(commands: Iterable[Disruption]) -> list[Disruption]:
    return [command for command in commands if not command.spec.is_concurrent]


def _explain_unknown_usage(command: Disruption) -> str:
    """Say why the command's use of budgets, limits or capacity is not known yet, or return ""."""
    if command.phase is DisruptionPhase.PENDING:
        return "must pass validation first"
    if command.phase is DisruptionPhase.LAUNCHING:
        is_created = all(r.name in command.status.launched for r in command.replacements)
        return "" if is_created else "must create its replacements first"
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


def may_share_workloads(view: View, pool: NodePool) -> bool:
    """A workload cooldown forbids a second move, so it also forbids one at the same time."""
    return pool.origin.defaults.shares_workloads and not view.settings.workload_move_cooldown_s


def _could_deadlock(view: View, pod: Pod) -> bool:
    """Return whether the pod's eviction may use up its PDB until the whole drain has ended."""
    is_constrained = bool(pod_constraints.list_selectors(view, pod))
    return is_constrained or pod.is_bare or tolerates_cordon(pod)


def is_pdb_in_use(view: View, candidate: Candidate, pod: Pod, pdb: PodDisruptionBudget) -> bool:
    """Return whether an exhausted PDB only waits for pods that another command has evicted.

    A command that has started then keeps the node, and its evictions wait for the same PDB. In a
    rollout, one may also start if the pod can surge meanwhile.
    """
    own = candidate.node.disruption
    may_queue = own or _surges_in_rollout(view, pod)
    if not (may_queue and may_share_workloads(view, candidate.node_pool)):
        return False
    if pdb.needs_all_pods or _could_deadlock(view, pod):
        return False
    others = (c for c in list_running(view) if c.name != own and c.is_evicting)
    return any(
        pdb in pdb_checks.get_pdbs(view, member)
        for command in others
        if not command.stall
        for workload in workload_recovery.find_unrecovered(view, command.moved)
        for member in view.pods_owned_by(workload.owner.uid)[:1]
    )


def _is_drifted(view: View, node_name: str) -> bool:
    node = view.node(node_name)
    claim = view.node_claim_for_node(node) if node else None
    return claim is not None and claim.has(CLAIM_DRIFTED)


def _surges_in_rollout(view: View, pod: Pod) -> bool:
    """Return whether the pod need not wait for those that other commands are moving."""
    return _is_drifted(view, pod.node_name) and (
        surge_eligibility.will_surge(view, pod) or surge_eligibility.may_surge_optionally(view, pod)
    )


@memoize()
def _runs_on_new_template(view: View, owner_uid: str, pool: str) -> bool:
    ready = (pod for pod in view.pods_owned_by(owner_uid) if is_serving(view, pod))
    return any(is_on_current_template(view, pod, pool) for pod in ready)


class CommandLocks:
    """The nodes, workloads, PDBs and finalizers that running commands keep others away from."""

    def __init__(self, view: View, commands: Sequence[Disruption], moment: Moment) -> None:
        self._view = view
        self._locks: dict[tuple[str, str], Disruption] = {}
        """The command that holds each lock, by the kind of the object and its name or UID."""
        self._shared: dict[tuple[str, str], list[Disruption]] = {}
        """The same for the owners and PDBs that another command may use too."""
        self._moving: list[tuple[Disruption, PodIndex, dict[Hashable, PodSelector]]] = []
        """For each command, its pods and the selectors of their hard topology constraints."""
        self._unproven: dict[tuple[str, str], bool] = {}
        for command in commands:
            self._add(command, moment)
        is_default = view.settings.max_concurrent_commands is None
        serial = _filter_serial(c for c in commands if is_default and not c.stall)
        self._serial = serial[0] if serial else None

    def _add(self, command: Disruption, moment: Moment) -> None:
        view = self._view
        keys = [("Node", node.name) for node in command.nodes]
        keys += (("Target", drain.node.name) for drain in command.partial_drains)
        # After a failed rollout, its workloads recover only if another command replaces its nodes.
        if not command.has_failed_health:
            keys += (("Target", n) for n in reservations.list_replacement_nodes(view, command))
            if stalled := command.stall:
                if stalled.reason is StallReason.FINALIZER:
                    keys.append(("Finalizer", stalled.blocker))
                pods = _filter_movable(stall.list_awaited_pods(view, command, moment))
                keys += (key for pod in pods for key in _list_pod_locks(view, pod))
            else:
                keys += (("Target", name) for name in _list_needed_targets(view, command))
                keys += self._add_workloads(command)
        self._locks |= dict.fromkeys(keys, command)

    def _add_workloads(self, command: Disruption) -> list[tuple[str, str]]:
        """Record what a command moves, and return the owners and PDBs that it cannot share."""
        view = self._view
        pods = [pod for owner in command.moved for pod in view.pods_owned_by(owner.uid)[:1]]
        pods += [pod for node in view.nodes_in(command.name) for pod in view.pods_on(node.name)]
        pods += displaced_pods.list_present(view, command.partial_drains)
        pods = _filter_movable(pods)
        owners = [("Owner", owner.uid) for owner in command.moved]
        for key in dict.fromkeys([*owners, *(k for p in pods for k in _list_pod_locks(view, p))]):
            self._shared.setdefault(key, []).append(command)
        selectors = {s.content: s for p in pods for s in pod_constraints.list_selectors(view, p)}
        self._moving.append((command, PodIndex(pods), selectors))
        return [k for pod in pods if _could_deadlock(view, pod) for k in _list_pod_locks(view, pod)]

    def find_conflict(self, candidate: Candidate) -> tuple[Disruption, str] | None:
        """Return a running command that the node must wait for, and a clause that says why."""
        return next(self._find_conflicts(candidate), None) if self._locks else None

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
        may_share = may_share_workloads(self._view, candidate.node_pool)
        for pod in candidate.pods:
            yield from self._find_pod_conflicts(pod, node, may_share=may_share)

    def _find_pod_conflicts(
        self, pod: Pod, node: Node, *, may_share: bool
    ) -> Iterator[tuple[Disruption, str]]:
        view, pod_name = self._view, "/".join(pod.key)
        for kind, name in _list_pod_locks(view, pod):
            shared = f"PDB {name}" if kind == "PDB" else "the owner"
            cause = f"whose pods share {shared} with pod {pod_name}"
            if command := self._locks.get((kind, name)):
                yield command, cause
            for command in self._shared.get((kind, name), ()):
                if not may_share or _could_deadlock(view, pod):
                    yield command, cause
                elif (
                    kind == "Owner"
                    and (risk := self._find_risk(command, name, pod, node))
                    and (pod.is_ready or not rollout.is_bad_node(view, node))
                ):
                    yield command, f"{cause}, {risk}"
        own = pod_constraints.list_selectors(view, pod)
        for command, pods, selectors in self._moving:
            is_selected = any(selector.matches_pod(pod) for selector in selectors.values())
            if is_selected or any(any(pods.select(selector)) for selector in own):
                yield command, f"whose pods share a hard topology constraint with pod {pod_name}"

    def _find_risk(self, command: Disruption, owner_uid: str, pod: Pod, node: Node) -> str:
        """Say why the owner cannot spare its pods on this node while the command moves others."""
        view, key = self._view, (command.name, owner_uid)
        ready = (p for p in view.pods_owned_by(owner_uid) if is_serving(view, p))
        hosts = (view.node(p.node_name) for p in ready if p.node_name != node.name)
        # Otherwise the last replica could wait for the other command until its timeout.
        staying = (h for h in hosts if h and not h.is_deleting)
        has_other = any(host.disruption in {"", node.disruption} for host in staying)
        if not (has_other or _surges_in_rollout(view, pod)):
            return "and no other replica would stay ready"
        if node.disruption:
            return ""  # The other command may have begun to evict since this one was proposed.
        pool = node.node_pool_name
        if _is_drifted(view, node.name) and _runs_on_new_template(view, owner_uid, pool):
            return ""  # An earlier command has shown that its new pods start.
        if key not in self._unproven:
            owners = [owner for owner in command.moved if owner.uid == owner_uid]
            new = (p for p in view.pods_owned_by(owner_uid) if p.created_at >= command.created_at)
            is_short = bool(workload_recovery.find_unrecovered(view, owners))
            self._unproven[key] = is_short and not any(p.is_ready for p in new)
        return "and none of its new pods is ready yet" if self._unproven[key] else ""


def _list_needed_targets(view: View, command: Disruption) -> list[str]:
    """One slow pod must not hold the nodes that the others have already moved to."""
    placements = reservations.get_recorded_placements(view, command)
    # An unbound successor has another name, so any of the targets may be meant for it.
    unready = (pod for owner in command.moved for pod in view.unready_pods_owned_by(owner.uid))
    if not command.is_evicting or not all(pod.node_name for pod in unready):
        return list(placements.values())
    left = {pod.key for node in command.nodes for pod in view.pods_on(node.name)}
    return [name for pod, name in placements.items() if pod in left]


def _filter_movable(pods: Iterable[Pod]) -> list[Pod]:
    return [pod for pod in pods if not (pod.is_daemon_or_static or pod.is_terminal)]


@memoize(key=by_identity)
def _list_pod_locks(view: View, pod: Pod) -> list[tuple[str, str]]:
    locks = [("PDB", "/".join(pdb.key)) for pdb in pdb_checks.get_pdbs(view, pod)]
    return [*locks, ("Owner", owner.uid)] if (owner := pod.metadata.controller) else locks
