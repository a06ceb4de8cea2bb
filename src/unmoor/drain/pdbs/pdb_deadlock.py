"""Detects drains that would deadlock on a PDB which currently allows evictions.

After an eviction, a PDB allows the next one when the replacement pod is ready. That never happens
for a pod without a controller (a bare pod), or if the replacement cannot be scheduled until
the drain ends. Pods that tolerate the cordon may keep returning to the node, so their PDB must
allow evicting all of them at once.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple, Protocol

from unmoor.drain.evictions.drain_plan import get_tier
from unmoor.drain.pods import tolerates_cordon
from unmoor.model.core.meta import Key
from unmoor.model.core.pdb import PodDisruptionBudget
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import pluralize
from unmoor.model.message import Message

type PdbLookup = Callable[[Pod], Sequence[PodDisruptionBudget]]


class NodeWithPods(Protocol):
    """A node that may be drained."""

    @property
    def pods(self) -> Sequence[Pod]: ...


class Deadlock(NamedTuple):
    """A PDB, the pods that it holds for good, and its evicted pods that are never replaced."""

    pdb: PodDisruptionBudget
    held: list[Pod]
    waiting: list[Pod]


class DrainingCluster:
    """The cluster in which a simulated drain takes place. This one has room for every pod."""

    def evict(self, pod: Pod) -> None:
        """Remove the pod from its node."""

    def delete_node(self, name: str) -> None:
        """Remove a node whose last pod is gone."""

    def schedule(self, pods: list[Pod]) -> list[Pod]:
        """Start replacements for these evicted pods, and return the pods that get none now."""
        return list(filter(_is_ready_bare_pod, pods))

    def provision(self, pods: list[Pod]) -> list[Pod]:
        """Do the same on new NodeClaims."""
        return self.schedule(pods)


def simulate_evictions(
    pods: Sequence[Pod], get_pdbs: PdbLookup, cluster: DrainingCluster
) -> list[Deadlock]:
    """Evict the pods as fast as their PDBs and tiers allow, and return what stops the drain.

    Bare pods go first, which is the worst case, and the others in the given order. A node is
    deleted after its last pod. A PDB that allows nothing now is assumed to recover.
    """
    pdbs = {pod.key: [pdb for pdb in get_pdbs(pod) if pdb.is_consumed_by(pod)] for pod in pods}
    used = {pdb.key: pdb for covering in pdbs.values() for pdb in covering}
    allowed = {key: max(pdb.status.disruptions_allowed, 1) for key, pdb in used.items()}
    running, waiting = sorted(pods, key=lambda pod: not _is_ready_bare_pod(pod)), list[Pod]()
    while running:
        left = Counter(allowed)
        left.subtract(pdb.key for pod in waiting for pdb in pdbs[pod.key])
        tiers = {p.node_name: get_tier(p) for p in sorted(running, key=get_tier, reverse=True)}
        held = []
        for pod in running:
            keys = [pdb.key for pdb in pdbs[pod.key]]
            if get_tier(pod) > tiers[pod.node_name] or any(left[key] <= 0 for key in keys):
                held.append(pod)
                continue
            left.subtract(keys)
            cluster.evict(pod)
            waiting.append(pod)
        pending = cluster.schedule(waiting)
        for name in sorted(tiers.keys() - {pod.node_name for pod in held}):
            cluster.delete_node(name)
        is_stuck = len(held) == len(running) and len(pending) == len(waiting)
        if is_stuck and len(pending := cluster.provision(pending)) == len(waiting):
            exhausted = (pdb for key, pdb in used.items() if left[key] <= 0)
            return [
                Deadlock(pdb, blocked, [pod for pod in pending if pdb in pdbs[pod.key]])
                for pdb in exhausted
                if (blocked := [pod for pod in held if pdb in pdbs[pod.key]])
            ]
        running, waiting = held, pending
    return []


def find_deadlocked_pdbs(evicted: Sequence[Pod], get_pdbs: PdbLookup) -> list[PodDisruptionBudget]:
    """Return the PDBs that bare pods would exhaust before all these pods are evicted."""
    at_risk = _get_pdb_keys(filter(_is_ready_bare_pod, evicted), get_pdbs)
    if not at_risk:
        return []
    covered = [pod for pod in evicted if at_risk & _get_pdb_keys([pod], get_pdbs)]
    deadlocks = simulate_evictions(covered, get_pdbs, DrainingCluster())
    return [found.pdb for found in deadlocks if found.pdb.status.disruptions_allowed > 0]


def filter_deadlock_free[N: NodeWithPods](ordered: Sequence[N], get_pdbs: PdbLookup) -> list[N]:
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


def filter_drainable[N: NodeWithPods](ordered: Sequence[N], get_pdbs: PdbLookup) -> list[N]:
    """Select, in order, the nodes that can be drained together without a deadlock, even if all
    their pods that tolerate the cordon return to one of them.
    """
    selected, tolerating = [], list[Pod]()
    for candidate in ordered:
        added = [pod for pod in candidate.pods if get_pdbs(pod) and tolerates_cordon(pod)]
        if not (added and find_too_strict_pdbs([*tolerating, *added], get_pdbs)):
            selected.append(candidate)
            tolerating += added
    return filter_deadlock_free(selected, get_pdbs)


def describe_returning_pods(pdb_key: Key, needed: int) -> str:
    return str(explain_returning_pods(pdb_key, needed))


def explain_returning_pods(pdb_key: Key, needed: int) -> Message:
    return Message(
        "pods that tolerate the cordon can only leave the node together, but PDB "
        f"{'/'.join(pdb_key)} does not allow {pluralize(needed, 'disruption')}",
        "relax it, or remove their toleration of node.kubernetes.io/unschedulable",
    )


def explain_deadlock(pdb: PodDisruptionBudget) -> Message:
    return Message(
        f"the drain would stall: PDB {'/'.join(pdb.key)} allows {pdb.status.disruptions_allowed}, "
        "and bare pods would consume that permanently",
        "relax it, or delete them",
    )


def _is_ready_bare_pod(pod: Pod) -> bool:
    return pod.is_bare and pod.is_ready and not pod.is_deleting


def _get_pdb_keys(pods: Iterable[Pod], get_pdbs: PdbLookup) -> set[Key]:
    return {pdb.key for pod in pods for pdb in get_pdbs(pod)}
