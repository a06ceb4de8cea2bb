"""Builders for the stored form of generated objects: identity, timestamps and pod status.

UIDs derive from names and timestamps are fixed, so an object has the same bytes in every process.
"""

import uuid
from collections.abc import Sequence
from typing import Any

from unmoor.model import kinds
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import Resource
from unmoor.sim.fixtures import Manifest, manifest

CREATED_AT = "2026-01-05T08:00:00Z"
STARTED_AT = "2026-01-05T08:00:20Z"
DEFAULT_TOLERATION_S = 300
MIB = 2**20

DEFAULT_TOLERATIONS: tuple[JSON, ...] = tuple(
    {
        "key": f"node.kubernetes.io/{suffix}",
        "operator": "Exists",
        "effect": "NoExecute",
        "tolerationSeconds": DEFAULT_TOLERATION_S,
    }
    for suffix in ("not-ready", "unreachable")
)
"""Added to pods by the DefaultTolerationSeconds admission plugin."""
DAEMON_TOLERATIONS: tuple[JSON, ...] = tuple(
    {"key": f"node.kubernetes.io/{suffix}", "operator": "Exists", "effect": effect}
    for suffix, effect in (
        ("not-ready", "NoExecute"),
        ("unreachable", "NoExecute"),
        ("disk-pressure", "NoSchedule"),
        ("memory-pressure", "NoSchedule"),
        ("pid-pressure", "NoSchedule"),
        ("unschedulable", "NoSchedule"),
    )
)
"""Added to every DaemonSet pod by its controller."""


def stored_object(
    resource: Resource[Any], name: str, spec: JSON | None = None, namespace: str = "", **meta: Any
) -> Manifest:
    """Build an object with a UID and a creation timestamp."""
    return manifest(
        resource,
        name,
        spec,
        namespace,
        uid=stable_uid(resource, name, namespace),
        creationTimestamp=CREATED_AT,
        **meta,
    )


def stable_uid(resource: Resource[Any], name: str, namespace: str = "") -> str:
    return str(uuid.uuid5(uuid.NAMESPACE_URL, f"{resource.path(namespace, name)}"))


def owner_reference(body: JSON, *, is_controller: bool = True) -> JSON:
    meta = body["metadata"]
    reference = {
        "apiVersion": body["apiVersion"],
        "kind": body["kind"],
        "name": meta["name"],
        "uid": meta["uid"],
        "blockOwnerDeletion": True,
    }
    return {**reference, "controller": True} if is_controller else reference


def pod(name: str, namespace: str, spec: JSON, *, node: str = "", **meta: Any) -> Manifest:
    """Build a pod that runs on ``node``, or a pending pod.

    Server defaults are applied; the pod's own tolerations come first.
    """
    tolerations = [*spec.get("tolerations", ()), *DEFAULT_TOLERATIONS]
    full: JSON = {
        "restartPolicy": "Always",
        "terminationGracePeriodSeconds": 30,
        "dnsPolicy": "ClusterFirst",
        "schedulerName": "default-scheduler",
        "preemptionPolicy": "PreemptLowerPriority",
        "priority": 0,
        **spec,
        "tolerations": tolerations,
    }
    if node:
        full["nodeName"] = node
    ref, body = stored_object(kinds.PODS, name, full, namespace, **meta)
    return ref, {**body, "status": _running_status(full) if node else _pending_status(full)}


def _running_status(spec: JSON) -> JSON:
    conditions = [
        {"type": kind, "status": "True", "lastTransitionTime": STARTED_AT}
        for kind in ("PodScheduled", "Initialized", "ContainersReady", "Ready")
    ]
    return {
        "phase": "Running",
        "startTime": CREATED_AT,
        "conditions": conditions,
        "containerStatuses": [_container_status(container) for container in spec["containers"]],
    }


def _container_status(container: JSON) -> JSON:
    return {
        "name": container["name"],
        "image": container["image"],
        "imageID": "",
        "ready": True,
        "started": True,
        "restartCount": 0,
        "state": {"running": {"startedAt": STARTED_AT}},
    }


def _pending_status(spec: JSON) -> JSON:
    gated = spec.get("schedulingGates")
    condition = {
        "type": "PodScheduled",
        "status": "False",
        "reason": "SchedulingGated" if gated else "Unschedulable",
        "message": "Scheduling is blocked due to non-empty scheduling gates" if gated else "",
        "lastTransitionTime": CREATED_AT,
    }
    return {"phase": "Pending", "conditions": [condition]}


def container(name: str, *, cpu_milli: int = 0, memory_mib: int = 0, **fields: Any) -> JSON:
    """Build a container; a zero request is omitted, and ``fields`` uses API field names."""
    requests = resource_list(cpu_milli, memory_mib)
    body: JSON = {"name": name, "image": "registry.example/app:1"}
    if requests:
        body["resources"] = {"requests": requests}
    return {**body, **fields}


def resource_list(cpu_milli: int, memory_mib: int) -> dict[str, str]:
    """Build a ResourceList of CPU and memory, omitting zeros."""
    quantities = {}
    if cpu_milli:
        quantities["cpu"] = f"{cpu_milli}m" if cpu_milli % 1000 else str(cpu_milli // 1000)
    if memory_mib:
        quantities["memory"] = f"{memory_mib}Mi"
    return quantities


def expression(key: str, operator: str, *values: str) -> JSON:
    body: JSON = {"key": key, "operator": operator}
    return {**body, "values": list(values)} if values else body


def selector(labels: dict[str, str] | None = None, *expressions: JSON) -> JSON:
    body: JSON = {}
    if labels:
        body["matchLabels"] = labels
    if expressions:
        body["matchExpressions"] = list(expressions)
    return body


def as_list(items: Sequence[Manifest]) -> JSON:
    return {"apiVersion": "v1", "kind": "List", "items": [body for _, body in items]}
