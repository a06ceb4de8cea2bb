"""Parses the commitments file: CSV with one row for each Savings Plan or reservation.

The file is read as spreadsheets save it: any common separator, title rows, further columns, totals,
currency signs, decimal commas and local date formats. A value with two meanings is rejected.

The optional columns say where and when AWS applies a commitment. They never make a file invalid,
because earlier releases accepted any text in them: a row that they rule out is skipped with a note.
"""

import csv
import io
import re
import unicodedata
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from itertools import islice

from msgspec.structs import replace

from unmoor.model import spreadsheets
from unmoor.model.config import aws_terms
from unmoor.model.config.commitments import (
    HEADER,
    SETTING,
    Commitment,
    CommitmentKind,
    Commitments,
    get_family,
)
from unmoor.model.validation import truncate_text

MAX_COMMITMENTS = 1_000
MAX_TITLE_ROWS = 50
MAX_AMOUNT = 1_000_000
MAX_DISCOUNT = 0.9
"""AWS offers up to about 72%, so a larger value is a mistake."""

KIND, TYPE, FAMILY, ZONE = "kind", "instance type", "family", "zone"
COUNT, AMOUNT, DISCOUNT, UNTIL = "count", "USD per hour", "discount", "until"
_COLUMN_NAMES = {
    KIND: "kind|type|(savings?)?plans?type|commitmenttype",
    TYPE: "(ec2)?instance(type)?",
    FAMILY: "(ec2)?(instance)?family",
    ZONE: "(availability)?zone|az",
    COUNT: "(instance)?count|quantity|qty|instances",
    AMOUNT: "((hourly)?commitment|hourlycost)(usd)?((per)?h(ou)?r?)?|(usd)?(per)?h(ou)?r?|usd",
    DISCOUNT: "discount(percent|rate)?",
    UNTIL: "(valid)?(until|through)|(ends?|expir(es|y|ation))(date|time|at|on)?(utc)?",
}
STATE, START, END, REGION, SCOPE = "state", "start", "end", "region", "scope"
PLATFORM, TENANCY, CURRENCY, TERM = "platform", "tenancy", "currency", "term"
_PREFIX = "(ri|reservation|(savings?)?plans?|commitment|term|contract|lease)?"
_DATE_SUFFIX = "(date)?(time)?(at|on)?(utc)?"
_OPTIONAL_COLUMN_NAMES = {
    STATE: f"{_PREFIX}(state|status)",
    START: f"{_PREFIX}(start(s|ed|ing)?|begins?|effective|(valid|effective|active)?(from|since))"
    + _DATE_SUFFIX,
    END: f"{_PREFIX}(end(s|ed|ing)?|expir(e[sd]?|y|ation|ing)|stop|lastday|"
    f"(valid|effective|active|good)?(to|till?|until|thr(u|ough))){_DATE_SUFFIX}",
    REGION: f"(aws)?{_PREFIX}(region(code|name)?|location)",
    TERM: "(term|(term)?(duration|length))(in)?(seconds|months|years)?",
    SCOPE: "scope",
    PLATFORM: aws_terms.PLATFORM_COLUMN,
    TENANCY: aws_terms.TENANCY_COLUMN,
    CURRENCY: aws_terms.CURRENCY_COLUMN,
}
_TERMS = {"1(y|yr|year)?|12(months)?|31536000": 365, "3(y|yrs?|years?)?|36(months)?|94608000": 1095}
"""The days of the two terms that AWS sells, by their spelling in years, months or seconds."""
_OTHER_SERVICES = re.compile(r"(sagemaker(ai)?|database)(savings?plans?|sp)?")
_ANY_REGION = re.compile(r"global|(all|any)regions?|regional")
_KIND_NAMES = {
    CommitmentKind.RESERVED: "ris?|reserved(instances?)?",
    CommitmentKind.EC2_INSTANCE: "ec2(instance)?(savings?plans?|sp)?",
    CommitmentKind.COMPUTE: "compute(savings?plans?|sp)?",
}
_UNUSED_COLUMNS = {
    CommitmentKind.RESERVED: (),
    CommitmentKind.EC2_INSTANCE: (ZONE, COUNT),
    CommitmentKind.COMPUTE: (TYPE, FAMILY, ZONE, COUNT),
}
_JSON = re.compile(r'\s*(\[\s*)*\{\s*"')
_EXAMPLE_ROW = "compute,,,,10,28%,2029-06-30"
_EMPTY = re.compile(r"[-\u2013\u2014*]*|n/?a|null|none|any|all", re.IGNORECASE)
_UNITS = re.compile(r"us\$|usd|\$|/h(ou)?r?|[\s']", re.IGNORECASE)
_NUMBER = re.compile(r"(\d+\.?\d*|\.\d+)(e[+-]?\d{1,2})?", re.IGNORECASE | re.ASCII)
_MAYBE_THOUSANDS = re.compile(r"[1-9]\d{0,2}[.,]\d{3}")
_DECIMAL_COMMA = re.compile(r"[\d.]*,\d+%?")
_INSTANCE_TYPE = re.compile(r"[a-z0-9-]{1,30}(\.[a-z0-9-]{1,30})?")
_ZONE = re.compile(r"[a-z][a-z0-9-]{0,61}[a-z0-9]")
_REGION_OR_ZONE_ID = re.compile(r"[a-z]{2}(-[a-z]+)+-\d|[a-z]+\d-az\d")


class CommitmentError(ValueError):
    """An invalid commitments file. The message names the row, the value and the remedy."""


class _SkippedRowError(Exception):
    """A valid row that covers no node. The arguments are a message and a remedy."""


def parse_commitments(text: str) -> Commitments:
    """Parse the text of a commitments file, which may be empty. Raises CommitmentError."""
    if not (text := text.removeprefix("\ufeff")).strip():
        return Commitments()
    if _JSON.match(text):
        raise CommitmentError(
            "it is JSON, and AWS's lists give neither the discount nor this cluster's share; "
            f"write a CSV row for each commitment under the line {HEADER}, as in {_EXAMPLE_ROW}"
        )
    notes: list[str] = []
    rows = list(islice(_read_rows(text, notes), MAX_COMMITMENTS + 1))
    if len(rows) > MAX_COMMITMENTS:
        raise CommitmentError(f"it has more than {MAX_COMMITMENTS:,} rows; add up similar ones")
    numbers = [_UNITS.sub("", c.get(name, "")) for _, c in rows for name in (AMOUNT, DISCOUNT)]
    has_commas = any(
        _DECIMAL_COMMA.fullmatch(n) and not _MAYBE_THOUSANDS.fullmatch(n) for n in numbers
    )
    mark = "," if has_commas else "."
    entries, skipped = [], []
    for number, cells in rows:
        try:
            entries.append(_Row(number, cells, mark, notes).parse())
        except _SkippedRowError as error:
            skipped.append(error.args)
    return Commitments(tuple(entries), skipped=tuple(skipped), notes=tuple(notes))


def _match_name(text: str, patterns: Mapping[str, str] | Mapping[CommitmentKind, str]) -> str:
    word = aws_terms.squash(text)
    return next((name for name, pattern in patterns.items() if re.fullmatch(pattern, word)), "")


def _find_header(lines: Iterator[str]) -> tuple[int, str, list[str]]:
    """Consume the lines up to the header. Return its number, its separator and its cells."""
    for number, line in enumerate(islice(lines, MAX_TITLE_ROWS + 1), start=1):
        for delimiter in ",;\t|":
            reader = csv.reader([line[:10_000]], delimiter=delimiter, skipinitialspace=True)
            cells = next(reader, [])
            columns = [_match_name(cell, _COLUMN_NAMES) for cell in cells]
            if KIND not in columns or {AMOUNT, COUNT}.isdisjoint(columns):
                continue
            for name in (name for name in columns if name and columns.count(name) > 1):
                raise CommitmentError(f"row {number}: two columns give the {name}; remove one")
            return number, delimiter, [cell.strip() for cell in cells]
    raise CommitmentError(f"it has no header; save it as CSV that starts with the line {HEADER}")


def _name_columns(titles: list[str]) -> list[str]:
    """Return what each column gives, or "". Of two optional columns that agree, the first wins."""
    columns = [_match_name(title, _COLUMN_NAMES) for title in titles]
    for index, title in enumerate(titles):
        name = columns[index] or _match_name(title, _OPTIONAL_COLUMN_NAMES)
        if name not in columns and not (name == END and UNTIL in columns):
            columns[index] = name
    return columns


def _read_rows(text: str, notes: list[str]) -> Iterator[tuple[int, dict[str, str]]]:
    """Yield the number of each row with a commitment, and its non-empty cells by column."""
    lines = io.StringIO(text, newline="")
    first, delimiter, titles = _find_header(lines)
    columns = _name_columns(titles)
    # A title such as "€ per hour" gives the currency of every row.
    title = titles[columns.index(AMOUNT)] if AMOUNT in columns else ""
    sign = next((char for char in title if unicodedata.category(char) == "Sc"), "$")
    currency = {} if sign == "$" else {CURRENCY: sign}
    ignored: dict[int, str] = {}
    reader = csv.reader(lines, delimiter=delimiter, skipinitialspace=True, strict=True)
    try:
        for row in reader:
            number, cells = first + reader.line_num, [cell.strip() for cell in row]
            start = next(filter(None, cells), "#")
            if start.startswith("#") or spreadsheets.TOTAL.fullmatch(start):
                continue
            if any(cells[len(columns) :]):
                raise CommitmentError(
                    f"row {number} has {len(cells)} cells, but the header has {len(columns)}; "
                    f"quote the values that contain {delimiter!r}"
                )
            pairs = list(zip(columns, cells, strict=False))
            named = {name: cell for name, cell in pairs if name and not _EMPTY.fullmatch(cell)}
            is_header = _match_name(named.get(KIND, ""), _COLUMN_NAMES) == KIND
            if not is_header and not named.keys().isdisjoint(_COLUMN_NAMES):
                _check_stray_zone(number, named, [c for n, c in pairs if n not in _COLUMN_NAMES])
                for index in (i for i, (name, cell) in enumerate(pairs) if cell and not name):
                    ignored[index] = repr(truncate_text(titles[index] or f"column {index + 1}"))
                yield number, named | currency
    except csv.Error as error:
        raise CommitmentError(f"row {first + reader.line_num}: {error}; close all quotes") from None
    if ignored:
        listed = ", ".join(ignored[index] for index in sorted(ignored))
        notes.append(f"these columns are not read: {listed}")


def _check_stray_zone(number: int, named: Mapping[str, str], others: list[str]) -> None:
    """A column under an unknown name must not silently widen what a commitment covers."""
    if ZONE not in named:
        for cell in others:
            if _REGION_OR_ZONE_ID.fullmatch(cell[:-1]) and cell[-1].isalpha():
                raise CommitmentError(f'row {number}: {cell!r} is a zone; name its column "{ZONE}"')


class _Row:
    """One row of a file whose decimal mark is ``mark``. It adds its assumptions to ``notes``."""

    def __init__(self, number: int, cells: Mapping[str, str], mark: str, notes: list[str]) -> None:
        self._number, self._cells, self._mark, self._notes = number, cells, mark, notes

    def _quote(self, column: str) -> str:
        return repr(truncate_text(self._cells[column])) if column in self._cells else "missing"

    def _get_word(self, column: str, default: str = "") -> str:
        return aws_terms.squash(self._cells.get(column, default))

    def _error(self, column: str, remedy: str) -> CommitmentError:
        return CommitmentError(f"row {self._number}: {column} is {self._quote(column)}; {remedy}")

    def _skip(self, column: str, remedy: str = "remove the row") -> _SkippedRowError:
        message = f"the commitment in row {self._number} has the {column} {self._quote(column)}"
        return _SkippedRowError(message, f"{remedy} in {SETTING}")

    def parse(self) -> Commitment:
        self._check_state()
        if _OTHER_SERVICES.fullmatch(self._get_word(KIND)):
            raise self._skip(KIND)
        if not (name := _match_name(self._cells.get(KIND, ""), _KIND_NAMES)):
            raise self._error(KIND, "use compute, ec2-instance or reserved")
        kind = CommitmentKind(name)
        for column in filter(self._cells.__contains__, _UNUSED_COLUMNS[kind]):
            raise self._error(column, f"leave it empty for the kind {kind}")
        count, amount = self._parse_amount(COUNT), self._parse_amount(AMOUNT)
        discount = self._parse_discount()
        if kind is CommitmentKind.RESERVED:
            if count is None:
                raise self._error(COUNT, "give the number of Reserved Instances")
            if (amount is None) == (discount is None):
                raise self._error(DISCOUNT, f"give either the discount or the total {AMOUNT}")
        elif amount is None:
            raise self._error(AMOUNT, "give this cluster's share of the hourly commitment")
        elif discount is None:
            raise self._error(DISCOUNT, "give the discount on on-demand prices, such as 28%")
        start = self._parse_optional_time(START)
        commitment = Commitment(
            kind=kind,
            instance_type=self._parse_instance_type(kind),
            zone=self._parse_zone(),
            count=count,
            usd_per_h=amount,
            discount=discount,
            until=self._parse_until() or self._parse_optional_time(END) or self._add_term(start),
            start=start,
            region="" if kind is CommitmentKind.COMPUTE else self._parse_region(),
        )
        if amount is not None and not aws_terms.is_usd(self._cells.get(CURRENCY, "USD")):
            raise self._skip(CURRENCY, "convert its amount to USD and change the currency")
        return self._with_platform(commitment) if kind is CommitmentKind.RESERVED else commitment

    def _check_state(self) -> None:
        state = self._get_word(STATE, "active")
        if state == "queued" and START not in self._cells:
            raise self._skip(STATE, f'give the date on which it begins in a column "{START}"')
        if state not in {"active", "queued"}:
            raise self._skip(STATE, "keep only the active and queued rows")

    def _parse_region(self) -> str:
        if REGION not in self._cells or _ANY_REGION.fullmatch(self._get_word(REGION)):
            return aws_terms.find_region(self._cells.get(SCOPE, ""))
        region = aws_terms.find_region(self._cells[REGION])
        if not (region or ZONE in self._cells):
            raise self._skip(REGION, "use a region code such as us-east-1")
        return region

    def _with_platform(self, reservation: Commitment) -> Commitment:
        if self._get_word(SCOPE) in {"availabilityzone", "zone", "zonal"} and not reservation.zone:
            raise self._skip(SCOPE, f'give its zone in a column "{ZONE}"')
        platform, tenancy = self._get_word(PLATFORM, "linux"), self._get_word(TENANCY, "default")
        is_windows = aws_terms.WINDOWS.fullmatch(platform) is not None
        is_dedicated = aws_terms.DEDICATED.fullmatch(tenancy) is not None
        if not (is_windows or aws_terms.LINUX.fullmatch(platform)):
            raise self._skip(PLATFORM, "keep only the rows for Linux/UNIX or Windows")
        if not (is_dedicated or aws_terms.SHARED.fullmatch(tenancy)):
            raise self._skip(TENANCY, "keep only the rows for default or dedicated tenancy")
        return replace(reservation, is_windows=is_windows, is_dedicated=is_dedicated)

    def _parse_instance_type(self, kind: CommitmentKind) -> str:
        column = FAMILY if FAMILY in self._cells and TYPE not in self._cells else TYPE
        name = self._cells.get(column, "").lower()
        has_size = get_family(name) != name
        if kind is CommitmentKind.RESERVED and not (_INSTANCE_TYPE.fullmatch(name) and has_size):
            raise self._error(column, "give the instance type with its size, such as m5.large")
        if kind is CommitmentKind.EC2_INSTANCE and (has_size or not _INSTANCE_TYPE.fullmatch(name)):
            raise self._error(column, "give the plan's instance family, such as m5")
        return name

    def _parse_zone(self) -> str:
        zone = self._cells.get(ZONE, "").lower()
        if zone and (_REGION_OR_ZONE_ID.fullmatch(zone) or not _ZONE.fullmatch(zone)):
            raise self._error(ZONE, "use a name such as us-east-1a, or none for the whole region")
        return zone

    def _parse_number(self, column: str, example: str, suffix: str = "") -> float:
        text = _UNITS.sub("", self._cells[column]).removesuffix(suffix)
        if _MAYBE_THOUSANDS.fullmatch(text) and text[-4] != self._mark:
            raise self._error(column, f"{text[-4]!r} may separate thousands, so write it without")
        if "." in text and "," in text:
            text = text.replace(min(".,", key=text.rindex), "")
        if not _NUMBER.fullmatch(text := text.replace(",", ".")):
            raise self._error(column, f"use {example}")
        return float(text)

    def _parse_amount(self, column: str) -> float | None:
        if column not in self._cells:
            return None
        example = f"a number above 0 and up to {MAX_AMOUNT:,}"
        if not 1 / MAX_AMOUNT <= (amount := self._parse_number(column, example)) <= MAX_AMOUNT:
            raise self._error(column, f"use {example}")
        return amount

    def _parse_discount(self) -> float | None:
        if DISCOUNT not in self._cells:
            return None
        example = f"a percentage up to {MAX_DISCOUNT:.0%}, such as 28%"
        discount = self._parse_number(DISCOUNT, example, "%")
        if self._cells[DISCOUNT].endswith("%") or discount > 1:
            discount = round(discount / 100, 9)
        if discount > MAX_DISCOUNT:
            raise self._error(DISCOUNT, f"use {example}")
        return discount

    def _parse_until(self) -> datetime | None:
        if UNTIL not in self._cells:
            return None
        times = self._list_times(UNTIL)
        if len(times) != 1:
            problem = "the day and the month can be swapped, so " if times else ""
            raise self._error(UNTIL, f"{problem}use a date such as 2027-06-30")
        return times[0]

    def _add_term(self, start: datetime | None) -> datetime | None:
        """Return the end of a commitment that has no end date."""
        for pattern, days in _TERMS.items():
            if start and re.fullmatch(pattern, self._get_word(TERM)):
                return start + timedelta(days=days)
        if TERM in self._cells:
            self._notes.append(
                f"row {self._number}: the term {self._quote(TERM)} gives no end date, so the "
                f'commitment never ends; add a column "{UNTIL}"'
            )
        return None

    def _parse_optional_time(self, column: str) -> datetime | None:
        """Of two meanings, return the one that gives the shorter term."""
        if column not in self._cells:
            return None
        if not (times := self._list_times(column)):
            if column == START and self._get_word(STATE) == "active":
                return None  # It has started, whenever that was.
            raise self._skip(column, "use a date such as 2027-06-30")
        if len(times) > 1:
            self._notes.append(
                f"row {self._number}: the day and the month of the {column} {self._quote(column)} "
                f"can be swapped, so the {'later' if column == START else 'earlier'} date is used"
            )
        return times[-1 if column == START else 0]

    def _list_times(self, column: str) -> list[datetime]:
        text = " ".join(self._cells[column].split()).removesuffix(" UTC")
        # An end date without a time includes that whole day.
        rest_of_day = timedelta(days=0 if ":" in text or column == START else 1)
        return sorted(
            {time + rest_of_day for time in _parse_times(text) if time.year in spreadsheets.YEARS}
        )


def _parse_times(text: str) -> Iterator[datetime]:
    """Yield every time that the text may stand for. Without a time zone it is in UTC.

    The formats are listed, because a parser that guesses, such as dateutil, completes "2028" or
    "May" from today's date.
    """
    if re.fullmatch(r"[0-9]{5}", text):
        yield spreadsheets.EPOCH + timedelta(days=int(text))
    with suppress(ValueError, OverflowError):
        time = datetime.fromisoformat(text)
        yield time.astimezone(UTC) if time.tzinfo else time.replace(tzinfo=UTC)
        return
    for pattern in (
        date + time for date in spreadsheets.DATE_FORMATS for time in spreadsheets.TIME_FORMATS
    ):
        if (":" in pattern) == (":" in text):
            with suppress(ValueError):
                yield datetime.strptime(text, pattern).replace(tzinfo=UTC)
