"""Defaults and mutating admission that apply only when an object is created.

Only the Priority admission plugin and ``pod_admission`` can reject an object here. The defaults
that apply to every write are in the ``defaulting`` module.
"""

from collections.abc import Callable
from typing import Any

from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver import errors, pod_admission, service_allocator
from unmoor.sim.apiserver.defaulting import POD_TEMPLATE_DEFAULTS, default_pull_policy
from unmoor.sim.apiserver.storage import ApiStorage, ResourceTable

DEFAULT_TOLERATION_S = 300
SYSTEM_PRIORITY_CLASSES = {
    "system-node-critical": 2_000_001_000,
    "system-cluster-critical": 2_000_000_000,
}

_NOT_READY, _UNREACHABLE = "node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"
_DEFAULT_TOLERATIONS = tuple(
    {
        "key": key,
        "operator": "Exists",
        "effect": "NoExecute",
        "tolerationSeconds": DEFAULT_TOLERATION_S,
    }
    for key in (_NOT_READY, _UNREACHABLE)
)
_POD_SPEC: JSON = {
    **POD_TEMPLATE_DEFAULTS,
    "enableServiceLinks": True,
    "preemptionPolicy": "PreemptLowerPriority",
}
_CONTAINER: JSON = {
    "terminationMessagePath": "/dev/termination-log",
    "terminationMessagePolicy": "File",
    "imagePullPolicy": "Always",
}
_NO_STATUS: JSON = {}


def prepare_for_create(store: ApiStorage, table: ResourceTable, obj: JSON) -> JSON:
    """Return the object as it is first stored, without modifying ``obj``."""
    prepare = _PREPARERS.get(table.resource.kind)
    return obj if prepare is None else prepare(store, table, obj)


def _prepare_pod(store: ApiStorage, table: ResourceTable, obj: JSON) -> JSON:
    spec = {**_POD_SPEC, **obj["spec"]} if obj.get("spec") else dict(_POD_SPEC)
    spec["containers"] = [_default_container(c) for c in spec.get("containers") or ()]
    if "initContainers" in spec:
        spec["initContainers"] = [_default_container(c) for c in spec["initContainers"]]
    spec["tolerations"] = _add_default_tolerations(spec.get("tolerations") or [])
    _resolve_priority(store, table, obj, spec)
    pod_admission.admit(store, table, obj)
    pod_status = {"phase": "Pending", "qosClass": _compute_qos_class(spec)}
    return {**obj, "spec": spec, "status": pod_status}


def _default_container(container: JSON) -> JSON:
    resources = container.get("resources") or {}
    limits = resources.get("limits")
    if limits:
        requests = resources.get("requests") or {}
        if any(name not in requests for name in limits):
            resources = {**resources, "requests": {**limits, **requests}}
    pull = default_pull_policy(container.get("image"))
    return {**_CONTAINER, "imagePullPolicy": pull, **container, "resources": resources}


def _add_default_tolerations(tolerations: list[JSON]) -> list[JSON]:
    missing = [
        toleration
        for toleration in _DEFAULT_TOLERATIONS
        if not any(
            existing.get("key", "") in {toleration["key"], ""}
            and existing.get("effect", "") in {"NoExecute", ""}
            for existing in tolerations
        )
    ]
    return [*tolerations, *missing] if missing else tolerations


def _resolve_priority(store: ApiStorage, table: ResourceTable, obj: JSON, spec: JSON) -> None:
    name = spec.get("priorityClassName") or ""
    classes = store.tables["PriorityClass"].objects if "PriorityClass" in store.tables else {}
    if not name:
        defaults = [pc for pc in classes.values() if pc.get("globalDefault")]
        lowest = min(defaults, key=lambda pc: int(pc.get("value", 0)), default=None)
        value = 0 if lowest is None else lowest.get("value", 0)
        if lowest is not None:
            spec["priorityClassName"] = lowest["metadata"]["name"]
            spec["preemptionPolicy"] = lowest.get("preemptionPolicy", "PreemptLowerPriority")
    elif name in SYSTEM_PRIORITY_CLASSES:
        value = SYSTEM_PRIORITY_CLASSES[name]
    else:
        named_class = classes.get(("", name))
        if named_class is None:
            text = f"no PriorityClass with name {name} was found"
            raise errors.forbidden(table.resource, obj["metadata"].get("name", ""), text)
        value = named_class.get("value", 0)
        spec["preemptionPolicy"] = named_class.get("preemptionPolicy", "PreemptLowerPriority")
    requested = spec.get("priority")
    if requested is not None and requested != value:
        text = (
            f"the integer value of priority ({requested}) must not be provided in pod spec; "
            f"priority admission controller computed {value} from the given PriorityClass name"
        )
        raise errors.forbidden(table.resource, obj["metadata"].get("name", ""), text)
    spec["priority"] = value


def _compute_qos_class(spec: JSON) -> str:
    has_resources = False
    guaranteed = True
    for container in (*spec["containers"], *(spec.get("initContainers") or ())):
        resources = container["resources"]
        requests, limits = resources.get("requests") or {}, resources.get("limits") or {}
        for name in ("cpu", "memory"):
            has_resources = has_resources or name in requests or name in limits
            if name not in limits or requests.get(name) != limits[name]:
                guaranteed = False
    if not has_resources:
        return "BestEffort"
    return "Guaranteed" if guaranteed else "Burstable"


def _prepare_node(_store: ApiStorage, _table: ResourceTable, obj: JSON) -> JSON:
    """Add the not-ready taint (TaintNodesByCondition admission) and default allocatable."""
    spec = dict(obj.get("spec") or {})
    taints = spec.get("taints") or []
    if not any(taint.get("key") == _NOT_READY for taint in taints):
        spec["taints"] = [*taints, {"key": _NOT_READY, "effect": "NoSchedule"}]
    return {**obj, "spec": spec, "status": default_allocatable(obj.get("status") or _NO_STATUS)}


def default_allocatable(node_status: JSON) -> JSON:
    if node_status and node_status.get("capacity") and not node_status.get("allocatable"):
        return {**node_status, "allocatable": node_status["capacity"]}
    return node_status


def _prepare_namespace(_store: ApiStorage, _table: ResourceTable, obj: JSON) -> JSON:
    meta = obj["metadata"]
    labels = {**(meta.get("labels") or {}), "kubernetes.io/metadata.name": meta["name"]}
    spec = {"finalizers": ["kubernetes"], **(obj.get("spec") or {})}
    return {
        **obj,
        "metadata": {**meta, "labels": labels},
        "spec": spec,
        "status": {"phase": "Active"},
    }


def _new_workload_preparer(
    initial_status: JSON,
) -> Callable[[ApiStorage, ResourceTable, JSON], JSON]:
    def prepare(_store: ApiStorage, _table: ResourceTable, obj: JSON) -> JSON:
        spec = {"replicas": 1, **(obj.get("spec") or {})}
        spec["template"] = _default_template(spec.get("template") or {})
        return {**obj, "spec": spec, "status": initial_status}

    return prepare


def _prepare_daemon_set(_store: ApiStorage, _table: ResourceTable, obj: JSON) -> JSON:
    spec = {**(obj.get("spec") or {})}
    spec["template"] = _default_template(spec.get("template") or {})
    counters = ("currentNumberScheduled", "numberMisscheduled", "desiredNumberScheduled")
    return {**obj, "spec": spec, "status": dict.fromkeys((*counters, "numberReady"), 0)}


def _prepare_job(_store: ApiStorage, _table: ResourceTable, obj: JSON) -> JSON:
    meta = obj["metadata"]
    given = obj.get("spec") or {}
    # A Job that sets only its parallelism is a work queue, and has no completions.
    counts = {} if "parallelism" in given else {"parallelism": 1, "completions": 1}
    spec = {**counts, "backoffLimit": 6, **given}
    spec["template"] = _default_template(spec.get("template") or {})
    uid = meta["uid"]
    job_labels = {"batch.kubernetes.io/controller-uid": uid, "controller-uid": uid}
    if not spec.get("manualSelector"):
        spec["selector"] = {"matchLabels": {"batch.kubernetes.io/controller-uid": uid}}
        job_labels |= {"batch.kubernetes.io/job-name": meta["name"], "job-name": meta["name"]}
        template = spec["template"]
        template_meta = template.get("metadata") or {}
        labels = {**(template_meta.get("labels") or {}), **job_labels}
        spec["template"] = {**template, "metadata": {**template_meta, "labels": labels}}
        labels = {**job_labels, **(meta.get("labels") or {})}
        obj = {**obj, "metadata": {**meta, "labels": labels}}
    return {**obj, "spec": spec, "status": {}}


def _default_template(template: JSON) -> JSON:
    spec = {**POD_TEMPLATE_DEFAULTS, **(template.get("spec") or {})}
    spec["containers"] = [_default_container(c) for c in spec.get("containers") or ()]
    return {**template, "spec": spec}


def _prepare_pdb(_store: ApiStorage, _table: ResourceTable, obj: JSON) -> JSON:
    fields = ("disruptionsAllowed", "currentHealthy", "desiredHealthy", "expectedPods")
    return {**obj, "status": dict.fromkeys(fields, 0)}


def _prepare_service(_store: ApiStorage, table: ResourceTable, obj: JSON) -> JSON:
    return {**service_allocator.allocate(table, obj), "status": {"loadBalancer": {}}}


def _new_status_preparer(initial_status: JSON) -> Callable[[ApiStorage, ResourceTable, JSON], JSON]:
    def prepare(_store: ApiStorage, _table: ResourceTable, obj: JSON) -> JSON:
        return {**obj, "status": initial_status}

    return prepare


_PREPARERS: dict[str, Callable[[ApiStorage, ResourceTable, Any], JSON]] = {
    "Pod": _prepare_pod,
    "Node": _prepare_node,
    "Namespace": _prepare_namespace,
    "Deployment": _new_workload_preparer({}),
    "ReplicaSet": _new_workload_preparer({"replicas": 0}),
    "StatefulSet": _new_workload_preparer({"replicas": 0, "availableReplicas": 0}),
    "DaemonSet": _prepare_daemon_set,
    "Job": _prepare_job,
    "PodDisruptionBudget": _prepare_pdb,
    "Service": _prepare_service,
    "Ingress": _new_status_preparer({"loadBalancer": {}}),
    "ResourceQuota": _new_status_preparer({}),
    "PersistentVolume": _new_status_preparer({"phase": "Pending"}),
    "PersistentVolumeClaim": _new_status_preparer({"phase": "Pending"}),
    "VolumeAttachment": _new_status_preparer({"attached": False}),
}
