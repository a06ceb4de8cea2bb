"""Builds the meta.k8s.io Tables that ``kubectl get`` prints.

Built-in kinds have their own printers; custom kinds use their CRD's printer columns.
"""

from datetime import datetime
from functools import partial
from typing import Any

from unmoor.model.core.meta import JSON
from unmoor.sim.http.catalog import ServedResource
from unmoor.sim.http.printers import columns, jsonpath, passive_kinds, pods, workloads
from unmoor.sim.http.printers.columns import NAME, TableColumn, TablePrinter, format_since, get_name

_PRINTERS: dict[str, TablePrinter] = {
    **columns.PRINTERS,
    **workloads.PRINTERS,
    **passive_kinds.PRINTERS,
    "Pod": pods.PRINTER,
}
SCALE_PRINTER = workloads.SCALE_PRINTER
_AGE = {"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}


def get_printer(served: ServedResource) -> TablePrinter:
    if served.crd_spec is not None:
        return _new_custom_printer(served)
    return _PRINTERS.get(served.kind, columns.DEFAULT_PRINTER)


def new_table(printer: TablePrinter, version: str, meta: JSON) -> JSON:
    return {
        "kind": "Table",
        "apiVersion": f"meta.k8s.io/{version}",
        "metadata": meta,
        "columnDefinitions": [column.to_json() for column in printer.columns],
        "rows": [],
    }


def print_row(printer: TablePrinter, obj: JSON, now: datetime) -> list[Any]:
    try:
        return printer.cells(obj, now)
    except AttributeError, TypeError, ValueError:
        # A field has the wrong type; show only the name.
        return [get_name(obj) if column.format == "name" else None for column in printer.columns]


def _new_custom_printer(served: ServedResource) -> TablePrinter:
    assert served.crd_spec is not None
    versions: list[JSON] = served.crd_spec["versions"]
    specs = next(
        (v.get("additionalPrinterColumns") for v in versions if v["name"] == served.version), None
    ) or [_AGE]
    custom = tuple(
        TableColumn(col["name"], col["type"], col.get("format", ""), col.get("priority", 0))
        for col in specs
    )
    return TablePrinter((NAME, *custom), partial(_print_custom, specs))


def _print_custom(specs: list[JSON], obj: JSON, now: datetime) -> list[Any]:
    row: list[Any] = [get_name(obj)]
    for col in specs:
        values = jsonpath.evaluate(col["jsonPath"], obj)
        row.append(_format_cell(col["type"], values, now) if values else None)
    return row


def _format_cell(column_type: str, values: list[Any], now: datetime) -> Any:
    """Convert the first value to the column's type, or return None on a mismatch."""
    value = values[0]
    match column_type:
        case "date":
            return format_since(value, now) if isinstance(value, str) else None
        case "integer":
            is_number = isinstance(value, (int, float)) and not isinstance(value, bool)
            return int(value) if is_number else None
        case "number":
            is_number = isinstance(value, (int, float)) and not isinstance(value, bool)
            return float(value) if is_number else None
        case "boolean":
            return value if isinstance(value, bool) else None
        case _:
            return value if isinstance(value, str) else str(value)
