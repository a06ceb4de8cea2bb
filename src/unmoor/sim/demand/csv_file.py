"""Reads replica counts from CSV: one row per sample, or one row per time and a column per workload.

The file is read as spreadsheets save it: any common encoding and separator, title rows, further
columns, totals, and rows in any order. An empty count is a gap. A value with two meanings is
rejected.
"""

import csv
import re
import unicodedata
from array import array
from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import lru_cache
from itertools import chain, islice
from pathlib import Path
from typing import NamedTuple

from unmoor.errors import Failure
from unmoor.inputs.files import MAX_DOCUMENT_BYTES, OUT_OF_MEMORY, InputError, read_text
from unmoor.model.config.aws_terms import squash
from unmoor.model.formatting import format_names
from unmoor.model.spreadsheets import TOTAL
from unmoor.model.validation import truncate_text
from unmoor.sim.demand.recording import MAX_REPLICAS, Recording, ReplicaSeries, WorkloadName
from unmoor.sim.demand.times import parse_times

HEADER = "time,namespace,workload,replicas"
MAX_TITLE_ROWS = 50
_SIZE_REMEDY = "export a shorter time or a longer step, or use --demand prometheus"
_LINE = re.compile(r"[^\r\n]*(?:\r\n?|\n)|[^\r\n]+")
_COLUMN_NAMES = {
    "date": "date|day",
    "time": "(date)?time(stamp)?(utc)?",
    "kind": "(workload)?(kind|type)",
    "namespace": "namespace|ns",
    "workload": "workload(name)?|name",
    "deployment": "deployment(name)?",
    "statefulset": "statefulset(name)?",
    "replicas": "(desired|spec)?replicas?(count)?|count|pods|value",
}
_NAME_COLUMNS = ("workload", "deployment", "statefulset")
_KINDS = {"deployment": "deploy(ments?)?(apps)?", "statefulset": "(sts|statefulsets?)(apps)?"}
_QUALIFIED_NAME = re.compile(r"([a-z.]+/)?[a-z0-9-]+ ?/ ?[a-z0-9.-]+", re.IGNORECASE)
_BARE_NAME = re.compile(r"[0-9]*[a-z][a-z0-9.-]*", re.IGNORECASE)
_SERIES_LABEL = re.compile(r'[{,] *(namespace|deployment|statefulset)="([^"]+)"')
_EMPTY = re.compile(r"[-\u2013\u2014]*|#?n/?a|nan|null|none|undefined", re.IGNORECASE)
_NUMBER = re.compile(r"\+?\d{1,9}([.,]\d*)?(e\+?\d{1,2})?", re.ASCII | re.IGNORECASE)
_MAYBE_THOUSANDS = re.compile(r"[1-9]\d{0,2}[.,]\d{3}")


class _Header(NamedTuple):
    """``columns`` has the index of each known column, and ``workloads`` those of a wide file."""

    row: int
    delimiter: str
    titles: list[str]
    columns: dict[str, int]
    workloads: dict[int, WorkloadName]
    bare: dict[int, WorkloadName]
    """The columns with a title such as ``web``. They are workloads if they hold only counts."""


def read_recording(file: str) -> Recording:
    """Raises Failure, which names the file, the row, the value and the remedy."""
    try:
        return _parse(Path(file).name, read_text(file, MAX_DOCUMENT_BYTES, _SIZE_REMEDY))
    except InputError as error:
        if error.parts is not OUT_OF_MEMORY:
            raise Failure(f"--demand {file}: {error}") from None
    except MemoryError:
        pass  # The samples are freed only after this block.
    raise Failure(f"--demand {file}: it does not fit into memory; {_SIZE_REMEDY}")


def _parse(source: str, text: str) -> Recording:
    # A StringIO would copy the text at four bytes for each character.
    lines = (unicodedata.normalize("NFKC", line[0]) for line in _LINE.finditer(text))
    start = list(islice(lines, MAX_TITLE_ROWS + 1))
    header = _find_header(start)
    first_rows: dict[str, int] = {}
    # Each sample is two numbers: the first row with its time, and its count.
    samples: defaultdict[WorkloadName, array[int]] = defaultdict(lambda: array("I"))
    rejected: dict[WorkloadName, InputError] = {}
    for row, time, name, cell in _read_cells(chain(start[header.row :], lines), header):
        if (count := _parse_count(cell)) is None or name in rejected:
            continue
        if count < 0:
            rejected[name] = _explain_count(cell, row)
            if name not in header.bare.values():
                raise rejected[name]
            samples.pop(name, None)
        elif not name.name:
            raise InputError("the workload is missing; add its name", f"row {row}")
        else:
            samples[name].extend((first_rows.setdefault(time, row), count))
    if not samples:
        empty = InputError("it has no replica counts; add rows below the header")
        raise next(iter(rejected.values()), empty)
    times = {first_rows[time]: at_s for time, at_s in parse_times(first_rows).items()}
    series = {name: ReplicaSeries() for name in sorted(samples)}
    for name, own in series.items():
        numbers = samples.pop(name)
        own.extend(zip(map(times.__getitem__, numbers[::2]), numbers[1::2], strict=True))
    recording = Recording(source, series)
    recording.notes = tuple(_describe_unread(header, rejected))
    return recording


def _read_cells(
    lines: Iterator[str], header: _Header
) -> Iterator[tuple[int, str, WorkloadName, str]]:
    """Yield the row, the time, the workload and the text of each count."""
    columns, workloads = header.columns, header.workloads | header.bare
    times = [columns[column] for column in ("date", "time") if column in columns]
    naming = {c: columns[c] for c in ("kind", "namespace", *_NAME_COLUMNS) if c in columns}
    names: dict[tuple[str, ...], WorkloadName] = {}
    for row, cells in _read_rows(lines, header):
        time = " ".join(map(cells.__getitem__, times))
        for index, name in workloads.items():
            yield row, time, name, cells[index]
        if not workloads:
            if (key := tuple(map(cells.__getitem__, naming.values()))) not in names:
                names[key] = _read_name(dict(zip(naming, key, strict=True)))
            yield row, time, names[key], cells[columns["replicas"]]


def _describe_unread(header: _Header, rejected: dict[WorkloadName, InputError]) -> Iterator[str]:
    """Name the columns of a wide file that are left out, since each may be meant as a workload."""
    for name, error in rejected.items():
        yield f"the column {truncate_text(name.name)} is left out ({error})"
    read = {*header.workloads, *header.bare, *map(header.columns.get, ("date", "time"))}
    others = [truncate_text(t) for index, t in enumerate(header.titles) if t and index not in read]
    if others and (header.workloads or header.bare):
        yield f"columns without a title such as shop/web are left out: {format_names(others)}"


def _find_header(lines: Sequence[str]) -> _Header:
    """A title row such as ``Date,Monday`` looks like a header of bare names, so those come last."""
    candidates: list[_Header] = []
    for header in _list_headers(lines):
        if header.workloads or not header.bare:
            candidates = [header]
            break
        if header.columns.keys() <= {"date", "time"}:
            candidates.append(header)
    if not candidates:
        raise InputError(f"it has no header; save it as CSV that starts with the line {HEADER}")
    header = max(candidates, key=lambda candidate: len(candidate.bare))
    known = [_match_column(title) for title in header.titles]
    if twice := [name for name in header.columns if known.count(name) > 1]:
        raise InputError(f"two columns give the {twice[0]}; remove one", f"row {header.row}")
    return header


def _list_headers(lines: Sequence[str]) -> Iterator[_Header]:
    for row, line in enumerate(lines, start=1):
        for delimiter in ",;\t|":
            try:
                cells = next(csv.reader([line], delimiter=delimiter, skipinitialspace=True), [])
            except csv.Error:
                continue
            titles = [cell.strip() for cell in cells]
            known = [_match_column(title) for title in titles]
            columns = {name: index for index, name in enumerate(known) if name}
            is_long = "replicas" in columns and not columns.keys().isdisjoint(_NAME_COLUMNS)
            workloads = {
                index: name
                for index, title in enumerate(titles)
                if not is_long and (name := _read_title(title))
            }
            bare = {
                index: _build_name("", "", title)
                for index, title in enumerate(titles)
                if not (is_long or known[index]) and _is_bare_name(title)
            }
            if columns.keys() & {"date", "time"} and (is_long or workloads or bare):
                yield _Header(row, delimiter, titles, columns, workloads, bare)


def _is_bare_name(title: str) -> bool:
    return bool(_BARE_NAME.fullmatch(title)) and ("-" in title or not TOTAL.fullmatch(title))


def _match_column(title: str) -> str:
    word = "" if title.count("/") and squash(title) != "datetime" else squash(title)
    return next((name for name, names in _COLUMN_NAMES.items() if re.fullmatch(names, word)), "")


def _read_rows(lines: Iterator[str], header: _Header) -> Iterator[tuple[int, list[str]]]:
    """Yield the number and the cells of each row, except for comments, totals and headers."""
    reader = csv.reader(lines, delimiter=header.delimiter, skipinitialspace=True, strict=True)
    width, time = len(header.titles), header.columns.get("time", header.columns.get("date", 0))
    try:
        for values in reader:
            row, cells = header.row + reader.line_num, list(map(str.strip, values))
            start = next(filter(None, cells), "#")
            is_header = cells == header.titles
            cells += [""] * (width - len(cells))
            # A workload may be called "total", but then its row has a time.
            is_total = TOTAL.fullmatch(start) and not re.search(r"\d", cells[time])
            if start.startswith("#") or is_total or is_header:
                continue
            if any(cells[width:]):
                raise InputError(
                    f"it has {len(cells)} cells, but the header has {width}; quote the values that "
                    f"contain {header.delimiter!r}",
                    f"row {row}",
                )
            yield row, cells
    except csv.Error as error:
        row = header.row + reader.line_num
        raise InputError(f"{error}; close all quotes", f"row {row}") from None


def _read_title(title: str) -> WorkloadName | None:
    """Return the workload of a column: ``shop/web``, or a series as Grafana exports it."""
    if _QUALIFIED_NAME.fullmatch(title):
        return _build_name("", "", title)
    name = _read_name(dict(_SERIES_LABEL.findall(title)))
    return name if name.name else None


def _read_name(cells: dict[str, str]) -> WorkloadName:
    column = next((name for name in _NAME_COLUMNS if cells.get(name)), "workload")
    kind = cells.get("kind", "") if column == "workload" else column
    return _build_name(kind, cells.get("namespace", ""), cells.get(column, ""))


def _build_name(kind: str, namespace: str, workload: str) -> WorkloadName:
    """Kubernetes names are in lower case and end without a period, whatever was typed."""
    *path, name = (part.strip(" .") for part in workload.lower().split("/"))
    namespace = namespace.lower().strip(" .")
    # A namespace may be called "deploy", so a prefix is a kind only if another part names one.
    if path and _match_kind(path[0]) and (path[1:] or namespace not in {"", path[0]}):
        kind = path.pop(0)
    return WorkloadName(_match_kind(kind) or squash(kind), "/".join(path) or namespace, name)


def _match_kind(text: str) -> str:
    return next((kind for kind, names in _KINDS.items() if re.fullmatch(names, squash(text))), "")


@lru_cache(maxsize=2**10)
def _parse_count(cell: str) -> int | None:
    """Return None for an empty cell, and -1 for an invalid one."""
    if _EMPTY.fullmatch(cell):
        return None
    text = re.sub(r"[\s']", "", cell)
    if not _NUMBER.fullmatch(text) or _MAYBE_THOUSANDS.fullmatch(text):
        return -1
    count = float(text.replace(",", "."))
    return int(count) if count.is_integer() and count <= MAX_REPLICAS else -1


def _explain_count(cell: str, row: int) -> InputError:
    remedy = f"use a whole number from 0 to {MAX_REPLICAS}"
    if _MAYBE_THOUSANDS.fullmatch(cell):
        remedy = f"{cell[-4]!r} may separate thousands or decimals, so write it without a separator"
    return InputError(f"the replicas are {truncate_text(cell)!r}; {remedy}", f"row {row}")
