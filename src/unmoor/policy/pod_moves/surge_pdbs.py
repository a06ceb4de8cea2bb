"""Decides whether a PDB or an annotation keeps a pod whose surge has failed."""

from unmoor.model.core.node import Node
from unmoor.model.core.pdb import compute_pdb_counts
from unmoor.model.core.pod import Pod
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.drain import drain, forced_drain, pdb_bypass
from unmoor.policy.pod_moves import last_replica, surge, surge_eligibility, surge_timeout
from unmoor.policy.pod_moves.surge_rejections import find_rejection, is_denial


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
    if not drain.is_blocked_by_pdbs(pod, pdbs) or is_pdb_closed_by_release(view, pod, moment):
        return False
    if pod.has_surge_marks and not pod.is_released and not pdbs[0].status.expected_pods:
        return False  # The status of the PDB does not show yet that the pod has been adopted.
    return pdbs[0].needs_all_pods or (
        pod.is_released and surge_timeout.has_timed_out(view, pod, moment)
    )


def is_pdb_closed_by_release(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether the pod's PDB would allow its eviction once it is restored.

    A PDB that counts in replicas expects no pods while none of them has a controller, and then it
    allows nothing. That lasts for as long as the ReplicaSet cannot create the new pod.
    """
    pdbs = drain.get_pdbs(view, pod)
    if len(pdbs) != 1 or not pod.is_ready:
        return False
    pdb = pdbs[0]
    if pdb.status.expected_pods:
        return False
    adopter = surge.find_adopter(view, pod)
    if adopter is None or any(surge.list_unreleased(view, [adopter])):
        return False
    problem = find_rejection(view, pod, moment)
    if problem and is_denial(problem):
        return False  # The pod cannot be restored.
    _, allowed = compute_pdb_counts(pdb.spec, adopter.spec.desired, pdb.status.current_healthy)
    return allowed > 0
