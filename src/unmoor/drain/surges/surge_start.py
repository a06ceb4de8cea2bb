"""Finds a node's open surges, and decides when a PDB and ``maxSurge`` let one start."""

from collections.abc import Iterable

from unmoor.drain.deadlines.rollout_deadline import is_still_protected
from unmoor.drain.pdbs import pdb_bypass, pdb_checks
from unmoor.drain.surges import second_surge, surge, surge_eligibility
from unmoor.drain.workloads.deployments import get_deployment
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import Deployment
from unmoor.model.memo import memoize
from unmoor.model.moment import Moment
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View

MAX_IN_FLIGHT_S = 30.0
"""A release that was decided but never sent stops counting after this long."""


def list_open(view: View, node: Node, moment: Moment) -> list[Pod]:
    """Return the node's pods whose surges are running or yet to start, unless optional."""
    return [pod for pod in view.pods_on(node.name) if _is_open(view, pod, moment)]


def _is_open(view: View, pod: Pod, moment: Moment) -> bool:
    if pod.is_released:
        is_over = pod.is_deleting or surge.is_replaced(view, pod)
        return not (is_over or surge_eligibility.is_optional(view, pod))
    request = surge_eligibility.decide(view, pod)
    if request is None:
        return False
    is_skipped = request.obstacle is not None and not request.keeps_node
    return not (is_skipped or is_still_protected(view, pod, moment) or awaits_pdb(view, pod))


def awaits_pdb(view: View, pod: Pod) -> bool:
    """Return whether a PDB keeps the pod's surge from starting."""
    pdbs = pdb_bypass.get_binding_pdbs(view, pod)
    if surge_eligibility.find_forbidding_pdb(view, pod):
        return True  # The extra pod of a surge that was just undone may still be in its status.
    if not pdb_checks.is_blocked_by_pdbs(pod, pdbs):
        return False
    # The Eviction API refuses every pod that has several PDBs.
    return len(pdbs) != 1 or not (
        surge_eligibility.passes_pdb(view, pod, pdbs[0])
        or surge_eligibility.makes_up_for_sibling(view, pod, pdbs[0])
    )


def is_requested_on(view: View, node_name: str) -> bool:
    pods = view.pods_on(node_name)
    return any(pod.is_released or surge_eligibility.decide(view, pod) for pod in pods)


def may_release(view: View, pod: Pod, releasing: Iterable[Pod], moment: Moment) -> bool:
    """Return whether ``maxSurge`` allows the pod's release, in a step that has ``releasing``."""
    if (deployment := get_deployment(view, pod)) is None:
        return False
    in_step = sum(get_deployment(view, other) is deployment for other in releasing)
    return _count_surges(view, deployment, moment) + in_step < deployment.spec.max_surge


@memoize(key=lambda deployment, moment: (deployment.uid, moment))
def _count_surges(view: View, deployment: Deployment, moment: Moment) -> int:
    """Nodes drain in parallel, so a release counts from the step that decides it.

    A successor that is marked for a second surge goes first, and so counts too.
    """
    siblings = surge.list_unreleased(view, view.replica_sets_owned_by(deployment.uid))
    due = second_surge.list_due(view, deployment, moment)
    return surge.count_marked(view, deployment).released + sum(
        sibling.name in due or _is_being_released(view, sibling, moment) for sibling in siblings
    )


def _is_being_released(view: View, pod: Pod, moment: Moment) -> bool:
    sent = view.observation(QueryKind.RELEASE_IN_FLIGHT, pod.uid)
    return sent is not None and moment.mono < sent.at.after(MAX_IN_FLIGHT_S)
