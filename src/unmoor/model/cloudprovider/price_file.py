"""Parses price files in JSON or CSV.

JSON: ``{type: {zone or "*": {capacity type: USD per hour}}}``. CSV: one row per price, under a
header with the columns type, zone, capacity type and USD per hour, in any order and under their
usual names. Without a zone or a capacity type, a price is for on-demand capacity in every zone. The
file is read as spreadsheets save it: any common separator, title rows, extra columns, $ signs and
decimal commas. Totals, entries without a price, and rows for reservations or for another currency,
platform or tenancy are skipped with a warning, which also names the columns that are not read.

Duplicate, non-numeric and zero prices are rejected. A free instance type is always worth launching
and never worth removing, so a typo would fill the cluster with it.
"""

import csv
import io
import json
import re
from collections.abc import Callable, Iterator
from itertools import islice
from math import isfinite
from typing import NamedTuple

from unmoor.model import names
from unmoor.model.cloudprovider.pricing import ANY_ZONE, CAPACITY_TYPES, PriceBook, PriceError
from unmoor.model.config import aws_terms
from unmoor.model.formatting import format_names
from unmoor.model.validation import FieldError, hint_at_pasted_lines, truncate_text

MAX_PRICES = 100_000
"""One EC2 region has about 16,000 prices."""
MIN_PRICE_USD_PER_H = 1e-6
MAX_PRICE_USD_PER_H = 100_000.0
"""Over a hundred times the price of the most expensive EC2 type."""
COLUMNS = ("type", "zone", "capacity type", "usd per hour")
JSON_FORMAT_HINT = 'use the format {type: {zone or "*": {capacity type: USD per hour}}}'
BULK_LIST_HINT = (
    "AWS's bulk price list is not supported: copy the prices that you need into a CSV file with "
    "the columns type,zone,capacity type,USD per hour"
)
DELIMITERS = ",;\t|"
MAX_TITLE_ROWS = 50

_NUMBER = re.compile(r"[+-]?(?:[0-9]+\.?[0-9]*|\.[0-9]+)(?:[eE][+-]?[0-9]{1,4})?")
_BULK_LIST = re.compile(r'[\s{"]*(?:formatVersion|SKU\W+OfferTermCode)\b', re.IGNORECASE)
_SEPARATORS = re.compile(r"[\s_-]+")
_DOLLARS = re.compile(r"\A(?:US ?\$|USD|\$)|(?:US ?\$|USD|\$)\Z", re.IGNORECASE)
_PER_HOUR = re.compile(r"(?:hourly|(?:per |/ ?)h(?:r|our)?)\Z", re.IGNORECASE)
_MAYBE_THOUSANDS = re.compile(r"[1-9][0-9]{0,2}[.,][0-9]{3}")
_END_MARKER = re.compile(r"^(?:---|\.\.\.)\s*\Z", re.MULTILINE)
_HEADER_NOISE = re.compile(r"[\s_()\[\]-]+")
_PRICE_UNITS = re.compile(r"usd|\$|hourly|(?:per|/)(?:hour|hr|h)|price|cost|rate|perunit")
_COLUMN_NAMES = {
    "type": (
        "instancetype",
        "type",
        "apiname",
        "instance",
        "machinetype",
        "vmsize",
        "name",
        "instancename",
    ),
    "zone": ("zone", "availabilityzone", "az", "zoneid", "availabilityzoneid", "azid"),
    "region": ("regioncode", "region", "location"),
    "capacity type": ("capacitytype", "purchaseoption", "termtype", "lifecycle", "market"),
    "term": ("termtype",),
}
"""The names that each column may have, without separators. The first one that is present wins."""
_OTHER_UNIT = re.compile(r"sec|min|day|week|mo|year|yr|annual|quantity|cents", re.IGNORECASE)
_FILTERS: dict[str, Callable[[str], object]] = {
    aws_terms.CURRENCY_COLUMN: aws_terms.is_usd,
    aws_terms.PLATFORM_COLUMN: lambda cell: aws_terms.LINUX.fullmatch(aws_terms.squash(cell)),
    aws_terms.TENANCY_COLUMN: lambda cell: aws_terms.SHARED.fullmatch(aws_terms.squash(cell)),
    "(price|pricing)?unit": lambda cell: not _OTHER_UNIT.search(cell),
    # An excerpt of AWS's price list may have further rows for a type, which differ in these.
    "termtype": lambda cell: aws_terms.squash(cell) != "reserved",
    "capacitystatus": lambda cell: "reservation" not in aws_terms.squash(cell),
    "preinstalledsw": lambda cell: "sql" not in aws_terms.squash(cell),
}
"""The columns that can rule a row out, each with a test for the values that do not."""
_CAPACITY_SPELLINGS = {_SEPARATORS.sub("", name): name for name in CAPACITY_TYPES}
_AWS_LOCATION = re.compile(r"[a-z]{2}(?:-[a-z]+)+-[0-9][a-z]?|[a-z]+[0-9]-az[0-9]")
_NO_PRICE = re.compile(
    r"|[-\u2013\u2014]+|#?n/?a|nan|#[a-z/0]+[!?]|null|none|unavailable|unknown|tbd", re.IGNORECASE
)
_TOTAL = re.compile(r"(?:grand |sub-?)?(?:totals?|sum|average)(?::| .*)?", re.IGNORECASE)


class _Header(NamedTuple):
    """The header of a CSV file. ``prices`` maps a column to the capacity type that it implies."""

    row: int
    delimiter: str
    titles: list[str]
    cells: list[str]
    columns: dict[str, int]
    prices: dict[int, str]


class _Object(list[tuple[str, object]]):
    """A JSON object as a list of pairs, so that duplicate keys can be detected."""


_Entry = tuple[str, tuple[str, str, str], object]
"""One price as read: (location in the file, offering, raw price)."""


def read(file: str, text: str, *, fallback_factor: float | None = None) -> PriceBook:
    """Parse a price file into a PriceBook that is named after the file.

    ``fallback_factor`` is explained in PriceBook. Raises PriceError naming file, location, value
    and remedy.
    """
    try:
        return _read_book(file, _END_MARKER.sub("", text), fallback_factor)
    except PriceError as error:
        # An excerpt may be readable, but the whole list has too many other rows to correct.
        if _BULK_LIST.match(text):
            raise PriceError(f"{file}: {BULK_LIST_HINT} ({error})") from None
        raise


def _read_book(file: str, text: str, fallback_factor: float | None) -> PriceBook:
    is_json = file.lower().endswith(".json") or text.lstrip().startswith(("{", "["))
    skipped: list[str] = []
    ignored: dict[int, str] = {}
    entries = []
    for entry in (
        _json_entries(file, text) if is_json else _csv_entries(file, text, skipped, ignored)
    ):
        location, _, value = entry
        if value is None or (isinstance(value, str) and _NO_PRICE.fullmatch(value)):
            is_error = isinstance(value, str) and value.startswith("#")
            cause = f"the spreadsheet error {truncate_text(str(value))}" if is_error else "no price"
            skipped.append(f"{location} ({cause})")
        else:
            entries.append(entry)
    warnings = [f"skipped {format_names(skipped)}"] if skipped else []
    if not entries:
        problem = "contains no prices" + "".join(f" ({warning})" for warning in warnings)
        remedy = "add at least one, in USD per hour and for Linux on shared hardware"
        raise _error(file, "", "", problem, remedy)
    if ignored:
        listed = ", ".join(ignored[index] for index in sorted(ignored))
        warnings.append(f"these columns are not read: {listed}")
    return PriceBook(
        name=file,
        listed=_collect_prices(file, entries),
        fallback_factor=fallback_factor,
        warnings=tuple(warnings),
    )


def _collect_prices(file: str, entries: list[_Entry]) -> dict[tuple[str, str, str], float]:
    prices: dict[tuple[str, str, str], float] = {}
    locations: dict[tuple[str, str, str], str] = {}
    for location, (instance_type, zone, spelling), value in entries:
        capacity_type = normalize_capacity_type(spelling)
        _check_names(file, location, (instance_type, zone, capacity_type))
        key = instance_type.lower(), zone.lower(), capacity_type
        if key in locations:
            problem = f"duplicates the price in {locations[key]}"
            raise _error(file, location, " ".join(key), problem, "remove one of them")
        if len(prices) >= MAX_PRICES:
            remedy = f'remove unused entries, or use "{ANY_ZONE}" for all zones'
            raise _error(file, location, "", f"more than {MAX_PRICES:,} prices", remedy)
        prices[key] = _check_price(file, location, value)
        locations[key] = location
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
                is_quoted = isinstance(value, str) and _NUMBER.fullmatch(value.strip())
                price = float(str(value)) if is_quoted else value
                yield path, (instance_type, zone, capacity_type), price


def _parse_json(file: str, text: str) -> object:
    """Parse integers as floats, so that a huge literal overflows instead of taking long."""
    try:
        parsed: object = json.loads(text, object_pairs_hook=_Object, parse_int=float)
    except json.JSONDecodeError as error:
        location = f"line {error.lineno}, column {error.colno}"
        has_comma = text[: error.pos + 1].removesuffix("}").rstrip().endswith(",")
        is_closed = text[error.pos :].lstrip(", \t\r\n").startswith("}")
        hint = " (remove the last comma)" if has_comma and is_closed else hint_at_pasted_lines(text)
        problem = f"invalid JSON: {error.msg}{hint}" if text.strip() else "the file is empty"
        raise _error(file, location, "", problem, JSON_FORMAT_HINT) from None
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


def normalize_capacity_type(word: str) -> str:
    """Return a capacity type in its standard spelling, and anything else unchanged."""
    return _CAPACITY_SPELLINGS.get(_SEPARATORS.sub("", word).lower(), word)


def _csv_entries(
    file: str, text: str, skipped: list[str], ignored: dict[int, str]
) -> Iterator[_Entry]:
    rows = list(_csv_rows(file, text, skipped, ignored))
    prices = [_strip_units(cells[-1]) for _, cells in rows]
    clear = [price for price in prices if not _MAYBE_THOUSANDS.fullmatch(price)]
    marks = {mark for mark in ".," if any(mark in price for price in clear)} or {"."}
    for (location, (instance_type, zone, capacity_type, cell)), price in zip(
        rows, prices, strict=True
    ):
        if _MAYBE_THOUSANDS.fullmatch(price) and marks != {price[-4]}:
            problem = f"{price[-4]!r} may separate thousands or decimals"
            raise _error(file, location, cell, problem, "use a decimal point in every price")
        number = price.replace(",", ".")
        value = float(number) if _NUMBER.fullmatch(number) else cell
        yield location, (instance_type, zone, capacity_type), value


def _csv_rows(
    file: str, text: str, skipped: list[str], ignored: dict[int, str]
) -> Iterator[tuple[str, list[str]]]:
    """Yield the location and the cells of each price, in the order of COLUMNS.

    Other rows are added to ``skipped``, and the titles of unread columns to ``ignored``.
    """
    if not text.strip():
        return
    lines = io.StringIO(text, newline="")
    header = _find_header(file, lines)
    filters = {
        index: accepts
        for index, title in enumerate(header.titles)
        for pattern, accepts in _FILTERS.items()
        if re.fullmatch(pattern, aws_terms.squash(title))
    }
    unread = set(range(len(header.titles))) - {*header.columns.values(), *header.prices, *filters}
    rows = csv.reader(lines, delimiter=header.delimiter, skipinitialspace=True, strict=True)
    try:
        for row in rows:
            cells = [cell.strip() for cell in row]
            location = f"row {header.row + rows.line_num}"
            if rows.line_num > 2 * MAX_PRICES:
                remedy = f"keep at most {MAX_PRICES:,} prices"
                raise _error(file, location, "", f"more than {2 * MAX_PRICES:,} rows", remedy)
            if not any(cells) or cells[0].startswith("#") or _normalize(cells) == header.cells:
                continue
            filled = [cell for cell in cells if cell]
            is_bare_sum = len(filled) == 1 and cells.index(filled[0]) in header.prices
            if is_bare_sum or _TOTAL.fullmatch(filled[0]):
                skipped.append(f"{location} (a total)")
                continue
            _check_row(file, location, cells, header)
            values = {i: cell for i, cell in enumerate(cells) if not _NO_PRICE.fullmatch(cell)}
            if failed := [i for i in filters if i in values and not filters[i](values[i])]:
                title, value = header.titles[failed[0]], truncate_text(values[failed[0]])
                skipped.append(f"{location} ({truncate_text(title)!r} is {value!r})")
                continue
            for index in unread & values.keys():
                ignored[index] = repr(truncate_text(header.titles[index] or f"column {index + 1}"))
            named = {column: cells[index] for column, index in header.columns.items()}
            zone = named.get("zone") or named.get("region", named.get("zone", ANY_ZONE))
            for index, implied in header.prices.items():
                capacity_type = named.get("capacity type", implied) or named.get("term", "")
                yield location, [named["type"], zone, capacity_type, cells[index]]
    except csv.Error as error:
        bad_row = f"row {header.row + rows.line_num}"
        raise _error(file, bad_row, "", f"invalid CSV: {error}", "close all quotes") from None


def _check_row(file: str, location: str, cells: list[str], header: _Header) -> None:
    used, width = {*header.columns.values(), *header.prices}, len(header.cells)
    if len(cells) <= max(used) or any(cells[width:]):
        problem = f"has {len(cells)} cells, expected {width}"
        remedy = f"separate cells with {header.delimiter!r}, and use a decimal point in prices"
        raise _error(file, location, header.delimiter.join(cells), problem, remedy)
    if header.delimiter == ",":
        for index in header.prices:
            pair = cells[index : index + 2]
            is_split = len(pair) > 1 and all(map(_is_digits, pair))
            if is_split and (len(cells) != width or not header.cells[index + 1]):
                problem = "the price is split into two cells"
                raise _error(file, location, ",".join(pair), problem, "use a decimal point")
    # A column under an unknown name must not be replaced with a default that it contradicts.
    for cell in (cell for index, cell in enumerate(cells) if index not in used):
        column = ""
        if "capacity type" not in header.columns and normalize_capacity_type(cell) == names.SPOT:
            column = "capacity type"
        elif header.columns.keys().isdisjoint(("zone", "region")) and _AWS_LOCATION.fullmatch(cell):
            column = "zone"
        if column:
            problem = f"looks like a {column}, but its column has an unknown name"
            raise _error(file, location, cell, problem, f'name the column "{column}"')


def _strip_units(cell: str) -> str:
    return _DOLLARS.sub("", _PER_HOUR.sub("", cell).strip()).strip()


def _is_digits(cell: str) -> bool:
    return _strip_units(cell).isdigit()


def _normalize(cells: list[str]) -> list[str]:
    return [_HEADER_NOISE.sub("", cell).lower() for cell in cells]


def _find_header(file: str, lines: Iterator[str]) -> _Header:
    """Consume the lines up to and including the header."""
    closest = (-1, 0, "")
    for number, line in enumerate(islice(lines, MAX_TITLE_ROWS + 1), start=1):
        has_price = False
        for delimiter in DELIMITERS:
            row = next(csv.reader([line[:10_000]], delimiter=delimiter, skipinitialspace=True), [])
            cells = _normalize(row)
            columns = {
                column: cells.index(present[0])
                for column, spellings in _COLUMN_NAMES.items()
                if (present := [name for name in spellings if cells.count(name) == 1])
            }
            prices = _find_price_columns(cells, has_capacity_type="capacity type" in columns)
            if "type" in columns and prices:
                return _Header(number, delimiter, [t.strip() for t in row], cells, columns, prices)
            if line.strip() and (found := len(columns) + len(prices)) > closest[0]:
                closest = found, number, line.strip()
            has_price |= len(cells) >= len(COLUMNS) and any(c in _CAPACITY_SPELLINGS for c in cells)
        if has_price:
            break  # A row with a price must not be skipped as a title.
    remedy = "start with the line type,zone,capacity type,USD per hour"
    raise _error(file, f"row {closest[1] or 1}", closest[2], "invalid header", remedy)


def _find_price_columns(cells: list[str], *, has_capacity_type: bool) -> dict[int, str]:
    """Map each column of hourly prices to a capacity type. The map is empty if that is unclear."""
    if cells.count("usdperhour") == 1:
        return {cells.index("usdperhour"): names.ON_DEMAND}
    implied = {"": names.ON_DEMAND} | ({} if has_capacity_type else _CAPACITY_SPELLINGS)
    rests = {index: _PRICE_UNITS.sub("", cell) for index, cell in enumerate(cells) if cell}
    prices = {index: implied[rest] for index, rest in rests.items() if rest in implied}
    return prices if len(set(prices.values())) == len(prices) else {}


def _error(file: str, location: str, value: object, problem: str, remedy: str) -> PriceError:
    if not location and not value:
        return PriceError(f"{file}: {problem}; {remedy}")
    shown = "..." if isinstance(value, list) else truncate_text(str(value))
    return PriceError(str(FieldError(file, location or "the file", shown, problem, remedy)))
