"""OpenAPI v3 documents, one per group and version.

Built-in kinds use kube-apiserver's schemas without descriptions; custom kinds use their CRDs. The
documents are for clients only and play no part in validation.
"""

import hashlib
from collections.abc import Iterator
from functools import lru_cache
from importlib import resources
from typing import Any

import msgspec

from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver import errors
from unmoor.sim.apiserver.field_validation import GVK_EXTENSION
from unmoor.sim.apiserver.managed_fields.schema import REF_PREFIX
from unmoor.sim.apiserver.strategies import SCALE_VERSION
from unmoor.sim.http.catalog import ResourceCatalog, ServedResource

ROOT = "/openapi/v3"
_META_PREFIX = "io.k8s.apimachinery.pkg.apis.meta.v1."
_ACTION = "x-kubernetes-action"
_WRITE_PARAMETERS = ("dryRun", "fieldManager", "fieldValidation")
_PATCH_MEDIA_TYPES = (
    "application/apply-patch+yaml",
    "application/json-patch+json",
    "application/merge-patch+json",
    "application/strategic-merge-patch+json",
)
_SUBRESOURCE_KINDS = {"Scale": SCALE_VERSION, "Eviction": "policy/v1", "Binding": "v1"}


V2_PROTOBUF = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf"
V2_PROTOBUF_ACCEPTED = (V2_PROTOBUF, V2_PROTOBUF.replace(".v1.0", "@v1.0"))
"""Clients request this media type with an "@" in it, but a response's Content-Type may not contain
one.
"""
EMPTY_V2: JSON = {
    "swagger": "2.0",
    "info": {"title": "unmoor simulation", "version": "unversioned"},
    "paths": {},
    "definitions": {},
}
EMPTY_V2_PROTOBUF = b"\x0a\x032.0"
"""A document that has only the ``swagger`` field."""


class OpenApiDocuments:
    """The OpenAPI v3 documents, built on first use."""

    def __init__(self, catalog: ResourceCatalog) -> None:
        self._catalog = catalog
        self._cache: dict[str, bytes] = {}
        self._cached_for: tuple[ServedResource, ...] = ()

    def index(self) -> JSON:
        """Return the index of documents, with a content hash in each URL."""
        paths = {}
        for name, text in self._refresh().items():
            digest = hashlib.sha256(text).hexdigest().upper()
            paths[name] = {"serverRelativeURL": f"{ROOT}/{name}?hash={digest}"}
        return {"paths": paths}

    def document(self, name: str) -> bytes:
        """Return one document, such as ``api/v1`` or ``apis/apps/v1``. Raises 404."""
        encoded = self._refresh().get(name)
        if encoded is None:
            raise errors.path_not_found()
        return encoded

    def _refresh(self) -> dict[str, bytes]:
        served = self._catalog.all()
        if served != self._cached_for:
            self._cached_for = served
            self._cache = {
                _group_version_path(group, version): msgspec.json.encode(
                    _build_document(self._catalog.list_resources(group, version))
                )
                for group, versions in self._catalog.groups().items()
                for version in versions
            }
        return self._cache


def _group_version_path(group: str, version: str) -> str:
    return f"apis/{group}/{version}" if group else f"api/{version}"


def _build_document(kinds: tuple[ServedResource, ...]) -> JSON:
    schemas: JSON = {}
    paths: JSON = {}
    roots = [f"{_META_PREFIX}{n}" for n in ("DeleteOptions", "Status", "ObjectMeta", "ListMeta")]
    for served in kinds:
        if served.crd_spec is not None:
            schemas |= _build_custom_schemas(served)
        else:
            roots += [_find_schema_name(served.kind, served.api_version)]
            roots += [_find_schema_name(f"{served.kind}List", served.api_version)]
        roots += [
            _find_schema_name(kind, version)
            for _, kind, version, _ in served.subresources()
            if kind in _SUBRESOURCE_KINDS
        ]
        paths |= _build_paths(served)
    schemas |= _collect_reachable(roots)
    return {
        "openapi": "3.0.0",
        "info": {"title": "unmoor simulation", "version": _load_openapi()["version"]},
        "paths": paths,
        "components": {"schemas": schemas},
    }


@lru_cache(maxsize=1)
def _load_openapi() -> JSON:
    text = resources.files("unmoor.sim").joinpath("data", "openapi.json").read_bytes()
    document: JSON = msgspec.json.decode(text)
    return document


def _builtin_schemas() -> dict[str, JSON]:
    schemas: dict[str, JSON] = _load_openapi()["schemas"]
    return schemas


# Schemas


def _find_schema_name(kind: str, api_version: str) -> str:
    """Return the schema name of a built-in kind, or ""."""
    group, _, version = api_version.rpartition("/")
    gvk = {"group": group, "kind": kind, "version": version}
    for name, schema in _builtin_schemas().items():
        if gvk in schema.get(GVK_EXTENSION, ()):
            return name
    return ""


def _collect_reachable(roots: list[str]) -> JSON:
    reachable: JSON = {}
    all_schemas = _builtin_schemas()
    pending = list(roots)
    while pending:
        name = pending.pop()
        if name in reachable or name not in all_schemas:
            continue
        reachable[name] = all_schemas[name]
        pending += _iter_references(all_schemas[name])
    return dict(sorted(reachable.items()))


def _iter_references(schema: Any) -> Iterator[str]:
    if isinstance(schema, list):
        for child in schema:
            yield from _iter_references(child)
    elif isinstance(schema, dict):
        if isinstance(schema.get("$ref"), str):
            yield schema["$ref"].removeprefix(REF_PREFIX)
        for child in schema.values():
            yield from _iter_references(child)


def _custom_schema_name(served: ServedResource) -> str:
    reversed_group = ".".join(reversed(served.group.split(".")))
    return f"{reversed_group}.{served.version}.{served.kind}"


def _build_custom_schemas(served: ServedResource) -> JSON:
    assert served.crd_spec is not None
    versions = served.crd_spec["versions"]
    version = next(candidate for candidate in versions if candidate["name"] == served.version)
    root: JSON = (version.get("schema") or {}).get("openAPIV3Schema") or {"type": "object"}
    properties = {
        **(root.get("properties") or {}),
        "apiVersion": {"type": "string"},
        "kind": {"type": "string"},
        "metadata": {"allOf": [{"$ref": f"{REF_PREFIX}{_META_PREFIX}ObjectMeta"}]},
    }
    name = _custom_schema_name(served)
    items = {"type": "array", "items": {"$ref": REF_PREFIX + name}}
    list_properties = {
        "apiVersion": {"type": "string"},
        "kind": {"type": "string"},
        "metadata": {"allOf": [{"$ref": f"{REF_PREFIX}{_META_PREFIX}ListMeta"}]},
        "items": items,
    }
    return {
        name: {**root, "properties": properties, GVK_EXTENSION: [_to_gvk(served)]},
        f"{name}List": {
            "type": "object",
            "required": ["items"],
            "properties": list_properties,
            GVK_EXTENSION: [{**_to_gvk(served), "kind": f"{served.kind}List"}],
        },
    }


def _to_gvk(served: ServedResource) -> JSON:
    return {"group": served.group, "kind": served.kind, "version": served.version}


# Paths


def _build_paths(served: ServedResource) -> JSON:
    prefix = f"/{_group_version_path(served.group, served.version)}"
    paths: JSON = {}
    collection = prefix
    if served.resource.is_namespaced:
        paths[f"{prefix}/{served.plural}"] = {"get": _build_operation(served, "list")}
        collection = f"{prefix}/namespaces/{{namespace}}"
    collection = f"{collection}/{served.plural}"
    paths[collection] = {
        "get": _build_operation(served, "list"),
        "post": _build_operation(served, "post", _WRITE_PARAMETERS),
        "delete": _build_operation(served, "deletecollection"),
    }
    paths[f"{collection}/{{name}}"] = {
        "get": _build_operation(served, "get"),
        "put": _build_operation(served, "put", _WRITE_PARAMETERS),
        "patch": _build_patch_operation(served),
        "delete": _build_operation(served, "delete", ("dryRun",)),
    }
    for subresource, _, _, verbs in served.subresources():
        path = f"{collection}/{{name}}/{subresource}"
        if "create" in verbs:
            paths[path] = {"post": _build_operation(served, "post", _WRITE_PARAMETERS)}
        elif "get" in verbs:
            paths[path] = {
                "get": _build_operation(served, "get"),
                "put": _build_operation(served, "put", _WRITE_PARAMETERS),
                "patch": _build_patch_operation(served),
            }
        else:
            paths[path] = {"put": _build_operation(served, "put", _WRITE_PARAMETERS)}
    return paths


def _build_operation(served: ServedResource, action: str, parameters: tuple[str, ...] = ()) -> JSON:
    schema = {"$ref": REF_PREFIX + _schema_name(served, action)}
    response = {"description": "OK", "content": {"application/json": {"schema": schema}}}
    operation: JSON = {
        "operationId": f"{action}{served.kind}",
        "responses": {"200": response},
        _ACTION: action,
        GVK_EXTENSION: _to_gvk(served),
    }
    if parameters:
        operation["parameters"] = [
            {"name": name, "in": "query", "schema": {"type": "string", "uniqueItems": True}}
            for name in parameters
        ]
    if action in {"post", "put"}:
        operation["requestBody"] = {"content": {"*/*": {"schema": schema}}, "required": True}
    return operation


def _build_patch_operation(served: ServedResource) -> JSON:
    operation = _build_operation(served, "patch", (*_WRITE_PARAMETERS, "force"))
    is_custom = served.crd_spec is not None
    patches = {
        media: {"schema": {"type": "object"}}
        for media in _PATCH_MEDIA_TYPES
        if not (is_custom and "strategic" in media)
    }
    return {**operation, "requestBody": {"content": patches, "required": True}}


def _schema_name(served: ServedResource, action: str) -> str:
    kind = f"{served.kind}List" if action == "list" else served.kind
    if served.crd_spec is not None:
        return _custom_schema_name(served) + ("List" if action == "list" else "")
    return _find_schema_name(kind, served.api_version)
