"""Strategic merge patch for built-in kinds.

Lists in ``MERGE_KEYS`` are merged by key; all others are replaced. The supported directives are
``$patch`` (delete, replace), ``$deleteFromPrimitiveList/x``, ``$setElementOrder/x`` and
``$retainKeys``.
"""

from collections.abc import Iterator
from typing import Any

from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.json_patch import is_json_equal
from unmoor.sim.apiserver.managed_fields.merge import drop_nulls
from unmoor.sim.apiserver.managed_fields.type_errors import json_type_name

DIRECTIVE = "$patch"
DELETE_FROM_PREFIX = "$deleteFromPrimitiveList/"
ORDER_PREFIX = "$setElementOrder/"
RETAIN_KEYS = "$retainKeys"

PRIMITIVE = ""
"""Merge key of a list of primitives, which merges as a set."""

_METADATA = {"metadata.finalizers": PRIMITIVE, "metadata.ownerReferences": "uid"}
_CONTAINERS = {
    "": "name",
    ".env": "name",
    ".ports": "containerPort",
    ".volumeMounts": "mountPath",
    ".volumeDevices": "devicePath",
    ".resources.claims": "name",
}
_POD_SPEC = {
    **{
        f"{name}{path}": key
        for name in ("containers", "initContainers", "ephemeralContainers")
        for path, key in _CONTAINERS.items()
    },
    "volumes": "name",
    "imagePullSecrets": "name",
    "hostAliases": "ip",
    "topologySpreadConstraints": "topologyKey",
    "resourceClaims": "name",
    "schedulingGates": "name",
}
_TEMPLATE = {
    **{f"spec.template.spec.{path}": key for path, key in _POD_SPEC.items()},
    "spec.template.metadata.finalizers": PRIMITIVE,
    "spec.template.metadata.ownerReferences": "uid",
}
_CONDITIONS = {"status.conditions": "type"}
_WORKLOAD = {**_METADATA, **_TEMPLATE, **_CONDITIONS}

MERGE_KEYS: dict[str, dict[str, str]] = {
    "Pod": {
        **_METADATA,
        **_CONDITIONS,
        **{f"spec.{path}": key for path, key in _POD_SPEC.items()},
        "status.podIPs": "ip",
        "status.hostIPs": "ip",
        "status.resourceClaimStatuses": "name",
    },
    "Node": {**_METADATA, **_CONDITIONS, "spec.podCIDRs": PRIMITIVE, "status.addresses": "type"},
    "Deployment": _WORKLOAD,
    "ReplicaSet": _WORKLOAD,
    "StatefulSet": _WORKLOAD,
    "DaemonSet": _WORKLOAD,
    "Job": _WORKLOAD,
    "Service": {**_METADATA, **_CONDITIONS, "spec.ports": "port"},
    "ServiceAccount": {**_METADATA, "secrets": "name"},
    "CSINode": {**_METADATA, "spec.drivers": "name"},
    "ValidatingAdmissionPolicy": {
        **_METADATA,
        "spec.matchConditions": "name",
        "spec.variables": "name",
    },
}
_DEFAULT_MERGE_KEYS = {**_METADATA, **_CONDITIONS}


class StrategicPatchError(ValueError):
    """The patch conflicts with the kind's merge strategy."""


class BadDirectiveError(StrategicPatchError):
    """A patch directive is malformed."""


def merge(kind: str, target: JSON, patch: JSON) -> JSON:
    """Apply a strategic merge patch. Return the same object if nothing changed."""
    return _merge_map(MERGE_KEYS.get(kind, _DEFAULT_MERGE_KEYS), "", target, patch)


def _merge_map(merge_keys: dict[str, str], path: str, target: JSON, patch: JSON) -> JSON:
    directive = patch.get(DIRECTIVE)
    if directive == "replace":
        return {name: value for name, value in patch.items() if name != DIRECTIVE}
    if directive == "delete":
        return {}
    if directive is not None and directive != "merge":
        raise StrategicPatchError(
            f"unknown patch type: {directive} in map: map[{DIRECTIVE}:{directive}]"
        )
    result = dict(target)
    if RETAIN_KEYS in patch:
        if not isinstance(patch[RETAIN_KEYS], list):
            raise BadDirectiveError("invalid patch format of retainKeys")
        result = {name: value for name, value in target.items() if name in patch[RETAIN_KEYS]}
    _merge_fields(merge_keys, path, result, patch)
    _apply_list_directives(merge_keys, path, result, patch)
    return target if is_json_equal(target, result) else result


def _merge_fields(keys: dict[str, str], path: str, result: JSON, patch: JSON) -> None:
    for name, value in _iter_fields(patch):
        child = f"{path}.{name}" if path else name
        if value is None:
            result.pop(name, None)
            continue
        old = result.get(name)
        if isinstance(value, dict):
            result[name] = _merge_map(keys, child, old if isinstance(old, dict) else {}, value)
        elif isinstance(value, list) and child in keys:
            order = _parse_order(patch.get(ORDER_PREFIX + name))
            result[name] = (
                _merge_list(keys, child, old, (value, order))
                if old
                else _build_list(keys, child, value)
            )
        else:
            result[name] = drop_nulls(value)


def _apply_list_directives(keys: dict[str, str], path: str, result: JSON, patch: JSON) -> None:
    """Apply ``$deleteFromPrimitiveList`` and standalone ``$setElementOrder`` directives."""
    for name, value in patch.items():
        if name.startswith(DELETE_FROM_PREFIX):
            field = name[len(DELETE_FROM_PREFIX) :]
            if isinstance(value, list) and isinstance(result.get(field), list):
                result[field] = [element for element in result[field] if element not in value]
        elif name.startswith(ORDER_PREFIX) and name[len(ORDER_PREFIX) :] not in patch:
            field = name[len(ORDER_PREFIX) :]
            child = f"{path}.{field}" if path else field
            order = _parse_order(value)
            if order is not None and isinstance(result.get(field), list) and child in keys:
                result[field] = _order_items(result[field], order, keys[child], result[field])


def _parse_order(value: Any) -> list[Any] | None:
    if value is None or isinstance(value, list):
        return value
    raise StrategicPatchError(
        f"expected a []interface {{}}, but received a {json_type_name(value)}"
    )


def _iter_fields(patch: JSON) -> Iterator[tuple[str, Any]]:
    for name, value in patch.items():
        if not name.startswith("$"):
            yield name, value


def _build_list(merge_keys: dict[str, str], path: str, items: list[Any]) -> list[Any]:
    """Return the patch's items without directives and nulls, for a list that was missing or empty.
    The items need no merge keys.
    """
    return [
        _merge_map(merge_keys, path, {}, item) if isinstance(item, dict) else item
        for item in items
        if not (isinstance(item, dict) and DIRECTIVE in item)
    ]


def _merge_list(
    merge_keys: dict[str, str], path: str, old: Any, patch: tuple[list[Any], list[Any] | None]
) -> list[Any]:
    items, order = patch
    key = merge_keys[path]
    if key == PRIMITIVE:
        merged = [*old, *(element for element in items if element not in old)]
        return _order_items(merged, items if order is None else order, key, old)
    if any(isinstance(element, dict) and element.get(DIRECTIVE) == "replace" for element in items):
        return [element for element in items if DIRECTIVE not in element]
    merged = list(old) if isinstance(old, list) else []
    for item in items:
        if not isinstance(item, dict) or key not in item:
            raise StrategicPatchError(f"map: {item} does not contain declared merge key: {key}")
        index = next(
            (i for i, e in enumerate(merged) if _get_merge_value(e, key) == item[key]), None
        )
        if item.get(DIRECTIVE) == "delete":
            merged = [element for element in merged if _get_merge_value(element, key) != item[key]]
        elif index is None:
            merged.append(_merge_map(merge_keys, path, {}, item))
        else:
            merged[index] = _merge_map(merge_keys, path, merged[index], item)
    return _order_items(merged, items if order is None else order, key, old)


def _get_merge_value(item: Any, key: str) -> Any:
    return item.get(key) if key and isinstance(item, dict) else item


def _order_items(items: list[Any], order: list[Any], key: str, live_items: list[Any]) -> list[Any]:
    """Sort the items named in ``order`` by that order, and interleave the remaining items.

    The two sequences are merged by their positions in ``live_items``, with new items first.
    """
    names = [_get_merge_value(element, key) for element in order]
    live_names = [_get_merge_value(element, key) for element in live_items]

    def rank(item: Any) -> int:
        name = _get_merge_value(item, key)
        return live_names.index(name) if name in live_names else -1

    patched = sorted(
        (e for e in items if _get_merge_value(e, key) in names),
        key=lambda e: names.index(_get_merge_value(e, key)),
    )
    server_only = [element for element in items if _get_merge_value(element, key) not in names]
    result: list[Any] = []
    while patched and server_only:
        result.append((patched if rank(patched[0]) < rank(server_only[0]) else server_only).pop(0))
    return [*result, *patched, *server_only]
