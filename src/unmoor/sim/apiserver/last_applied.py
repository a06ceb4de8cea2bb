"""Maintains ``managedFields`` and the last-applied annotation on writes.

As in kube-apiserver, an object without managedFields is not tracked until its first apply. A
server-side apply by kubectl updates an existing last-applied annotation, and may change the fields
recorded there without a conflict.
"""

from __future__ import annotations

from typing import Any

import msgspec

from unmoor.model.base import JSON
from unmoor.model.names import LAST_APPLIED
from unmoor.sim.apiserver.fields.paths import EMPTY_SET, FieldDiff, FieldSet, to_field_set
from unmoor.sim.apiserver.fields.shape import Schema

KUBECTL_MANAGER = "kubectl"
"""Only this field manager gets last-applied handling."""


def update_last_applied(obj: JSON, config: JSON) -> JSON:
    """Record ``config`` in the last-applied annotation, if the object has one."""
    if not _get_last_applied(obj):
        return obj
    config_meta = config.get("metadata") or {}
    config_annotations = dict(config_meta.get("annotations") or {})
    config_annotations.pop(LAST_APPLIED, None)
    meta = {name: value for name, value in config_meta.items() if name != "annotations"}
    stripped = {
        **config,
        "metadata": {**meta, "annotations": config_annotations} if config_annotations else meta,
    }
    text = msgspec.json.encode(stripped, order="sorted").decode() + "\n"
    annotations = {**obj["metadata"]["annotations"], LAST_APPLIED: text}
    return {**obj, "metadata": {**obj["metadata"], "annotations": annotations}}


def find_last_applied_paths(schema: Schema, live: JSON) -> FieldSet:
    """Return the last-applied fields whose live values are unchanged."""
    try:
        last_config: Any = msgspec.json.decode(_get_last_applied(live))
    except msgspec.DecodeError:
        return EMPTY_SET
    if not isinstance(last_config, dict):
        return EMPTY_SET
    diff = FieldDiff(schema, last_config, live)
    return to_field_set(schema, last_config) - diff.written - diff.removed


def _get_last_applied(obj: JSON) -> str:
    annotations = (obj.get("metadata") or {}).get("annotations") or {}
    return str(annotations.get(LAST_APPLIED) or "")
