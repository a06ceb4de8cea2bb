"""Table columns, age formatting, and printers for most built-in kinds.

Printers must tolerate any missing field. Pods and workloads have their own modules.
"""

from collections.abc import Callable
from datetime import datetime, timedelta
from typing import Any

import msgspec

from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver import json_patch

__all__ = [
    "AGE",
    "DEFAULT_PRINTER",
    "INVALID",
    "NAME",
    "NONE",
    "PRINTERS",
    "UNKNOWN",
    "RowPrinter",
    "TableColumn",
    "TablePrinter",
    "format_age",
    "format_duration",
    "format_labels",
    "format_since",
    "get_name",
    "get_nested",
    "integer_columns",
    "parse_time",
    "text_columns",
    "wide_columns",
]

UNKNOWN = "<unknown>"
INVALID = "<invalid>"
_MINUTE, _HOUR, _DAY, _YEAR = 60, 3600, 86_400, 365 * 86_400

_DURATION_FORMATS: tuple[tuple[int, int, str, int, str], ...] = (
    # Upper bound in seconds, major unit and suffix, minor unit and suffix.
    (2 * _MINUTE, 1, "s", 0, ""),
    (10 * _MINUTE, _MINUTE, "m", 1, "s"),
    (3 * _HOUR, _MINUTE, "m", 0, ""),
    (8 * _HOUR, _HOUR, "h", _MINUTE, "m"),
    (2 * _DAY, _HOUR, "h", 0, ""),
    (8 * _DAY, _DAY, "d", _HOUR, "h"),
    (2 * _YEAR, _DAY, "d", 0, ""),
    (8 * _YEAR, _YEAR, "y", _DAY, "d"),
)


def format_duration(elapsed: timedelta) -> str:
    """Format a duration with at most two units, like kubectl: ``5m12s``, ``3d``."""
    seconds = int(elapsed.total_seconds())
    if seconds < 0:
        return INVALID if seconds < -1 else "0s"
    for limit_s, unit, suffix, minor_unit, minor_suffix in _DURATION_FORMATS:
        if seconds < limit_s:
            text = f"{seconds // unit}{suffix}"
            remainder = seconds % unit // minor_unit if minor_unit else 0
            return f"{text}{remainder}{minor_suffix}" if remainder else text
    return f"{seconds // _YEAR}y"


def parse_time(text: Any) -> datetime | None:
    if not isinstance(text, str) or not text:
        return None
    try:
        parsed = datetime.fromisoformat(text)
    except ValueError:
        return None
    return parsed if parsed.tzinfo is not None else None


def format_since(text: Any, now: datetime) -> str:
    timestamp = parse_time(text)
    return UNKNOWN if timestamp is None else format_duration(now - timestamp)


def format_age(obj: dict[str, Any], now: datetime) -> str:
    return format_since(obj["metadata"].get("creationTimestamp"), now)


NONE = "<none>"
UNSET = "<unset>"
_ROLE_LABEL_PREFIX = "node-role.kubernetes.io/"
_ACCESS_MODES = {
    "ReadWriteOnce": "RWO",
    "ReadOnlyMany": "ROX",
    "ReadWriteMany": "RWX",
    "ReadWriteOncePod": "RWOP",
}
_BETA_CLASS_ANNOTATION = "volume.beta.kubernetes.io/storage-class"
_DEFAULT_CLASS_ANNOTATION = "storageclass.kubernetes.io/is-default-class"

RowPrinter = Callable[[JSON, datetime], list[Any]]


class TableColumn(msgspec.Struct, frozen=True):
    """One column. A ``priority`` above 0 is shown only with ``-o wide``."""

    name: str
    type: str = "string"
    format: str = ""
    priority: int = 0

    def to_json(self) -> JSON:
        return {
            "name": self.name,
            "type": self.type,
            "format": self.format,
            "description": "",
            "priority": self.priority,
        }


class TablePrinter(msgspec.Struct, frozen=True):
    """The columns of a kind and the function that prints a row."""

    columns: tuple[TableColumn, ...]
    cells: RowPrinter


NAME = TableColumn("Name", format="name")
AGE = TableColumn("Age")


def text_columns(*names: str) -> tuple[TableColumn, ...]:
    return tuple(TableColumn(name) for name in names)


def integer_columns(*names: str) -> tuple[TableColumn, ...]:
    return tuple(TableColumn(name, type="integer") for name in names)


def wide_columns(*names: str) -> tuple[TableColumn, ...]:
    return tuple(TableColumn(name, priority=1) for name in names)


def get_nested(obj: JSON, *names: str) -> Any:
    """Return a nested field, or {} if it is missing."""
    value = json_patch.get_nested(obj, names)
    return {} if value is None else value


def get_name(obj: JSON) -> str:
    return str(obj["metadata"].get("name", ""))


def format_labels(labels: JSON) -> str:
    """Format labels as ``a=b,c=d``, or ``<none>``."""
    return ",".join(f"{key}={labels[key]}" for key in sorted(labels)) or NONE


# Nodes and namespaces


def _print_node(obj: JSON, now: datetime) -> list[Any]:
    conditions = get_nested(obj, "status", "conditions") or []
    ready = next((condition for condition in conditions if condition.get("type") == "Ready"), None)
    state = "Unknown"
    if ready is not None:
        state = "Ready" if ready.get("status") == "True" else "NotReady"
    if get_nested(obj, "spec", "unschedulable"):
        state += ",SchedulingDisabled"
    info = get_nested(obj, "status", "nodeInfo")
    versions = {name: info.get(name) or "<unknown>" for name in _NODE_INFO}
    if info.get("architecture"):
        versions["kernelVersion"] += f" ({info['architecture']})"
    return [
        get_name(obj),
        state,
        _format_roles(get_nested(obj, "metadata", "labels")),
        format_age(obj, now),
        info.get("kubeletVersion", ""),
        _find_address(obj, "InternalIP"),
        _find_address(obj, "ExternalIP"),
        *versions.values(),
    ]


_NODE_INFO = ("osImage", "kernelVersion", "containerRuntimeVersion")


def _format_roles(labels: JSON) -> str:
    roles = {key[len(_ROLE_LABEL_PREFIX) :] for key in labels if key.startswith(_ROLE_LABEL_PREFIX)}
    roles.add(labels.get("kubernetes.io/role", ""))
    return ",".join(sorted(role for role in roles if role)) or NONE


def _find_address(node: JSON, address_type: str) -> str:
    addresses = get_nested(node, "status", "addresses") or []
    return next((a.get("address", "") for a in addresses if a.get("type") == address_type), NONE)


def _print_namespace(obj: JSON, now: datetime) -> list[Any]:
    return [get_name(obj), get_nested(obj, "status", "phase") or "", format_age(obj, now)]


def _print_config_map(obj: JSON, now: datetime) -> list[Any]:
    return [
        get_name(obj),
        len(get_nested(obj, "data")) + len(get_nested(obj, "binaryData")),
        format_age(obj, now),
    ]


def _print_lease(obj: JSON, now: datetime) -> list[Any]:
    return [get_name(obj), get_nested(obj, "spec", "holderIdentity") or "", format_age(obj, now)]


# Events


def _print_event(obj: JSON, now: datetime) -> list[Any]:
    first_at = obj.get("firstTimestamp") or obj.get("eventTime")
    last_at = obj.get("lastTimestamp") or first_at
    count = obj.get("count") or 1
    series = obj.get("series")
    if series:
        last_at, count = series.get("lastObservedTime") or last_at, series.get("count") or count
    involved = get_nested(obj, "involvedObject")
    kind, name = str(involved.get("kind", "")).lower(), involved.get("name", "")
    return [
        format_since(last_at, now),
        obj.get("type", ""),
        obj.get("reason", ""),
        f"{kind}/{name}" if name else kind,
        involved.get("fieldPath", ""),
        _format_event_source(obj),
        str(obj.get("message", "")).strip(),
        format_since(first_at, now),
        count,
        get_name(obj),
    ]


def _format_event_source(event: JSON) -> str:
    source = get_nested(event, "source")
    component = source.get("component") or event.get("reportingComponent", "")
    host = source.get("host") or event.get("reportingInstance", "")
    return f"{component}, {host}" if host else str(component)


# Storage


def _format_access_modes(modes: Any) -> str:
    return ",".join(short for mode, short in _ACCESS_MODES.items() if mode in (modes or ()))


def _get_storage_class(obj: JSON) -> str:
    beta_class = get_nested(obj, "metadata", "annotations").get(_BETA_CLASS_ANNOTATION)
    return str(beta_class or get_nested(obj, "spec").get("storageClassName") or "")


def _format_phase(obj: JSON) -> str:
    if "deletionTimestamp" in obj["metadata"]:
        return "Terminating"
    return get_nested(obj, "status", "phase") or ""


def _print_claim(obj: JSON, now: datetime) -> list[Any]:
    spec, obj_status = get_nested(obj, "spec"), get_nested(obj, "status")
    volume = spec.get("volumeName") or ""
    return [
        get_name(obj),
        _format_phase(obj),
        volume,
        get_nested(obj_status, "capacity").get("storage", "0") if volume else "",
        _format_access_modes(obj_status.get("accessModes")) if volume else "",
        _get_storage_class(obj),
        spec.get("volumeAttributesClassName") or UNSET,
        format_age(obj, now),
        spec.get("volumeMode") or UNSET,
    ]


def _print_volume(obj: JSON, now: datetime) -> list[Any]:
    spec, obj_status = get_nested(obj, "spec"), get_nested(obj, "status")
    claim = spec.get("claimRef")
    return [
        get_name(obj),
        get_nested(spec, "capacity").get("storage", "0"),
        _format_access_modes(spec.get("accessModes")),
        spec.get("persistentVolumeReclaimPolicy", ""),
        _format_phase(obj),
        f"{claim.get('namespace', '')}/{claim.get('name', '')}" if claim else "",
        _get_storage_class(obj),
        spec.get("volumeAttributesClassName") or UNSET,
        obj_status.get("reason", ""),
        format_age(obj, now),
        spec.get("volumeMode") or UNSET,
    ]


def _print_storage_class(obj: JSON, now: datetime) -> list[Any]:
    is_default = get_nested(obj, "metadata", "annotations").get(_DEFAULT_CLASS_ANNOTATION) == "true"
    return [
        get_name(obj) + (" (default)" if is_default else ""),
        obj.get("provisioner", ""),
        obj.get("reclaimPolicy") or "Delete",
        obj.get("volumeBindingMode") or "Immediate",
        bool(obj.get("allowVolumeExpansion")),
        format_age(obj, now),
    ]


def _print_csi_node(obj: JSON, now: datetime) -> list[Any]:
    return [get_name(obj), len(get_nested(obj, "spec", "drivers")), format_age(obj, now)]


def _print_attachment(obj: JSON, now: datetime) -> list[Any]:
    spec = get_nested(obj, "spec")
    return [
        get_name(obj),
        spec.get("attacher", ""),
        get_nested(spec, "source").get("persistentVolumeName") or "",
        spec.get("nodeName", ""),
        bool(get_nested(obj, "status").get("attached")),
        format_age(obj, now),
    ]


# Policies


def _print_pdb(obj: JSON, now: datetime) -> list[Any]:
    spec = get_nested(obj, "spec")

    def format_field(name: str) -> str:
        value = spec.get(name)
        return "N/A" if value is None else str(value)

    allowed = get_nested(obj, "status").get("disruptionsAllowed", 0)
    return [
        get_name(obj),
        format_field("minAvailable"),
        format_field("maxUnavailable"),
        allowed,
        format_age(obj, now),
    ]


def _print_priority_class(obj: JSON, now: datetime) -> list[Any]:
    return [
        get_name(obj),
        obj.get("value", 0),
        bool(obj.get("globalDefault")),
        format_age(obj, now),
        obj.get("preemptionPolicy") or "PreemptLowerPriority",
    ]


def _print_default(obj: JSON, _: datetime) -> list[Any]:
    return [get_name(obj), obj["metadata"].get("creationTimestamp")]


DEFAULT_PRINTER = TablePrinter((NAME, TableColumn("Created At", type="date")), _print_default)
"""The printer for kinds that have no printer."""

PRINTERS: dict[str, TablePrinter] = {
    "Node": TablePrinter(
        (
            NAME,
            *text_columns("Status", "Roles", "Age", "Version"),
            *wide_columns(
                "Internal-IP", "External-IP", "OS-Image", "Kernel-Version", "Container-Runtime"
            ),
        ),
        _print_node,
    ),
    "Namespace": TablePrinter((NAME, *text_columns("Status", "Age")), _print_namespace),
    "ConfigMap": TablePrinter((NAME, *text_columns("Data", "Age")), _print_config_map),
    "Lease": TablePrinter((NAME, *text_columns("Holder", "Age")), _print_lease),
    "Event": TablePrinter(
        (
            *text_columns("Last Seen", "Type", "Reason", "Object"),
            *wide_columns("Subobject", "Source"),
            TableColumn("Message"),
            *wide_columns("First Seen", "Count"),
            TableColumn("Name", format="name", priority=1),
        ),
        _print_event,
    ),
    "PersistentVolumeClaim": TablePrinter(
        (
            NAME,
            *text_columns("Status", "Volume", "Capacity", "Access Modes", "StorageClass"),
            *text_columns("VolumeAttributesClass", "Age"),
            *wide_columns("VolumeMode"),
        ),
        _print_claim,
    ),
    "PersistentVolume": TablePrinter(
        (
            NAME,
            *text_columns(
                "Capacity", "Access Modes", "Reclaim Policy", "Status", "Claim", "StorageClass"
            ),
            *text_columns("VolumeAttributesClass", "Reason", "Age"),
            *wide_columns("VolumeMode"),
        ),
        _print_volume,
    ),
    "StorageClass": TablePrinter(
        (
            NAME,
            *text_columns(
                "Provisioner", "ReclaimPolicy", "VolumeBindingMode", "AllowVolumeExpansion"
            ),
            AGE,
        ),
        _print_storage_class,
    ),
    "CSINode": TablePrinter((NAME, *integer_columns("Drivers"), AGE), _print_csi_node),
    "VolumeAttachment": TablePrinter(
        (
            NAME,
            TableColumn("Attacher", format="name"),
            *text_columns("PV", "Node"),
            TableColumn("Attached", type="boolean"),
            AGE,
        ),
        _print_attachment,
    ),
    "PodDisruptionBudget": TablePrinter(
        (
            NAME,
            *text_columns("Min Available", "Max Unavailable"),
            *integer_columns("Allowed Disruptions"),
            AGE,
        ),
        _print_pdb,
    ),
    "PriorityClass": TablePrinter(
        (
            NAME,
            *integer_columns("Value"),
            TableColumn("Global-Default", type="boolean"),
            *text_columns("Age", "PreemptionPolicy"),
        ),
        _print_priority_class,
    ),
}
