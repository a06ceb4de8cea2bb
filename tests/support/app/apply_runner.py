"""Shared setup for the apply runner tests."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.app.node_group_dumps import load_snapshot, node, pdb, pod, protected_node
from unmoor.analysis.apply.next_action import ApplyMode
from unmoor.analysis.plan.build import build_plan
from unmoor.analysis.plan.planner import PlanScope
from unmoor.analysis.plan.schema import PlanDocument, with_digest
from unmoor.app.apply.cluster import TargetCluster
from unmoor.app.apply.runner import ApplyResult, PlanRunner
from unmoor.model import kinds, names
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.core.meta import JSON
from unmoor.runtime.cache.store import Store
from unmoor.runtime.middleware import ApiCall
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.ports import ApiError
from unmoor.sim import virtual_time
from unmoor.sim.faults.crash_points import ApiGate
from unmoor.sim.replay.world import Restored
from unmoor.snapshot.loader import SnapshotOptions

THREE_NODES = (
    protected_node("a"),
    node("b"),
    node("c"),
    pod("web-0", "b"),
    pod("web-1", "c"),
    pdb("web", 1),
)
OVERSIZED_NODE = (
    protected_node("a"),
    node("b", "m5.4xlarge"),
    pod("db-0", "a", "1500m"),
    pod("web-0", "b", "1500m"),
)
START_S = 5.0
both_modes = pytest.mark.parametrize("mode", ApplyMode)


class ApplyHarness:
    """A cluster, its plan and apply's writes. ``hooks`` run on matching progress messages."""

    plan: PlanDocument

    def __init__(self, env: Restored) -> None:
        self.env, self.view, self.server = env, env.ctx.store, env.server
        self.writes: list[ApiCall] = []
        self.forbidden: set[tuple[str, str]] = set()
        self.hooks: dict[str, Callable[[], object]] = {}
        self.target = TargetCluster(
            ApiGate(env.api, before=self._intercept),
            env.clock,
            SnapshotOptions(),
            self._on_progress,
        )

    def _intercept(self, call: ApiCall) -> None:
        if (call.verb, call.ref.kind) in self.forbidden:
            raise ApiError(403, "Forbidden", "not you")
        if call.is_write:
            self.writes.append(call)

    def _on_progress(self, text: str) -> None:
        for trigger in [key for key in self.hooks if key in text]:
            self.hooks.pop(trigger)()

    async def make_plan(self, steps: int | None = None) -> None:
        snapshot = await self.target.take_snapshot()
        self.plan = with_digest(build_plan(snapshot.store, snapshot.moment, PlanScope(steps=steps)))

    async def edit_template(self, **spec: Any) -> None:
        self.server.patch(kinds.NODE_POOLS.ref("workers"), {"spec": {"template": {"spec": spec}}})
        await self.env.clock.sleep(START_S)

    async def apply(self) -> list[ApplyResult]:
        run = PlanRunner(self.target, self.plan, await self.target.detect_mode())
        self.task = asyncio.create_task(run.apply(1800))
        await asyncio.wait([self.task])
        assert self.task.cancelled() or self.task.result() is None
        await self.env.clock.sleep(START_S)
        return run.results

    async def states(self) -> list[str]:
        return [result.state for result in await self.apply()]

    def nodes(self) -> str:
        """Return the node names, with cordoned nodes in upper case."""
        current_nodes = self.view.sorted(kinds.NODES)
        return "".join(
            node.name.upper() if node.is_cordoned else node.name for node in current_nodes
        )

    def put(self, body: JSON) -> None:
        meta = body["metadata"]
        self.server.restore(
            kinds.KINDS[body["kind"]].ref(meta["name"], meta.get("namespace", "")), body
        )

    def protect_pod(self) -> None:
        meta = {"annotations": {names.DO_NOT_EVICT: "true"}}
        self.server.patch(kinds.PODS.ref("web-1", "default"), {"metadata": meta})

    def set_setting(self, key: str, value: str) -> None:
        self.server.patch(kinds.CONFIG_MAPS.ref(CONFIG_MAP_NAME, NAMESPACE), {"data": {key: value}})

    def cordon(self, name: str, *, to: bool = True) -> None:
        self.server.patch(kinds.NODES.ref(name), {"spec": {"unschedulable": to}})


def run_scenario(
    directory: Path,
    mode: ApplyMode | None,
    scenario: Callable[[ApplyHarness], Awaitable[None]],
    objects: tuple[JSON, ...] = THREE_NODES,
) -> None:
    """DIRECT uses a plain node group; None uses a managed cluster with unmoor stopped."""
    snapshot = load_snapshot(directory, *objects)
    if mode is ApplyMode.DIRECT:
        snapshot = replace(snapshot, store=Store(snapshot.store.settings, snapshot.store.identity))
        for body in objects:
            snapshot.store.ingest(body["kind"], body)

    async def main() -> None:
        async with Restored(snapshot, settings={"unmoor.applyOnly": "true"}) as env:
            harness, unmoor = ApplyHarness(env), env.unmoor(options=OperatorOptions())
            if mode is ApplyMode.CONTROLLER:
                await unmoor.start()
            await env.clock.sleep(START_S)
            await harness.make_plan()
            await scenario(harness)
            await unmoor.stop()

    virtual_time.run(main())
