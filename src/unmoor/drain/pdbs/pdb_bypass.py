"""Decides when a drain deletes a pod because a PDB refuses its eviction at a rollout's deadline.

That needs ``unmoor.deadlineDeletesPods``. The floor of the pod's workload applies as it does to an
eviction. A PDB that only waits for a moved pod is never bypassed.
"""

from collections.abc import Sequence

from unmoor.drain.deadlines import rollout_deadline
from unmoor.drain.pdbs import pdb_checks
from unmoor.model.core.pdb import PodDisruptionBudget
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import PDBS, PODS
from unmoor.model.memo import by_identity, memoize
from unmoor.model.state.snapshot import View


def is_allowed(view: View, pod: Pod) -> bool:
    """Return whether the pod may be deleted if its PDBs refuse its eviction."""
    if not (view.settings.deadline_deletes_pods and rollout_deadline.is_enforced_on(view, pod)):
        return False
    return not is_exempt(view, pod)


def is_needed(view: View, pod: Pod) -> bool:
    """Return whether the drain of the pod's node deletes it instead of evicting it."""
    node = view.node(pod.node_name)
    if node is None or not rollout_deadline.is_enforced_in_drain(view, node):
        return False
    return is_allowed(view, pod) and pdb_checks.is_eviction_blocked(view, pod)


def is_exempt(view: View, pod: Pod) -> bool:
    pdbs = pdb_checks.get_pdbs(view, pod)
    return any(rollout_deadline.explain_exemption(view, pod, pdb) for pdb in pdbs)


def get_binding_pdbs(view: View, pod: Pod) -> tuple[PodDisruptionBudget, ...]:
    """Return the pod's PDBs, or none if a drain may bypass them."""
    pdbs = pdb_checks.get_pdbs(view, pod)
    return () if pdbs and is_allowed(view, pod) else pdbs


@memoize(PODS, PDBS, key=by_identity)
def list_selected(view: View, pdb: PodDisruptionBudget) -> Sequence[Pod]:
    neighbours = _group_by_namespace(view).get(pdb.namespace, ())
    return [
        pod for pod in neighbours if not pod.is_terminal and pdb in pdb_checks.get_pdbs(view, pod)
    ]


@memoize(PODS)
def _group_by_namespace(view: View) -> dict[str, list[Pod]]:
    groups: dict[str, list[Pod]] = {}
    for pod in view.all(PODS).values():
        groups.setdefault(pod.namespace, []).append(pod)
    return groups
