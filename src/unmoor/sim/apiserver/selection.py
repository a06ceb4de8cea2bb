"""List support: continue tokens, and namespace, label and field selection."""

import base64
import json
from typing import Any

from unmoor.model.core.label_selector import LabelSelector, SelectorError, parse, parse_fields
from unmoor.model.core.meta import JSON
from unmoor.runtime.ports import Query
from unmoor.sim.apiserver import errors
from unmoor.sim.apiserver.strategies import META_FIELDS, NAMESPACED_FIELDS, ResourceStrategy


def encode_continue_token(snapshot_id: str, version: str, start: int) -> str:
    body = json.dumps({"list": snapshot_id, "rv": version, "start": start})
    return base64.urlsafe_b64encode(body.encode()).decode()


def decode_continue_token(token: str) -> tuple[str, str, int]:
    """Return the snapshot ID, resourceVersion and start index. Raises 400."""
    try:
        body = json.loads(base64.urlsafe_b64decode(token))
        return str(body["list"]), str(body["rv"]), int(body["start"])
    except (ValueError, KeyError, TypeError) as error:
        text = f"invalid continue token: continue key is not valid: {error}"
        raise errors.bad_request(text) from error


_NO_LABELS: dict[str, str] = {}


class SelectionPredicate:
    """A compiled query. ``matches_all`` is True if it selects every object of the kind."""

    __slots__ = ("_field_defaults", "_fields", "_labels", "_namespace", "matches_all")

    def __init__(self, strategy: ResourceStrategy, query: Query) -> None:
        """Compile the query. Raises 400 for an invalid selector."""
        self._namespace = query.namespace
        self._field_defaults = strategy.field_defaults
        self._labels = _compile_label_selector(query.labels)
        self._fields = _compile_field_selector(strategy, query.fields)
        self.matches_all = not (query.namespace or self._labels or self._fields)

    @property
    def node_name(self) -> str:
        """The required ``spec.nodeName``, or "" if any node may match."""
        equal = {path: value for path, _, value, is_equal in self._fields if is_equal}
        return equal.get("spec.nodeName", "")

    def matches(self, obj: JSON) -> bool:
        meta = obj["metadata"]
        if self._namespace and meta.get("namespace") != self._namespace:
            return False
        labels = self._labels
        if labels is not None and not labels.matches(meta.get("labels") or _NO_LABELS):
            return False
        for path, steps, value, is_equal in self._fields:
            actual = _get_field_value(obj, steps) or self._field_defaults.get(path, "")
            if (actual == value) != is_equal:
                return False
        return True


def _compile_label_selector(text: str) -> LabelSelector | None:
    if not text:
        return None
    try:
        selector = parse(text)
        selector.matches(_NO_LABELS)
    except SelectorError as error:
        raise errors.bad_request(f"unable to parse requirement: {error}") from error
    return None if selector.is_empty else selector


def _compile_field_selector(
    strategy: ResourceStrategy, text: str
) -> tuple[tuple[str, tuple[str, ...], str, bool], ...]:
    if not text:
        return ()
    try:
        requirements = parse_fields(text)
    except SelectorError as error:
        raise errors.bad_request(f"invalid field selector: {error}") from error
    compiled = []
    for requirement in requirements:
        steps = strategy.fields.get(requirement.path)
        if steps is None:
            raise errors.bad_request(_format_unknown_field(strategy, requirement.path))
        compiled.append((requirement.path, steps, requirement.value, requirement.is_equal))
    return tuple(compiled)


def _format_unknown_field(strategy: ResourceStrategy, path: str) -> str:
    """Return the error message for an unsupported field selector. kube-apiserver words it
    differently for built-in kinds that can be selected only by name and namespace.
    """
    if strategy.is_custom or strategy.fields not in (META_FIELDS, NAMESPACED_FIELDS):
        return f"field label not supported: {path}"
    return f'"{path}" is not a known field selector: only "metadata.name", "metadata.namespace"'


def _get_field_value(obj: JSON, steps: tuple[str, ...]) -> str:
    value: Any = obj
    for part in steps:
        value = value.get(part)
        if value is None:
            return ""
    if value is True:
        return "true"
    return "false" if value is False else str(value)
