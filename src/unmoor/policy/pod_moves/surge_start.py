"""Finds a node's open surges, and decides when a PDB and ``maxSurge`` let one start."""

from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.workload import Deployment
from unmoor.model.memo import memoize
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.drain import drain, pdb_bypass, voluntary_drain
from unmoor.policy.drain.rollout_deadline import is_still_protected
from unmoor.policy.pod_moves import (
    second_surge,
    surge,
    surge_eligibility,
)


def list_open(view: View, node: Node, moment: Moment) -> list[Pod]:
    """Return the node's pods whose surges are running, or are yet to start."""
    return [pod for pod in view.pods_on(node.name) if _is_open(view, pod, moment)]


def _is_open(view: View, pod: Pod, moment: Moment) -> bool:
    if pod.is_released:
        return not (pod.is_deleting or surge.is_replaced(view, pod))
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
    if not drain.is_blocked_by_pdbs(pod, pdbs):
        return False
    # The Eviction API refuses every pod that has several PDBs.
    return len(pdbs) != 1 or not surge_eligibility.passes_pdb(view, pod, pdbs[0])


def is_requested_on(view: View, node_name: str) -> bool:
    pods = view.pods_on(node_name)
    return any(pod.is_released or surge_eligibility.decide(view, pod) for pod in pods)


def may_release(
    view: View, pod: Pod, deployment: Deployment, releasing: int, moment: Moment
) -> bool:
    """Return whether the Deployment's ``maxSurge`` allows one more released pod.

    ``releasing`` of its pods are released in the same step. Nodes drain in parallel, so the pods on
    the command's earlier nodes count too. With a ``maxSurge`` of 2, one released pod and one that
    is yet to surge on an earlier node, this pod waits.
    """
    ahead = _count_surges_ahead(view, deployment, pod.node_name, moment)
    return ahead + releasing < deployment.spec.max_surge


@memoize(key=lambda deployment, node_name, moment: (deployment.uid, node_name, moment))
def _count_surges_ahead(view: View, deployment: Deployment, node_name: str, moment: Moment) -> int:
    """A successor that is marked for a second surge also goes first."""
    earlier_nodes = _list_earlier_nodes(view, node_name)
    siblings = surge.list_unreleased(view, view.replica_sets_owned_by(deployment.uid))
    due = second_surge.list_due(view, deployment, moment)
    return surge.count_marked(view, deployment).released + sum(
        sibling.name in due
        or (
            sibling.node_name in earlier_nodes
            and not is_still_protected(view, sibling, moment)
            and surge_eligibility.will_surge(view, sibling)
        )
        for sibling in siblings
    )


def _list_earlier_nodes(view: View, node_name: str) -> set[str]:
    """Name the nodes that precede this one in the command that drains it."""
    node = view.node(node_name)
    command = voluntary_drain.get_draining_command(view, node) if node else None
    if command is None:
        return set()
    order = [ref.name for ref in command.nodes]
    return set(order[: order.index(node_name)])
