"""Field managers: the entries of ``managedFields`` and how writes change them.

An update takes ownership of the fields that it changes. An apply owns the fields in its
configuration, removes those that it no longer sets, and conflicts when it changes fields that other
managers own.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

import msgspec

from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver.managed_fields.field_paths import (
    EMPTY_SET,
    FieldDiff,
    FieldPath,
    FieldSet,
    decode_fields_v1,
    encode_fields_v1,
    format_path,
    to_field_set,
    with_named_ancestors,
)
from unmoor.sim.apiserver.managed_fields.merge import merge_config, remove_fields
from unmoor.sim.apiserver.managed_fields.schema import Schema

APPLY, UPDATE = "Apply", "Update"
BEFORE_FIRST_APPLY = "before-first-apply"
ANCIENT_CHANGES = "ancient-changes"
MAX_UPDATE_MANAGERS = 10
"""Limit on the managedFields entries with operation Update. Beyond it, the oldest are merged into
an ``ancient-changes`` entry.
"""

_META = ("creationTimestamp", "generation", "managedFields", "name", "namespace")
_UNOWNED: FieldSet = frozenset(
    {("f:apiVersion",), ("f:kind",), ("f:metadata",)}
    | {("f:metadata", f"f:{name}") for name in (*_META, "resourceVersion", "selfLink", "uid")}
)

type PathFilter = Callable[[FieldPath], bool]
"""Selects the fields that are tracked for the subresource being written."""


class ManagerIdentity(NamedTuple):
    """The key of a managedFields entry."""

    manager: str
    operation: str
    api_version: str
    subresource: str = ""

    def __str__(self) -> str:
        text = msgspec.json.encode(self.manager).decode()
        if self.subresource:
            text = f'{text} with subresource "{self.subresource}"'
        return f"{text} using {self.api_version}" if self.operation == UPDATE else text


class OwnedFields(NamedTuple):
    """The fields that a manager owns, and the entry's timestamp."""

    paths: FieldSet
    time: str


type ManagedFields = dict[ManagerIdentity, OwnedFields]


class ApplyConflictError(Exception):
    """An apply would change fields that other managers own."""

    def __init__(self, by_manager: dict[ManagerIdentity, FieldSet]) -> None:
        super().__init__("conflict")
        self.paths = by_manager
        self.conflicts = sorted(
            (str(identity), format_path(path))
            for identity, paths in by_manager.items()
            for path in paths
        )

    @property
    def message(self) -> str:
        count = len(self.conflicts)
        if count == 1:
            manager, field = self.conflicts[0]
            return f"Apply failed with 1 conflict: conflict with {manager}: {field}"
        lines: list[str] = []
        for manager in dict.fromkeys(manager for manager, _ in self.conflicts):
            lines.append(f"conflicts with {manager}:")
            lines += [f"- {field}" for owner, field in self.conflicts if owner == manager]
        listed = "\n".join(lines)
        return f"Apply failed with {count} conflicts: {listed}"


# Encoding


def decode(entries: Any) -> ManagedFields | None:
    """Decode ``managedFields``. Return None if it is malformed."""
    result: ManagedFields = {}
    try:
        for entry in entries or ():
            identity = ManagerIdentity(
                entry.get("manager", ""),
                entry["operation"],
                entry["apiVersion"],
                entry.get("subresource", ""),
            )
            if entry["operation"] not in {APPLY, UPDATE} or entry["fieldsType"] != "FieldsV1":
                return None
            result[identity] = OwnedFields(
                decode_fields_v1(entry.get("fieldsV1") or {}), entry.get("time", "")
            )
    except AttributeError, KeyError, TypeError, ValueError:
        return None
    return result


def encode(managed: ManagedFields, previous: list[JSON]) -> list[JSON]:
    """Encode ``managedFields``. Return ``previous`` if only timestamps would change."""
    entries = []
    for identity, owned in sorted(managed.items(), key=_sort_key):
        entry: JSON = {
            "manager": identity.manager,
            "operation": identity.operation,
            "apiVersion": identity.api_version,
        }
        if owned.time:
            entry["time"] = owned.time
        entry |= {"fieldsType": "FieldsV1", "fieldsV1": encode_fields_v1(owned.paths)}
        if identity.subresource:
            entry["subresource"] = identity.subresource
        entries.append(entry)
    return previous if is_equal_ignoring_time(entries, previous) else entries


def is_equal_ignoring_time(entries: list[JSON], others: list[JSON]) -> bool:
    return _strip_times(entries) == _strip_times(others)


def _strip_times(entries: list[JSON]) -> list[JSON]:
    stripped = [{k: v for k, v in entry.items() if k != "time"} for entry in entries]
    return sorted(stripped, key=lambda entry: (entry["operation"], entry["manager"], str(entry)))


def _sort_key(item: tuple[ManagerIdentity, OwnedFields]) -> tuple[str, ...]:
    identity, owned = item
    return (identity.operation, owned.time, identity.manager, identity.api_version, identity[3])


# Writes


class FieldManager:
    """Computes field ownership for one write."""

    def __init__(
        self, schema: Schema, identity: ManagerIdentity, is_tracked: PathFilter, now: str
    ) -> None:
        self.schema = schema
        self.identity = identity
        self.is_tracked = is_tracked
        self.now = now
        self.replicas_path: FieldPath = ("f:spec", "f:replicas")
        """The field that the scale subresource writes."""

    def _filter_tracked(self, paths: FieldSet) -> FieldSet:
        return frozenset(path for path in paths if path not in _UNOWNED and self.is_tracked(path))

    def update(self, live: JSON, new: JSON, managed: ManagedFields) -> ManagedFields:
        diff = FieldDiff(self.schema, live, new)
        result = _remove_paths(managed, diff.written | diff.removed)
        written = self._filter_tracked(diff.written)
        current = result.pop(self.identity, OwnedFields(EMPTY_SET, ""))
        previous = managed.get(self.identity)
        kept = previous.paths - diff.removed if previous is not None else current.paths
        if kept | written:
            result[self.identity] = OwnedFields(kept | written, self.now)
        return _cap_update_managers(result)

    def create(self, new: JSON) -> ManagedFields:
        return self.update(self.zero_object, new, {})

    @property
    def zero_object(self) -> JSON:
        """The empty object against which a new one is compared. Like Go's zero value, it already
        contains the structs that are not pointers.
        """
        return self.schema.zero_value if self.schema.name else {}

    def apply(
        self, live: JSON, config: JSON, managed: ManagedFields, *, force: bool
    ) -> tuple[JSON, ManagedFields]:
        """Return the object and managed fields after an apply. Raises ApplyConflictError.

        A map or list whose contents were all removed becomes null, which the caller must drop or
        reject.
        """
        managed = dict(managed)
        if not managed and live:
            initial = ManagerIdentity(BEFORE_FIRST_APPLY, UPDATE, *self.identity[2:])
            managed = FieldManager(self.schema, initial, self.is_tracked, self.now).create(live)
        previous = managed.get(self.identity)
        paths = to_field_set(self.schema, config)
        tracked = self._filter_tracked(paths)
        # For now, also own fields that never have an owner, such as the name, so that ``_prune``
        # keeps them.
        managed[self.identity] = OwnedFields(frozenset(filter(self.is_tracked, paths)), self.now)
        new = merge_config(self.schema, live, config)
        if previous is not None and previous.paths:
            new = self._prune(new, previous.paths, managed)
        diff = FieldDiff(self.schema, live, new)
        others = {key: owned for key, owned in managed.items() if key != self.identity}
        conflicts = {
            identity: common
            for identity, owned in others.items()
            if (common := owned.paths & diff.written)
        }
        if conflicts and not force:
            raise ApplyConflictError(conflicts)
        result = _remove_paths(others, diff.written | diff.removed)
        if tracked:
            # A no-op apply keeps its previous timestamp.
            has_changes = bool(diff.written or diff.removed)
            time = self.now if has_changes else "" if previous is None else previous.time
            result[self.identity] = OwnedFields(tracked, time)
        return new, result

    def _prune(self, new: JSON, last: FieldSet, managed: ManagedFields) -> JSON:
        """Remove the fields of this manager's last apply that no manager owns now."""
        schema = self.schema
        all_paths = with_named_ancestors(schema, to_field_set(schema, new))
        pruned = remove_fields(schema, new, with_named_ancestors(schema, last)) or {}
        claimed = frozenset().union(
            *(with_named_ancestors(schema, owned.paths) for owned in managed.values())
        )
        kept = with_named_ancestors(schema, to_field_set(schema, pruned))
        pruned = remove_fields(schema, new, all_paths - kept - claimed) or {}
        kept = with_named_ancestors(schema, to_field_set(schema, pruned))
        result: JSON = (
            remove_fields(schema, new, (all_paths - kept) & with_named_ancestors(schema, last))
            or {}
        )
        return result


def _remove_paths(managed: ManagedFields, paths: FieldSet) -> ManagedFields:
    result = {}
    for identity, owned in managed.items():
        remaining = owned.paths - paths
        if remaining:
            result[identity] = (
                owned if len(remaining) == len(owned.paths) else OwnedFields(remaining, owned.time)
            )
    return result


def _cap_update_managers(managed: ManagedFields) -> ManagedFields:
    updates = [kv for kv in sorted(managed.items(), key=_sort_key) if kv[0].operation == UPDATE]
    if len(updates) <= MAX_UPDATE_MANAGERS:
        return managed
    result = dict(managed)
    surplus = len(updates) - MAX_UPDATE_MANAGERS + 1
    for identity, owned in updates[:surplus]:
        del result[identity]
        ancient = ManagerIdentity(ANCIENT_CHANGES, UPDATE, *identity[2:])
        previous = result.get(ancient, OwnedFields(EMPTY_SET, ""))
        result[ancient] = OwnedFields(previous.paths | owned.paths, max(previous.time, owned.time))
    return result
