"""Maintains ``managedFields`` and the last-applied annotation on writes.

As in kube-apiserver, an object without managedFields is not tracked until its first apply. A
server-side apply by kubectl updates an existing last-applied annotation, and may change the fields
recorded there without a conflict.
"""

from typing import Any

import msgspec

from unmoor.model.core.meta import JSON
from unmoor.model.names import LAST_APPLIED
from unmoor.sim.apiserver import errors
from unmoor.sim.apiserver.field_validation import get_type_schema
from unmoor.sim.apiserver.managed_fields import managers
from unmoor.sim.apiserver.managed_fields.field_paths import (
    EMPTY_SET,
    FieldDiff,
    FieldPath,
    FieldSet,
    to_field_set,
)
from unmoor.sim.apiserver.managed_fields.managers import (
    APPLY,
    UPDATE,
    FieldManager,
    ManagedFields,
    ManagerIdentity,
    PathFilter,
)
from unmoor.sim.apiserver.managed_fields.schema import Schema
from unmoor.sim.apiserver.options import RequestOptions
from unmoor.sim.apiserver.storage import ApiStorage, ResourceTable
from unmoor.sim.apiserver.strategies import SCALE_VERSION, ResourceStrategy

KUBECTL_MANAGER = "kubectl"
"""The last-applied annotation is read and updated only for applies by this field manager."""


def update_last_applied(obj: JSON, config: JSON) -> JSON:
    """Record ``config`` in the last-applied annotation, if the object has one."""
    if not _get_last_applied(obj):
        return obj
    config_meta = config.get("metadata") or {}
    kept = dict(config_meta.get("annotations") or {})
    kept.pop(LAST_APPLIED, None)
    meta = {name: value for name, value in config_meta.items() if name != "annotations"}
    stripped = {**config, "metadata": {**meta, "annotations": kept} if kept else meta}
    text = msgspec.json.encode(stripped, order="sorted").decode() + "\n"
    annotations = {**obj["metadata"]["annotations"], LAST_APPLIED: text}
    return {**obj, "metadata": {**obj["metadata"], "annotations": annotations}}


def find_last_applied_paths(schema: Schema, live: JSON) -> FieldSet:
    """Return the last-applied fields whose live values are unchanged."""
    try:
        last_config: Any = msgspec.json.decode(_get_last_applied(live))
    except msgspec.DecodeError:
        return EMPTY_SET
    if not isinstance(last_config, dict):
        return EMPTY_SET
    diff = FieldDiff(schema, last_config, live)
    return to_field_set(schema, last_config) - diff.written - diff.removed


def _get_last_applied(obj: JSON) -> str:
    annotations = (obj.get("metadata") or {}).get("annotations") or {}
    return str(annotations.get(LAST_APPLIED) or "")


UNKNOWN_MANAGER = "unknown"
_WILDCARD = "*"
_ADMISSION_FIELDS: dict[str, tuple[FieldPath, ...]] = {
    "Pod": (
        ("f:spec", "f:tolerations"),
        ("f:spec", "f:priority"),
        ("f:spec", "f:priorityClassName"),
        ("f:spec", "f:preemptionPolicy"),
    ),
    "Node": (("f:spec", "f:taints"),),
    "Namespace": (("f:spec", "f:finalizers"),),
    "Job": (
        ("f:metadata", "f:labels"),
        ("f:spec", "f:selector"),
        ("f:spec", "f:template", "f:metadata"),
    ),
    "Service": (
        ("f:spec", "f:clusterIP"),
        ("f:spec", "f:clusterIPs"),
        ("f:spec", "f:ipFamilies"),
        ("f:spec", "f:ipFamilyPolicy"),
        ("f:spec", "f:ports", _WILDCARD, "f:nodePort"),
    ),
}
"""Fields that kube-apiserver fills in after it has recorded field ownership. They have an owner
only if the client sent them.
"""


def new_field_manager(
    store: ApiStorage,
    table: ResourceTable,
    options: RequestOptions,
    operation: str,
    subresource: str = "",
) -> FieldManager:
    resource = table.resource
    identity = ManagerIdentity(
        options.manager or UNKNOWN_MANAGER, operation, resource.api_version, subresource
    )
    manager = FieldManager(
        get_type_schema(table), identity, _new_path_filter(table.strategy, subresource), store.now()
    )
    if table.strategy.scale is not None:
        manager.replicas_path = tuple(f"f:{step}" for step in table.strategy.scale.replicas)
    return manager


def _new_path_filter(strategy: ResourceStrategy, subresource: str) -> PathFilter:
    if subresource != "status":
        return (lambda path: path[0] != "f:status") if strategy.has_status else (lambda _: True)
    reset = {f"f:{field}" for field in strategy.status_reset_metadata}

    def is_tracked(path: FieldPath) -> bool:
        if path[0] != "f:metadata":
            return path[0] == "f:status"
        return not strategy.status_keeps_metadata and (len(path) == 1 or path[1] not in reset)

    return is_tracked


def track_create(
    store: ApiStorage, table: ResourceTable, options: RequestOptions, body: JSON, obj: JSON
) -> list[JSON]:
    manager = new_field_manager(store, table, options, UPDATE)
    paths = _ADMISSION_FIELDS.get(table.resource.kind, ())
    if paths:
        sent = FieldDiff(manager.schema, manager.zero_object, _extract_fields(body, paths)).written
        is_tracked, prefixes = (manager.is_tracked, {pattern[:2] for pattern in paths})

        def is_admission_field(path: FieldPath) -> bool:
            return path[:2] in prefixes and any(_has_prefix(path, p) for p in paths)

        manager.is_tracked = lambda path: (
            is_tracked(path) and (path in sent or not is_admission_field(path))
        )
    return managers.encode(manager.create(obj), [])


def _has_prefix(path: FieldPath, pattern: FieldPath) -> bool:
    return len(path) >= len(pattern) and all(
        expected in (_WILDCARD, part) for part, expected in zip(path, pattern, strict=False)
    )


def _extract_fields(body: JSON, paths: tuple[FieldPath, ...]) -> JSON:
    """Return the second-level fields of ``body`` that contain these paths."""
    extracted: JSON = {}
    for section, field, *_ in paths:
        section_body = body.get(section[2:])
        if isinstance(section_body, dict) and field[2:] in section_body:
            extracted.setdefault(section[2:], {})[field[2:]] = section_body[field[2:]]
    return extracted


def track_apply_create(
    store: ApiStorage, table: ResourceTable, options: RequestOptions, config: JSON
) -> list[JSON]:
    manager = new_field_manager(store, table, options, APPLY)
    return managers.encode(manager.apply({}, config, {}, force=True)[1], [])


def track_update(manager: FieldManager, old: JSON, new: JSON, requested: Any) -> list[JSON]:
    """Return the managedFields after an update. ``requested`` is the managedFields that the client
    sent, if any.
    """
    old_entries: list[JSON] = old["metadata"].get("managedFields") or []
    managed = managers.decode(old_entries) or {}
    if requested is not None and requested != old_entries and not manager.identity.subresource:
        if requested == [{}]:
            return []
        managed = managers.decode(requested) or managed
    if manager.identity.subresource == "scale" and not _has_replicas_owner(managed, manager):
        return old_entries
    return managers.encode(manager.update(old, new, managed), old_entries)


def _has_replicas_owner(managed: ManagedFields, manager: FieldManager) -> bool:
    return any(manager.replicas_path in owned.paths for owned in managed.values())


def _apply_with_last_applied(
    manager: FieldManager, live: JSON, config: JSON, managed: ManagedFields, *, force: bool
) -> tuple[JSON, ManagedFields]:
    """Apply, letting kubectl take over fields from its last client-side apply."""
    try:
        return manager.apply(live, config, managed, force=force)
    except managers.ApplyConflictError as conflict:
        if manager.identity.manager != KUBECTL_MANAGER:
            raise
        allowed = find_last_applied_paths(manager.schema, live)
        others = {identity: paths - allowed for identity, paths in conflict.paths.items()}
        others = {identity: paths for identity, paths in others.items() if paths}
        if others:
            raise managers.ApplyConflictError(others) from conflict
        return manager.apply(live, config, managed, force=True)


def apply_config(
    manager: FieldManager, old: JSON, config: JSON, *, force: bool
) -> tuple[JSON, list[JSON]]:
    """Return the applied object and its managedFields. Raises 409 on a conflict."""
    meta = old["metadata"]
    old_entries: list[JSON] = meta.get("managedFields") or []
    live = {**old, "metadata": {name: meta[name] for name in meta if name != "managedFields"}}
    managed = managers.decode(old_entries) or {}
    if manager.identity.subresource == "scale" and not _has_replicas_owner(managed, manager):
        initial = ManagerIdentity(managers.BEFORE_FIRST_APPLY, UPDATE, SCALE_VERSION, "scale")
        managed[initial] = managers.OwnedFields(frozenset({manager.replicas_path}), manager.now)
    try:
        new, managed = _apply_with_last_applied(manager, live, config, managed, force=force)
    except managers.ApplyConflictError as conflict:
        causes = [
            {
                "reason": "FieldManagerConflict",
                "message": f"conflict with {identity}",
                "field": field,
            }
            for identity, field in conflict.conflicts
        ]
        raise errors.new_error(409, "Conflict", conflict.message, {"causes": causes}) from conflict
    if manager.identity.manager == KUBECTL_MANAGER:
        new = update_last_applied(new, config)
    entries = managers.encode(managed, old_entries)
    return (old if new == live else new), entries
