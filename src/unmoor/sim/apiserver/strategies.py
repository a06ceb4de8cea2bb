"""Describes how the server's behaviour differs from kind to kind.

The differences were observed on kube-apiserver: what a status update may change, whether
``generation`` is incremented, what a deletion returns, and which field selectors exist.
"""

from typing import Any

import msgspec

from unmoor.model.kinds import Resource

type SelectableFields = dict[str, tuple[str, ...]]

META_FIELDS: SelectableFields = {"metadata.name": ("metadata", "name")}
NAMESPACED_FIELDS: SelectableFields = {
    **META_FIELDS,
    "metadata.namespace": ("metadata", "namespace"),
}
SCALE_VERSION = "autoscaling/v1"
"""apiVersion of the scale subresource of every kind."""


class ScalePaths(msgspec.Struct, frozen=True, kw_only=True):
    """Paths to an object's desired replicas, observed replicas and label selector."""

    replicas: tuple[str, ...]
    status_replicas: tuple[str, ...]
    selector: tuple[str, ...] = ()


class ResourceStrategy(msgspec.Struct, frozen=True, kw_only=True):
    """How the server handles one kind.

    ``fields`` maps field selectors to paths, and ``field_defaults`` gives their values when unset.
    ``status_reset_metadata`` lists metadata that a status update cannot change.
    """

    has_status: bool = False
    """Has a status subresource, which separates spec and status writes."""
    has_generation: bool = False
    """Spec changes increment ``generation``. Otherwise it keeps the creator's value."""
    annotations_bump_generation: bool = False
    is_custom: bool = False
    """Defined by a CRD: no strategic merge patch, and only the metadata is typed."""
    returns_deleted: bool = False
    """A completed deletion returns the object instead of a Status."""
    requires_version: bool = False
    """A PUT without a resourceVersion is rejected."""
    creates_on_update: bool = False
    """A PUT of a missing object creates it."""
    has_scale: bool = False
    scale: ScalePaths | None = None
    """Set for custom kinds with a scale subresource."""
    status_keeps_metadata: bool = False
    """A status update cannot change any metadata."""
    has_path_segment_names: bool = False
    """Names need only be valid path segments, such as ``system:node``."""
    status_reset_metadata: tuple[str, ...] = ()
    fields: SelectableFields = msgspec.field(default_factory=lambda: META_FIELDS)
    field_defaults: dict[str, str] = {}


WORKLOAD_STRATEGY = ResourceStrategy(
    has_status=True, has_generation=True, has_scale=True, fields=NAMESPACED_FIELDS
)
CUSTOM_STRATEGY = ResourceStrategy(
    has_status=True,
    has_generation=True,
    is_custom=True,
    requires_version=True,
    status_keeps_metadata=True,
)
DEFAULT_STRATEGY = ResourceStrategy()

POD_FIELDS: SelectableFields = {
    **NAMESPACED_FIELDS,
    "spec.nodeName": ("spec", "nodeName"),
    "spec.restartPolicy": ("spec", "restartPolicy"),
    "spec.schedulerName": ("spec", "schedulerName"),
    "spec.serviceAccountName": ("spec", "serviceAccountName"),
    "status.phase": ("status", "phase"),
    "status.podIP": ("status", "podIP"),
    "status.nominatedNodeName": ("status", "nominatedNodeName"),
}
EVENT_FIELDS: SelectableFields = {
    **NAMESPACED_FIELDS,
    **{
        f"involvedObject.{name}": ("involvedObject", name)
        for name in ("kind", "namespace", "name", "uid", "apiVersion", "resourceVersion")
    },
    "involvedObject.fieldPath": ("involvedObject", "fieldPath"),
    "reason": ("reason",),
    "reportingComponent": ("reportingComponent",),
    "source": ("source", "component"),
    "type": ("type",),
}

_STRATEGIES: dict[str, ResourceStrategy] = {
    "Node": ResourceStrategy(
        has_status=True,
        fields={**META_FIELDS, "spec.unschedulable": ("spec", "unschedulable")},
        field_defaults={"spec.unschedulable": "false"},
    ),
    "Pod": ResourceStrategy(
        has_status=True,
        has_generation=True,
        returns_deleted=True,
        status_reset_metadata=("ownerReferences",),
        fields=POD_FIELDS,
    ),
    "Namespace": ResourceStrategy(
        has_status=True,
        returns_deleted=True,
        fields={**META_FIELDS, "status.phase": ("status", "phase")},
    ),
    "Event": ResourceStrategy(creates_on_update=True, fields=EVENT_FIELDS),
    "ReplicaSet": msgspec.structs.replace(
        WORKLOAD_STRATEGY, fields={**NAMESPACED_FIELDS, "status.replicas": ("status", "replicas")}
    ),
    "Deployment": msgspec.structs.replace(
        WORKLOAD_STRATEGY, status_reset_metadata=("labels",), annotations_bump_generation=True
    ),
    "StatefulSet": WORKLOAD_STRATEGY,
    "DaemonSet": msgspec.structs.replace(WORKLOAD_STRATEGY, has_scale=False),
    "Job": msgspec.structs.replace(
        WORKLOAD_STRATEGY,
        has_scale=False,
        fields={**NAMESPACED_FIELDS, "status.successful": ("status", "succeeded")},
        field_defaults={"status.successful": "0"},
    ),
    "PodDisruptionBudget": msgspec.structs.replace(
        WORKLOAD_STRATEGY, has_scale=False, requires_version=True
    ),
    "PersistentVolume": ResourceStrategy(has_status=True, returns_deleted=True),
    "PersistentVolumeClaim": ResourceStrategy(
        has_status=True, returns_deleted=True, fields=NAMESPACED_FIELDS
    ),
    "VolumeAttachment": ResourceStrategy(
        has_status=True, returns_deleted=True, status_keeps_metadata=True
    ),
    "CSINode": ResourceStrategy(returns_deleted=True),
    "ConfigMap": ResourceStrategy(fields=NAMESPACED_FIELDS),
    "Lease": ResourceStrategy(
        requires_version=True, creates_on_update=True, fields=NAMESPACED_FIELDS
    ),
    "PriorityClass": ResourceStrategy(has_generation=True),
    "ControllerRevision": ResourceStrategy(fields=NAMESPACED_FIELDS),
    "Service": ResourceStrategy(
        has_status=True,
        returns_deleted=True,
        creates_on_update=True,
        fields={
            **NAMESPACED_FIELDS,
            "spec.clusterIP": ("spec", "clusterIP"),
            "spec.type": ("spec", "type"),
        },
    ),
    "Secret": ResourceStrategy(fields={**NAMESPACED_FIELDS, "type": ("type",)}),
    "ServiceAccount": ResourceStrategy(returns_deleted=True, fields=NAMESPACED_FIELDS),
    "ResourceQuota": ResourceStrategy(
        has_status=True, returns_deleted=True, fields=NAMESPACED_FIELDS
    ),
    "LimitRange": ResourceStrategy(creates_on_update=True, fields=NAMESPACED_FIELDS),
    **dict.fromkeys(
        ("Role", "RoleBinding", "ClusterRole", "ClusterRoleBinding"),
        ResourceStrategy(
            creates_on_update=True, has_path_segment_names=True, fields=NAMESPACED_FIELDS
        ),
    ),
    "Ingress": ResourceStrategy(has_status=True, has_generation=True, fields=NAMESPACED_FIELDS),
    "IngressClass": ResourceStrategy(has_generation=True, fields=NAMESPACED_FIELDS),
    "NetworkPolicy": ResourceStrategy(has_generation=True, fields=NAMESPACED_FIELDS),
    "RuntimeClass": ResourceStrategy(creates_on_update=True),
    "ValidatingAdmissionPolicy": ResourceStrategy(has_status=True, has_generation=True),
    "ValidatingAdmissionPolicyBinding": ResourceStrategy(has_generation=True),
    "ValidatingWebhookConfiguration": ResourceStrategy(has_generation=True),
    "CustomResourceDefinition": ResourceStrategy(
        has_status=True, has_generation=True, returns_deleted=True
    ),
}


def get_strategy(resource: Resource[Any]) -> ResourceStrategy:
    if resource.kind in _STRATEGIES:
        return _STRATEGIES[resource.kind]
    return DEFAULT_STRATEGY if resource.is_built_in else CUSTOM_STRATEGY
