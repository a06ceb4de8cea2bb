"""What is missing from an inventory, and does it matter for a plan?

A list from kubectl does not say which kinds were asked for. A kind without objects counts as
unread when other objects refer to it; budgets always do, since nothing refers to them.

Must not: change an object.
"""

from __future__ import annotations

from collections.abc import Iterator

from unmoor.app.survey.inventory import READ, Inventory
from unmoor.app.survey.result import Unread
from unmoor.app.survey.v1 import NODE_POOLS
from unmoor.model import kinds, names, resources
from unmoor.model.pod import Pod
from unmoor.model.quantity import QuantityError

HIDES = {
    "Node": "the nodes",
    "Pod": "what runs on the nodes: all of them look empty",
    "PodDisruptionBudget": "which evictions would be refused",
    "PersistentVolumeClaim": "which volumes pods use",
    "PersistentVolume": "the zones and nodes that volumes tie pods to",
    "CSINode": "how many volumes a node can attach",
    "DaemonSet": "the overhead on new nodes",
    "Namespace": "what the namespace selectors of pod affinities match",
    "Provisioner": "which nodes may go, and what may be launched",
    "NodePool": "disruption budgets, consolidation policies and what may be launched",
    "Machine": "whose the nodes are, and which have drifted",
    "ConfigMap": "the settings, including a pause",
    "Disruption": "commands that are running or recent",
}
"""Without these kinds no saving is safe."""
HIDES_DETAIL = {
    "NodeClaim": "drift, and the time of each node's last pod event",
    "StorageClass": "where unbound volumes can be created",
    "VolumeAttachment": "volumes that are still attached",
    "ReplicaSet": "replica counts",
    "StatefulSet": "replica counts",
    "Deployment": "replica counts",
    "Job": "which jobs have finished",
    "AWSNodeTemplate": "the disks, images and zones of new nodes",
    "EC2NodeClass": "the kubelet settings, disks, images and zones of new nodes",
    "Lease": "node heartbeats",
    "PriorityClass": "the priority of pods that are not created yet",
}
_READY_PODS = {
    "DaemonSet": "number_ready",
    "ReplicaSet": "ready_replicas",
    "StatefulSet": "ready_replicas",
    "PodDisruptionBudget": "current_healthy",
}


def unread(found: Inventory) -> tuple[Unread, ...]:
    """Return the kinds that were refused or are evidently missing, the gravest first."""
    why = {
        kind: f"none is in the input; add {READ[kind].plural}, or use `unmoor dump`"
        for kind in set(_expected(found)) - found.listed
        if kind in READ
    } | found.refused
    return tuple(
        Unread(kind, why[kind], hides, is_safe=kind not in HIDES)
        for kind, hides in (HIDES | HIDES_DETAIL).items()
        if kind in why and not found.objects[kind]
    )


def _expected(found: Inventory) -> Iterator[str]:
    yield from ("Node", "Pod", "PodDisruptionBudget")
    for node in found.objects["Node"].values():
        if names.NODE_POOL in node.metadata.labels:
            yield from ("NodePool", "NodeClaim")
        elif node.provisioner_name:
            yield from ("Provisioner", "Machine")
    yield from (pool.spec.template.spec.node_class_ref.kind for pool in found.sorted(NODE_POOLS))
    for pod in found.objects["Pod"].values():
        if (owner := pod.metadata.controller) is not None:
            yield owner.kind
        if any(one.persistent_volume_claim or one.ephemeral for one in pod.spec.volumes):
            yield from ("PersistentVolumeClaim", "PersistentVolume", "StorageClass", "CSINode")
        if _selects_namespaces(pod):
            yield "Namespace"


def _selects_namespaces(pod: Pod) -> bool:
    affinity = pod.spec.affinity
    sides = (affinity.pod_affinity, affinity.pod_anti_affinity) if affinity else ()
    return any(term.namespace_selector for side in sides if side for term in side.required)


def report_inconsistencies(found: Inventory) -> None:
    """Report pods whose node is missing, and quantities that cannot be read."""
    _report_missing_pods(found)
    nodes = found.objects["Node"]
    for node in found.sorted(kinds.NODES):
        if problem := _quantity_problem(node.status.allocatable):
            found.report(node, f"status.allocatable: {problem}; no pod is moved to it")
    problems: dict[int, str] = {}  # replicas share one tuple of containers
    for pod in found.objects["Pod"].values():
        if nodes and pod.node_name and ("", pod.node_name) not in nodes and not pod.is_terminal:
            found.report(pod, f"its node {pod.node_name} is not in the input")
        if pod.status.phase == "Running" and not pod.node_name:
            found.report(pod, "it is Running, but has no spec.nodeName", is_safe=False)
        for containers in (pod.spec.containers, pod.spec.init_containers):
            if id(containers) not in problems:
                each = (_quantity_problem(one.resources.requests) for one in containers)
                problems[id(containers)] = next(filter(None, each), "")
            if problem := problems[id(containers)]:
                found.report(pod, f"resources.requests: {problem}; it is not moved")


def _report_missing_pods(found: Inventory) -> None:
    """Pods that were listed without ``-A``, or with a selector, make nodes look empty."""
    is_whole = _is_whole(found)  # then an owner without pods only has a status that lags
    seen = {namespace for namespace, _ in found.objects["Pod"]}
    owners = {
        (owner.kind, pod.namespace, owner.name)
        for pod in found.objects["Pod"].values()
        for owner in pod.metadata.owner_references
    }
    reported = set()
    for kind, field in _READY_PODS.items() if seen else ():
        for obj in found.sorted(READ[kind]):
            by_namespace = is_whole or kind == kinds.BUDGETS.kind
            has_pods = obj.namespace in seen if by_namespace else (kind, *obj.key) in owners
            if getattr(obj.status, field) and not has_pods and obj.namespace not in reported:
                reported.add(obj.namespace)
                problem = "it has ready pods, but the input has none: list with -A and no selector"
                found.report(obj, problem, is_safe=False)


def about_namespaces(found: Inventory) -> str:
    """Return a note when all pods of kubectl's output share a namespace, else ""."""
    seen = {namespace for namespace, _ in found.objects["Pod"]}
    if len(seen) != 1 or _is_whole(found):
        return ""
    return (
        f"all pods are in namespace {min(seen)!r}: if they were listed without -A, nodes look "
        "emptier than they are; list them with -A, or use `unmoor dump` on the cluster"
    )


def _is_whole(found: Inventory) -> bool:
    """True when unmoor itself has listed the pods."""
    return found.taken_at is not None and found.listed | found.refused.keys() >= READ.keys()


def _quantity_problem(quantities: resources.Quantities) -> str:
    try:
        resources.parse_resources(quantities)
    except QuantityError as error:
        return str(error)
    return ""
