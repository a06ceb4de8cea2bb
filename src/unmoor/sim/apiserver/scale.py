"""The scale subresource (autoscaling/v1 Scale)."""

from typing import Any

from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver import errors
from unmoor.sim.apiserver.json_patch import get_nested
from unmoor.sim.apiserver.storage import ResourceTable
from unmoor.sim.apiserver.strategies import SCALE_VERSION, ResourceStrategy, ScalePaths
from unmoor.sim.apiserver.update import UpdateRequest

_BUILTIN_SCALE_PATHS = ScalePaths(
    replicas=("spec", "replicas"), status_replicas=("status", "replicas")
)


def get_scale_paths(strategy: ResourceStrategy) -> ScalePaths:
    return strategy.scale or _BUILTIN_SCALE_PATHS


def build_scale(table: ResourceTable, obj: JSON) -> JSON:
    meta, paths = obj["metadata"], get_scale_paths(table.strategy)
    fields = ("name", "namespace", "uid", "resourceVersion", "creationTimestamp")
    replicas = get_nested(obj, paths.replicas)
    if table.strategy.scale is None:
        replicas = 1 if replicas is None else replicas
        match_labels: dict[str, str] = get_nested(obj, ("spec", "selector", "matchLabels")) or {}
        selector = ",".join(f"{key}={value}" for key, value in sorted(match_labels.items()))
    else:
        selector = get_nested(obj, paths.selector) or "" if paths.selector else ""
        if replicas is None:
            text = f'the spec replicas field ".{".".join(paths.replicas)}" does not exist'
            details = {"causes": [{"message": text}]}
            text = f"Internal error occurred: {text}"
            raise errors.new_error(500, "InternalError", text, details)
    scale_status: JSON = {"replicas": get_nested(obj, paths.status_replicas) or 0}
    if selector:
        scale_status["selector"] = selector
    return {
        "kind": "Scale",
        "apiVersion": SCALE_VERSION,
        "metadata": {field: meta[field] for field in fields if field in meta},
        "spec": {"replicas": replicas} if replicas else {},
        "status": scale_status,
    }


def build_patch_base(table: ResourceTable, obj: JSON) -> JSON:
    """Build the Scale that a patch applies to, treating missing replicas as 0."""
    if get_nested(obj, get_scale_paths(table.strategy).replicas) is None:
        obj = with_replicas(table, 0, obj)
    return build_scale(table, obj)


def update_scale(update: UpdateRequest, desired: JSON) -> JSON:
    table, old = update.table, update.old
    version = (desired.get("metadata") or {}).get("resourceVersion")
    if version and version != old["metadata"]["resourceVersion"]:
        raise errors.conflict(table.resource, update.key[1])
    replicas: Any = (desired.get("spec") or {}).get("replicas", 0)
    validate_replicas(update, replicas)
    old_replicas = get_nested(old, get_scale_paths(table.strategy).replicas)
    if replicas == (1 if old_replicas is None and table.strategy.scale is None else old_replicas):
        return build_scale(table, old)
    return build_scale(table, update.apply(with_replicas(table, replicas, old)))


def validate_replicas(update: UpdateRequest, count: Any) -> None:
    if not isinstance(count, int) or count < 0:
        cause = errors.invalid_value("spec.replicas", count, "must be greater than or equal to 0")
        raise errors.invalid(update.table.resource, update.key[1], cause)


def with_replicas(table: ResourceTable, replicas: int, obj: JSON | None = None) -> JSON:
    """Return ``obj``, or a minimal apply configuration, with this replica count."""
    return _set_nested(obj or {}, get_scale_paths(table.strategy).replicas, replicas)


def _set_nested(obj: JSON, path: tuple[str, ...], value: Any) -> JSON:
    step, subpath = path[0], path[1:]
    return {**obj, step: _set_nested(obj.get(step) or {}, subpath, value) if subpath else value}
