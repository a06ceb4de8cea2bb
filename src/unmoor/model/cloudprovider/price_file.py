"""Parses price files in JSON or CSV.

JSON: ``{type: {zone or "*": {capacity type: USD per hour}}}``. CSV: one row per price, under a
header with the columns type, zone, capacity type and USD per hour, in any order.

Duplicate, non-numeric and zero prices are rejected. A free instance type is always worth launching
and never worth removing, so a typo would fill the cluster with it.
"""

from __future__ import annotations

import csv
import io
import json
import re
from collections.abc import Iterator
from math import isfinite

from unmoor.model import names
from unmoor.model.cloudprovider.pricing import ANY_ZONE, CAPACITY_TYPES, PriceBook, PriceError
from unmoor.model.validation import FieldError, truncate_text

MAX_BYTES = 16 * 2**20
MAX_PRICES = 100_000
"""One EC2 region has about 16,000 prices."""
MIN_PRICE_USD_PER_H = 1e-6
MAX_PRICE_USD_PER_H = 100_000.0
"""Over a hundred times the price of the most expensive EC2 type."""
COLUMNS = ("type", "zone", "capacity type", "usd per hour")
JSON_FORMAT_HINT = 'use the format {type: {zone or "*": {capacity type: USD per hour}}}'
FORMATS = (".json", ".csv")

_NUMBER = re.compile(r"[+-]?(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][+-]?[0-9]{1,4})?")
_SEPARATORS = re.compile(r"[\s_-]+")


class _Object(list[tuple[str, object]]):
    """A JSON object as a list of pairs, so that duplicate keys can be detected."""


_Entry = tuple[str, tuple[str, str, str], object]
"""(location in the file, offering, raw price)."""


def read(file: str, data: bytes, *, fallback_factor: float | None = None) -> PriceBook:
    """Parse a price file into a book named after it. The extension selects the format.

    ``fallback_factor``: see PriceBook. Raises PriceError naming file, location, value and remedy.
    """
    if len(data) > MAX_BYTES:
        raise _error(file, "", "", f"larger than {MAX_BYTES:,} bytes", "split it, or shorten it")
    try:
        text = data.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        location = f"byte {error.start}"
        raise _error(file, location, "", "invalid UTF-8", "save it as UTF-8") from None
    lowered = file.lower()
    if lowered.endswith(".json"):
        rows = _json_entries(file, text)
    elif lowered.endswith(".csv"):
        rows = _csv_entries(file, text)
    else:
        remedy = f"use {' or '.join(FORMATS)}"
        raise _error(file, "", "", "unknown file extension", remedy)
    return PriceBook(name=file, listed=_collect_prices(file, rows), fallback_factor=fallback_factor)


def _collect_prices(file: str, entries: Iterator[_Entry]) -> dict[tuple[str, str, str], float]:
    prices: dict[tuple[str, str, str], float] = {}
    locations: dict[tuple[str, str, str], str] = {}
    for location, key, value in entries:
        _check_names(file, location, key)
        if key in locations:
            problem = f"duplicates the price in {locations[key]}"
            raise _error(file, location, " ".join(key), problem, "remove one of them")
        if len(prices) >= MAX_PRICES:
            remedy = f'remove unused entries, or use "{ANY_ZONE}" for all zones'
            raise _error(file, location, "", f"more than {MAX_PRICES:,} prices", remedy)
        prices[key] = _check_price(file, location, value)
        locations[key] = location
    if not prices:
        raise _error(file, "", "", "contains no prices", "add at least one")
    return prices


def _check_names(file: str, location: str, key: tuple[str, str, str]) -> None:
    instance_type, zone, capacity_type = key
    for column, name in (("type", instance_type), ("zone", zone)):
        if column == "zone" and name == ANY_ZONE:
            continue
        problem = names.check_label_value(name) if name else "must not be empty"
        if problem:
            wildcard_hint = f', or "{ANY_ZONE}" for every zone' if column == "zone" else ""
            remedy = f"use the {column} as it appears in node labels{wildcard_hint}"
            raise _error(file, f"{location}, {column}", name, problem, remedy)
    if capacity_type not in CAPACITY_TYPES:
        remedy = f"use {' or '.join(CAPACITY_TYPES)}"
        cell = f"{location}, capacity type"
        raise _error(file, cell, capacity_type, "unknown capacity type", remedy)


def _check_price(file: str, location: str, value: object) -> float:
    if not isinstance(value, float):  # JSON integers are parsed as floats too
        problem, remedy = "not a number", "specify USD per hour as a number, e.g. 0.096"
    elif not isfinite(value):
        problem, remedy = "not a finite number", "omit the entry if the price is unknown"
    elif value < 0:
        problem, remedy = "must not be negative", "specify the hourly cost"
    elif value < MIN_PRICE_USD_PER_H:
        problem = "zero or near-zero price"
        remedy = f"specify its amortized cost, at least {MIN_PRICE_USD_PER_H:f}, or omit it"
    elif value > MAX_PRICE_USD_PER_H:
        problem = f"exceeds {MAX_PRICE_USD_PER_H:,.0f} USD per hour"
        remedy = "specify USD per hour, not per month or year"
    else:
        return value
    raise _error(file, location, value, problem, remedy)


def _json_entries(file: str, text: str) -> Iterator[_Entry]:
    for instance_type, by_zone in _members(file, "", _parse_json(file, text)):
        for zone, by_capacity_type in _members(file, instance_type, by_zone):
            location = f"{truncate_text(instance_type)}/{truncate_text(zone)}"
            for capacity_type, value in _members(file, location, by_capacity_type):
                path = f"{location}/{truncate_text(capacity_type)}"
                yield path, (instance_type, zone, capacity_type), value


def _parse_json(file: str, text: str) -> object:
    """Parse integers as floats, so that a huge literal overflows instead of taking long."""
    try:
        parsed: object = json.loads(text, object_pairs_hook=_Object, parse_int=float)
    except json.JSONDecodeError as error:
        location = f"line {error.lineno}, column {error.colno}"
        raise _error(file, location, "", f"invalid JSON: {error.msg}", JSON_FORMAT_HINT) from None
    except RecursionError:
        raise _error(file, "", "", "nested too deeply", JSON_FORMAT_HINT) from None
    return parsed


def _members(file: str, path: str, value: object) -> _Object:
    if not isinstance(value, _Object):
        raise _error(file, path or "top level", value, "not a JSON object", JSON_FORMAT_HINT)
    keys = set()
    for key, _ in value:
        if key in keys:
            location = f"{truncate_text(path)}/{truncate_text(key)}" if path else truncate_text(key)
            raise _error(file, location, "", "duplicate key", "remove one of them")
        keys.add(key)
    return value


def _csv_entries(file: str, text: str) -> Iterator[_Entry]:
    rows = csv.reader(io.StringIO(text, newline=""), strict=True)
    order: list[int] = []
    try:
        for row in rows:
            cells = [cell.strip() for cell in row]
            location = f"row {rows.line_num}"
            if not any(cells):
                continue
            if not order:
                order = _parse_header(file, location, cells)
                continue
            if len(cells) != len(COLUMNS):
                problem = f"has {len(cells)} cells, expected {len(COLUMNS)}"
                remedy = "separate cells with commas, and use a decimal point in prices"
                raise _error(file, location, ",".join(cells), problem, remedy)
            instance_type, zone, capacity_type, price = (cells[index] for index in order)
            value = float(price) if _NUMBER.fullmatch(price) else price
            yield location, (instance_type, zone, capacity_type), value
    except csv.Error as error:
        remedy = "close all quotes, and separate cells with commas"
        bad_row = f"row {rows.line_num}"
        raise _error(file, bad_row, "", f"invalid CSV: {error}", remedy) from None


def _parse_header(file: str, location: str, cells: list[str]) -> list[int]:
    """Return the index of each column; accepts ``capacity-type`` and ``USD_per_hour``."""
    header = [_SEPARATORS.sub(" ", cell).lower() for cell in cells]
    if sorted(header) != sorted(COLUMNS):
        remedy = "start with the line type,zone,capacity type,USD per hour"
        raise _error(file, location, ",".join(cells), "invalid header", remedy)
    return [header.index(column) for column in COLUMNS]


def _error(file: str, location: str, value: object, problem: str, remedy: str) -> PriceError:
    shown = "..." if isinstance(value, list) else truncate_text(str(value))
    return PriceError(str(FieldError(file, location or "the file", shown, problem, remedy)))
