"""Validation of CustomResourceDefinitions.

Covers common mistakes in hand-written CRDs: names, versions, untyped fields and invalid CEL rules.
"""

from collections.abc import Iterator

from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver import errors
from unmoor.sim.apiserver.crd import cel
from unmoor.sim.apiserver.errors import StatusCause

SCOPES = ("Cluster", "Namespaced")
APPROVAL_ANNOTATION = "api-approved.kubernetes.io"
_LOGICAL_KEYWORDS = ("allOf", "anyOf", "oneOf")
_UNTYPED_KEYWORDS = ("x-kubernetes-int-or-string", "x-kubernetes-preserve-unknown-fields")


def validate_crd(obj: JSON) -> Iterator[StatusCause]:
    meta, spec = obj["metadata"], obj.get("spec") or {}
    names, group = spec.get("names") or {}, spec.get("group") or ""
    if meta.get("name") != f"{names.get('plural', '')}.{group}":
        text = 'must be spec.names.plural+"."+spec.group'
        yield errors.invalid_value("metadata.name", meta.get("name", ""), text)
    if not group:
        yield errors.required("spec.group")
    elif _is_protected(group) and APPROVAL_ANNOTATION not in (meta.get("annotations") or {}):
        text = (
            f'protected groups must have approval annotation "{APPROVAL_ANNOTATION}", see '
            "https://github.com/kubernetes/enhancements/pull/1111"
        )
        yield errors.required(f"metadata.annotations[{APPROVAL_ANNOTATION}]", text)
    if not spec.get("scope"):
        yield errors.required("spec.scope")
    elif spec["scope"] not in SCOPES:
        yield errors.unsupported_value("spec.scope", spec["scope"], SCOPES)
    yield from _validate_versions(obj, spec.get("versions") or [])
    for field in ("plural", "singular", "kind", "listKind"):
        if not names.get(field):
            yield errors.required(f"spec.names.{field}")


def _is_protected(group: str) -> bool:
    return any(group == d or group.endswith(f".{d}") for d in ("k8s.io", "kubernetes.io"))


def _validate_versions(obj: JSON, versions: list[JSON]) -> Iterator[StatusCause]:
    stored = [candidate for candidate in versions if candidate.get("storage")]
    if len(stored) != 1:
        text = "must have exactly one version marked as storage version"
        yield errors.invalid_value("spec.versions", versions or None, text)
    if not stored and not (obj.get("status") or {}).get("storedVersions"):
        text = "must have at least one stored version"
        yield errors.invalid_value("status.storedVersions", None, text)
    for index, version in enumerate(versions):
        schema = (version.get("schema") or {}).get("openAPIV3Schema")
        path = f"spec.versions[{index}].schema.openAPIV3Schema"
        if not isinstance(schema, dict):
            yield errors.required(path, "schemas are required")
            continue
        if len(versions) == 1:  # kube-apiserver reports a single version's schema under this path.
            path = "spec.validation.openAPIV3Schema"
        if not schema.get("type"):
            yield errors.required(f"{path}.type", "must not be empty at the root")
        elif schema["type"] != "object":
            yield errors.invalid_value(f"{path}.type", schema["type"], "must be object at the root")
        yield from _validate_schema(schema, path, is_root=True)


def _validate_schema(
    schema: JSON, path: str, *, is_root: bool = False, list_path: str = ""
) -> Iterator[StatusCause]:
    is_untyped = any(schema.get(keyword) for keyword in _UNTYPED_KEYWORDS)
    if not is_root and not schema.get("type") and not is_untyped:
        text = "must not be empty for specified object fields"
        yield errors.required(f"{path}.type", text)
    yield from cel.validate_rule_definitions(schema, path, list_path)
    for name, sub in (schema.get("properties") or {}).items():
        yield from _validate_schema(sub, f"{path}.properties[{name}]", list_path=list_path)
    if schema.get("items") and schema.get("x-kubernetes-list-type") != "map":
        list_path = list_path or path
    for keyword in ("items", "additionalProperties"):
        sub = schema.get(keyword)
        if isinstance(sub, dict):
            yield from _validate_schema(sub, f"{path}.{keyword}", list_path=list_path)


def validate_crd_update(old: JSON, new: JSON) -> Iterator[StatusCause]:
    """Reject changes to fields that are immutable once the CRD is established."""
    conditions = (old.get("status") or {}).get("conditions") or ()
    if not any(c["type"] == "Established" and c["status"] == "True" for c in conditions):
        return
    old_spec, new_spec = old["spec"], new["spec"]
    for field in ("group", "scope"):
        if old_spec.get(field) != new_spec.get(field):
            yield errors.invalid_value(f"spec.{field}", new_spec.get(field), "field is immutable")
    if old_spec["names"].get("kind") != (new_spec.get("names") or {}).get("kind"):
        kind = (new_spec.get("names") or {}).get("kind")
        yield errors.invalid_value("spec.names.kind", kind, "field is immutable")
