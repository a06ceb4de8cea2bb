"""Storage for raw JSON objects, with resourceVersions and the history for watches.

Stored objects are immutable by convention: writes build new dicts and share unchanged parts, and
reads return the stored object itself. Callers must not modify it.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable
from datetime import datetime
from random import Random
from typing import Any, Literal

from unmoor.model.core.meta import JSON, Key
from unmoor.model.kinds import Resource
from unmoor.model.moment import rfc3339
from unmoor.sim.apiserver.crd.schema import StructuralSchema
from unmoor.sim.apiserver.managed_fields.schema import Schema
from unmoor.sim.apiserver.strategies import ResourceStrategy, get_strategy

MIN_HISTORY_ENTRIES = 4096
"""Writes per kind that can always be replayed; up to twice as many are kept."""

type ChangeType = Literal["ADDED", "MODIFIED", "DELETED"]
_SUFFIX_ALPHABET = "bcdfghjklmnpqrstvwxz2456789"
SUFFIX_LENGTH = 5


class WriteRecord:
    """One write to an object.

    ``old`` is None for a creation. For a deletion, ``obj`` is the object's last state with the
    resourceVersion of the deletion.
    """

    __slots__ = ("obj", "old", "type", "version")

    def __init__(self, version: int, change: ChangeType, obj: JSON, old: JSON | None) -> None:
        self.version = version
        self.type = change
        self.obj = obj
        self.old = old


class ResourceTable:
    """All objects of one kind, and their recent history."""

    __slots__ = (
        "_sorted_keys",
        "compacted_version",
        "crd_schema",
        "crd_spec",
        "defaulter",
        "history",
        "keys_by_node",
        "objects",
        "on_empty",
        "on_write",
        "resource",
        "strategy",
        "trimmed",
        "type_schema",
        "waiters",
    )

    def __init__(self, resource: Resource[Any]) -> None:
        self.resource = resource
        self.strategy: ResourceStrategy = get_strategy(resource)
        self.crd_schema: StructuralSchema | None = None
        """Set for custom kinds."""
        self.crd_spec: JSON | None = None
        self.type_schema: Schema | None = None
        """Built on first use by field management or type checking."""
        self.defaulter: Callable[[JSON, bool], JSON] | None = None
        """Applies the kind's defaults to an object. The second argument is True if the object is
        being created.
        """
        self.on_write: Callable[[Key], None] | None = None
        """Called after each write; used by the CRD controller."""
        self.on_empty: Callable[[], None] | None = None
        """Called when the last object is removed. Set only while the CRD is terminating."""
        self.objects: dict[Key, JSON] = {}
        self.keys_by_node: dict[str, set[Key]] = {}
        """Object keys by ``spec.nodeName``. The index exists because every drain lists the pods of
        a node.
        """
        self.history: list[WriteRecord] = []
        self.trimmed = 0
        """Total number of entries dropped from the front of the history."""
        self.compacted_version = 0
        """Version of the last dropped entry. Watches from before it get 410."""
        self.waiters: list[Callable[[], None]] = []
        """One-shot callbacks for the next write."""
        self._sorted_keys: list[Key] | None = None

    def append(self, entry: WriteRecord) -> None:
        history = self.history
        history.append(entry)
        if len(history) >= 2 * MIN_HISTORY_ENTRIES:
            self.trim_history(len(history) - MIN_HISTORY_ENTRIES)
        if self.waiters:
            self.notify_waiters()

    def notify_waiters(self) -> None:
        waiters, self.waiters = self.waiters, []
        for waiter in waiters:
            waiter()

    def trim_history(self, count: int) -> None:
        if count:
            self.compacted_version = self.history[count - 1].version
            self.trimmed += count
            del self.history[:count]

    def position_after(self, version: int) -> int:
        """Return the absolute history position at which a watch from ``version`` starts."""
        return self.trimmed + bisect_right(self.history, version, key=_get_version)

    def sorted_keys(self) -> list[Key]:
        """Return the keys in list order: by namespace, then name."""
        if self._sorted_keys is None:
            self._sorted_keys = sorted(self.objects)
        return self._sorted_keys

    def invalidate_sorted_keys(self) -> None:
        self._sorted_keys = None

    def reindex(self, key: Key, old: JSON | None, new: JSON | None) -> None:
        old_node, new_node = _get_node_name(old), _get_node_name(new)
        if old_node and old_node != new_node:
            self.keys_by_node[old_node].discard(key)
            if not self.keys_by_node[old_node]:
                del self.keys_by_node[old_node]
        if new_node:
            self.keys_by_node.setdefault(new_node, set()).add(key)


def _get_node_name(obj: JSON | None) -> str:
    spec = obj.get("spec") if obj is not None else None
    return str(spec.get("nodeName") or "") if isinstance(spec, dict) else ""


def _get_version(entry: WriteRecord) -> int:
    return entry.version


type Observer = Callable[[Resource[Any], WriteRecord], None]


class ApiStorage:
    """All tables, sharing one resourceVersion counter, clock and random generator."""

    def __init__(
        self, clock: Callable[[], datetime], rng: Random, resources: Iterable[Resource[Any]]
    ) -> None:
        self._clock = clock
        self._rng = rng
        self._cached_timestamp: tuple[datetime | None, str] = (None, "")
        self.version = 1
        self.tables = {resource.kind: ResourceTable(resource) for resource in resources}
        self.discovery_version = 0
        """Incremented whenever a served kind is added, changed or removed."""
        self.observers: list[Observer] = []
        self.restored_uids: set[str] = set()
        """Never issued again: the objects may come from a server that had the same seed."""

    def add_table(self, table: ResourceTable) -> ResourceTable:
        """Start serving a kind, or register a change to it."""
        self.tables[table.resource.kind] = table
        self.discovery_version += 1
        return table

    def drop_table(self, kind: str) -> None:
        del self.tables[kind]
        self.discovery_version += 1

    def wall(self) -> datetime:
        return self._clock()

    def now(self) -> str:
        """Return the wall-clock time as an RFC 3339 timestamp."""
        second = self._clock().replace(microsecond=0)
        last, text = self._cached_timestamp
        if second != last:
            text = rfc3339(second)
            self._cached_timestamp = (second, text)
        return text

    def new_uid(self) -> str:
        while True:
            digits = f"{self._rng.getrandbits(128):032x}"
            uid = f"{digits[:8]}-{digits[8:12]}-4{digits[13:16]}-a{digits[17:20]}-{digits[20:]}"
            if uid not in self.restored_uids:
                return uid

    def new_name_suffix(self) -> str:
        return "".join(self._rng.choices(_SUFFIX_ALPHABET, k=SUFFIX_LENGTH))

    def put(self, table: ResourceTable, key: Key, new: JSON) -> JSON:
        """Store ``new`` under the next version. Its metadata dict must not be shared."""
        self.version += 1
        new["metadata"]["resourceVersion"] = str(self.version)
        old = table.objects.get(key)
        table.objects[key] = new
        table.reindex(key, old, new)
        if old is None:
            table.invalidate_sorted_keys()
        entry = WriteRecord(self.version, "ADDED" if old is None else "MODIFIED", new, old)
        table.append(entry)
        for observe in self.observers:
            observe(table.resource, entry)
        if table.on_write is not None:
            table.on_write(key)
        return new

    def remove(self, table: ResourceTable, key: Key) -> JSON:
        """Remove an object and return its last state, with the deletion's version."""
        self.version += 1
        old = table.objects.pop(key)
        table.reindex(key, old, None)
        table.invalidate_sorted_keys()
        last = {**old, "metadata": {**old["metadata"], "resourceVersion": str(self.version)}}
        entry = WriteRecord(self.version, "DELETED", last, old)
        table.append(entry)
        for observe in self.observers:
            observe(table.resource, entry)
        if table.on_write is not None:
            table.on_write(key)
        if table.on_empty is not None and not table.objects:
            table.on_empty()
        return last
