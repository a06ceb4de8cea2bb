"""Schema nodes: the type of a field and the merge strategy of its lists and maps.

Built from kube-apiserver's OpenAPI document (with references) or from a CRD (inline). Nodes are
built lazily because some schemas are recursive.
"""

from functools import cached_property
from typing import Literal

from unmoor.model.core.meta import JSON

type SchemaKind = Literal[
    "any",
    "boolean",
    "bytes",
    "int-or-string",
    "integer",
    "list",
    "map",
    "micro-time",
    "number",
    "quantity",
    "string",
    "time",
]

REF_PREFIX = "#/components/schemas/"
PRESERVE_UNKNOWN_FIELDS = "x-kubernetes-preserve-unknown-fields"
INT_OR_STRING = "x-kubernetes-int-or-string"
OBJECT_META = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta"
_WELL_KNOWN_KINDS: dict[str, SchemaKind] = {
    "io.k8s.apimachinery.pkg.api.resource.Quantity": "quantity",
    "io.k8s.apimachinery.pkg.util.intstr.IntOrString": "int-or-string",
    "io.k8s.apimachinery.pkg.apis.meta.v1.Time": "time",
    "io.k8s.apimachinery.pkg.apis.meta.v1.MicroTime": "micro-time",
    "io.k8s.apimachinery.pkg.apis.meta.v1.FieldsV1": "any",
    "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSON": "any",
}
_OPENAPI_KINDS: dict[str, SchemaKind] = {
    "array": "list",
    "object": "map",
    "string": "string",
    "integer": "integer",
    "number": "number",
    "boolean": "boolean",
}


class Schema:
    """One schema node. ``name`` is its OpenAPI name, or "" if it is inline."""

    def __init__(self, raw: JSON, registry: SchemaRegistry, name: str = "") -> None:
        """Wrap an OpenAPI schema whose root is not a reference."""
        self.raw = raw
        self.name = name
        self._registry = registry

    @cached_property
    def kind(self) -> SchemaKind:
        raw = self.raw
        if self.name in _WELL_KNOWN_KINDS:
            return _WELL_KNOWN_KINDS[self.name]
        if raw.get(INT_OR_STRING):
            return "int-or-string"
        if raw.get("format") == "byte" and self._registry.is_typed:
            return "bytes"
        kind = _OPENAPI_KINDS.get(raw.get("type", ""))
        if kind is None or (kind == "map" and not (self.fields or self.element)):
            return "any"
        return kind

    @cached_property
    def fields(self) -> dict[str, Schema]:
        properties = self.raw.get("properties") or {}
        return {name: self._registry.resolve(raw) for name, raw in properties.items()}

    @cached_property
    def element(self) -> Schema | None:
        """The schema of list items or additional properties, or None if none are allowed."""
        raw = self.raw
        element_raw = raw.get("items")
        if element_raw is None:
            element_raw = raw.get("additionalProperties")
        if isinstance(element_raw, dict):
            return self._registry.resolve(element_raw)
        if element_raw is True or raw.get(PRESERVE_UNKNOWN_FIELDS):
            return ANY
        return None

    @cached_property
    def is_atomic(self) -> bool:
        """Return whether the list or map is owned as a whole."""
        raw = self.raw
        if self.kind == "list":
            return bool(raw.get("x-kubernetes-list-type", "atomic") == "atomic")
        return self.kind == "map" and bool(raw.get("x-kubernetes-map-type") == "atomic")

    @cached_property
    def keys(self) -> tuple[str, ...]:
        """The merge keys of a list, or empty for a set."""
        if self.raw.get("x-kubernetes-list-type") != "map":
            return ()
        return tuple(sorted(self.raw.get("x-kubernetes-list-map-keys") or ()))

    @cached_property
    def key_defaults(self) -> JSON:
        """Default values for merge keys that an item omits."""
        if self.element is None:
            return {}
        fields = self.element.fields
        return {
            key: fields[key].raw["default"]
            for key in self.keys
            if key in fields and "default" in fields[key].raw
        }

    @cached_property
    def go_name(self) -> str:
        """The Go struct name, such as ``PodSpec``."""
        return self.name.rpartition(".")[2]

    @cached_property
    def go_type(self) -> str:
        """The Go type, as it appears in kube-apiserver's errors."""
        match self.kind:
            case "list":
                return f"[]{self.element.go_type if self.element else 'string'}"
            case "map" if self.name:
                return ".".join(self.name.rsplit(".", 2)[1:])
            case "map":
                return f"map[string]{self.element.go_type if self.element else 'string'}"
            case "integer":
                return str(self.raw.get("format", "int64"))
            case "number":
                return "float64"
            case "boolean":
                return "bool"
            case "bytes":
                return "[]uint8"
            case "int-or-string":
                return "int32"
            case _:
                return "string"

    def child(self, name: str) -> Schema | None:
        """Return the schema of a field, or None if it is unknown."""
        if self.kind == "any":
            return ANY
        return self.fields.get(name) or self.element

    @cached_property
    def zero_value(self) -> JSON:
        """The JSON form of this type's Go zero value, which already contains the structs that are
        not pointers.
        """
        zero: JSON = {}
        required = self.raw.get("required") or ()
        for name, field in self.fields.items():
            if field.raw.get("default") in ({}, "", 0, False) and "default" in field.raw:
                zero[name] = field.zero_value if field.kind == "map" else field.raw["default"]
            elif name in required and field.kind in {"list", "map"} and "default" not in field.raw:
                zero[name] = [] if field.kind == "list" else {}
        return zero


class SchemaRegistry:
    """Schemas by name. ``is_typed`` is True if they describe Go structs."""

    def __init__(self, schemas: JSON, *, is_typed: bool = True) -> None:
        self.schemas = schemas
        self._by_name: dict[str, Schema] = {}
        self.is_typed = is_typed

    def get(self, name: str) -> Schema:
        schema = self._by_name.get(name)
        if schema is None:
            schema = self._by_name[name] = Schema(self.schemas[name], self, name)
        return schema

    def resolve(self, raw: JSON) -> Schema:
        all_of = raw.get("allOf")
        ref = raw.get("$ref") or (all_of[0].get("$ref") if all_of and len(all_of) == 1 else None)
        if ref is None:
            return Schema(raw, self)
        name = ref.removeprefix(REF_PREFIX)
        extra = {key: value for key, value in raw.items() if key not in {"$ref", "allOf"}}
        if not extra:
            return self.get(name)
        return Schema({**self.schemas[name], **extra}, self, name)


ANY = Schema({}, SchemaRegistry({}, is_typed=False))
"""The schema of an untyped value. Each key of a map has its own owner, and a list is owned as a
whole.
"""


def build_custom_schema(root: JSON, meta: Schema) -> Schema:
    registry = SchemaRegistry({}, is_typed=False)
    schema = Schema({"type": "object", **root}, registry)
    strings = {name: registry.resolve({"type": "string"}) for name in ("apiVersion", "kind")}
    schema.fields.update(strings | {"metadata": meta})
    return schema
