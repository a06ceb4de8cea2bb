"""Computes a workload's floor: the number of its pods that must stay available during a drain.

It is what the workload's own rolling update keeps. ``table.choose_floor`` may lower it.
"""

from collections.abc import Iterable
from enum import Enum, auto
from typing import NamedTuple

from unmoor.drain.facts import last_replica
from unmoor.drain.pdbs import pdb_checks
from unmoor.drain.pods import get_top_owner
from unmoor.drain.surges import surge
from unmoor.drain.workloads import deployments, pod_groups, workload_health
from unmoor.drain.workloads.workload_health import Workload
from unmoor.engine.pods.replacement import get_owner
from unmoor.model import kinds
from unmoor.model.core.pdb import PodDisruptionBudget, compute_pdb_counts
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import ReplicaSet
from unmoor.model.memo import by_identity, memoize
from unmoor.model.state.snapshot import View


def compute_floor(workload: Workload, pdbs: Iterable[PodDisruptionBudget]) -> int:
    """Return the floor of a workload. It is never less than one.

    A Deployment of 8 with the default ``maxUnavailable`` of 25 % keeps 6. A StatefulSet of 8 keeps
    7. Under a PDB that allows half of it to be away, it keeps its majority of 5.
    """
    desired = workload.desired
    floor = desired - max(workload.max_unavailable, 0 if workload.can_surge else 1)
    if workload.is_quorum:
        # An integer minAvailable is only a lower bound. The other forms say how many pods may move.
        for pdb in (pdb for pdb in pdbs if pdb.spec.needs_scale):
            kept_by_pdb, _ = compute_pdb_counts(pdb.spec, desired, desired)
            floor = min(floor, max(kept_by_pdb, workload.majority))
    return max(floor, 1)


class FloorKind(Enum):
    """How much of its workload's floor applies to a pod, from least to most."""

    NONE = auto()
    """The workload goes down."""
    LAST_POD = auto()
    """One other pod must be available."""
    ONE_POD_AWAY = auto()
    """The full floor, but if that is all of several replicas, one of them may be away."""
    FULL = auto()


class Floor(NamedTuple):
    """Of a workload's ``replicas``, ``pods`` must stay available.

    ``replicas`` leaves out the extra pods of a rollout, and is 0 if the workload only keeps its
    last pod. ``majority`` is 0 unless the workload is a quorum of three or more.
    """

    workload: Workload
    pods: int
    replicas: int
    majority: int
    min_ready_s: int

    @property
    def batch_size(self) -> int:
        """How many pods may be away at once if the workload is healthy and does not surge."""
        return max(self.replicas - self.pods, 1)

    def lower_to(self, pods: int) -> Floor:
        """Lower the floor, but not below the last pod or the majority."""
        return self._replace(pods=min(self.pods, max(pods, self.majority, 1)))


@memoize(key=by_identity)
def get_floor(view: View, pod: Pod) -> Floor | None:
    """Return the floor of the pod's workload, or None if it has no workload or no protection."""
    workload = last_replica.get_protected_workload(view, pod)
    if workload is None or view.settings.last_replica_wait_s is None:
        return None
    return _build_floor(view, pod, workload)


@memoize(key=by_identity)
def get_workload_floor(view: View, pod: Pod) -> Floor | None:
    """Like ``get_floor``, also for a released pod, and for one whose gang counts as a replica."""
    if not pod.is_released:
        return get_floor(view, pod_groups.find_replica(view, pod) or pod)
    owner = surge.find_adopter(view, pod) or next(iter(surge.list_replica_sets(view, pod)), None)
    if owner is None or view.settings.last_replica_wait_s is None:
        return None
    if workload_health.is_opted_out(view, pod, owner):
        return None
    return _build_floor(view, pod, workload_health.resolve_controller(view, owner))


def describe_workload(view: View, pod: Pod) -> str:
    """Name the workload to which a wait belongs. The name stays the same during a surge."""
    if pod.is_released and (deployment := deployments.get_deployment(view, pod)):
        return f"Deployment {'/'.join(deployment.key)}"
    return " ".join(get_top_owner(view, pod))


def _build_floor(view: View, pod: Pod, workload: Workload) -> Floor:
    if not view.settings.checks_workload_health:
        return Floor(workload, pods=1, replicas=0, majority=0, min_ready_s=0)
    pods = compute_floor(workload, pdb_checks.get_pdbs(view, pod))
    return Floor(workload, pods, workload.desired, workload.majority, workload.min_ready_s)


def get_revision_floor(view: View, pod: Pod, floor: Floor) -> Floor | None:
    """Return the floor of the pod's own ReplicaSet, if its clients may reach no other one.

    The active pods of a blue-green Rollout keep a ready pod, however many preview pods are ready.
    """
    if not floor.workload.splits_traffic or (own := get_owner(view, pod)) is None:
        return None
    replicas = own.spec.replicas if isinstance(own, ReplicaSet) else None
    if replicas is None or not 1 < replicas < floor.replicas:
        return None
    revision = Workload(kinds.REPLICA_SETS.kind, *own.key, (own.uid,), replicas, replicas)
    return Floor(revision, pods=1, replicas=replicas, majority=0, min_ready_s=floor.min_ready_s)


@memoize(key=by_identity)
def get_floor_if_limiting(view: View, pod: Pod) -> Floor | None:
    """Return the floor if the workload's pods move in batches, as in its rolling update."""
    floor = get_floor(view, pod)
    if floor is None or floor.replicas <= 1 or pod_groups.is_one_gang(view, pod):
        return None
    return None if workload_health.find_claim_of_all_replicas(view, pod, floor.workload) else floor
