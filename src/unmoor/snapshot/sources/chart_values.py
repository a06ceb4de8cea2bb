"""Reads values files of unmoor's chart as the ConfigMap of settings that Helm renders from them."""

from typing import Any

import msgspec

from unmoor.model.config import commitments, scopes, settings
from unmoor.model.core.meta import JSON
from unmoor.model.formatting import format_names
from unmoor.model.validation import truncate_text
from unmoor.snapshot.types import DECODE_ERRORS, InputLocation, Inventory

KEYS = {
    *("affinity", "api", "aws", "cloud", "clusterName", "commitments", "dashboard", "extraArgs"),
    *("extraContainers", "extraEnv", "extraVolumeMounts", "extraVolumes", "global", "image"),
    *("karpenter", "logLevel", "mode", "nodeSelector", "observe", "podAnnotations", "podLabels"),
    *("prices", "priorityClassName", "prometheus", "prometheusRule", "redfish", "replicas"),
    *("resources", "serviceMonitor", "settings", "settingsName", "surge", "tolerations"),
    *("crd", "deadline", "networkPolicy", "uiPort", "webhook"),
}
"""The top-level values of the chart, which is not installed with the package."""


class _Feature(msgspec.Struct):
    enabled: bool | None = None


class _Values(msgspec.Struct):
    mode: Any = None
    settings: dict[str, Any] | None = None
    commitments: str | None = None
    surge: _Feature | None = None
    webhook: _Feature | None = None


def add_settings(text: memoryview, location: InputLocation, inventory: Inventory) -> bool:
    """Merge a document into the earlier values, and return whether it has values of the chart."""
    # A directory may have the values of several clusters, so only a named file is applied.
    if location.file not in inventory.named_files:
        return False
    try:
        # A damaged dump may be huge, so its keys are read without their values.
        if msgspec.json.decode(text, type=dict[str, msgspec.Raw]).keys() & {"kind", "items"}:
            return False
        own = _find_values(msgspec.json.decode(text), inventory)
    except DECODE_ERRORS:
        return False
    if own is None:
        return False
    try:
        merged = _merge(inventory.chart_values or {}, own)
        values = msgspec.convert(merged, _Values)
    except DECODE_ERRORS as error:
        inventory.report_unusable(location, f"invalid chart values ({error}); correct that value")
        return True
    if unknown := [truncate_text(key) for key in own if key not in KEYS]:
        problem = f"the chart has no value {format_names(unknown)}; see its values.yaml"
        inventory.report_unusable(location, problem, is_safe=True)
    key = ("ConfigMap", inventory.settings_key)
    is_merge = inventory.chart_values is not None and key not in inventory.replaced
    inventory.add(_render(values, inventory), location)
    if is_merge:
        inventory.replaced.pop(key, None)
    inventory.chart_values = merged
    inventory.chart_forbids_surge = not _permits_surges(values)
    inventory.assume(
        f"{location.file} has chart values, of which only settings, commitments and surge are read"
    )
    return True


def _permits_surges(values: _Values) -> bool:
    """The chart's default also depends on the version of Kubernetes, which values do not show."""
    if values.mode == "webhook" or (values.webhook and values.webhook.enabled):
        return True
    is_enabled = values.surge.enabled if values.surge else None
    return values.mode in (None, "beside") if is_enabled is None else is_enabled


def _find_values(document: JSON, inventory: Inventory) -> JSON | None:
    """Return the document, or the part that an umbrella chart passes to unmoor's."""
    if _has_own_values(document):
        return document
    parts = {name: part for name, part in document.items() if isinstance(part, dict)}
    # Other charts have a mode "standalone" too, so an alias must have only known keys.
    aliases = (n for n, part in parts.items() if _has_own_values(part) and part.keys() <= KEYS)
    if name := inventory.chart_alias if inventory.chart_alias in parts else next(aliases, ""):
        inventory.chart_alias = name
        # A dump that is cut off after its header has the same key.
        return None if "takenAt" in parts[name] else parts[name]
    # Karpenter's chart has ``settings`` too, but no dots in their keys.
    is_foreign = any("." not in key for key in parts.get("settings", {}))
    return document if document and document.keys() <= KEYS and not is_foreign else None


def _has_own_values(values: JSON) -> bool:
    written = values.get("settings")
    if isinstance(written, dict) and settings.has_own_keys(written):
        return True
    return (
        values.get("mode") in scopes.ALL_MODES
        or bool(values.get("commitments"))
        or "observe" in values
    )


def _merge(earlier: JSON, later: JSON) -> JSON:
    """As in Helm, maps are merged, and any other value replaces the earlier one."""
    merged = dict(earlier)
    for key, value in later.items():
        are_maps = isinstance(value, dict) and isinstance(earlier.get(key), dict)
        merged[key] = _merge(earlier[key], value) if are_maps else value
    return merged


def _render(values: _Values, inventory: Inventory) -> msgspec.Raw:
    data = {
        key: value if isinstance(value, str) else msgspec.json.encode(value).decode()
        for key, value in (values.settings or {}).items()
        if value is not None
    }
    if values.commitments:
        data[commitments.SETTING] = values.commitments
    if values.mode == "rescue":
        data.setdefault("unmoor.outOfService", "true")
    namespace, name = inventory.settings_key
    metadata = {"name": name, "namespace": namespace}
    config = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}
    return msgspec.Raw(msgspec.json.encode(config))
