"""Pending pods with resource claims, for which Karpenter launches no node by default.

Kubernetes evicts the pods of a dead node long before its repair, so the node looks empty. Such a
pod is counted on an unhealthy node that had devices for it, and the repair then replaces the node.
"""

from collections.abc import Iterable, Mapping

from unmoor.engine import node_classes
from unmoor.engine.cluster_state import ClusterState, StateNode
from unmoor.model import names, resources
from unmoor.model.core.pod import Pod
from unmoor.model.device_resources import only_devices
from unmoor.model.resources import Resources
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.policy.provisioning import offerings
from unmoor.policy.repair import node_health
from unmoor.policy.types import Candidate, RemovalRejection
from unmoor.steps.verdict import Reason


def is_ignored(view: View, pod: Pod) -> bool:
    """Check whether nothing launches a node for the pod while it is pending."""
    has_claim = any(not claim.extended_resources for claim in pod.spec.resource_claims)
    return has_claim and not get_mode(view.identity).provisions_claims


def may_need_repair(view: View) -> bool:
    """Check cheaply whether ``assign_to_unhealthy`` may have pods to assign."""
    has_pods = any(is_ignored(view, pod) for pod in view.pods_without_node())
    return has_pods and any(node_health.list_unhealthy(view))


def find_needed(state: ClusterState, empties: Iterable[Candidate]) -> dict[str, RemovalRejection]:
    """Return, by node UID, the empty nodes that must be replaced for their assigned pods."""
    pods = {
        node.name: "/".join(pod.key)
        for node in state.nodes
        if node.is_marked_for_deletion
        for pod in node.pods
        if not pod.node_name and is_ignored(state.view, pod)
    }
    return {
        candidate.node.uid: RemovalRejection(
            Reason.PODS_UNSCHEDULABLE,
            f"pending pod {name} needs its devices, and Karpenter launches no node for a pod with "
            "a resource claim",
            detail="the node stays until it recovers or a repair replaces it",
        )
        for candidate in empties
        if (name := pods.get(candidate.node.name))
    }


def assign_to_unhealthy(
    state: ClusterState, placed: Mapping[str, Iterable[Pod]]
) -> dict[str, list[Pod]]:
    """Return, by node name, the pods that are to run on the replacement of an unhealthy node.

    ``placed`` has the pending pods by their target. Only those on a new NodeClaim count: the others
    have a place, and one that no new node could run would block the repair.
    """
    view = state.view
    existing = {node.name for node in state.nodes} | {claim.name for claim in state.in_flight}
    planned = (pod for target, pods in placed.items() if target not in existing for pod in pods)
    pods = [pod for pod in planned if not pod.node_name and is_ignored(view, pod)]
    unhealthy = set(node_health.list_unhealthy(view)) if pods else set()
    nodes = [n for n in state.nodes if n.name in unhealthy and not _is_deleting(view, n.name)]
    free = {node.name: _count_free(view, node) for node in nodes}
    assigned: dict[str, list[Pod]] = {}
    for pod in pods:
        needed = _count_needed([pod])
        fitting = (name for name in sorted(free) if _fits(needed, free[name]))
        if needed and (name := next(fitting, "")):
            free[name] = resources.subtract(free[name], needed)
            assigned.setdefault(name, []).append(pod)
    return assigned


def _fits(needed: Resources, free: Resources) -> bool:
    return all(count <= free.get(name, 0) for name, count in needed.items())


def _is_deleting(view: View, name: str) -> bool:
    node = view.node(name)
    return node is None or get_mode(view.identity).is_being_removed(view, node)


def _count_free(view: View, node: StateNode) -> Resources:
    """Return the devices that a healthy node of this type would have beside the node's pods."""
    pool = view.node_pool(node.node_pool)
    listed = offerings.get_types_by_name(view).get(node.labels.get(names.INSTANCE_TYPE, ""))
    types = node_classes.for_node_pool(view, pool).resolve([listed]) if pool and listed else ()
    devices = only_devices(types[0].allocatable) if types else {}
    held = _count_needed(pod for pod in node.pods if not pod.is_deleting)
    return resources.subtract(devices, held) if devices else {}


def _count_needed(pods: Iterable[Pod]) -> Resources:
    claims = (claim for pod in pods for claim in pod.spec.resource_claims)
    return resources.total(dict(claim.devices) for claim in claims)
