"""Draws price over time as an SVG, with a panel for each seed and a line for each controller."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

WIDTH, PANEL_HEIGHT, LEGEND_HEIGHT = 720, 200, 36
LEFT, RIGHT, TOP, BOTTOM = 52, 20, 30, 30
"""The margins of the plot within a panel."""
MAX_TICKS = 6
LINE_STYLES = {
    "Karpenter": 'stroke="#b45309" stroke-dasharray="6 3"',
    "unmoor": 'stroke="#1d4ed8"',
}


def render_chart(seeds: Mapping[str, Mapping[str, Any]]) -> str:
    """Return the SVG. Each controller of each seed has ``prices``: pairs of seconds and USD/h."""
    height = LEGEND_HEIGHT + PANEL_HEIGHT * len(seeds)
    parts = [
        (
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" role="img" '
            'font-family="sans-serif" font-size="12" fill="#1f2937">'
        ),
        "<title>The hourly price of the cluster over time, with Karpenter and with unmoor</title>",
        '<rect width="100%" height="100%" fill="#ffffff"/>',
    ]
    for index, (name, style) in enumerate(LINE_STYLES.items()):
        x = LEFT + 130 * index
        parts.append(f'<path d="M{x} 20h28" stroke-width="2" {style}/>')
        parts.append(f'<text x="{x + 34}" y="24">{name}</text>')
    for index, (seed, measured) in enumerate(seeds.items()):
        parts.append(f'<g transform="translate(0 {LEGEND_HEIGHT + PANEL_HEIGHT * index})">')
        parts += _draw_panel(seed, measured)
        parts.append("</g>")
    return "\n".join((*parts, "</svg>\n"))


def _choose_ticks(low: float, high: float) -> Sequence[float]:
    """Return round values that enclose the range."""
    least = (high - low or 1) / MAX_TICKS
    power = 10 ** math.floor(math.log10(least))
    step = next(power * factor for factor in (1, 2, 5, 10) if power * factor >= least)
    first = math.floor(low / step)
    return [n * step for n in range(first, max(math.ceil(high / step), first + 1) + 1)]


def _draw_panel(seed: str, measured: Mapping[str, Any]) -> Iterator[str]:
    points = [point for name in LINE_STYLES for point in measured[name]["prices"]]
    minutes = _choose_ticks(0, round(max(at_s for at_s, _ in points) / 60))
    prices = _choose_ticks(min(usd for _, usd in points), max(usd for _, usd in points))

    def to_x(minute: float) -> str:
        return f"{LEFT + (WIDTH - LEFT - RIGHT) * minute / minutes[-1]:.1f}"

    def to_y(usd_per_h: float) -> str:
        share = (prices[-1] - usd_per_h) / (prices[-1] - prices[0])
        return f"{TOP + (PANEL_HEIGHT - TOP - BOTTOM) * share:.1f}"

    spent = ", ".join(f"{name} {measured[name]['spent_usd']:.2f} USD" for name in LINE_STYLES)
    yield f'<text x="{LEFT}" y="18">Seed {seed}: USD/h by minute. Spent: {spent}</text>'
    for price in prices:
        yield f'<path d="M{LEFT} {to_y(price)}H{WIDTH - RIGHT}" stroke="#e5e7eb"/>'
        yield f'<text x="{LEFT - 6}" y="{to_y(price)}" dy="4" text-anchor="end">{price:g}</text>'
    for minute in minutes:
        y = PANEL_HEIGHT - BOTTOM + 16
        yield f'<text x="{to_x(minute)}" y="{y}" text-anchor="middle">{minute:g}</text>'
    for name, style in LINE_STYLES.items():
        line = " ".join(f"{to_x(at_s / 60)},{to_y(usd)}" for at_s, usd in measured[name]["prices"])
        yield f'<polyline points="{line}" fill="none" stroke-width="2" {style}/>'
