"""Decides whether waiting would get a pod past its PDBs, and how many pods may bypass one at once.

If a PDB allows no eviction although all its pods are healthy, the workload's floor limits how many
go at once. Any other PDB is bypassed by one pod at a time, and only while its missing pods are
broken rather than starting or terminating.
"""

from collections.abc import Sequence

from unmoor.drain import pods
from unmoor.drain.facts import availability
from unmoor.drain.facts.floor import get_floor
from unmoor.drain.pdbs import pdb_bypass, pdb_checks
from unmoor.drain.workloads import workload_health
from unmoor.model.core.pdb import PodDisruptionBudget
from unmoor.model.core.pod import Pod
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View


def is_wait_futile(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether the pod's PDBs refuse its eviction, and no pod that is moving changes that."""
    pdbs = pdb_checks.get_pdbs(view, pod)
    if not pdb_checks.is_blocked_by_pdbs(pod, pdbs):
        return False
    if len(pdbs) > 1 or pdbs[0].sync_error:
        return True
    pdb = pdbs[0]
    return not pdb.is_stale and (pdb.needs_all_pods or not _count_moving(view, pdb, moment))


def has_turn(view: View, pod: Pod, evicting: Sequence[Pod], moment: Moment) -> bool:
    """Return whether the pod may bypass its PDBs in a step that also removes ``evicting``."""
    floor = get_floor(view, pod)
    return is_wait_futile(view, pod, moment) and all(
        _count_moving(view, pdb, moment)
        + sum(pdb in pdb_checks.get_pdbs(view, p) for p in evicting)
        < (floor.batch_size if floor and pdb.needs_all_pods else 1)
        and not _is_about_to_relax(view, pdb)
        for pdb in pdb_checks.get_pdbs(view, pod)
    )


def _is_about_to_relax(view: View, pdb: PodDisruptionBudget) -> bool:
    """The status of a PDB shows a pod that has become ready only after a moment."""
    selected = pdb_bypass.list_selected(view, pdb)
    healthy = sum(pod.is_ready and not pod.is_deleting for pod in selected)
    return not pdb.sync_error and healthy > max(
        pdb.status.current_healthy, pdb.status.desired_healthy
    )


def _count_moving(view: View, pdb: PodDisruptionBudget, moment: Moment) -> int:
    selected = pdb_bypass.list_selected(view, pdb)
    stuck = pods.filter_stuck(selected, moment, pods.get_stuck_timeouts(view))
    return sum(
        pod.is_deleting
        or availability.is_being_evicted(view, pod, moment)
        or (not pod.is_ready and workload_health.is_starting(view, pod, moment))
        for pod in selected
        if pod not in stuck
    )
