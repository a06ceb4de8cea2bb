"""Lists the windows of a pool and of its pods, each in the time zone of its first window."""

from collections.abc import Iterable, Iterator, Sequence
from datetime import date, datetime, timedelta
from itertools import islice

from unmoor.analysis.diagnosis.schema import GateCheck, GateResult, GateSection
from unmoor.model.core.node import Node
from unmoor.model.formatting import format_names
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.moment import add_seconds, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy.budgets import budgets
from unmoor.policy.schedules import pod_windows, windows
from unmoor.policy.schedules.pod_windows import Source
from unmoor.policy.schedules.windows import Window

MAX_LISTED_OVERLAPS = 3


def build_calendar(pool: NodePool, now: datetime) -> tuple[GateSection, ...]:
    """Return the calendar as one section, or none if the pool has no valid windows."""
    if not (parsed := windows.parse_windows(pool)[0]):
        return ()
    lines = list(_list_days(parsed, now))
    if free := [reason for reason in windows.REASONS if not windows.select_windows(pool, reason)]:
        lines.append(GateCheck("at any time", GateResult.INFO, ", ".join(free)))
    title = f"Maintenance windows in the next {windows.HORIZON_DAYS} days ({parsed[0].zone.key})"
    return (GateSection(title, tuple(lines)),)


def build_pod_calendars(
    view: View, pool: NodePool, nodes: Iterable[Node], now: datetime
) -> tuple[GateSection, ...]:
    """Return a section with a line for each set of windows that the pool's nodes have."""
    groups: dict[tuple[str, ...], tuple[list[Source], dict[str, None], dict[str, None]]] = {}
    for node in nodes:
        for reason in (budgets.UNDERUTILIZED, budgets.DRIFTED, budgets.EXPIRED):
            if sources := [*pod_windows.list_sources(view, node.name, reason)]:
                times = _list_overlaps(pool, sources, reason, now)
                key = (times, *(source.text for source in sources))
                _, reasons, node_names = groups.setdefault(key, (sources, {}, {}))
                reasons[reason] = node_names[node.name] = None
    lines = tuple(
        GateCheck(
            format_names([str(source.ref) for source in sources]),
            GateResult.INFO,
            f"{format_names([*node_names])} may go for {', '.join(reasons)}: {times}",
            evidence={"nodes": len(node_names)},
        )
        for (times, *_), (sources, reasons, node_names) in groups.items()
    )
    return (GateSection("Windows of its pods, within the pool's", lines),) if lines else ()


def _list_overlaps(pool: NodePool, sources: Sequence[Source], reason: str, now: datetime) -> str:
    if invalid := next((source for source in sources if source.errors), None):
        return f"at no time, because the windows of {invalid.ref} are invalid"
    if not (overlaps := pod_windows.list_overlaps(pool, sources, reason, now)):
        return "at no time, because the windows do not overlap"
    zone = windows.parse_text("", sources[0].text)[0][0].zone
    spans = ((max(start, now).astimezone(zone), end.astimezone(zone)) for start, end in overlaps)
    listed = (f"{_format_day(a.date())} {a:%H:%M} to {_format_end(a, b)}" for a, b in spans)
    return f"{', '.join(islice(listed, MAX_LISTED_OVERLAPS))} ({zone.key})"


def _format_end(start: datetime, end: datetime) -> str:
    return f"{end:%a %H:%M}" if end.date() != start.date() else f"{end:%H:%M}"


def _list_days(parsed: Sequence[Window], now: datetime) -> Iterator[GateCheck]:
    zone, until = parsed[0].zone, add_seconds(now, windows.HORIZON_S)
    today = now.astimezone(zone).date()
    days: dict[date, list[GateCheck]] = {
        today + timedelta(days=offset): [] for offset in range(windows.HORIZON_DAYS)
    }
    for opening, reasons in sorted(
        (opening, window.reasons)
        for window in parsed
        for opening in windows.list_openings([window], now, until)
    ):
        start, end = (at.astimezone(zone) for at in opening)
        state = " (open now)" if opening.start <= now else ""
        message = f"{start:%H:%M} to {_format_end(start, end)}{state}: {', '.join(reasons)}"
        gate = GateCheck(
            _format_day(start.date()),
            GateResult.INFO,
            message,
            evidence={"start": rfc3339(opening.start), "end": rfc3339(opening.end)},
        )
        # An opening that began yesterday comes first. One after the last day is left out.
        days.get(max(start.date(), today), []).append(gate)
    for day, gates in days.items():
        yield from gates or [GateCheck(_format_day(day), GateResult.INFO, "-")]


def _format_day(day: date) -> str:
    return f"{day:%a} {day.isoformat()}"
