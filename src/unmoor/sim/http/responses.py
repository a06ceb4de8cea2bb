"""Encodes objects, lists, tables and errors as HTTP responses."""

from datetime import datetime
from typing import Any

import msgspec
import yaml
from aiohttp import web

from unmoor.model.core.meta import JSON
from unmoor.runtime.ports import ApiError
from unmoor.sim.apiserver.server import ListResult
from unmoor.sim.apiserver.strategies import SCALE_VERSION
from unmoor.sim.http import events
from unmoor.sim.http.catalog import ServedResource
from unmoor.sim.http.negotiation import DEFAULT_FORMAT, ResponseFormat
from unmoor.sim.http.printers.columns import TablePrinter
from unmoor.sim.http.printers.table import SCALE_PRINTER, get_printer, new_table, print_row

JSON_TYPE = "application/json"
YAML_TYPE = "application/yaml"
_TYPE_META_FIELDS = ("kind", "apiVersion")


class ResponseTransformer:
    """Converts stored objects of one kind to the format that the client negotiated."""

    def __init__(self, served: ServedResource, output: ResponseFormat, now: datetime) -> None:
        self._served, self._output, self._now = served, output, now

    def transform_object(self, obj: JSON) -> JSON:
        """Convert one object. A Status is returned unchanged."""
        is_scale = obj.get("apiVersion") == SCALE_VERSION
        if is_scale and self._output.conversion == "Table":
            return self._build_table([obj], _table_metadata(obj), SCALE_PRINTER)
        if is_scale or obj.get("kind") != self._served.kind:
            return obj
        obj = self._convert_version(obj)
        match self._output.conversion:
            case "Table":
                return self._build_table([obj], _table_metadata(obj))
            case "PartialObjectMetadata":
                return to_partial_metadata(obj, self._output.version)
            case _:
                return obj

    def transform_list(self, result: ListResult) -> JSON:
        meta: JSON = {"resourceVersion": result.resource_version}
        if result.continue_token:
            meta["continue"] = result.continue_token
            meta["remainingItemCount"] = result.remaining
        items = [self._convert_version(obj) for obj in result.items]
        served = self._served
        match self._output.conversion:
            case "Table":
                return self._build_table(items, meta)
            case "PartialObjectMetadataList":
                version = self._output.version
                return {
                    "kind": "PartialObjectMetadataList",
                    "apiVersion": f"meta.k8s.io/{version}",
                    "metadata": meta,
                    "items": [to_partial_metadata(obj, version) for obj in items],
                }
            case _:
                pass
        if not served.strategy.is_custom:
            items = [{k: v for k, v in obj.items() if k not in _TYPE_META_FIELDS} for obj in items]
        return {
            "kind": f"{served.kind}List",
            "apiVersion": served.api_version,
            "metadata": meta,
            "items": items,
        }

    def build_event(self, change: str, obj: JSON, now: datetime, *, is_first: bool) -> JSON:
        """Build a watch event. Only the first one has the table's column definitions."""
        self._now = now
        payload = self.transform_object(obj)
        if self._output.conversion == "Table" and not is_first:
            payload = {**payload, "columnDefinitions": None}
        return {"type": change, "object": payload}

    def build_bookmark(self, version: str, annotations: dict[str, str], *, is_first: bool) -> JSON:
        meta: JSON = {"resourceVersion": version, "creationTimestamp": None}
        if annotations:
            meta["annotations"] = annotations
        served = self._served
        obj: JSON = {"kind": served.kind, "apiVersion": served.api_version, "metadata": meta}
        match self._output.conversion:
            case "Table":
                row = {"cells": [], "object": to_partial_metadata(obj, self._output.version)}
                printer = get_printer(served)
                payload = new_table(printer, self._output.version, {"resourceVersion": version})
                payload["rows"] = [row]
                if not is_first:
                    payload["columnDefinitions"] = None
            case "PartialObjectMetadata" | "PartialObjectMetadataList":
                payload = to_partial_metadata(obj, self._output.version)
            case _:
                payload = obj
        return {"type": "BOOKMARK", "object": payload}

    def _convert_version(self, obj: JSON) -> JSON:
        if self._served.kind != "Event":
            return obj
        return events.from_storage(obj, is_alias=self._served.is_alias)

    def _build_table(
        self, objects: list[JSON], meta: JSON, printer: TablePrinter | None = None
    ) -> JSON:
        output = self._output
        printer = printer or get_printer(self._served)
        table = new_table(printer, output.version, meta)
        rows = []
        for obj in objects:
            row: JSON = {"cells": print_row(printer, obj, self._now)}
            match output.include:
                case "Metadata":
                    row["object"] = to_partial_metadata(obj, output.version)
                case "Object":
                    row["object"] = obj
                case _:
                    pass
            rows.append(row)
        table["rows"] = rows
        return table


def _table_metadata(obj: JSON) -> JSON:
    version = obj["metadata"].get("resourceVersion")
    return {"resourceVersion": version} if version else {}


def to_partial_metadata(obj: JSON, version: str) -> JSON:
    return {
        "kind": "PartialObjectMetadata",
        "apiVersion": f"meta.k8s.io/{version}",
        "metadata": obj["metadata"],
    }


def encode_json(value: Any) -> bytes:
    return msgspec.json.encode(value)


def build_response(
    value: Any,
    *,
    code: int = 200,
    output: ResponseFormat = DEFAULT_FORMAT,
    warnings: tuple[str, ...] = (),
) -> web.Response:
    if output.is_yaml:
        body, media = yaml.safe_dump(value, sort_keys=False).encode(), YAML_TYPE
    else:
        body, media = encode_json(value), JSON_TYPE
    response = web.Response(status=code, body=body, headers={"Content-Type": media})
    for text in warnings:
        quoted = text.replace("\\", "\\\\").replace('"', '\\"')
        response.headers.add("Warning", f'299 - "{quoted}"')
    return response


def build_error_response(error: ApiError) -> web.Response:
    body = error.status or {
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "status": "Failure",
        "message": error.message,
        "reason": error.reason,
        "code": error.code,
    }
    response = build_response(body, code=error.code)
    if error.retry_after_s is not None:
        response.headers["Retry-After"] = str(max(int(error.retry_after_s), 1))
    return response
