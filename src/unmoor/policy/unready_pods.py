"""Decides when a repair goes on although a PDB allows no eviction.

A broken node makes its pods unready, and by default the Eviction API refuses to evict an unready
pod while its PDB is short of ready ones. Only the repair could end that. So a PDB that selects no
ready pod on the node does not hold it, and the drain deletes those pods once all others are gone.
A ready pod leaves by eviction, unless its PDB is short only of the unready pods beside it. The
``terminationGracePeriod`` of a node that matches a repair rule ends that wait.
"""

from collections.abc import Iterable, Sequence

from unmoor.drain import pods
from unmoor.drain.deadlines import drain_deadline, forced_drain
from unmoor.drain.facts.pod_protection import get_pod_protection
from unmoor.drain.facts.voluntary_drain import get_draining_command
from unmoor.drain.pdbs import pdb_checks
from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.pdb import PodDisruptionBudget
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import format_names
from unmoor.model.moment import Moment
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.policy.repair import node_health
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import Method


def find_deletable(view: View, node: Node) -> frozenset[str]:
    """Return the UIDs of the unready pods that are held by PDBs with no ready pod on the node."""
    running = _list_running(view, node)
    if not (unready := [pod for pod in running if _is_unready(pod)]):
        return frozenset()
    others = (pod for pod in running if not _is_unready(pod))
    protecting = {pdb.key for pod in others for pdb in pdb_checks.get_pdbs(view, pod)}
    return frozenset(
        pod.uid
        for pod in unready
        if pdb_checks.is_blocked_by_pdbs(pod, pdbs := pdb_checks.get_pdbs(view, pod))
        and protecting.isdisjoint(pdb.key for pdb in pdbs)
    )


def find_deadlocked(view: View, node: Node) -> frozenset[str]:
    """Return the UIDs of the pods that a PDB holds only until ``terminationGracePeriod`` ends.

    Without that period, or with a drain deadline that comes earlier, the PDB holds the repair.
    """
    period_s, pool = (
        forced_drain.get_grace_period_s(view, node),
        view.node_pool(node.node_pool_name),
    )
    if period_s is None or pool is None or node_health.find_fault(node, pool) is None:
        return frozenset()
    has_own_deadline = names.DRAIN_DEADLINE in node.metadata.annotations
    if has_own_deadline or drain_deadline.get_default_deadline_s(view, node) != period_s:
        return frozenset()

    def is_short_of_unready(pdb: PodDisruptionBudget) -> bool:
        missing = pdb.status.desired_healthy + 1 - pdb.status.current_healthy
        is_known = not (pdb.is_stale or pdb.sync_error)
        return is_known and 0 < missing <= len(_list_selected(view, node, pdb))

    return frozenset(
        pod.uid
        for pod in _list_running(view, node)
        if pdb_checks.is_blocked_by_pdbs(pod, pdbs := pdb_checks.get_pdbs(view, pod))
        and all(map(is_short_of_unready, pdbs))
    )


def find_deletable_now(view: View, node: Node, moment: Moment) -> frozenset[str]:
    """Add the deadlocked pods once the drain has lasted for ``terminationGracePeriod``."""
    command, deletable = get_draining_command(view, node), find_deletable(view, node)
    since = command.status.phase_since if command else None
    if since and moment.since_s(since) >= (forced_drain.get_grace_period_s(view, node) or 0):
        return deletable | find_deadlocked(view, node)
    return deletable


def get_wait_s(view: View, node: Node) -> float:
    """Return how long the drain gives such pods to become ready, in case a probe failed briefly."""
    period_s = forced_drain.get_grace_period_s(view, node)
    timeout_s = view.settings.timing.unready_pod_timeout_s
    return timeout_s if period_s is None else min(timeout_s, period_s)


def is_being_repaired(view: View, node: Node) -> bool:
    command = get_draining_command(view, node)
    return command is not None and command.spec.method == Method.REPAIR


def list_due(view: View, node: Node, moment: Moment) -> Sequence[Pod]:
    """Return the pods that the node's drain may delete. There are none while another is left.

    Beside Karpenter they go by a deadline on the whole node, which would cut off any other pod too.
    """
    if not is_being_repaired(view, node) or view.unreadable_pods_on(node.name):
        return ()
    left = pods.filter_counted(view.pods_on(node.name), moment, pods.get_stuck_timeouts(view))
    deletable = find_deletable_now(view, node, moment)
    is_due = all(pod.uid in deletable and not get_pod_protection(pod, moment) for pod in left)
    return left if is_due else ()


def _list_selected(view: View, node: Node, pdb: PodDisruptionBudget) -> list[Pod]:
    """Return the node's unready pods of this PDB that a controller would start elsewhere."""
    unready = (pod for pod in _list_running(view, node) if _is_unready(pod) and not pod.is_bare)
    return [pod for pod in unready if pdb in pdb_checks.get_pdbs(view, pod)]


def will_recover(view: View, node: Node, pdb: PodDisruptionBudget, moment: Moment) -> bool:
    """Return whether the PDB allows evictions again once the drain has moved its unready pods.

    They may be unready for another reason, so the drain must be able to wait without a deadline.
    """
    if pdb.is_stale or pdb.sync_error:
        return False
    has_own_drain = get_mode(view.identity).has_own_deadlines
    if has_own_drain and drain_deadline.get_allowed_duration_s(view, node, moment) is not None:
        return False
    unready = _list_selected(view, node, pdb)
    moved = sum(not pdb_checks.is_eviction_blocked(view, pod) for pod in unready)
    return moved > 0 and pdb.status.current_healthy + moved > pdb.status.desired_healthy


def are_all_down(node_pods: Sequence[Pod]) -> bool:
    return bool(node_pods) and all(pod.is_deleting or _is_unready(pod) for pod in node_pods)


def needs_no_room(method: str, nodes: Iterable[Candidate]) -> bool:
    """Return whether a command that launches nothing may go on although its pods fit nowhere."""
    return method == Method.REPAIR and all(are_all_down(node.pods) for node in nodes)


def describe(view: View, node: Node, pod: Pod) -> str:
    listed = ", ".join("/".join(pdb.key) for pdb in pdb_checks.get_pdbs(view, pod))
    if pod.uid not in find_deletable(view, node):
        return (
            f"PDB {listed} is short of the pods that are not ready on its node, and holds it only "
            "until terminationGracePeriod ends"
        )
    return f"it is not ready, and PDB {listed} protects no ready pod on its node"


def describe_remedy(view: View, node: Node, pdb: PodDisruptionBudget) -> str:
    """Return a further remedy for a PDB that has both ready and unready pods on the node."""
    unready = format_names([pod.name for pod in _list_selected(view, node, pdb)])
    return unready and f", or cordon the node and delete the unready pods on it ({unready})"


def _list_running(view: View, node: Node) -> list[Pod]:
    node_pods = view.pods_on(node.name)
    return [p for p in node_pods if not (p.is_daemon_or_static or p.is_terminal or p.is_deleting)]


def _is_unready(pod: Pod) -> bool:
    """A pod without conditions, as in a trimmed dump, may be ready."""
    return bool(pod.status.conditions) and not pod.is_ready
