"""Lists a pool's maintenance windows day by day, in the time zone of its first window."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import date, datetime, timedelta

from unmoor.analysis.explain.schema import GateCheck, GateResult, GateSection
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.moment import add_seconds, rfc3339
from unmoor.policy.disruption.limits import windows
from unmoor.policy.disruption.limits.windows import Window


def build_calendar(pool: NodePool, now: datetime) -> tuple[GateSection, ...]:
    """Return the calendar as one section, or none if the pool has no valid windows."""
    if not (parsed := windows.parse_windows(pool)[0]):
        return ()
    lines = list(_list_days(parsed, now))
    if free := [reason for reason in windows.REASONS if not windows.select_windows(pool, reason)]:
        lines.append(GateCheck("at any time", GateResult.INFO, ", ".join(free)))
    title = f"Maintenance windows in the next {windows.HORIZON_DAYS} days ({parsed[0].zone.key})"
    return (GateSection(title, tuple(lines)),)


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
        end_day = f"{end:%a} " if end.date() != start.date() else ""
        state = " (open now)" if opening.start <= now else ""
        message = f"{start:%H:%M} to {end_day}{end:%H:%M}{state}: {', '.join(reasons)}"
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
