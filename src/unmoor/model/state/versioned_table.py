"""A dictionary with O(1) snapshots.

Copying 150,000 entries would block the event loop for tens of milliseconds. A ``TableSnapshot``
instead reads the live table and overlays the old values of the keys that have changed since. The
table records those values in every snapshot that is still referenced.

A snapshot may be read on another thread without a lock. That is safe because each dict operation is
atomic, and because readers check the table before the overlay, while the writer updates the overlay
before the table.

Only one thread may write, and only through ``put`` and ``remove``.

Persistent maps would give snapshots too, but would slow down every lookup.
"""

from collections.abc import Collection, Hashable, ItemsView, Iterator, KeysView, Mapping, ValuesView
from typing import Any, Final
from weakref import ref

_ABSENT: Final[Any] = object()


class VersionedTable[K: Hashable, V](dict[K, V]):
    """A dictionary that supports snapshots."""

    __slots__ = ("_latest", "_snapshots")

    def __init__(self) -> None:
        super().__init__()
        self._snapshots: list[ref[TableSnapshot[K, V]]] = []
        self._latest: TableSnapshot[K, V] | None = None

    def put(self, key: K, value: V) -> None:
        if self._snapshots:
            self._save_old_value(key)
        self[key] = value

    def remove(self, key: K) -> V | None:
        if self._snapshots:
            self._save_old_value(key)
        return self.pop(key, None)

    def get_many(self, keys: Collection[K]) -> tuple[V, ...]:
        """Return the values of keys that exist."""
        return tuple(map(self.__getitem__, keys))

    def snapshot(self) -> TableSnapshot[K, V]:
        """Return a snapshot. Calls share one snapshot until the next write."""
        latest = self._latest
        if latest is None:
            latest = self._latest = TableSnapshot(self)
            self._snapshots = [*(w for w in self._snapshots if w() is not None), ref(latest)]
        return latest

    def _save_old_value(self, key: K) -> None:
        self._latest = None
        for weak in self._snapshots:
            snapshot = weak()
            if snapshot is not None:
                snapshot.save_old_value(key, self.get(key, _ABSENT))


class TableSnapshot[K: Hashable, V](Mapping[K, V]):
    """A table's state at one moment. Lookups are cheap; the first iteration copies the table."""

    __slots__ = ("__weakref__", "_copy", "_old_values", "_table")

    def __init__(self, table: VersionedTable[K, V]) -> None:
        self._table = table
        self._old_values: dict[K, V] = {}
        self._copy: dict[K, V] | None = None

    def changed_keys(
        self, later: VersionedTable[K, V] | TableSnapshot[K, V]
    ) -> Collection[K] | None:
        """Return the keys that may differ in a later state of the same table.

        Return None if ``later`` is neither the table nor one of its snapshots.
        """
        if later is self._table or (
            isinstance(later, TableSnapshot) and later.is_backed_by(self._table)
        ):
            return self._old_values.copy().keys()
        return None

    def is_backed_by(self, table: VersionedTable[K, V]) -> bool:
        return self._table is table

    def save_old_value(self, key: K, value: V) -> None:
        """Record a key's value before it is first overwritten."""
        self._old_values.setdefault(key, value)

    def __getitem__(self, key: K) -> V:
        current = self._table.get(key, _ABSENT)
        value: V = self._old_values.get(key, current)
        if value is _ABSENT:
            raise KeyError(key)
        return value

    def get(self, key: K, default: Any = None) -> Any:
        current = self._table.get(key, _ABSENT)
        value = self._old_values.get(key, current)
        return default if value is _ABSENT else value

    def get_many(self, keys: Collection[K]) -> tuple[V, ...]:
        """Return the values of keys that exist."""
        values: tuple[Any, ...] = tuple(map(self._table.get, keys))
        if self._old_values:
            values = tuple(map(self._old_values.get, keys, values, strict=True))
        return values

    def __contains__(self, key: object) -> bool:
        return self.get(key, _ABSENT) is not _ABSENT  # type: ignore[arg-type]

    def __iter__(self) -> Iterator[K]:
        return iter(self.to_dict())

    def __len__(self) -> int:
        return len(self.to_dict())

    def keys(self) -> KeysView[K]:
        return self.to_dict().keys()

    def values(self) -> ValuesView[V]:
        return self.to_dict().values()

    def items(self) -> ItemsView[K, V]:
        return self.to_dict().items()

    def to_dict(self) -> dict[K, V]:
        """Return a plain copy, which is faster for many lookups. It must not be modified."""
        if self._copy is not None:
            return self._copy
        result = dict(self._table)
        for key, value in self._old_values.copy().items():
            if value is _ABSENT:
                result.pop(key, None)
            else:
                result[key] = value
        self._copy = result
        return result
