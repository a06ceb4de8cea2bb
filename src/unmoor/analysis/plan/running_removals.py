"""Predicts when the deletions and commands that were running in the input finish.

Until they do, their nodes use up disruption budgets, so a plan has to go on from their end.
"""

from collections import Counter
from collections.abc import Collection
from math import inf

from msgspec.structs import replace

from unmoor.analysis.plan.projection import Projection
from unmoor.drain import pods
from unmoor.drain.deadlines import drain_deadline
from unmoor.drain.facts import pod_protection
from unmoor.drain.pdbs import leaders, pdb_checks
from unmoor.drain.surges import surge_eligibility
from unmoor.drain.workloads import workload_health
from unmoor.model import kinds, names
from unmoor.model.core.meta import Key, with_meta
from unmoor.model.core.node import Node
from unmoor.model.core.pdb import PodDisruptionBudget, compute_pdb_counts
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.api import Origin
from unmoor.model.state.ownership import is_managed_node
from unmoor.policy.repair.node_health import is_left_to_karpenter

ALREADY_BEING_REMOVED = "already being removed"
"""The reason of the command with which a plan finishes the running removals."""


def get_waits_s(view: Projection) -> dict[str, float]:
    """Return, for each node that is being removed, how long its drain is still held up.

    That is infinite if the drain is stuck.
    """
    nodes = [node for node in view.present_nodes() if _is_being_removed(view, node)]
    recovered = _predict_pdbs(view, [node.name for node in nodes])
    return {node.name: _get_wait_s(view, node, recovered) for node in nodes}


def list_failing_status_checks(view: Projection) -> list[Node]:
    """Return the nodes that Karpenter is about to delete, because they fail a status check."""
    nodes = (n for n in view.present_nodes() if is_left_to_karpenter(view, n, view.read_at))
    return [n for n in nodes if is_managed_node(view, n) and not _is_being_removed(view, n)]


def prepare_to_finish(view: Projection, node_names: Collection[str]) -> None:
    """Let the moved pods start, and make the nodes ordinary ones, whose deletion can be planned."""
    for pdb in _predict_pdbs(view, node_names).values():
        view.put(pdb)
    for node in filter(None, map(view.node, node_names)):
        for obj in (node, *view.node_claims_by_provider_id(node.provider_id)):
            view.put(with_meta(obj, deletion_timestamp=None))


def _is_being_removed(view: Projection, node: Node) -> bool:
    claims = view.node_claims_by_provider_id(node.provider_id)
    is_deleting = node.is_deleting or any(claim.is_deleting for claim in claims)
    is_removed = is_deleting or node.has_taint(names.KARPENTER_DISRUPTED)
    return is_removed and is_managed_node(view, node)


def _get_wait_s(view: Projection, node: Node, recovered: dict[Key, PodDisruptionBudget]) -> float:
    now, claim = view.moment, view.node_claim_for_node(node)
    honors_annotation = claim is not None and claim.origin is Origin.NODE_POOL
    command, wait_s = view.disruption(node.disruption), 0.0
    for pod in pods.filter_evictable(view.pods_on(node.name), now, pods.get_stuck_timeouts(view)):
        pdbs = tuple(recovered.get(pdb.key, pdb) for pdb in pdb_checks.get_pdbs(view, pod))
        if node.disruption:  # Only a command surges.
            pdbs = tuple(pdb for pdb in pdbs if not _is_passed_by_surge(view, pod, pdb))
        is_switching = bool(command and leaders.can_switch_over(view, pod, command.spec.method))
        if pdb_checks.is_blocked_by_pdbs(pod, pdbs) and not is_switching:
            wait_s = inf
        elif honors_annotation and (found := pod_protection.check_do_not_disrupt(pod, now)):
            wait_s = max(wait_s, (found.until - now.wall).total_seconds() if found.until else inf)
    deadline = drain_deadline.get_deadline(node, drain_deadline.get_default_deadline_s(view, node))
    left_s = deadline.get_remaining_s(now.wall)
    return wait_s if left_s is None else min(wait_s, max(left_s, 0.0))


def _is_passed_by_surge(view: Projection, pod: Pod, pdb: PodDisruptionBudget) -> bool:
    return pod.is_released or surge_eligibility.passes_pdb(view, pod, pdb)


def _predict_pdbs(view: Projection, node_names: Collection[str]) -> dict[Key, PodDisruptionBudget]:
    """Return the PDBs that recover once the pods that these drains have evicted run again."""
    if not node_names:
        return {}
    evicted = (p for name in node_names for p in view.pods_on(name) if p.is_deleting)
    starting = (pod for pod in view.all(kinds.PODS).values() if _is_starting(view, pod))
    # An evicted pod and its replacement may both exist, so the larger count is taken.
    recovering = Counter[Key]()
    for group in (evicted, starting):
        owned = (pod for pod in group if not pod.is_unmanaged)
        recovering |= Counter(pdb.key for pod in owned for pdb in pdb_checks.get_pdbs(view, pod))
    recovered = {}
    for key, count in recovering.items():
        pdb = view.all(kinds.PDBS)[key]
        healthy = min(pdb.status.current_healthy + count, pdb.status.expected_pods)
        _, allowed = compute_pdb_counts(pdb.spec, pdb.status.expected_pods, healthy)
        if pdb.status.disruptions_allowed <= 0 < allowed and not pdb.sync_error:
            status = replace(pdb.status, current_healthy=healthy, disruptions_allowed=allowed)
            recovered[key] = replace(pdb, status=status)
    return recovered


def _is_starting(view: Projection, pod: Pod) -> bool:
    """A pod that the plan has moved looks new, but was unready before and is not cured by that."""
    was_moved = pod.key in view.moved_unready
    return not was_moved and workload_health.is_starting(view, pod, view.read_at)
