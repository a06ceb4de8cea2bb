"""Which fields go into a dump? Those that our structs read, and those that a replay needs.

It is an allowlist: environment variables, commands, probes, managed fields, foreign annotations
and any field that a later Kubernetes adds are dropped without being named.

Must not: change a value that a decision depends on.
"""

from __future__ import annotations

from functools import cache
from typing import Any, TypeAlias

import msgspec
from msgspec import inspect

from unmoor.app.survey.inventory import READ, Inventory
from unmoor.model import names, settings
from unmoor.model.base import JSON, Object
from unmoor.model.node_template import AWSNodeTemplateSpec
from unmoor.model.storage import PersistentVolumeClaim
from unmoor.model.workload import PodTemplate

Shape: TypeAlias = "dict[str, Shape] | None"
"""The fields to keep of an object, or of each in a list; None keeps all of a value."""

ANNOTATION_PREFIXES = (
    f"{names.KARPENTER_GROUP}/",
    f"{names.AWS_GROUP}/",
    f"{names.UNMOOR_GROUP}/",
    f"converted.{names.UNMOOR_GROUP}/",
    f"{names.SIM_GROUP}/",
    "cluster-autoscaler.kubernetes.io/",
    "deployment.kubernetes.io/",
    names.MIRROR_POD,
    names.POD_DELETION_COST,
    names.SELECTED_NODE,
    names.BIND_COMPLETED,
    names.DEFAULT_STORAGE_CLASS,
)
_AWS_SETTINGS = {
    "aws.clusterName",
    "aws.enableENILimitedPodDensity",
    "aws.enablePodENI",
    "aws.reservedENIs",
    "aws.vmMemoryOverheadPercent",
}
"""The other ``aws.*`` settings identify the account, and no plan depends on them."""
_SETTINGS = {
    setting.key
    for setting in settings.SETTINGS
    if setting.key in _AWS_SETTINGS or not setting.key.startswith("aws.")
} - settings.NOT_YET
_FOR_REPLAY: dict[str, dict[str, Any]] = {
    "Container": {"image": Any},
    "PodSpec": {"restartPolicy": Any, "preemptionPolicy": Any},
    "ConditionState": {"lastTransitionTime": Any},
    "WorkloadSpec": {
        "template": PodTemplate,
        "volumeClaimTemplates": PersistentVolumeClaim,
        **dict.fromkeys(("strategy", "serviceName", "podManagementPolicy", "minReadySeconds"), Any),
    },
    "JobSpec": {"template": PodTemplate, "selector": Any, "suspend": Any},
    "ClaimSpec": {"resources": Any},
    "PersistentVolumeClaim": {"status": {"phase": None}},
    "PersistentVolume": {"status": {"phase": None}},
    "PersistentVolumeSpec": dict.fromkeys(("capacity", "accessModes", "claimRef"), Any),
    "ProvisionerSpec": {"provider": AWSNodeTemplateSpec},
}
"""By struct: further fields, each with its type or its shape."""


def slim(found: Inventory, kind: str, obj: Object) -> JSON:
    """Return an object as a dump holds it. The inventory must keep raw JSON."""
    whole = _WHOLE.decode(found.raw[kind, obj.key])
    struct: type = READ[kind].type
    body = _pruned(whole, _shape(struct))
    body["metadata"]["uid"] = obj.uid
    if obj.namespace:
        body["metadata"]["namespace"] = obj.namespace
    if kind == "ConfigMap":
        body["data"] = {key: one for key, one in body.get("data", {}).items() if key in _SETTINGS}
    return {"apiVersion": whole.get("apiVersion", READ[kind].api_version), "kind": kind, **body}


_WHOLE = msgspec.json.Decoder(float_hook=float)


@cache
def _shape(kind: Any) -> Shape:
    return _shape_of(inspect.type_info(kind))


def _shape_of(info: inspect.Type) -> Shape:
    if isinstance(info, inspect.UnionType):
        return _shape_of(info.types[0])
    if isinstance(info, inspect.CollectionType):
        return _shape_of(info.item_type)
    if not isinstance(info, inspect.StructType):
        return None
    shape = {one.encode_name: _shape_of(one.type) for one in info.fields}
    shape.pop("userData", None)  # often holds a bootstrap token
    for name, more in _FOR_REPLAY.get(info.cls.__name__, {}).items():
        shape[name] = more if isinstance(more, dict) else _shape(more)
    return shape


def _pruned(value: Any, shape: Shape) -> Any:
    if shape is None:
        return value
    if isinstance(value, list):
        return [_pruned(one, shape) for one in value if one is not None]
    if not isinstance(value, dict):
        return value
    kept = {k: _pruned(v, shape[k]) for k, v in value.items() if k in shape and v is not None}
    if isinstance(annotations := kept.get("annotations"), dict):
        kept["annotations"] = {
            key: one for key, one in annotations.items() if key.startswith(ANNOTATION_PREFIXES)
        }
    return kept
