"""Field paths and field sets: the fields of an object, and the diff of two objects.

A path is a tuple of ``fieldsV1`` elements: ``f:name`` for a field, ``k:{...}`` for an item of a
keyed list and ``v:...`` for an item of a set.
"""

from collections.abc import Iterable, Iterator
from functools import lru_cache
from typing import Any, Final

import msgspec

from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.managed_fields.schema import ANY, Schema

type FieldPath = tuple[str, ...]
type FieldSet = frozenset[FieldPath]

EMPTY_SET: FieldSet = frozenset()
SELF = "."
MAX_CACHED_SETS = 500
"""Size of the cache of ``fieldsV1`` encodings. Caching helps because the pods of one workload have
the same field sets.
"""


class _Absent:
    """Marks a missing value, as distinct from null."""


ABSENT: Final = _Absent()


class ListKeyError(ValueError):
    """A list item lacks one of its merge keys."""


def to_path_element(schema: Schema, item: Any) -> str:
    if not schema.keys:
        return "v:" + msgspec.json.encode(item).decode()
    values = {}
    for key in schema.keys:
        value = item.get(key, schema.key_defaults.get(key)) if isinstance(item, dict) else None
        if value is None:
            raise ListKeyError(key)
        values[key] = value
    return "k:" + msgspec.json.encode(values).decode()


def index_items(schema: Schema, items: Any) -> dict[str, Any]:
    """Index list items by path element, keeping the first of any duplicates."""
    by_element: dict[str, Any] = {}
    if not isinstance(items, list):
        return by_element
    for item in items:
        try:
            by_element.setdefault(to_path_element(schema, item), item)
        except ListKeyError:
            continue
    return by_element


def iter_children(schema: Schema, value: Any) -> Iterator[tuple[str, Schema, Any]]:
    """Yield the path element, schema and value of each child of a map or list."""
    if isinstance(value, dict):
        for name, child in value.items():
            yield "f:" + name, schema.child(name) or ANY, child
    elif isinstance(value, list):
        for element, item in index_items(schema, value).items():
            yield element, schema.element or ANY, item


def is_leaf(schema: Schema, value: Any) -> bool:
    """Check whether a field manager owns the value as a whole, rather than its fields or items
    separately.
    """
    if schema.is_atomic:
        return True
    if isinstance(value, dict):
        return schema.kind not in {"map", "any"}
    return not (isinstance(value, list) and schema.kind == "list")


# Fields of one object


def to_field_set(schema: Schema, value: JSON) -> FieldSet:
    """Return the fields that a manager would own after applying ``value``."""
    field_set: set[FieldPath] = set()
    _collect(schema, value, (), field_set)
    return frozenset(field_set)


def _collect(schema: Schema, value: Any, path: FieldPath, field_set: set[FieldPath]) -> None:
    if is_leaf(schema, value):
        field_set.add(path)
        return
    for element, child_schema, child in iter_children(schema, value):
        child_path = (*path, element)
        _collect(child_schema, child, child_path, field_set)
        is_declared = element.startswith("f:") and element[2:] in schema.fields
        if child in (None, {}) or not is_declared:
            field_set.add(child_path)


# Diff of two objects


class FieldDiff:
    """The fields that were added, modified and removed between two objects."""

    def __init__(self, schema: Schema, old: JSON, new: JSON) -> None:
        self.added: set[FieldPath] = set()
        self.modified: set[FieldPath] = set()
        self.removed: set[FieldPath] = set()
        self._compare(schema, (old, new), ())

    @property
    def written(self) -> FieldSet:
        return frozenset(self.added | self.modified)

    def _compare(self, schema: Schema, values: tuple[Any, Any], path: FieldPath) -> None:
        old, new = values
        if old is new:
            return
        if old is ABSENT:
            _collect_subtree(schema, new, path, self.added)
        elif new is ABSENT:
            _collect_subtree(schema, old, path, self.removed)
        elif self._is_type_change(old, new):
            self._compare_type_change(schema, values, path)
        elif not self._is_leaf(schema, old, new):
            self._compare_children(schema, values, path)
        elif old != new or (isinstance(old, bool) is not isinstance(new, bool)):
            self.modified.add(path)

    def _is_leaf(self, schema: Schema, old: Any, new: Any) -> bool:
        present = [value for value in (old, new) if value is not None]
        if not any(present):  # Both are empty; empty and null still differ.
            return True
        return any(is_leaf(schema, value) for value in present)

    def _is_type_change(self, old: Any, new: Any) -> bool:
        """Check whether only one value is a map, which an untyped schema allows."""
        if old is None or new is None:
            return False
        return isinstance(old, dict) is not isinstance(new, dict)

    def _compare_type_change(
        self, schema: Schema, values: tuple[Any, Any], path: FieldPath
    ) -> None:
        self.modified.add(path)
        old, new = values
        for element, sub, child in iter_children(schema, old if isinstance(old, dict) else None):
            _collect_subtree(sub, child, (*path, element), self.removed)
        for element, sub, child in iter_children(schema, new if isinstance(new, dict) else None):
            _collect_subtree(sub, child, (*path, element), self.added)

    def _compare_children(self, schema: Schema, values: tuple[Any, Any], path: FieldPath) -> None:
        children: dict[str, tuple[Schema, Any, Any]] = {}
        for element, child_schema, value in iter_children(schema, values[0]):
            children[element] = (child_schema, value, ABSENT)
        for element, child_schema, value in iter_children(schema, values[1]):
            existing = children.get(element)
            children[element] = (child_schema, ABSENT if existing is None else existing[1], value)
        for element, (child_schema, old, new) in children.items():
            self._compare(child_schema, (old, new), (*path, element))


def _collect_subtree(schema: Schema, value: Any, path: FieldPath, paths: set[FieldPath]) -> None:
    paths.add(path)
    if value and not is_leaf(schema, value):
        for element, child_schema, child_value in iter_children(schema, value):
            _collect_subtree(child_schema, child_value, (*path, element), paths)


# Field sets


def with_named_ancestors(schema: Schema, paths: Iterable[FieldPath]) -> FieldSet:
    """Return ``paths`` plus each of their ancestors that the schema declares as a named field."""
    field_set: set[FieldPath] = set()
    for path in paths:
        field_set.add(path)
        current: Schema | None = schema
        for end, element in enumerate(path[:-1], 1):
            if current is None:
                break
            is_field = element.startswith("f:")
            if is_field and element[2:] in current.fields:
                field_set.add(path[:end])
            current = current.child(element[2:]) if is_field else current.element
    return frozenset(field_set)


@lru_cache(maxsize=MAX_CACHED_SETS)
def encode_fields_v1(paths: FieldSet) -> JSON:
    """Encode a set as ``fieldsV1``. The result is shared and must not be modified."""
    root: JSON = {}
    for path in sorted(paths):
        node = root
        for element in path:
            node = node.setdefault(element, {})
        node[SELF] = {}
    return {name: _collapse_leaves(child) for name, child in root.items() if name != SELF}


def _collapse_leaves(node: JSON) -> JSON:
    if node.keys() == {SELF}:
        return {}
    return {name: {} if name == SELF else _collapse_leaves(child) for name, child in node.items()}


def decode_fields_v1(fields: Any) -> FieldSet:
    """Decode ``fieldsV1``. Raises ValueError if it is malformed."""
    field_set: set[FieldPath] = set()
    _decode_node(fields, (), field_set)
    return frozenset(field_set)


def _decode_node(node: Any, path: FieldPath, field_set: set[FieldPath]) -> None:
    if not isinstance(node, dict):
        # ValueError, not TypeError, so that callers catch one type.
        raise ValueError(f"{node!r} is not a field set")  # noqa: TRY004
    if path and (not node or SELF in node):
        field_set.add(path)
    for element, child in node.items():
        if element == SELF:
            continue
        if element[:2] not in {"f:", "k:", "v:", "i:"}:
            raise ValueError(f"{element!r} is not a path element")
        _decode_node(child, (*path, element), field_set)


def format_path(path: FieldPath) -> str:
    """Format a path for messages: ``.spec.containers[name="a"].image``."""
    return "".join(_format_element(element) for element in path)


def _format_element(element: str) -> str:
    prefix, value = element[:2], element[2:]
    if prefix == "f:":
        return f".{value}"
    if prefix == "k:":
        keys: JSON = msgspec.json.decode(value)
        listed = ",".join(f"{k}={msgspec.json.encode(v).decode()}" for k, v in sorted(keys.items()))
        return f"[{listed}]"
    return f"[={value}]" if prefix == "v:" else f"[{value}]"
