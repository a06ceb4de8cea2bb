"""Breaks down a store's memory by field of the API object."""

from __future__ import annotations

import sys
from collections import Counter
from typing import Any

import msgspec

from unmoor.model.kinds import PODS
from unmoor.runtime.cache.store import Store


def measure_store(store: Store) -> dict[str, float]:
    """Return MB by pod field. Shared objects count once."""
    sizes: Counter[str] = Counter()
    seen: set[int] = set()
    for key, pod in store.all(PODS).items():
        _add_size(key, "key", sizes, seen)
        _add_size(pod, "pod", sizes, seen)
    tables = {**store._objects, **store._indexes}
    for name, table in tables.items():
        sizes[f"table {name}"] += sys.getsizeof(table)
        if name in store._indexes:
            for entry in table.items():
                _add_size(entry, f"entries of {name}", sizes, seen)
    return {f"weight {part}": size / 1e6 for part, size in sizes.most_common(24)}


def _add_size(value: Any, part: str, sizes: Counter[str], seen: set[int]) -> None:
    if value is None or isinstance(value, bool) or id(value) in seen:
        return
    seen.add(id(value))
    sizes[part] += sys.getsizeof(value)
    match value:
        case msgspec.Struct():
            for field in value.__struct_fields__:
                inner = f"{part}.{field}" if part.count(".") < 2 else part
                _add_size(getattr(value, field), inner, sizes, seen)
        case dict():
            for item in value.items():
                _add_size(item[0], part, sizes, seen)
                _add_size(item[1], part, sizes, seen)
        case tuple():
            for item in value:
                _add_size(item, part, sizes, seen)
        case _:
            pass
