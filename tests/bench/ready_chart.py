"""Draws the ready pods during a bad image, with a line for each controller."""

from collections.abc import Iterator, Mapping, Sequence
from statistics import fmean
from typing import Any

from tests.bench.availability_meter import READY_PODS
from tests.bench.policies import DEFAULT_PAIR
from unmoor.sim.replay.price_chart import choose_ticks

TEMPLATE_CHANGES = "templateChangeSeconds"
WIDTH, HEIGHT = 480, 330
"""A narrow image keeps its text readable when it is scaled to the width of a phone."""
LEFT, RIGHT, TOP, BOTTOM = 46, 462, 112, 278
"""The edges of the plot."""
TITLE = "Ready pods during a bad node image"
STYLE = """
svg { --paper: #fff; --ink: #1f2328; --grid: #d8dee4; --karpenter: #b45309; --unmoor: #1d4ed8 }
@media (prefers-color-scheme: dark) {
  svg { --paper: #0d1117; --ink: #e6edf3; --grid: #30363d; --karpenter: #f5a524; --unmoor: #6cb6ff }
}
rect { fill: var(--paper) }
text { fill: var(--ink); font: 16px sans-serif }
path { fill: none; stroke: var(--grid) }
.event { stroke: var(--ink); stroke-dasharray: 2 4 }
.karpenter { stroke: var(--karpenter); stroke-width: 3; stroke-dasharray: 7 3 }
.unmoor { stroke: var(--unmoor); stroke-width: 3 }
"""
"""The image has its own background, in case the page's theme differs from the system's."""


def select_series(seeds: Mapping[str, Mapping[str, Any]]) -> dict[str, Any] | None:
    """Return what the chart needs of the first seed, whatever its outcome."""
    seed, runs = next(iter(seeds.items()))
    if not all(READY_PODS in runs.get(name, ()) for name in DEFAULT_PAIR.runs):
        return None
    keys = (READY_PODS, TEMPLATE_CHANGES)
    return {"seed": seed} | {name: {k: runs[name][k] for k in keys} for name in DEFAULT_PAIR.runs}


def describe_lowest(series: Mapping[str, Any], name: str) -> str:
    _, ready, desired = min(series[name][READY_PODS], key=lambda point: point[1])
    return f"{ready} of {desired}"


def render_chart(series: Mapping[str, Any]) -> str:
    """Return the SVG for a result of ``select_series``."""
    size = f'viewBox="0 0 {WIDTH} {HEIGHT}" width="{WIDTH * 1.25:g}"'
    parts = (
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} role="img">',
        f"<title>{TITLE}</title>",
        f"<style>{STYLE}</style>",
        '<rect width="100%" height="100%" rx="6"/>',
        f'<text x="12" y="24" style="font-weight: bold">{TITLE}</text>',
        *_draw_legend(series),
        *_Plot([series[name] for name in DEFAULT_PAIR.runs]).draw(),
        "</svg>\n",
    )
    return "\n".join(parts)


def _draw_legend(series: Mapping[str, Any]) -> Iterator[str]:
    labels = {DEFAULT_PAIR.unmoor: "with unmoor", DEFAULT_PAIR.karpenter: "Karpenter alone"}
    for y, (name, label) in zip((44, 66), labels.items(), strict=True):
        yield f'<path class="{name.lower()}" d="M12 {y}h27"/>'
        lowest = describe_lowest(series, name)
        yield f'<text x="{LEFT}" y="{y + 5}">{label}: {lowest} at the lowest</text>'


class _Plot:
    """The axes and the lines. The axis of the pods starts at zero."""

    def __init__(self, runs: Sequence[Mapping[str, Any]]) -> None:
        self._runs = runs
        points = [point for run in runs for point in run[READY_PODS]]
        self._end_s = max(at_s for at_s, _, _ in points)
        self._most = max(desired for _, _, desired in points)

    def _to_x(self, at_s: float) -> str:
        return f"{LEFT + (RIGHT - LEFT) * at_s / self._end_s:.1f}"

    def _to_y(self, pods: float) -> str:
        return f"{BOTTOM - (BOTTOM - TOP) * pods / self._most:.1f}"

    def draw(self) -> Iterator[str]:
        yield from self._draw_axes()
        changes = zip(*(run[TEMPLATE_CHANGES] for run in self._runs), strict=False)
        for label, times in zip(("bad image", "revert"), changes, strict=False):
            x = self._to_x(fmean(times))  # The runs are at most a few seconds apart.
            yield f'<path class="event" d="M{x} {TOP - 26}V{BOTTOM}"/>'
            yield f'<text x="{x}" dx="6" y="{TOP - 12}">{label}</text>'
        for name, run in zip(DEFAULT_PAIR.runs, self._runs, strict=True):
            (_, first, _), *others = run[READY_PODS]
            steps = "".join(f"H{self._to_x(at_s)}V{self._to_y(ready)}" for at_s, ready, _ in others)
            yield f'<path class="{name.lower()}" d="M{LEFT} {self._to_y(first)}{steps}"/>'

    def _draw_axes(self) -> Iterator[str]:
        ticks = (pods for pods in choose_ticks(0, self._most) if pods < 0.88 * self._most)
        for pods in (*ticks, self._most):
            y = self._to_y(pods)
            yield f'<path d="M{LEFT} {y}H{RIGHT}"/>'
            yield f'<text x="{LEFT - 6}" y="{y}" dy="5" text-anchor="end">{pods:g}</text>'
        for minute in choose_ticks(0, self._end_s / 60):
            if minute * 60 <= self._end_s:
                x = self._to_x(minute * 60)
                yield f'<text x="{x}" y="{BOTTOM + 20}" text-anchor="middle">{minute:g}</text>'
        middle = (LEFT + RIGHT) // 2
        yield f'<text x="{middle}" y="{HEIGHT - 10}" text-anchor="middle">minutes</text>'
