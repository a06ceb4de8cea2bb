"""Validation of names, metadata and common mistakes in built-in kinds.

This is a small subset of kube-apiserver's rules, with the same messages. Custom kinds are also
validated against their CRD schema.
"""

import re
from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import Any

from unmoor.model import quantity
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import Resource
from unmoor.sim.apiserver import errors
from unmoor.sim.apiserver.crd import validation
from unmoor.sim.apiserver.errors import StatusCause

MAX_NAME_CHARS = 253
MAX_LABEL_CHARS = 63
TAINT_EFFECTS = ("NoSchedule", "PreferNoSchedule", "NoExecute")
CRD_CLEANUP_FINALIZER = "customresourcecleanup.apiextensions.k8s.io"
"""Blocks a CRD's deletion until its last custom resource is gone."""
STANDARD_FINALIZERS = ("foregroundDeletion", "orphan", "kubernetes", CRD_CLEANUP_FINALIZER)

_SUBDOMAIN = re.compile(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*")
_LABEL_NAME = re.compile(r"([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]")
_SUBDOMAIN_MESSAGE = (
    "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or "
    "'.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used "
    r"for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')"
)
_NAME_PART_MESSAGE = (
    "name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end "
    "with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for "
    "validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]')"
)
_LABEL_VALUE_MESSAGE = (
    "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or "
    "'.', and must start and end with an alphanumeric character (e.g. 'MyValue',  or 'my_value',"
    "  or '12345', regex used for validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?')"
)
_QUANTITY_MESSAGE = (
    "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'"
)
_FINALIZER_MESSAGE = "name is neither a standard finalizer name nor is it fully qualified"


@lru_cache(maxsize=16_384)
def is_subdomain(name: str) -> bool:
    return len(name) <= MAX_NAME_CHARS and _SUBDOMAIN.fullmatch(name) is not None


def _validate_qualified_name(key: str) -> str:
    prefix, slash, name = key.rpartition("/")
    if not _LABEL_NAME.fullmatch(name) or (slash and not is_subdomain(prefix)):
        return _NAME_PART_MESSAGE
    if len(name) > MAX_LABEL_CHARS:
        return "name part must be no more than 63 bytes"
    return ""


@lru_cache(maxsize=16_384)
def _validate_label(key: str, value: str) -> StatusCause | None:
    problem = _validate_qualified_name(key)
    if problem:
        return errors.invalid_value("metadata.labels", key, problem)
    if len(value) > MAX_LABEL_CHARS:
        return errors.invalid_value("metadata.labels", value, "must be no more than 63 bytes")
    if value and not _LABEL_NAME.fullmatch(value):
        return errors.invalid_value("metadata.labels", value, _LABEL_VALUE_MESSAGE)
    return None


@lru_cache(maxsize=16_384)
def _validate_annotation_key(key: str) -> StatusCause | None:
    """Annotation keys follow the label rule, but may have an upper-case prefix."""
    problem = _validate_qualified_name(key.lower())
    return errors.invalid_value("metadata.annotations", key, problem) if problem else None


def find_metadata_type_error(meta: JSON) -> str:
    """Return the metadata field that has a wrong JSON type, or ""."""
    for field in ("labels", "annotations"):
        values = meta.get(field)
        if values is not None and not isinstance(values, dict):
            return f"ObjectMeta.metadata.{field} of type map[string]string"
        for value in (values or {}).values():
            if value is not None and not isinstance(value, str):
                return f"ObjectMeta.metadata.{field} of type string"
    for field in ("finalizers", "ownerReferences"):
        if not isinstance(meta.get(field) or [], list):
            return f"ObjectMeta.metadata.{field}"
    return ""


def nulls_to_empty_strings(values: dict[str, str | None]) -> dict[str, str]:
    """Replace null label or annotation values with "", as kube-apiserver does."""
    return {key: value or "" for key, value in values.items()}


def validate_metadata(
    resource: Resource[Any],
    meta: JSON,
    is_custom: bool,  # noqa: FBT001
) -> Iterator[StatusCause]:
    for key, value in (meta.get("labels") or {}).items():
        cause = _validate_label(key, value)
        if cause is not None:
            yield cause
    for key in meta.get("annotations") or ():
        cause = _validate_annotation_key(key)
        if cause is not None:
            yield cause
    if meta.get("finalizers"):
        yield from _validate_finalizers(meta["finalizers"], is_custom)
    if meta.get("ownerReferences"):
        yield from _validate_owner_references(resource, meta["ownerReferences"])


def _validate_finalizers(finalizers: list[str], is_custom: bool) -> Iterator[StatusCause]:  # noqa: FBT001
    if "orphan" in finalizers and "foregroundDeletion" in finalizers:
        text = "finalizer orphan and foregroundDeletion cannot be both set"
        yield errors.invalid_value("metadata.finalizers", finalizers, text)
    if is_custom:
        return
    for index, finalizer in enumerate(finalizers):
        if "/" not in finalizer and finalizer not in STANDARD_FINALIZERS:
            field_path = f"metadata.finalizers[{index}]"
            yield errors.invalid_value(field_path, finalizer, _FINALIZER_MESSAGE)


def _validate_owner_references(
    resource: Resource[Any], owners: list[JSON]
) -> Iterator[StatusCause]:
    for index, owner in enumerate(owners):
        for field in ("apiVersion", "kind", "name", "uid"):
            if not owner.get(field):
                field_path = f"metadata.ownerReferences[{index}].{field}"
                yield errors.invalid_value(field_path, "", "must not be empty")
    if sum(1 for owner in owners if owner.get("controller")) > 1:
        yield errors.invalid_value(
            "metadata.ownerReferences",
            owners,
            f"Only one reference can have Controller set to true in {resource.kind}",
        )


def validate_name(name: str) -> Iterator[StatusCause]:
    if not name:
        yield errors.required("metadata.name", "name or generateName is required")
    elif not is_subdomain(name):
        yield errors.invalid_value("metadata.name", name, _SUBDOMAIN_MESSAGE)


def validate_path_segment_name(name: str) -> Iterator[StatusCause]:
    if not name:
        yield errors.required("metadata.name", "name or generateName is required")
    elif name in {".", ".."}:
        yield errors.invalid_value("metadata.name", name, f"may not be '{name}'")
    for char in "/%":
        if char in name:
            yield errors.invalid_value("metadata.name", name, f"may not contain '{char}'")


def find_quantity_error(resource: Resource[Any], obj: JSON) -> str:
    """Return the decoding error for an invalid quantity in a Node or Pod, or ""."""
    if resource.kind == "Node":
        node_status = obj.get("status") or {}
        resource_lists = [node_status.get("capacity"), node_status.get("allocatable")]
    elif resource.kind == "Pod":
        spec = obj.get("spec") or {}
        resource_lists = []
        for group in ("containers", "initContainers"):
            for container in spec.get(group) or ():
                resources = container.get("resources")
                if resources:
                    resource_lists += [resources.get("requests"), resources.get("limits")]
    else:
        return ""
    for amounts in resource_lists:
        for value in (amounts or {}).values():
            if not quantity.is_quantity(value):
                return _QUANTITY_MESSAGE
    return ""


def validate_spec(resource: Resource[Any], obj: JSON) -> Iterator[StatusCause]:
    validate = _VALIDATORS.get(resource.kind)
    return validate(obj) if validate is not None else iter(())


def _validate_node(obj: JSON) -> Iterator[StatusCause]:
    seen: list[tuple[str, str]] = []
    for index, taint in enumerate((obj.get("spec") or {}).get("taints") or ()):
        # The path says "metadata" rather than "spec", to match kube-apiserver's message.
        field_path = f"metadata.taints[{index}]"
        key, effect = taint.get("key", ""), taint.get("effect", "")
        if not key:
            yield errors.invalid_value(f"{field_path}.key", key, "name part must be non-empty")
        if effect not in TAINT_EFFECTS:
            yield errors.unsupported_value(f"{field_path}.effect", effect, TAINT_EFFECTS)
        if (key, effect) in seen:
            text = "taints must be unique by key and effect pair"
            yield StatusCause(
                "FieldValueDuplicate", f"Duplicate value: {key}:{effect}: {text}", field_path
            )
        seen.append((key, effect))


def _validate_pod(obj: JSON) -> Iterator[StatusCause]:
    spec = obj.get("spec") or {}
    yield from _validate_containers("spec", spec)


def _validate_containers(field_path: str, spec: JSON) -> Iterator[StatusCause]:
    containers = spec.get("containers")
    if not containers:
        yield errors.required(f"{field_path}.containers")
    for index, container in enumerate(containers or ()):
        for field in ("name", "image"):
            if not container.get(field):
                yield errors.required(f"{field_path}.containers[{index}].{field}")


def _validate_pdb(obj: JSON) -> Iterator[StatusCause]:
    spec = obj.get("spec") or {}
    if spec.get("minAvailable") is not None and spec.get("maxUnavailable") is not None:
        text = "minAvailable and maxUnavailable cannot be both set"
        yield errors.invalid_value("spec", {}, text)
    for field in ("disruptionsAllowed", "currentHealthy", "desiredHealthy", "expectedPods"):
        value = (obj.get("status") or {}).get(field, 0)
        if value < 0:
            text = "must be greater than or equal to 0"
            yield errors.invalid_value(f"status.{field}", value, text)


def _validate_workload(obj: JSON) -> Iterator[StatusCause]:
    spec = obj.get("spec") or {}
    if not spec.get("selector"):
        yield errors.required("spec.selector")
    template = spec.get("template") or {}
    labels = (template.get("metadata") or {}).get("labels") or {}
    selector = spec.get("selector")
    match_labels = (selector or {}).get("matchLabels") or {}
    if selector is None or any(labels.get(key) != value for key, value in match_labels.items()):
        text = "`selector` does not match template `labels`"
        yield errors.invalid_value("spec.template.metadata.labels", labels, text)
    yield from _validate_containers("spec.template.spec", template.get("spec") or {})


def _validate_job(obj: JSON) -> Iterator[StatusCause]:
    template = (obj.get("spec") or {}).get("template") or {}
    yield from _validate_containers("spec.template.spec", template.get("spec") or {})


_VALIDATORS: dict[str, Callable[[JSON], Iterator[StatusCause]]] = {
    "Node": _validate_node,
    "Pod": _validate_pod,
    "PodDisruptionBudget": _validate_pdb,
    "Deployment": _validate_workload,
    "ReplicaSet": _validate_workload,
    "StatefulSet": _validate_workload,
    "DaemonSet": _validate_workload,
    "Job": _validate_job,
    "CustomResourceDefinition": validation.validate_crd,
}


def normalize_metadata(requested: JSON) -> JSON:
    """Return a copy without null fields and empty collections, as Go would encode it."""
    meta = {field: value for field, value in requested.items() if value is not None}
    for field in ("labels", "annotations", "finalizers", "ownerReferences"):
        if not meta.get(field):
            meta.pop(field, None)
    for field in ("labels", "annotations"):
        if isinstance(meta.get(field), dict) and None in meta[field].values():
            meta[field] = nulls_to_empty_strings(meta[field])
    return meta
