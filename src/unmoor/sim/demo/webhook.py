"""The demo of the eviction webhook: ``kubectl drain`` moves a single replica without downtime.

Its cluster has two fixed nodes, and neither Karpenter nor a cloud.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import msgspec

from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import kinds
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.runtime.ports import ApiError
from unmoor.sim import fixtures, kubectl_drain
from unmoor.sim.apiserver import ServerFeatures
from unmoor.sim.demo.runner import DemoCheck
from unmoor.sim.demo.stages import wait_until
from unmoor.sim.demo.timeline import TimelineEntry
from unmoor.sim.environment import Environment
from unmoor.sim.manifests.seed import seed_cluster
from unmoor.sim.node.pod_start import START_SECONDS
from unmoor.sim.webhook_process import WebhookProcess

START_S = 20
TIMEOUT_S = 300.0
"""Shorter than the ten minutes after which the webhook gives way."""


class WebhookDemoResult(msgspec.Struct, frozen=True):
    """The timeline and the checks of the webhook's demo."""

    lines: list[TimelineEntry]
    checks: list[DemoCheck]


class WebhookDemo:
    """One run in virtual time. ``on_stage`` and ``on_entry`` receive its progress."""

    def __init__(
        self, seed: int, on_entry: Callable[[TimelineEntry], None], on_stage: Callable[[str], None]
    ) -> None:
        features = ServerFeatures(karpenter_api=KarpenterApi.V1)
        self._env = Environment(seed, cloud=SimulatedCloud, types={}, features=features)
        self._on_entry, self._on_stage = on_entry, on_stage
        self._view = self._env.ctx.store
        self._entries: list[TimelineEntry] = []
        self._started_s = 0.0
        self._was_refused = self._was_down = False

    async def run(self) -> WebhookDemoResult:
        env, template = self._env, fixtures.pod_template("web", {START_SECONDS: str(START_S)})
        web = fixtures.workload(kinds.DEPLOYMENTS, "web", "shop", template, replicas=1)
        nodes = map(fixtures.hollow_node, ("node-1", "node-2"))
        await seed_cluster(env.server, [*nodes, web], cluster="demo")
        unmoor = WebhookProcess(env)
        async with env:
            await unmoor.start()
            try:
                await wait_until(env.clock, lambda: bool(self._list_ready()), TIMEOUT_S)
                checks = await self._drain(self._list_ready()[0].node_name)
            finally:
                await unmoor.stop()
        return WebhookDemoResult(self._entries, checks)

    async def _drain(self, node: str) -> list[DemoCheck]:
        env, has_finished = self._env, False
        self._started_s = env.clock.now().mono
        self._view.subscribe(self._on_change)
        self._on_stage("With the eviction webhook, kubectl drain causes no downtime")
        self._add_entry("you", "unmoor run --mode webhook")
        text = f"kubectl drain {node}, which runs the only replica of web"
        self._add_entry("you", text, is_highlight=True)
        with suppress(TimeoutError):
            async with asyncio.timeout(TIMEOUT_S):
                await kubectl_drain.drain(env.api, env.clock, node, self._on_attempt)
            has_finished = True
            self._add_entry("you", f"node/{node} drained")
        return [
            DemoCheck("kubectl drain finished", has_finished),
            DemoCheck("web had a ready pod throughout the drain", not self._was_down),
        ]

    def _on_attempt(self, pod: Pod, refusal: ApiError | None) -> None:
        if refusal and not self._was_refused:
            self._was_refused = True
            self._add_entry("you", f"kubectl: {refusal.message}")
        elif not refusal:
            if self._was_refused and any(p.uid != pod.uid for p in self._list_ready()):
                text = "refused the eviction until a new pod was ready"
                self._add_entry("unmoor", text, is_highlight=True)
            self._add_entry("you", f"evicted {'/'.join(pod.key)}")

    def _on_change(self, _kind: str, old: Any | None, new: Any | None) -> None:
        self._was_down |= not self._list_ready()
        if isinstance(new, Pod) and new.is_ready and not (old and old.is_ready):
            self._add_entry("cluster", f"pod {'/'.join(new.key)} is ready on {new.node_name}")

    def _list_ready(self) -> list[Pod]:
        return [p for p in self._view.sorted(kinds.PODS) if p.is_ready and not p.is_deleting]

    def _add_entry(self, actor: str, text: str, *, is_highlight: bool = False) -> None:
        at_s = round(self._env.clock.now().mono - self._started_s, 1)
        self._entries.append(TimelineEntry(at_s, actor, text, is_highlight=is_highlight))
        self._on_entry(self._entries[-1])
