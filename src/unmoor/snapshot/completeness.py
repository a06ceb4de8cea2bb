"""Detects what is missing from the input, and whether that makes a plan unsafe.

kubectl output does not record which kinds were requested, so a kind without objects counts as
missing if other objects refer to it. Nothing refers to PDBs, so their absence always counts, unless
the input shows that they were listed. A dump is judged only by the kinds that its release knew, so
adding a kind never makes an older dump incomplete.
"""

from collections.abc import Iterator

from unmoor.model import kinds, names, resources
from unmoor.model.core.pod import Pod
from unmoor.model.kinds import DEVICE_RESOURCES, NODE_POOLS
from unmoor.model.quantity import QuantityError
from unmoor.snapshot.types import INPUT_KINDS, Inventory, MissingKind

REQUIRED_KINDS = {
    "Node": "the nodes",
    "Pod": "what runs on the nodes, so all of them look empty",
    "PodDisruptionBudget": "which evictions would be blocked",
    "PersistentVolumeClaim": "which volumes pods use",
    "PersistentVolume": "the zones and nodes that volumes tie pods to",
    "CSINode": "how many volumes a node can attach",
    "DaemonSet": "the overhead on new nodes",
    "Namespace": "what the namespace selectors of pod affinities match",
    "Provisioner": "which nodes may be disrupted, and what may be launched",
    "NodePool": "disruption budgets, consolidation policies and what may be launched",
    "Machine": "which nodes are managed, and which have drifted",
    "ConfigMap": "the settings, including a pause",
    "Disruption": "commands that are running or recent",
}
"""Kinds whose absence makes a plan unsafe, each with what unmoor cannot see without it."""
OPTIONAL_KINDS = {
    "NodeClaim": "drift, and the time of each node's last pod event",
    "StorageClass": "where unbound volumes can be created",
    "VolumeAttachment": "volumes that are still attached",
    "ReplicaSet": "replica counts and pod templates",
    "StatefulSet": "replica counts and pod templates",
    "Deployment": "replica counts, and which pods can surge",
    "Rollout": "how many pods of an Argo Rollout may be away",
    "Job": "which jobs have finished, and which an eviction would fail",
    "AWSNodeTemplate": "the disks, images and zones of new nodes",
    "EC2NodeClass": "the kubelet settings, disks, images and zones of new nodes",
    "NodeOverlay": "adjusted prices and extended resources",
    "CapacityBuffer": "the spare room that must be kept",
    "ResourceClaim": "which devices pods hold, so pods with claims keep their nodes",
    "ResourceClaimTemplate": "which devices pods ask for, so pods with claims keep their nodes",
    "ResourceSlice": "the devices of nodes, so pods with claims keep their nodes",
    "DeviceClass": "how devices are selected, so pods with claims keep their nodes",
    "Lease": "node heartbeats",
    "PriorityClass": "the priority of pods that are not created yet",
}
DRAIN_KINDS = frozenset(
    {
        *("Node", "Pod", "PodDisruptionBudget", "Namespace", "NodePool"),
        *("PersistentVolumeClaim", "PersistentVolume", "CSINode"),
        *("ReplicaSet", "StatefulSet", "Deployment", "Rollout", "Job"),
    }
)
"""Those of the kinds above on which the prediction of a drain depends."""
_CHECKED_KINDS = {
    "Service": "the pods behind Services",
    "CronJob": "whether the descheduler runs",
    **dict.fromkeys(kinds.WEBHOOK_KINDS, "admission webhooks"),
}
_DEVICE_KINDS = tuple(resource.kind for resource in DEVICE_RESOURCES)
_READY_COUNT_FIELDS = {
    "DaemonSet": "number_ready",
    "ReplicaSet": "ready_replicas",
    "StatefulSet": "ready_replicas",
    "PodDisruptionBudget": "current_healthy",
}


def find_missing_kinds(inventory: Inventory) -> tuple[MissingKind, ...]:
    """Return the kinds that could not be listed or are evidently missing, worst first."""
    reasons = {
        kind: f"add {INPUT_KINDS[kind].plural}, or use `unmoor dump`"
        for kind in set(_expected_kinds(inventory)) - inventory.listed
        if kind in inventory.known_kinds
    } | inventory.list_errors
    if not any(map(_has_claims, inventory.objects["Pod"].values())):
        reasons = {kind: reason for kind, reason in reasons.items() if kind not in _DEVICE_KINDS}
    unused = {r.kind for r in kinds.CUSTOM_OWNER_RESOURCES}.difference(_list_parents(inventory))
    return tuple(
        MissingKind(kind, reasons[kind], needed_for, is_safe=kind not in REQUIRED_KINDS)
        for kind, needed_for in (REQUIRED_KINDS | OPTIONAL_KINDS).items()
        if kind in reasons and kind not in unused and not inventory.objects[kind]
    )


def list_unchecked(inventory: Inventory) -> tuple[str, ...]:
    """Return a message for each check whose objects could not be listed."""
    failed = {what: kind for kind, what in _CHECKED_KINDS.items() if kind in inventory.list_errors}
    return tuple(
        f"could not check {what}: cannot list kind {kind} ({inventory.list_errors[kind]})"
        for what, kind in failed.items()
    )


def _expected_kinds(inventory: Inventory) -> Iterator[str]:
    yield from ("Node", "Pod", "PodDisruptionBudget")
    for node in inventory.objects["Node"].values():
        if names.NODE_POOL in node.metadata.labels:
            yield from ("NodePool", "NodeClaim")
        elif node.node_pool_name:
            yield from ("Provisioner", "Machine")
    yield from (p.node_class_ref.kind for p in inventory.sorted(NODE_POOLS) if p.node_class_ref)
    for pod in inventory.objects["Pod"].values():
        if (owner := pod.metadata.controller) is not None:
            yield owner.qualified_kind
        if any(volume.persistent_volume_claim or volume.ephemeral for volume in pod.spec.volumes):
            yield from ("PersistentVolumeClaim", "PersistentVolume", "StorageClass", "CSINode")
        if _has_claims(pod):
            yield from _DEVICE_KINDS
        if _selects_namespaces(pod):
            yield "Namespace"


def _list_parents(inventory: Inventory) -> Iterator[str]:
    """Yield the kinds that control ReplicaSets."""
    parents = (obj.metadata.controller for obj in inventory.objects["ReplicaSet"].values())
    return (parent.qualified_kind for parent in parents if parent)


def _has_claims(pod: Pod) -> bool:
    return bool(pod.spec.resource_claims or pod.status.extended_resource_claim_status)


def _selects_namespaces(pod: Pod) -> bool:
    affinity = pod.spec.affinity
    sides = (affinity.pod_affinity, affinity.pod_anti_affinity) if affinity else ()
    return any(term.namespace_selector for side in sides if side for term in side.required)


def report_inconsistencies(inventory: Inventory) -> None:
    """Report pods whose node is missing, and malformed quantities."""
    _report_missing_pods(inventory)
    nodes = inventory.objects["Node"]
    for node in inventory.sorted(kinds.NODES):
        if problem := _quantity_problem(node.status.allocatable):
            inventory.report(node, f"status.allocatable: {problem}; no pod is moved to it")
    problems: dict[int, str] = {}  # Replicas share one tuple of containers.
    for pod in inventory.objects["Pod"].values():
        is_orphaned = nodes and pod.node_name and ("", pod.node_name) not in nodes
        # A removed node's own pods remain for about a minute, until Kubernetes collects them.
        if is_orphaned and not (pod.is_terminal or pod.is_daemon_or_static):
            inventory.report(pod, f"its node {pod.node_name} is not in the input")
        if pod.status.phase == "Running" and not pod.node_name:
            inventory.report(pod, "it is Running, but has no spec.nodeName", is_safe=False)
        for containers in (pod.spec.containers, pod.spec.init_containers):
            if id(containers) not in problems:
                errors = (_quantity_problem(c.resources.requests) for c in containers)
                problems[id(containers)] = next(filter(None, errors), "")
            if problem := problems[id(containers)]:
                inventory.report(pod, f"resources.requests: {problem}; it is not moved")


def _report_missing_pods(inventory: Inventory) -> None:
    """Report workloads and PDBs that have ready pods of which none is in the input.

    That happens if pods were listed without ``-A`` or with a selector, and makes nodes look empty.
    """
    # In a full dump, an owner without pods just has a stale status.
    is_full_dump = _is_full_dump(inventory)
    seen = {namespace for namespace, _ in inventory.objects["Pod"]}
    owners = {
        (owner.qualified_kind, pod.namespace, owner.name)
        for pod in inventory.objects["Pod"].values()
        for owner in pod.metadata.owner_references
    }
    reported = set()
    if not seen:
        return
    for kind, field in _READY_COUNT_FIELDS.items():
        for obj in inventory.sorted(INPUT_KINDS[kind]):
            by_namespace = is_full_dump or kind == kinds.PDBS.kind
            has_pods = obj.namespace in seen if by_namespace else (kind, *obj.key) in owners
            if getattr(obj.status, field) and not has_pods and obj.namespace not in reported:
                reported.add(obj.namespace)
                problem = "it has ready pods, but the input has none; list with -A and no selector"
                inventory.report(obj, problem, is_safe=False)


def single_namespace_warning(inventory: Inventory) -> str:
    """Return a warning if all pods in kubectl output share one namespace, else ""."""
    seen = {namespace for namespace, _ in inventory.objects["Pod"]}
    if len(seen) != 1 or _is_full_dump(inventory):
        return ""
    return (
        f"all pods are in namespace {min(seen)!r}: if they were listed without -A, nodes look "
        "emptier than they are; list them with -A, or use `unmoor dump` on the cluster"
    )


def has_only_manifests(inventory: Inventory) -> bool:
    """Return whether the input has pools, node classes or settings, but no running cluster."""
    running = ("Node", "Pod", "NodeClaim", "Machine")
    configured = ("NodePool", "Provisioner", "EC2NodeClass", "AWSNodeTemplate", "ConfigMap")
    return (
        inventory.taken_at is None
        and not inventory.list_errors
        and not any(inventory.objects[kind] or kind in inventory.listed for kind in running)
        and any(inventory.objects[kind] for kind in configured)
    )


def _is_full_dump(inventory: Inventory) -> bool:
    """Return True if unmoor itself listed the pods."""
    return (
        inventory.taken_at is not None
        and inventory.listed | inventory.list_errors.keys() >= inventory.known_kinds
    )


def _quantity_problem(quantities: resources.Quantities) -> str:
    try:
        resources.parse_resources(quantities)
    except QuantityError as error:
        return str(error)
    return ""
