"""Decides whether a PDB or an annotation keeps a pod whose surge has failed."""

from unmoor.drain.deadlines import forced_drain
from unmoor.drain.facts import last_replica
from unmoor.drain.pdbs import pdb_bypass, pdb_checks
from unmoor.drain.surges import surge_eligibility, surge_timeout
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View


def has_deadline(view: View, node: Node, pod: Pod) -> bool:
    """``unmoor.maxWait`` overrides nothing that a user has configured, but a grace period does."""
    if forced_drain.get_grace_period_s(view, node) is not None:
        return True
    if any(pdb.needs_all_pods for pdb in pdb_bypass.get_binding_pdbs(view, pod)):
        return False
    is_annotated = surge_eligibility.get_annotation(view, pod) is not None
    return not is_annotated or surge_eligibility.is_marked_best_effort(view, pod)


def is_held_by_pdb(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether a PDB refuses the eviction, and there is no use in waiting for it."""
    pdbs = pdb_bypass.get_binding_pdbs(view, pod)
    # A PDB can show an accepted eviction before the pod does.
    is_recorded = any(pod.name in pdb.status.disrupted_pods for pdb in pdbs)
    if is_recorded or last_replica.was_evicted(view, pod):
        return False
    if not pdb_checks.is_blocked_by_pdbs(pod, pdbs):
        return False
    if pod.has_surge_marks and not pdbs[0].status.expected_pods:
        return False  # The PDB last saw the pod without a controller, as during an undo.
    return pdbs[0].needs_all_pods or (
        pod.is_released and surge_timeout.has_timed_out(view, pod, moment)
    )
