"""Renders ``unmoor history --pods`` as text or CSV."""

import csv
import io
from collections.abc import Iterator, Sequence

from unmoor.analysis.move_history import EVENT_TTL_NOTE, MoveCoverage, MoveHistory
from unmoor.model.formatting import format_names, pluralize
from unmoor.model.moment import rfc3339
from unmoor.model.move_record import MoveRecord
from unmoor.reports.render.history_text import format_table
from unmoor.reports.render.reports import wrap
from unmoor.reports.render.spreadsheets import protect_cell


def format_text(history: MoveHistory, event_problem: str) -> Iterator[str]:
    moves = history.moves
    yield f"{pluralize(len(moves), 'pod')} moved." if moves else "No recorded move matches."
    for sentence in describe_coverage(history.coverage, event_problem):
        yield from wrap("", sentence)
    if not moves:
        return
    header = ("TIME", "ACTION", "POD")
    cells = ((rfc3339(m.moved_at), m.action, f"{m.namespace}/{m.pod}") for m in moves)
    heading, *rows = format_table([header, *cells])
    yield from ("", heading)
    for move, row in zip(moves, rows, strict=True):
        yield row
        parts = (move.workload or "bare pod", f"node {move.node}", move.command)
        yield from wrap("  ", ", ".join(filter(None, (*parts, move.describe_request()))))
        yield from wrap("  ", move.cause)
        yield from wrap("  ", move.describe_overrides())


def describe_coverage(coverage: MoveCoverage, event_problem: str) -> Iterator[str]:
    """``event_problem`` says why the events were not read."""
    if event_problem:
        yield f"The drains of other clients are missing, because {event_problem}."
    elif coverage.events_since:
        since = rfc3339(coverage.events_since)
        yield f"The events of moves reach back to {since}. {EVENT_TTL_NOTE}"
    else:
        yield f"No event records a move. {EVENT_TTL_NOTE}"
    if coverage.since:
        yield f"The stored commands reach back to {rfc3339(coverage.since)}."
    if coverage.is_truncated:
        yield "Older commands may have been deleted; unmoor.disruptionHistoryLimit keeps more."
    for command, count in coverage.omitted.items():
        yield f"{command} was too large to store {pluralize(count, 'more move')}."
    if missing := coverage.missing:
        yield (
            f"No record is stored for {pluralize(sum(missing.values()), 'pod')} that left the "
            f"nodes of {format_names([*missing])}. That happens if a pod ends or is deleted by "
            "something else, or if the controller stops before it has stored the move."
        )
    yield 'The lines "moved pod" in unmoor\'s log have every move, for as long as you keep them.'


def render_csv(moves: Sequence[MoveRecord]) -> str:
    text = io.StringIO()
    writer = csv.DictWriter(text, list(MoveRecord().to_fields()), lineterminator="\n")
    writer.writeheader()
    for move in moves:
        fields = move.to_fields() | {"overridden": "; ".join(move.overridden)}
        cells = {key: protect_cell(str(value)) for key, value in fields.items() if value}
        writer.writerow(cells | {"movedAt": rfc3339(move.moved_at)})
    return text.getvalue()
