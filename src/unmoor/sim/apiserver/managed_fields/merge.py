"""Merges an apply configuration into an object, and removes fields from it."""

from typing import Any

from unmoor.sim.apiserver.managed_fields.field_paths import (
    FieldPath,
    FieldSet,
    index_items,
    is_leaf,
    iter_children,
)
from unmoor.sim.apiserver.managed_fields.schema import ANY, Schema


def merge_config(schema: Schema, live: Any, config: Any) -> Any:
    if config is None or is_leaf(schema, config) or is_leaf(schema, live):
        return config
    if isinstance(config, dict):
        if not isinstance(live, dict):
            return {k: merge_config(schema.child(k) or ANY, None, v) for k, v in config.items()}
        result = dict(live)
        for name, value in config.items():
            result[name] = merge_config(schema.child(name) or ANY, live.get(name), value)
        return result
    return _merge_list(schema, live if isinstance(live, list) else [], config)


def _merge_list(schema: Schema, live: list[Any], config: list[Any]) -> list[Any]:
    """Merge two lists in the order of ``config``. Items that are only in ``live`` keep their
    position.
    """
    item_schema = schema.element or ANY
    live_items, config_items = index_items(schema, live), index_items(schema, config)
    pending = list(live_items)
    shared = [element for element in config_items if element in live_items]
    result: list[Any] = []
    for element, value in config_items.items():
        next_shared = shared[0] if shared else None
        while pending and pending[0] != element:
            if pending[0] not in config_items:
                result.append(live_items[pending.pop(0)])
            elif next_shared is not None and pending[0] != next_shared:
                pending.pop(0)  # The configuration determines its position.
            else:
                break
        result.append(merge_config(item_schema, live_items.get(element), value))
        if pending and pending[0] == element:
            pending.pop(0)
        if next_shared == element:
            shared.pop(0)
    return [*result, *(live_items[element] for element in pending if element not in config_items)]


def remove_fields(schema: Schema, value: Any, paths: FieldSet) -> Any:
    """Remove fields from a value. Return None if nothing is left."""
    if not paths or not value or is_leaf(schema, value):
        return value
    child_paths: dict[str, set[FieldPath]] = {}
    removed: set[str] = set()
    for path in paths:
        if len(path) == 1:
            removed.add(path[0])
        elif path:
            child_paths.setdefault(path[0], set()).add(path[1:])
    kept: list[tuple[str, Any]] = []
    for element, sub, child in iter_children(schema, value):
        if element in removed:
            continue
        subpaths = child_paths.get(element)
        kept.append(
            (element, child if subpaths is None else remove_fields(sub, child, frozenset(subpaths)))
        )
    if not kept:
        return None
    if isinstance(value, dict):
        return {element[2:]: child for element, child in kept}
    return [child for _, child in kept]


def omit_empty(schema: Schema, value: Any) -> Any:
    """Drop empty lists and maps, like Go's ``omitempty``.

    Required fields are kept, and so are empty structs, whose presence can be meaningful.
    """
    if isinstance(value, list):
        item_schema = schema.element or ANY
        items = [omit_empty(item_schema, item) for item in value]
        return value if all(a is b for a, b in zip(items, value, strict=True)) else items
    if not isinstance(value, dict) or schema.kind != "map":
        return value
    required = schema.raw.get("required") or ()
    new = {}
    for name, item in value.items():
        child = schema.child(name) or ANY
        is_empty = item in ([], {}) and child.kind in {"list", "map"} and not child.fields
        if not is_empty or name in required:
            new[name] = omit_empty(child, item)
    is_unchanged = len(new) == len(value) and all(new[name] is value[name] for name in new)
    return value if is_unchanged else new


def drop_nulls(value: Any) -> Any:
    """Drop the fields that are null, at any depth. Return the same value if there are none."""
    if isinstance(value, list):
        items = [drop_nulls(item) for item in value]
        return value if all(a is b for a, b in zip(items, value, strict=True)) else items
    if not isinstance(value, dict):
        return value
    new = {name: drop_nulls(item) for name, item in value.items() if item is not None}
    is_unchanged = len(new) == len(value) and all(new[name] is value[name] for name in new)
    return value if is_unchanged else new
