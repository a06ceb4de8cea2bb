"""Object creation: metadata, admission, defaulting, validation and storage."""

from collections.abc import Callable
from typing import Any

from unmoor.model.core.meta import JSON
from unmoor.model.kinds import Resource
from unmoor.sim.apiserver import create_defaults, errors, validation
from unmoor.sim.apiserver.errors import StatusCause
from unmoor.sim.apiserver.storage import ApiStorage, ResourceTable

MAX_GENERATED_NAME_PREFIX_CHARS = 58

_SERVER_SET_FIELDS = (
    "resourceVersion",
    "uid",
    "selfLink",
    "managedFields",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
)


type ManagedFieldsBuilder = Callable[[JSON, JSON], list[JSON]]
"""Builds a new object's managedFields from the request body and the defaulted object."""


def create(
    store: ApiStorage,
    table: ResourceTable,
    namespace: str,
    body: JSON,
    *,
    dry_run: bool = False,
    track_fields: ManagedFieldsBuilder | None = None,
) -> JSON:
    resource = table.resource
    check_kind(resource, body)
    meta = _build_metadata(store, table, namespace, body.get("metadata") or {})
    name = meta.get("name", "")
    _admit_namespace(store, table, namespace, name)
    obj = {**body, "apiVersion": resource.api_version, "kind": resource.kind, "metadata": meta}
    if table.strategy.is_custom:
        if table.strategy.has_status:
            obj.pop("status", None)
    elif None in (obj.get("spec") or {}).values():
        obj["spec"] = {name: value for name, value in obj["spec"].items() if value is not None}
    obj = _prune_and_default(table, obj)
    problem = validation.find_metadata_type_error(meta) or validation.find_quantity_error(
        resource, body
    )
    if problem:
        raise _decode_error(resource, problem)
    causes = _validate_name(table, name)
    if not causes:
        obj = create_defaults.prepare_for_create(store, table, obj)
    meta = dict(obj["metadata"])
    obj["metadata"] = meta
    causes += validation.validate_metadata(resource, meta, table.strategy.is_custom)
    causes += _validate_spec(table, obj)
    if causes:
        raise errors.invalid(resource, name, *causes)
    key = (namespace, name)
    if key in table.objects:
        raise errors.already_exists(resource, name)
    if track_fields is not None and (managed_fields := track_fields(body, obj)):
        meta["managedFields"] = managed_fields
    return obj if dry_run else store.put(table, key, obj)


def restore(store: ApiStorage, table: ResourceTable, body: JSON) -> JSON:
    """Store an object from another cluster as it is, with only a new resourceVersion."""
    resource = table.resource
    check_kind(resource, body)
    meta = dict(body.get("metadata") or {})
    obj = {**body, "apiVersion": resource.api_version, "kind": resource.kind, "metadata": meta}
    obj = _prune_and_default(table, obj)
    problem = validation.find_metadata_type_error(meta) or validation.find_quantity_error(
        resource, body
    )
    if problem:
        raise _decode_error(resource, problem)
    causes = [*_validate_name(table, meta.get("name", "")), *_validate_spec(table, obj)]
    if causes:
        raise errors.invalid(resource, meta.get("name", ""), *causes)
    store.restored_uids.add(meta.get("uid", ""))
    return store.put(table, (meta.get("namespace", ""), meta["name"]), obj)


def _prune_and_default(table: ResourceTable, obj: JSON) -> JSON:
    if table.crd_schema is not None:
        obj = table.crd_schema.prune(obj)
    return obj if table.defaulter is None else table.defaulter(obj, True)


def check_kind(resource: Resource[Any], body: JSON) -> None:
    """Raise 400 if the body's kind or apiVersion does not match the resource."""
    kind = body.get("kind") or resource.kind
    version = body.get("apiVersion") or resource.api_version
    if kind != resource.kind:
        raise errors.undecodable(kind, resource.version, resource.kind)
    if version != resource.api_version:
        text = (
            f"the API version in the data ({version}) does not match the expected API version "
            f"({resource.api_version})"
        )
        raise errors.bad_request(text)


def _validate_name(table: ResourceTable, name: str) -> list[StatusCause]:
    validate = (
        validation.validate_path_segment_name
        if table.strategy.has_path_segment_names
        else validation.validate_name
    )
    return list(validate(name))


def _validate_spec(table: ResourceTable, obj: JSON) -> list[StatusCause]:
    causes = list(validation.validate_spec(table.resource, obj))
    if table.crd_schema is not None:
        causes += table.crd_schema.validate(obj)
    return causes


def _decode_error(resource: Resource[Any], problem: str) -> Exception:
    return errors.undecodable(resource.kind, resource.version, resource.kind, problem)


def _build_metadata(
    store: ApiStorage, table: ResourceTable, namespace: str, requested: JSON
) -> JSON:
    _check_create_metadata(table, namespace, requested)
    meta = validation.normalize_metadata(requested)
    for field in _SERVER_SET_FIELDS:
        meta.pop(field, None)
    if not meta.get("generateName"):
        meta.pop("generateName", None)
    elif not meta.get("name"):
        meta["name"] = (
            meta["generateName"][:MAX_GENERATED_NAME_PREFIX_CHARS] + store.new_name_suffix()
        )
    if namespace:
        meta["namespace"] = namespace
    meta["uid"] = store.new_uid()
    meta["creationTimestamp"] = store.now()
    if table.strategy.has_generation:
        meta["generation"] = 1
    return meta


def _check_create_metadata(table: ResourceTable, namespace: str, requested: JSON) -> None:
    if table.resource.is_namespaced:
        if requested.get("namespace", namespace) != namespace:
            raise errors.bad_request(
                "the namespace of the provided object does not match the namespace sent on the "
                "request"
            )
        if not namespace:
            raise errors.bad_request("an empty namespace may not be set during creation")
    if requested.get("resourceVersion"):
        text = "resourceVersion should not be set on objects to be created"
        raise errors.new_error(500, "", text)


def _admit_namespace(store: ApiStorage, table: ResourceTable, ns: str, name: str) -> None:
    """NamespaceLifecycle admission: reject creation in a missing or terminating namespace."""
    if not ns:
        return
    namespaces = store.tables["Namespace"]
    namespace_obj = namespaces.objects.get(("", ns))
    if namespace_obj is None:
        raise errors.not_found(namespaces.resource, ns)
    if "deletionTimestamp" in namespace_obj["metadata"]:
        cause = StatusCause(
            "NamespaceTerminating", f"namespace {ns} is being terminated", "metadata.namespace"
        )
        text = f"unable to create new content in namespace {ns} because it is being terminated"
        raise errors.forbidden(table.resource, name, text, cause)
