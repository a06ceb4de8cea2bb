"""Records one ``kubectl drain`` on the simulator, without and with the webhook, for the README.

The result is an animated SVG that needs no script, and is reproducible byte for byte.
"""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import AsyncExitStack
from itertools import groupby
from typing import NamedTuple

from unmoor.app.observability.logging import configure_logging
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import kinds
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.state.snapshot import View
from unmoor.sim import fixtures, kubectl_drain, virtual_time
from unmoor.sim.apiserver import ServerFeatures
from unmoor.sim.demo.stages import wait_until
from unmoor.sim.environment import Environment
from unmoor.sim.manifests.seed import seed_cluster
from unmoor.sim.node.pod_start import START_SECONDS
from unmoor.sim.webhook_process import WebhookProcess

WORKLOADS = {
    "web": (kinds.DEPLOYMENTS, 4),
    "checkout": (kinds.DEPLOYMENTS, 1),
    "database": (kinds.STATEFUL_SETS, 3),
}
"""The kind and the replicas of each workload. None of them has a PDB."""
NODES = OLD_NODE, NEW_NODE = ("node-1", "node-2")
POD_START_S = 15
TIMEOUT_S = 300

SPEED = 5
"""Simulated seconds for each second of the animation."""
LEAD_IN_S, LEAD_OUT_S = 5, 20
"""How long the first and the last state stay, in simulated seconds."""
WIDTH, PANEL_HEIGHT, HEADER_HEIGHT, FOOTER_HEIGHT = 520, 160, 40, 34
COLUMN_X = {OLD_NODE: 110, NEW_NODE: 250}
STATUS_X = 390
STYLE = """
rect { fill: #0d1117 }
text { fill: #e6edf3; font: 15px monospace }
.title { font-weight: bold }
.dim { fill: #9198a1 }
text.down { fill: #ff7b72; font-weight: bold }
.ready { fill: #3fb950 }
.starting { fill: none; stroke: #e3b341; stroke-width: 2 }
.stopping { fill: none; stroke: #9198a1; stroke-width: 2; stroke-dasharray: 3 }
.frame { opacity: 0 }
.still { opacity: 1 }
@media (prefers-reduced-motion: reduce) { .frame { animation: none !important } }
"""
"""A viewer that does not animate shows the frames with the class ``still``."""
STILL_S = 10


class PodState(NamedTuple):
    """``phase`` is ready, starting or stopping, which are also classes of the style sheet."""

    workload: str
    node: str
    phase: str


type Frame = tuple[PodState, ...]
type Scene = tuple[str, ...]
"""The SVG elements that are visible during one second."""


async def record_drain(*, has_webhook: bool) -> list[Frame]:
    """Return the pods in each second, from before the drain until all of them are ready again."""
    features = ServerFeatures(karpenter_api=KarpenterApi.V1)
    env = Environment(1, cloud=SimulatedCloud, types={}, features=features)
    view = env.ctx.store
    manifests = [fixtures.hollow_node(OLD_NODE), *_build_workloads()]
    await seed_cluster(env.server, manifests, cluster="demo")
    async with env, AsyncExitStack() as stack:
        if has_webhook:
            webhook = WebhookProcess(env)
            await webhook.start()
            stack.push_async_callback(webhook.stop)
        assert await wait_until(env.clock, lambda: _is_complete(_read_pods(view)), TIMEOUT_S)
        # The second node joins only now, so that every pod starts on the first.
        await env.api.create(*fixtures.hollow_node(NEW_NODE))
        await env.clock.sleep(LEAD_IN_S)
        frames = [_read_pods(view)]
        drain = asyncio.create_task(kubectl_drain.drain(env.api, env.clock, OLD_NODE))
        async with asyncio.timeout(TIMEOUT_S):
            while not (drain.done() and _is_complete(frames[-1])):
                await env.clock.sleep(1)
                frames.append(_read_pods(view))
        await drain
    return frames


def _build_workloads() -> Iterator[fixtures.Manifest]:
    for name, (kind, replicas) in WORKLOADS.items():
        template = fixtures.pod_template(name, {START_SECONDS: str(POD_START_S)})
        yield fixtures.workload(kind, name, "shop", template, replicas=replicas)


def _read_pods(view: View) -> Frame:
    return tuple(
        PodState(
            pod.metadata.labels["app"],
            pod.node_name,
            "stopping" if pod.is_deleting else "ready" if pod.is_ready else "starting",
        )
        for pod in view.sorted(kinds.PODS)
    )


def count_ready(frame: Frame, workload: str) -> int:
    return sum((pod.workload, pod.phase) == (workload, "ready") for pod in frame)


def _is_complete(frame: Frame) -> bool:
    return all(count_ready(frame, name) == replicas for name, (_, replicas) in WORKLOADS.items())


def render_recording() -> str:
    configure_logging(level="error", log_format="text")
    runs = {
        "Without unmoor": virtual_time.run(record_drain(has_webhook=False)),
        "With unmoor": virtual_time.run(record_drain(has_webhook=True)),
    }
    last_s = max(map(len, runs.values())) - 1
    seconds = [max(0, min(s, last_s)) for s in range(-LEAD_IN_S, last_s + LEAD_OUT_S)]
    height = HEADER_HEIGHT + len(runs) * PANEL_HEIGHT + FOOTER_HEIGHT
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" width="{WIDTH}">',
        "<title>One drain on a simulated cluster, without and with unmoor</title>",
        f"<style>{STYLE}</style>",
        '<rect width="100%" height="100%" rx="8"/>',
        _draw_text(16, 26, f"$ kubectl drain {OLD_NODE}"),
        *_animate("clock", [(_draw_text(STATUS_X, 26, f"{s // 5 * 5} s"),) for s in seconds]),
    ]
    for index, (title, frames) in enumerate(runs.items()):
        top = HEADER_HEIGHT + index * PANEL_HEIGHT
        scenes = [tuple(_draw_frame(frames[min(s, len(frames) - 1)], top)) for s in seconds]
        parts += [*_draw_labels(title, frames, top), *_animate(f"run{index}", scenes)]
    return "\n".join((*parts, *_draw_legend(height - 16), "</svg>\n"))


def _animate(name: str, scenes: Sequence[Scene]) -> Iterator[str]:
    """Yield a group for each series of equal scenes, with the keyframes that show it."""
    start, total = 0, len(scenes)
    for scene, series in groupby(scenes):
        end, key = start + len(list(series)), f"{name}-{start}"
        opacities = {0: 0, start: 1, end: 0}
        steps = " ".join(f"{at / total:.2%} {{ opacity: {n} }}" for at, n in opacities.items())
        classes = "frame still" if start <= LEAD_IN_S + STILL_S < end else "frame"
        animation = f"animation: {key} {total / SPEED:g}s step-end infinite"
        yield f"<style>@keyframes {key} {{ {steps} }}</style>"
        yield f'<g class="{classes}" style="{animation}">{"".join(scene)}</g>'
        start = end


def _draw_labels(title: str, frames: Sequence[Frame], top: int) -> Iterator[str]:
    down = sum(any(not count_ready(frame, name) for frame in frames) for name in WORKLOADS)
    yield _draw_text(16, top + 24, title, "title")
    yield _draw_text(
        170, top + 24, f"{down} of {len(WORKLOADS)} go down; moved in {len(frames) - 1} s"
    )
    for label, x in (COLUMN_X | {"ready": STATUS_X}).items():
        yield _draw_text(x, top + 54, label, "dim")
    for row, name in enumerate(WORKLOADS):
        yield _draw_text(16, _get_row_y(top, row), name)


def _draw_frame(frame: Frame, top: int) -> Iterator[str]:
    for row, (name, (_, replicas)) in enumerate(WORKLOADS.items()):
        y, ready = _get_row_y(top, row), count_ready(frame, name)
        for node, x in COLUMN_X.items():
            phases = sorted(pod.phase for pod in frame if (pod.workload, pod.node) == (name, node))
            yield from (_draw_pod(x + 22 * place, y, phase) for place, phase in enumerate(phases))
        if ready:
            yield _draw_text(STATUS_X, y, f"{ready}/{replicas}")
        else:
            yield _draw_text(STATUS_X, y, f"0/{replicas} down", "down")


def _draw_legend(y: int) -> Iterator[str]:
    for x, phase in ((16, "ready"), (110, "starting"), (230, "stopping")):
        yield _draw_pod(x, y, phase)
        yield _draw_text(x + 22, y, phase, "dim")
    yield _draw_text(STATUS_X, y, f"{SPEED}x speed", "dim")


def _get_row_y(top: int, row: int) -> int:
    return top + 82 + 26 * row


def _draw_pod(x: int, y: int, phase: str) -> str:
    return f'<circle class="{phase}" cx="{x + 8}" cy="{y - 5}" r="7"/>'


def _draw_text(x: int, y: int, text: str, css_class: str = "") -> str:
    attribute = f' class="{css_class}"' if css_class else ""
    return f'<text{attribute} x="{x}" y="{y}">{text}</text>'
