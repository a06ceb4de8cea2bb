"""Detects drains that would deadlock on a PDB which currently allows evictions.

After an eviction, a PDB allows the next one when the replacement pod is ready, but a pod without a
controller (a bare pod) is never replaced (R69). Pods that tolerate the cordon may keep returning to
the node, so their PDB must allow evicting all of them at once (R1).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import TypeAlias

from unmoor.model.core.meta import Key
from unmoor.model.core.pdb import PodDisruptionBudget
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import pluralize
from unmoor.policy.disruption.types import Candidate
from unmoor.policy.pods import tolerates_cordon

PdbLookup: TypeAlias = Callable[[Pod], Sequence[PodDisruptionBudget]]


def find_deadlocked_pdbs(evicted: Sequence[Pod], get_pdbs: PdbLookup) -> list[PodDisruptionBudget]:
    """Return the PDBs that would block one of these pods forever in some eviction order."""
    consumed = [pdb for pod in evicted if _is_ready_bare_pod(pod) for pdb in get_pdbs(pod)]
    if not consumed:
        return []
    needed = Counter(pdb.key for pdb in consumed)
    others = (pod for pod in evicted if not _is_ready_bare_pod(pod))
    needed.update({pdb.key for pod in others for pdb in get_pdbs(pod) if pdb.is_consumed_by(pod)})
    pdbs = {pdb.key: pdb for pdb in consumed}.values()
    return [pdb for pdb in pdbs if 0 < pdb.status.disruptions_allowed < needed[pdb.key]]


def filter_deadlock_free(ordered: Sequence[Candidate], get_pdbs: PdbLookup) -> list[Candidate]:
    """Select, in order, the nodes that one command can drain together without deadlocking on a
    PDB.
    """
    at_risk = _get_pdb_keys((p for c in ordered for p in c.pods if _is_ready_bare_pod(p)), get_pdbs)
    selected, evicted = [], list[Pod]()
    for candidate in ordered:
        added = [p for p in candidate.pods if at_risk and at_risk & _get_pdb_keys([p], get_pdbs)]
        if not (added and find_deadlocked_pdbs([*evicted, *added], get_pdbs)):
            selected.append(candidate)
            evicted += added
    return selected


def find_too_strict_pdbs(pods: Iterable[Pod], get_pdbs: PdbLookup) -> dict[Key, int]:
    """Return the PDBs that forbid evicting all these pods at once, with the disruptions that each
    would have to allow.
    """
    pdbs = [pdb for pod in pods if pod.is_ready and not pod.is_deleting for pdb in get_pdbs(pod)]
    needed = Counter(pdb.key for pdb in pdbs)
    return {p.key: needed[p.key] for p in pdbs if p.status.disruptions_allowed < needed[p.key]}


def filter_safe_from_returning_pods(
    ordered: Sequence[Candidate], get_pdbs: PdbLookup
) -> list[Candidate]:
    """Select, in order, the nodes that can be drained together even if all their pods that tolerate
    the cordon return to one of them.
    """
    selected, tolerating = [], list[Pod]()
    for candidate in ordered:
        added = [pod for pod in candidate.pods if get_pdbs(pod) and tolerates_cordon(pod)]
        if not (added and find_too_strict_pdbs([*tolerating, *added], get_pdbs)):
            selected.append(candidate)
            tolerating += added
    return selected


def describe_returning_pods(pdb_key: Key, needed: int) -> str:
    return (
        "pods that tolerate the cordon can only leave the node together, but PDB "
        f"{'/'.join(pdb_key)} does not allow {pluralize(needed, 'disruption')}; relax it, or "
        "remove their toleration of node.kubernetes.io/unschedulable"
    )


def describe_deadlock(pdb: PodDisruptionBudget) -> str:
    return (
        f"the drain would stall: PDB {'/'.join(pdb.key)} allows {pdb.status.disruptions_allowed}, "
        "and bare pods would consume that permanently; relax it, or delete them"
    )


def _is_ready_bare_pod(pod: Pod) -> bool:
    return pod.is_unmanaged and pod.is_ready and not pod.is_deleting


def _get_pdb_keys(pods: Iterable[Pod], get_pdbs: PdbLookup) -> set[Key]:
    return {pdb.key for pod in pods for pdb in get_pdbs(pod)}
