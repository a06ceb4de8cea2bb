"""Field validation of request bodies: wrong types, unknown and duplicate fields."""

from collections.abc import Callable
from functools import lru_cache, partial
from importlib import resources
from typing import Any

import msgspec

from unmoor.model.core.meta import JSON
from unmoor.model.kinds import Resource
from unmoor.runtime.ports import ApiError, PatchType
from unmoor.sim.apiserver import errors
from unmoor.sim.apiserver.defaulting import PASSIVE_DEFAULTERS, apply_defaults
from unmoor.sim.apiserver.managed_fields import type_errors
from unmoor.sim.apiserver.managed_fields.merge import omit_empty
from unmoor.sim.apiserver.managed_fields.schema import (
    ANY,
    OBJECT_META,
    Schema,
    SchemaRegistry,
    build_custom_schema,
)
from unmoor.sim.apiserver.options import RequestOptions, ServerFeatures
from unmoor.sim.apiserver.storage import ResourceTable

OPENAPI_FILE = "openapi.json"
GVK_EXTENSION = "x-kubernetes-group-version-kind"


@lru_cache(maxsize=1)
def load_builtin_schemas() -> SchemaRegistry:
    text = resources.files("unmoor.sim").joinpath("data", OPENAPI_FILE).read_bytes()
    return SchemaRegistry(msgspec.json.decode(text)["schemas"])


@lru_cache(maxsize=1)
def _index_schema_names() -> dict[tuple[str, str, str], str]:
    return {
        (gvk["group"], gvk["version"], gvk["kind"]): name
        for name, schema in load_builtin_schemas().schemas.items()
        for gvk in schema.get(GVK_EXTENSION, ())
    }


def find_builtin_schema(group: str, version: str, kind: str) -> Schema | None:
    name = _index_schema_names().get((group, version, kind))
    return load_builtin_schemas().get(name) if name is not None else None


def get_type_schema(table: ResourceTable) -> Schema:
    if table.type_schema is None:
        resource: Resource[Any] = table.resource
        if table.crd_schema is not None:
            table.type_schema = build_custom_schema(
                table.crd_schema.root, load_builtin_schemas().get(OBJECT_META)
            )
        else:
            schema = find_builtin_schema(resource.group, resource.version, resource.kind)
            table.type_schema = ANY if schema is None else schema
    return table.type_schema


def enable_defaulting(table: ResourceTable) -> None:
    """Make the table omit empty values and apply defaults on writes, as kube-apiserver does."""
    kind = table.resource.kind
    defaulter = PASSIVE_DEFAULTERS.get(kind) or partial(apply_defaults, kind)
    table.defaulter = lambda obj, _is_new: defaulter(omit_empty(get_type_schema(table), obj))


class FieldValidator:
    """Validates the body of one request."""

    def __init__(
        self, table: ResourceTable, options: RequestOptions, features: ServerFeatures
    ) -> None:
        self._table = table
        self._options = options
        self._checks_types = features.checks_types
        self._is_strict = options.validation == "Strict"
        self.is_enabled = self._checks_types or options.validation != "Ignore"

    def validate(self, body: JSON) -> JSON:
        """Validate the body of a create or update. Raises 400."""
        resource = self._table.resource
        kind = resource.kind

        def new_error(problem: str) -> ApiError:
            return errors.undecodable(kind, resource.version, kind, problem)

        return self._validate(body, new_error)

    def validate_patched(self, obj: JSON, patch: Any, patch_type: PatchType) -> JSON:
        """Validate the result of a patch. Raises 422."""

        def new_error(problem: str) -> ApiError:
            formatted = (
                type_errors.format_go_value(patch)
                if patch_type == "strategic"
                else _encode_json(obj)
            )
            return errors.invalid_patch_result(f"{errors.format_value(formatted)}: {problem}")

        return self._validate(obj, new_error, in_order=False)

    def _validate(
        self, obj: JSON, new_error: Callable[[str], ApiError], *, in_order: bool = True
    ) -> JSON:
        table = self._table
        schema = get_type_schema(table)
        if self._checks_types:
            problem = self._find_type_error(schema, obj)
            if problem:
                raise new_error(problem)
        extra = type_errors.find_unknown_fields(schema, obj)
        if table.strategy.is_custom or not in_order:
            extra.sort()
        messages = [f'duplicate field "{name}"' for name in self._options.duplicate_fields]
        messages += [f'unknown field "{name}"' for name in extra]
        if messages and self._is_strict:
            raise new_error(f"strict decoding error: {', '.join(messages)}")
        if self._options.validation == "Warn" and self._options.warn is not None:
            for text in messages:
                self._options.warn(text)
        return type_errors.drop_unknown_fields(schema, obj) if extra and self._checks_types else obj

    def _find_type_error(self, schema: Schema, obj: JSON) -> str:
        """Describe the first value of the wrong type, or return an empty string. For custom kinds
        only the metadata is checked, as in kube-apiserver.
        """
        if not self._table.strategy.is_custom:
            return type_errors.find_type_error(schema, obj)
        return type_errors.find_type_error(
            load_builtin_schemas().get(OBJECT_META), obj.get("metadata")
        )


def validate_apply_config(table: ResourceTable, body: Any, options: RequestOptions) -> None:
    resource = table.resource
    if not isinstance(body, dict):
        raise errors.bad_request(
            "error decoding YAML: error unmarshaling JSON: while decoding JSON: json: cannot "
            f"unmarshal {type_errors.json_type_name(body)} into Go value of type "
            "map[string]interface {}"
        )
    if options.duplicate_fields:
        messages = [
            f'key "{name.rpartition(".")[2]}" already set in map'
            for name in options.duplicate_fields
        ]
        if options.validation == "Strict":
            raise errors.bad_request(f"error strict decoding YAML: {', '.join(messages)}")
        if options.warn is not None and options.validation == "Warn":
            for text in messages:
                options.warn(text)
    version, kind = body.get("apiVersion") or "", body.get("kind") or ""
    group, _, version_name = str(version).rpartition("/")
    if (version, kind) != (resource.api_version, resource.kind):
        raise errors.bad_request(f"invalid object type: {group}/{version_name}, Kind={kind}")
    meta = body.get("metadata")
    if isinstance(meta, dict) and meta.get("managedFields") is not None:
        raise errors.bad_request("metadata.managedFields must be nil")
    errs = type_errors.find_apply_errors(get_type_schema(table), body)
    if errs:
        meta = meta if isinstance(meta, dict) else {}
        object_key = f"{meta.get('namespace', '')}/{meta.get('name', '')}"
        listed = errs[0] if len(errs) == 1 else "\n  ".join(["errors:", *errs])
        text = (
            f"failed to create typed patch object ({object_key}; {group}/{version_name}, "
            f"Kind={kind}): "
        )
        raise errors.new_error(500, "", text + listed)


def _encode_json(obj: JSON) -> str:
    return msgspec.json.encode(obj).decode()
