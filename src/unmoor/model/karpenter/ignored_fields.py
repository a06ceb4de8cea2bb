"""Finds the fields and values in Karpenter's v1 objects that unmoor does not apply.

A struct holds only the fields that unmoor knows, so decoding would lose any other in silence. Each
decoder therefore calls ``with_unknown_fields``, which records their paths in the object.
"""

from collections.abc import Iterator
from functools import cache
from typing import Any

from msgspec import inspect
from msgspec.structs import replace

from unmoor.model.core.meta import JSON
from unmoor.model.karpenter import unknown_values
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.karpenter.node_class import NodeClass, find_unsupported_fields
from unmoor.model.karpenter.node_overlay import NodeOverlay, parse_overlay
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.validation import truncate_text

CHECKED_TYPES = (NodePool, NodeClaim, NodeClass, NodeOverlay)
MAX_UNKNOWN_FIELDS = 20


def with_unknown_fields[T](obj: T, body: JSON) -> T:
    """Return the object that was decoded from ``body``, with the spec fields that it lacks."""
    if not isinstance(obj, CHECKED_TYPES):
        return obj
    paths = sorted(set(_find_unknown(body.get("spec"), _get_type_info(type(obj.spec)), "spec")))
    return replace(obj, unknown_fields=tuple(paths[:MAX_UNKNOWN_FIELDS])) if paths else obj


@cache
def _get_type_info(struct: type) -> inspect.Type:
    return inspect.type_info(struct)


def _find_unknown(value: Any, info: inspect.Type, path: str) -> Iterator[str]:
    if isinstance(info, inspect.UnionType):
        for member in info.types:
            yield from _find_unknown(value, member, path)
    elif isinstance(info, inspect.CollectionType) and isinstance(value, list | tuple):
        for item in value:
            yield from _find_unknown(item, info.item_type, f"{path}[]")
    elif isinstance(info, inspect.StructType) and isinstance(value, dict):
        known = {field.encode_name: field.type for field in info.fields}
        for name, item in value.items():
            if name in known:
                yield from _find_unknown(item, known[name], f"{path}.{name}")
            elif item is not None:
                yield f"{path}.{truncate_text(name)}"


def describe_unknown_fields(obj: object) -> list[str]:
    if not isinstance(obj, CHECKED_TYPES):
        return []
    return [
        f"{unknown_values.describe_field(path)}; {unknown_values.REMEDY}"
        for path in obj.unknown_fields
    ]


def describe_unsupported_fields(obj: object) -> list[str]:
    """Return the fields of a node class that Karpenter applies at a launch and unmoor does not."""
    paths = find_unsupported_fields(obj) if isinstance(obj, NodeClass) else ()
    unplanned = (path for path in paths if path != "spec.capacityReservationSelectorTerms")
    return [f"{path} is not applied: new nodes are planned without it" for path in unplanned]


def describe_ignored_values(obj: object) -> Iterator[str]:
    """Yield a message for each value that is not applied, other than those that are invalid.

    An invalid pool or node class launches nothing, and validation reports why.
    """
    if isinstance(obj, NodeOverlay) and isinstance(problem := parse_overlay(obj), str):
        yield f"the overlay is not applied: {problem}"
    if not isinstance(obj, NodePool):
        return
    yield from (value.message for value in unknown_values.list_unknown_values(obj))
    if obj.spec.template.spec.resources.requests:
        yield "spec.template.spec.resources is ignored: new nodes are sized for their pods"
