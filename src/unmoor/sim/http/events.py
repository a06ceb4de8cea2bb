"""Converts events between the stored core ``v1`` and ``events.k8s.io/v1``."""

from collections.abc import Iterable

from unmoor.model.core.label_selector import parse_fields
from unmoor.model.core.meta import JSON
from unmoor.sim.http.catalog import EVENTS_GROUP

API_VERSION = f"{EVENTS_GROUP}/v1"
_FROM_CORE_FIELDS = {
    "message": "note",
    "involvedObject": "regarding",
    "source": "deprecatedSource",
    "firstTimestamp": "deprecatedFirstTimestamp",
    "lastTimestamp": "deprecatedLastTimestamp",
    "count": "deprecatedCount",
    "reportingComponent": "reportingController",
}
_TO_CORE_FIELDS = {new: old for old, new in _FROM_CORE_FIELDS.items()}


_ZERO_FIELDS: JSON = {
    "firstTimestamp": None,
    "lastTimestamp": None,
    "source": {},
    "eventTime": None,
}
"""Fields that are always serialized, even when unset."""
_CORE_ZERO_FIELDS: JSON = {**_ZERO_FIELDS, "reportingComponent": "", "reportingInstance": ""}


def from_storage(obj: JSON, *, is_alias: bool) -> JSON:
    """Convert a stored event for a response. ``is_alias`` selects ``events.k8s.io/v1`` instead of
    core ``v1``.
    """
    if not is_alias:
        return {**_CORE_ZERO_FIELDS, **obj}
    event = {**_ZERO_FIELDS, **obj, "apiVersion": API_VERSION}
    for name in ("reportingComponent", "reportingInstance"):
        if not event.get(name):
            event.pop(name, None)
    return _rename_keys(event.items(), _FROM_CORE_FIELDS)


def to_storage(body: JSON) -> JSON:
    event = _rename_keys(body.items(), _TO_CORE_FIELDS)
    if event.get("apiVersion") == API_VERSION:
        event["apiVersion"] = "v1"
    return event


def _rename_keys(items: Iterable[tuple[str, object]], names: dict[str, str]) -> JSON:
    return {names.get(name, name): value for name, value in items}


def convert_field_selector(selector: str) -> str:
    if not selector:
        return ""
    parts = []
    for requirement in parse_fields(selector):
        first, dot, subpath = requirement.path.partition(".")
        path = f"{_TO_CORE_FIELDS.get(first, first)}{dot}{subpath}"
        value = requirement.value.replace("\\", "\\\\").replace(",", "\\,").replace("=", "\\=")
        parts.append(f"{path}{'=' if requirement.is_equal else '!='}{value}")
    return ",".join(parts)
