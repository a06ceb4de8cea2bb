"""Builds versioned objects and lists for store tests."""

from collections.abc import Iterable, Sequence
from typing import Any

import msgspec

from unmoor.model.core.meta import JSON, Object
from unmoor.model.kinds import Resource, object_ref
from unmoor.runtime.cache.store import Store
from unmoor.runtime.ports import Undecodable


def at_version(obj: Any, version: int | str, **meta: Any) -> Any:
    """The same object as written at a version."""
    metadata = msgspec.structs.replace(obj.metadata, resource_version=str(version), **meta)
    return msgspec.structs.replace(obj, metadata=metadata)


def to_json(obj: Object) -> JSON:
    body: JSON = msgspec.to_builtins(obj)
    return body


def apply_list(
    store: Store,
    resource: Resource[Any],
    objects: Iterable[Any],
    version: str,
    bad: Sequence[Undecodable] = (),
) -> None:
    """Apply a complete list to a store."""
    for _ in store.replace_steps(resource, tuple(objects), version, bad):
        pass


def undecodable(obj: Object, version: int, problem: str = "odd") -> Undecodable:
    return Undecodable(object_ref(obj), str(version), problem)
