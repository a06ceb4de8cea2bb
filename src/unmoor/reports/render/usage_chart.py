"""Draws a pool's measures as SVG bar charts, with one bar for each day. A gap has no bar."""

from collections.abc import Iterator, Sequence
from itertools import groupby
from math import ceil

from unmoor.analysis.usage_report import ReportDay
from unmoor.model.usage_record import Stage
from unmoor.reports.render.usage_wording import format_number

HEIGHT, TOP, BOTTOM = 130, 26, 20
"""In pixels. Widths are percentages, so a chart fits any screen without shrinking its text."""
MIN_SLOTS = 14
MAX_DATE_LABELS = 5
CHARTS = {
    "cost_per_unit_hour": "USD per unit hour",
    "evictions_per_pod_day": "Evictions per pod and day",
    "downtime_seconds_per_pod_day": "Seconds down per pod and day",
}
STAGE_NAMES = {
    Stage.BEFORE: "without unmoor",
    Stage.CLEANUP: "first day",
    Stage.AFTER: "with unmoor",
}


def render_charts(days: Sequence[ReportDay]) -> str:
    """Return a legend and the charts. They hold only dates, numbers and fixed words."""
    stages = {day.stage for day in days}
    legend = "".join(
        f'<span class="{stage}">{name}</span>'
        for stage, name in STAGE_NAMES.items()
        if stage in stages
    )
    charts = (
        f'<svg height="{HEIGHT}" role="img" aria-label="{title}">'
        f"{''.join(_draw_chart(days, field, title))}</svg>"
        for field, title in CHARTS.items()
    )
    return f'<p class="stages">{legend}</p>{"".join(charts)}'


def _draw_chart(days: Sequence[ReportDay], field: str, title: str) -> Iterator[str]:
    dates = [list(stages) for _, stages in groupby(days, key=lambda day: day.date)]
    slots = max(len(dates), MIN_SLOTS)
    slot, base = 100 / slots, HEIGHT - BOTTOM
    highest = max(getattr(day, field) or 0.0 for day in days) or 1.0
    yield f'<text y="16">{title}</text>'
    for y, value in ((TOP, highest), (base, 0.0)):
        yield f'<line x2="100%" y1="{y}" y2="{y}"/>'
        yield f'<text x="-6" y="{y + 4}" text-anchor="end">{format_number(value)}</text>'
    for index, stages in enumerate(dates):
        width = 0.85 * slot / len(stages)
        for part, day in enumerate(stages):
            if (value := getattr(day, field)) is None or day.stage is None:
                continue
            height = max((base - TOP) * value / highest, 2)  # A zero must not look like a gap.
            yield (
                f'<rect class="{day.stage}" x="{index * slot + part * width:.2f}%" '
                f'y="{base - height:.1f}" width="{width:.2f}%" height="{height:.1f}"><title>'
                f"{day.date}, {STAGE_NAMES[day.stage]}, {day.hours:.1f} hours: "
                f"{format_number(value)}</title></rect>"
            )
        if index % ceil(slots / MAX_DATE_LABELS) == 0:
            label = f"{stages[0].date:%m-%d}"
            yield f'<text x="{index * slot:.2f}%" y="{HEIGHT - 4}">{label}</text>'
