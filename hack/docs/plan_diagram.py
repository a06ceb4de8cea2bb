"""Renders the plan of the worked example in docs/contribute/engine.md as an SVG bar chart.

The output depends only on the engine's result and is reproducible byte for byte.
"""

import html
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from tests.support.engine.worked_example import BOUND_POD, NODE, PODS, STATE, TYPES
from unmoor.engine import solver
from unmoor.engine.pods.requests import pod_requests
from unmoor.engine.results import SchedulingResult
from unmoor.model import names
from unmoor.model.formatting import format_usd_per_h

WIDTH, LEFT, TOP, ROW, BAR = 760, 150, 46, 74, 34
CPU_WIDTH = 130
"""Pixels per CPU."""
MIN_BLOCK_WIDTH = 3
"""The width of a pod without a CPU request."""
STYLE = """
text { font: 13px sans-serif; fill: #24292f }
.small { font-size: 12px; fill: #57606a }
.there { fill: #d0d7de; stroke: #57606a }
.placed { fill: #b6e3ff; stroke: #0969da }
.refused { fill: #ffd7d5; stroke: #cf222e }
.node { fill: #ffffff; stroke: #57606a }
.machine { fill: #ffffff; stroke: #0969da; stroke-dasharray: 5 4 }
.paper { fill: #ffffff }
"""


class Block(NamedTuple):
    """A pod, drawn as wide as its CPU request."""

    name: str
    cpu: float
    style: str


class Bar(NamedTuple):
    """A node or machine with its pods from left to right."""

    name: str
    style: str
    cpu: float
    pods: list[Block]
    caption: str


def render_worked_example() -> str:
    """Solve the example and render the result."""
    bars = list(_build_bars(solver.solve(STATE, PODS)))
    height = TOP + ROW * len(bars)
    return "\n".join(
        (
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}">',
            f"<style>{STYLE}</style>",
            f'<rect class="paper" width="{WIDTH}" height="{height}"/>',
            *(_text(LEFT + cpu * CPU_WIDTH, 34, f"{cpu} cpu", "small") for cpu in range(5)),
            *(line for row, bar in enumerate(bars) for line in _render_bar(TOP + row * ROW, bar)),
            "</svg>",
            "",
        )
    )


def _build_bars(plan: SchedulingResult) -> Iterator[Bar]:
    cpu_requests = {pod.key: _cpu(pod_requests(pod)) for pod in (BOUND_POD, *PODS)}
    pod_names = {pod.key: pod.metadata.name for pod in (BOUND_POD, *PODS)}

    def blocks_on(node_name: str) -> list[Block]:
        keys = [key for key, target in plan.placements.items() if target == node_name]
        return [Block(pod_names[key], cpu_requests[key], "placed") for key in keys]

    existing = Block(pod_names[BOUND_POD.key], cpu_requests[BOUND_POD.key], "there")
    yield Bar(
        NODE.name,
        "node",
        _cpu(NODE.allocatable),
        [existing, *blocks_on(NODE.name)],
        "existing node in zone 1",
    )
    types = {instance_type.name: instance_type for instance_type in TYPES}
    for node_claim in plan.node_claims:
        zone = (node_claim.requirements.get(names.ZONE).only_value or "").removeprefix("test-")
        cheapest = types[node_claim.instance_types[0]]
        allocatable = _cpu(cheapest.allocatable)
        caption = (
            f"new machine in {zone.replace('-', ' ')}: {cheapest.name}, "
            f"{allocatable:g} of {_cpu(cheapest.capacity):g} cpu for pods, "
            f"{format_usd_per_h(node_claim.price_usd_per_h)}"
        )
        yield Bar(node_claim.name, "machine", allocatable, blocks_on(node_claim.name), caption)
    for key, (failure, *_) in plan.unschedulable.items():
        block = Block(pod_names[key], cpu_requests[key], "refused")
        yield Bar("unschedulable", "", 0, [block], str(failure))


def _cpu(amounts: Mapping[str, int]) -> float:
    return amounts.get("cpu", 0) / 1000


def _render_bar(top: int, bar: Bar) -> Iterator[str]:
    yield _text(14, top + 22, bar.name)
    if bar.style:
        yield _box(LEFT, top, bar.cpu, bar.style)
    x = float(LEFT)
    for block in bar.pods:
        yield _box(x, top, block.cpu, block.style)
        yield _text(x + 8, top + 22, block.name)
        x += block.cpu * CPU_WIDTH
    yield _text(LEFT, top + BAR + 17, bar.caption, "small")


def _box(x: float, top: int, cpu: float, style: str) -> str:
    width = max(cpu * CPU_WIDTH, MIN_BLOCK_WIDTH)
    return f'<rect class="{style}" x="{x:g}" y="{top}" width="{width:g}" height="{BAR}"/>'


def _text(x: float, y: float, text: str, style: str = "") -> str:
    kind = f' class="{style}"' if style else ""
    return f'<text{kind} x="{x:g}" y="{y:g}">{html.escape(text)}</text>'
