"""The allowlist of fields in a dump: those that the model reads or a replay needs.

Environment variables, commands, the handlers of probes and hooks, managed fields, third-party
annotations and any future Kubernetes field are dropped implicitly.
"""

from functools import cache
from typing import Any

import msgspec
from msgspec import inspect

from unmoor.model import names, usage_record
from unmoor.model.config import settings
from unmoor.model.config.old_keys import OLD_KEYS
from unmoor.model.core import mount_pods
from unmoor.model.core.meta import JSON, Object
from unmoor.model.core.network import IP_TARGET_ANNOTATIONS
from unmoor.model.core.storage import PersistentVolumeClaim
from unmoor.model.core.workload import TemplateMeta
from unmoor.model.karpenter.node_template import AWSNodeTemplateSpec
from unmoor.model.karpenter.unknown_values import may_limit_disruption
from unmoor.model.key_mistakes import is_relevant
from unmoor.snapshot.types import INPUT_KINDS, Inventory

type FieldTree = dict[str, FieldTree] | None
"""The fields to keep of an object or of each list item; None keeps the whole value."""

ANNOTATION_PREFIXES = (
    f"{names.KARPENTER_GROUP}/",
    f"{names.AWS_GROUP}/",
    f"{names.UNMOOR_GROUP}/",
    f"converted.{names.UNMOOR_GROUP}/",
    f"{names.SIM_GROUP}/",
    "cluster-autoscaler.kubernetes.io/",
    "deployment.kubernetes.io/",
    *names.DESIRED_REPLICAS,
    *IP_TARGET_ANNOTATIONS,
    *mount_pods.VOLUME_KEYS,
    names.JOB_INDEX_FAILURES,
    names.VOLCANO_GROUP,
    names.VOLCANO_MIN_MEMBER,
    names.MIRROR_POD,
    names.TEMPLATE_GENERATION,
    names.POD_DELETION_COST,
    names.VPA_UPDATES,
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
"""The ``aws.*`` settings in a dump. The others identify the account, and no plan needs them."""
_SETTINGS = _AWS_SETTINGS | {
    key for key in (*settings.BY_KEY, *OLD_KEYS) if not key.startswith("aws.")
}
_REPLAY_FIELDS: dict[str, dict[str, Any]] = {
    "PodSpec": {"preemptionPolicy": Any},
    "ConditionState": {"lastTransitionTime": Any},
    "ReplicaTemplate": {"metadata": TemplateMeta},
    "WorkloadSpec": {"strategy": Any},
    "StatefulSetSpec": {
        "volumeClaimTemplates": PersistentVolumeClaim,
        "serviceName": Any,
    },
    "AllocatedDevice": {"request": Any},
    "JobSpec": {"selector": Any, "suspend": Any},
    "ClaimSpec": {"resources": Any},
    "PersistentVolumeClaim": {"status": {"phase": None}},
    "PersistentVolume": {"status": {"phase": None}},
    "PersistentVolumeSpec": dict.fromkeys(("capacity", "accessModes", "claimRef"), Any),
    "ProvisionerSpec": {"provider": AWSNodeTemplateSpec},
}
"""Fields that only ``unmoor sim replay`` needs, by struct name, each with its type or field
tree.
"""


def prune_object(inventory: Inventory, kind: str, obj: Object) -> JSON:
    """Return an object as it is stored in a dump. The inventory must keep raw JSON."""
    full = _FULL_DECODER.decode(inventory.raw[kind, obj.key])
    struct: type = INPUT_KINDS[kind].type
    body = _prune(full, _field_tree(struct))
    body["metadata"]["uid"] = obj.uid
    if obj.namespace:
        body["metadata"]["namespace"] = obj.namespace
    if kind == "NodePool":
        _keep_unknown_names(full.get("spec"), body.get("spec"), "spec")
    if kind == "ConfigMap" and obj.name == usage_record.CONFIG_MAP_NAME:
        body["data"] = {k: v for k, v in body.get("data", {}).items() if k == usage_record.DATA_KEY}
    elif kind == "ConfigMap":
        body["data"] = {
            key: item if key in _SETTINGS else ""
            for key, item in body.get("data", {}).items()
            if key in _SETTINGS or _is_misspelled_setting(key)
        }
    return {
        "apiVersion": full.get("apiVersion", INPUT_KINDS[kind].api_version),
        "kind": INPUT_KINDS[kind].api_kind,
        **body,
    }


def _is_misspelled_setting(key: str) -> bool:
    """Such a key is kept without its value, so that a check of the dump reports it too."""
    prefix = key.lower().replace("/", ".").rpartition(".")[0]
    return prefix in {"", "unmoor", "timing"} and bool(settings.suggest_key(key))


def _keep_unknown_names(full: Any, pruned: Any, path: str) -> None:
    """Restore the unknown fields that hold a pool, without their values, for plans to see."""
    if isinstance(pruned, list):
        for item, kept in zip((item for item in full if item is not None), pruned, strict=True):
            _keep_unknown_names(item, kept, path)
    elif isinstance(pruned, dict):
        for name, value in full.items():
            if name in pruned:
                _keep_unknown_names(value, pruned[name], f"{path}.{name}")
            elif value is not None and may_limit_disruption(f"{path}.{name}"):
                pruned[name] = True


_FULL_DECODER = msgspec.json.Decoder(float_hook=float)


@cache
def _field_tree(kind: Any) -> FieldTree:
    return _build_field_tree(inspect.type_info(kind))


def _build_field_tree(info: inspect.Type) -> FieldTree:
    if isinstance(info, inspect.UnionType):
        return _build_field_tree(info.types[0])
    if isinstance(info, inspect.CollectionType):
        return _build_field_tree(info.item_type)
    if not isinstance(info, inspect.StructType):
        return None
    tree = {field.encode_name: _build_field_tree(field.type) for field in info.fields}
    tree.pop("userData", None)  # User data often holds a bootstrap token.
    tree.pop("systemUUID", None)  # It identifies the hardware, and only fencing reads it.
    for name, extra in _REPLAY_FIELDS.get(info.cls.__name__, {}).items():
        tree[name] = extra if isinstance(extra, dict) else _field_tree(extra)
    return tree


def _prune(value: Any, tree: FieldTree) -> Any:
    if tree is None:
        return value
    if isinstance(value, list):
        return [_prune(item, tree) for item in value if item is not None]
    if not isinstance(value, dict):
        return value
    kept = {k: _prune(v, tree[k]) for k, v in value.items() if k in tree and v is not None}
    if isinstance(annotations := kept.get("annotations"), dict):
        kept["annotations"] = {
            key: item
            for key, item in annotations.items()
            if key.startswith(ANNOTATION_PREFIXES) or is_relevant(key)
        }
    return kept
