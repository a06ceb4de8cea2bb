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
JSON_FORMAT_HINT = 'write {type: {zone or "*": {capacity type: USD per hour}}}'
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
        raise _error(
            file, "", "", f"it has more than {MAX_BYTES:,} bytes", "split it, or shorten it"
        )
    try:
        text = data.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        location = f"byte {error.start}"
        raise _error(file, location, "", "this is no UTF-8", "save it as UTF-8") from None
    lowered = file.lower()
    if lowered.endswith(".json"):
        entries = _json_entries(file, text)
    elif lowered.endswith(".csv"):
        entries = _csv_entries(file, text)
    else:
        remedy = f"name it {' or '.join(FORMATS)}, as what it is"
        raise _error(file, "", "", "its name does not say what it is", remedy)
    return PriceBook(
        name=file, listed=_collect_prices(file, entries), fallback_factor=fallback_factor
    )


def _collect_prices(file: str, entries: Iterator[_Entry]) -> dict[tuple[str, str, str], float]:
    prices: dict[tuple[str, str, str], float] = {}
    locations: dict[tuple[str, str, str], str] = {}
    for location, key, value in entries:
        _check_names(file, location, key)
        if key in locations:
            problem = f"this price stands in {locations[key]} already"
            raise _error(file, location, " ".join(key), problem, "remove one of them")
        if len(prices) >= MAX_PRICES:
            remedy = f'leave out what you do not use, or write "{ANY_ZONE}" for all zones'
            raise _error(file, location, "", f"it has more than {MAX_PRICES:,} prices", remedy)
        prices[key] = _check_price(file, location, value)
        locations[key] = location
    if not prices:
        raise _error(file, "", "", "it holds no price", "name at least one")
    return prices


def _check_names(file: str, location: str, key: tuple[str, str, str]) -> None:
    instance_type, zone, capacity_type = key
    for column, name in (("type", instance_type), ("zone", zone)):
        if column == "zone" and name == ANY_ZONE:
            continue
        problem = names.check_label_value(name) if name else "it is empty"
        if problem:
            wildcard_hint = f', or "{ANY_ZONE}" for every zone' if column == "zone" else ""
            remedy = f"write the {column} as a node's label has it{wildcard_hint}"
            raise _error(file, f"{location}, {column}", name, problem, remedy)
    if capacity_type not in CAPACITY_TYPES:
        remedy = f"use {' or '.join(CAPACITY_TYPES)}"
        cell = f"{location}, capacity type"
        raise _error(file, cell, capacity_type, "it is no capacity type", remedy)


def _check_price(file: str, location: str, value: object) -> float:
    """Validate a JSON value or CSV cell as a price in USD per hour."""
    if not isinstance(value, float):  # JSON integers are parsed as floats too
        problem, remedy = "it is no number", "write USD per hour as a number, as in 0.096"
    elif not isfinite(value):
        problem, remedy = "it is no price", "leave it out if nobody knows it"
    elif value < 0:
        problem, remedy = "it is negative", "write what an hour costs"
    elif value < MIN_PRICE_USD_PER_H:
        problem = "nothing is free to run"
        remedy = f"write its share of the bill, at least {MIN_PRICE_USD_PER_H:f}, or leave it out"
    elif value > MAX_PRICE_USD_PER_H:
        problem = f"it is above {MAX_PRICE_USD_PER_H:,.0f} USD per hour"
        remedy = "write USD per hour, not per month or year"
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
        raise _error(
            file, location, "", f"this is no JSON: {error.msg}", JSON_FORMAT_HINT
        ) from None
    except RecursionError:
        raise _error(file, "", "", "it is nested too deeply", JSON_FORMAT_HINT) from None
    return parsed


def _members(file: str, path: str, value: object) -> _Object:
    if not isinstance(value, _Object):
        raise _error(file, path or "the whole", value, "it is no JSON object", JSON_FORMAT_HINT)
    keys = set()
    for key, _ in value:
        if key in keys:
            location = f"{truncate_text(path)}/{truncate_text(key)}" if path else truncate_text(key)
            raise _error(file, location, "", "it stands there twice", "remove one of them")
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
                problem = f"it has {len(cells)} cells, not {len(COLUMNS)}"
                remedy = "separate cells by commas, and write a price with a point"
                raise _error(file, location, ",".join(cells), problem, remedy)
            instance_type, zone, capacity_type, price = (cells[index] for index in order)
            value = float(price) if _NUMBER.fullmatch(price) else price
            yield location, (instance_type, zone, capacity_type), value
    except csv.Error as error:
        remedy = "close what is quoted, and separate cells by commas"
        bad_row = f"row {rows.line_num}"
        raise _error(file, bad_row, "", f"this is no CSV: {error}", remedy) from None


def _parse_header(file: str, location: str, cells: list[str]) -> list[int]:
    """Return the index of each column; accepts ``capacity-type`` and ``USD_per_hour``."""
    header = [_SEPARATORS.sub(" ", cell).lower() for cell in cells]
    if sorted(header) != sorted(COLUMNS):
        remedy = "begin with the line type,zone,capacity type,USD per hour"
        raise _error(file, location, ",".join(cells), "these are not the four columns", remedy)
    return [header.index(column) for column in COLUMNS]


def _error(file: str, location: str, value: object, problem: str, remedy: str) -> PriceError:
    shown = "..." if isinstance(value, list) else truncate_text(str(value))
    return PriceError(str(FieldError(file, location or "the file", shown, problem, remedy)))
