"""Finds the PDBs of a pod, and says whether and why they would refuse its eviction.

These checks are advisory, since the Eviction API decides. unmoor knows only from a PDB's status
whether a custom owner can be scaled. It assumes that evicting a bound pod without conditions uses
up a disruption.
"""

from collections.abc import Iterable

from unmoor.drain.pdbs import pdb_advice
from unmoor.model.core.label_selector import SelectorError, matches
from unmoor.model.core.pdb import (
    MAX_DISRUPTED_PODS,
    PodDisruptionBudget,
    find_scale_error,
    ignores_pdbs,
)
from unmoor.model.core.pod import Pod
from unmoor.model.formatting import pluralize
from unmoor.model.kinds import PDBS
from unmoor.model.memo import memoize
from unmoor.model.message import Message
from unmoor.model.state.snapshot import View

SYNC_ERROR_REMEDY = "use an integer minAvailable, or select only pods whose owner can be scaled"


@memoize(PDBS, key=lambda pod: (pod.metadata.namespace, *pod.metadata.labels.items()))
def get_pdbs(view: View, pod: Pod) -> tuple[PodDisruptionBudget, ...]:
    """Return the PDBs that select a pod.

    An empty selector matches all pods in the namespace, and a missing one matches none. An invalid
    selector is assumed to match.
    """
    return tuple(pdb for pdb in view.candidate_pdbs(pod) if _selects(pdb, pod))


def _selects(pdb: PodDisruptionBudget, pod: Pod) -> bool:
    try:
        return matches(pdb.spec.selector, pod.metadata.labels)
    except SelectorError:
        return True


def is_pdb_exhausted(pdb: PodDisruptionBudget, pod: Pod) -> bool:
    """Return whether the PDB would reject the pod's eviction now."""
    return pdb.is_consumed_by(pod) and (
        pdb.status.disruptions_allowed <= 0
        or pdb.is_stale
        or len(pdb.status.disrupted_pods) > MAX_DISRUPTED_PODS
    )


def get_sync_error(pdb: PodDisruptionBudget, selected: Iterable[Pod]) -> str:
    """Return why the PDB's status cannot be computed, or "".

    The error comes from its status or, failing that, is predicted from the owners of the
    ``selected`` pods.
    """
    return pdb.sync_error or (find_scale_error(selected) if pdb.spec.needs_scale else "")


def is_blocked_by_pdbs(pod: Pod, pdbs: tuple[PodDisruptionBudget, ...]) -> bool:
    """Return whether the PDBs would reject the eviction now. Multiple PDBs always do."""
    if len(pdbs) > 1:
        return not ignores_pdbs(pod)
    return any(is_pdb_exhausted(pdb, pod) for pdb in pdbs)


def is_eviction_blocked(view: View, pod: Pod) -> bool:
    """Return whether the pod's own PDBs would reject its eviction now."""
    return is_blocked_by_pdbs(pod, get_pdbs(view, pod))


def describe_pdb_block(view: View, pod: Pod, pdbs: tuple[PodDisruptionBudget, ...]) -> str:
    return str(explain_pdb_block(view, pod, pdbs))


def explain_pdb_block(view: View, pod: Pod, pdbs: tuple[PodDisruptionBudget, ...]) -> Message:
    name = f"{pod.namespace}/{pod.name}"
    listed = ", ".join(f"{pdb.namespace}/{pdb.name}" for pdb in pdbs)
    if len(pdbs) > 1:
        # The Eviction API returns 500 as long as both exist.
        return Message(
            f"pod {name} matches {len(pdbs)} PDBs ({listed}), and the Eviction API rejects such "
            "pods: delete a PDB, or narrow its selector"
        )
    message = explain_outdated_status(pdbs[0], pod) or _explain_exhausted(view, pdbs[0], pod)
    return message.after(f"pod {name} is blocked by PDB {listed}: ")


def explain_outdated_status(pdb: PodDisruptionBudget, pod: Pod) -> Message | None:
    """Return why a PDB that blocks the pod does so for its status, or None if it is exhausted."""
    status = pdb.status
    remedy = "if that lasts, check kube-controller-manager"
    if error := get_sync_error(pdb, [pod]):  # A failed sync also leaves the status stale.
        return Message(f"its status cannot be computed ({error})", SYNC_ERROR_REMEDY)
    if pdb.is_stale:
        cause = (
            f"status.observedGeneration is {status.observed_generation}, behind generation "
            f"{pdb.metadata.generation}"
        )
        return Message(cause, remedy)
    if len(status.disrupted_pods) > MAX_DISRUPTED_PODS:
        return Message(f"status.disruptedPods has more than {MAX_DISRUPTED_PODS} entries", remedy)
    if status.current_healthy > status.desired_healthy and not pdb.needs_all_pods:
        return Message("waiting for its status to reflect a recent eviction")
    return None


def _explain_exhausted(view: View, pdb: PodDisruptionBudget, pod: Pod) -> Message:
    status = pdb.status
    unready = "" if pod.is_ready else ", or set its unhealthyPodEvictionPolicy to AlwaysAllow"
    return Message(
        f"{pluralize(status.disruptions_allowed, 'disruption')} allowed ({status.current_healthy} "
        f"of {status.expected_pods} pods healthy, {status.desired_healthy} needed)",
        pdb_advice.get_remedy(view, pod, pdb) + unready,
    )


def get_consumed_pdbs(view: View, pod: Pod) -> tuple[PodDisruptionBudget, ...]:
    """Return the PDBs from which the pod's eviction takes a disruption."""
    return tuple(pdb for pdb in get_pdbs(view, pod) if pdb.is_consumed_by(pod))
