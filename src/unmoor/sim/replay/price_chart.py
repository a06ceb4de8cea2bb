"""Draws price over time as an SVG, with one or more panels of a line for each controller."""

import math
from collections.abc import Iterator, Sequence
from html import escape
from typing import NamedTuple

WIDTH, PANEL_HEIGHT, LEGEND_HEIGHT = 720, 200, 36
LEFT, RIGHT, TOP, BOTTOM = 52, 20, 30, 30
"""The margins of the plot within a panel."""
MAX_TICKS = 6
MAX_MINUTES = 180
"""A longer time is shown in hours."""
STYLES = {"Karpenter": 'stroke="#b45309" stroke-dasharray="6 3"', "unmoor": 'stroke="#1d4ed8"'}


class PricePanel(NamedTuple):
    """``lines`` has the pairs of seconds and USD/h under Karpenter, and then under unmoor."""

    title: str
    lines: Sequence[Sequence[tuple[float, float]]]
    note: str = ""


def render_price_chart(panels: Sequence[PricePanel]) -> str:
    """Return the SVG."""
    height = LEGEND_HEIGHT + PANEL_HEIGHT * len(panels)
    parts = [
        (
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" role="img" '
            'font-family="sans-serif" font-size="12" fill="#1f2937">'
        ),
        "<title>The hourly price of the cluster over time, with Karpenter and with unmoor</title>",
        '<rect width="100%" height="100%" fill="#ffffff"/>',
    ]
    for index, (name, style) in enumerate(STYLES.items()):
        x = LEFT + 170 * index
        parts.append(f'<path d="M{x} 20h28" stroke-width="2" {style}/>')
        parts.append(f'<text x="{x + 34}" y="24">{name}</text>')
    for index, panel in enumerate(panels):
        parts.append(f'<g transform="translate(0 {LEGEND_HEIGHT + PANEL_HEIGHT * index})">')
        parts += _draw_panel(panel)
        parts.append("</g>")
    return "\n".join((*parts, "</svg>\n"))


def choose_ticks(low: float, high: float) -> Sequence[float]:
    """Return round values that enclose the range."""
    least = (high - low or 1) / MAX_TICKS
    power = 10 ** math.floor(math.log10(least))
    step = next(power * factor for factor in (1, 2, 5, 10) if power * factor >= least)
    first = math.floor(low / step)
    return [n * step for n in range(first, max(math.ceil(high / step), first + 1) + 1)]


def _draw_panel(panel: PricePanel) -> Iterator[str]:
    points = [point for line in panel.lines for point in line]
    end_s = max(at_s for at_s, _ in points)
    unit, unit_s = ("minute", 60) if end_s <= MAX_MINUTES * 60 else ("hour", 3600)
    # A last sample that is slightly late must not add a tick.
    times = choose_ticks(0, 0.99 * end_s / unit_s)
    prices = choose_ticks(min(usd for _, usd in points), max(usd for _, usd in points))

    def to_x(time: float) -> str:
        return f"{LEFT + (WIDTH - LEFT - RIGHT) * time / times[-1]:.1f}"

    def to_y(usd_per_h: float) -> str:
        share = (prices[-1] - usd_per_h) / (prices[-1] - prices[0])
        return f"{TOP + (PANEL_HEIGHT - TOP - BOTTOM) * share:.1f}"

    title = f"{panel.title}: USD/h by {unit}" + (f". {panel.note}" if panel.note else "")
    yield f'<text x="{LEFT}" y="18">{escape(title)}</text>'
    for price in prices:
        yield f'<path d="M{LEFT} {to_y(price)}H{WIDTH - RIGHT}" stroke="#e5e7eb"/>'
        yield f'<text x="{LEFT - 6}" y="{to_y(price)}" dy="4" text-anchor="end">{price:g}</text>'
    for time in times:
        y = PANEL_HEIGHT - BOTTOM + 16
        yield f'<text x="{to_x(time)}" y="{y}" text-anchor="middle">{time:g}</text>'
    for samples, style in zip(panel.lines, STYLES.values(), strict=True):
        line = " ".join(f"{to_x(at_s / unit_s)},{to_y(usd)}" for at_s, usd in samples)
        yield f'<polyline points="{line}" fill="none" stroke-width="2" {style}/>'
