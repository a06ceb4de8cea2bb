"""The demo beside Karpenter: observe a NodePool, adopt it, save, surge, and release it.

It runs ``examples/beside`` under the simulator's model of Karpenter. The handover uses the code of
``unmoor adopt`` and ``unmoor release``.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from random import Random
from typing import Any

import msgspec

from unmoor.app import adoption_check, handover
from unmoor.app.operator.beside import BesideOptions, KarpenterCatalog
from unmoor.cloud.catalog.instance_types import ec2_types
from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.model import kinds, names
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption
from unmoor.model.formatting import format_usd_per_h, pluralize, round_usd
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.runtime.cache.informer import Informer
from unmoor.runtime.cache.store import Store
from unmoor.runtime.operator import OperatorOptions
from unmoor.sim.apiserver import LENIENT_ALL_KINDS
from unmoor.sim.demo import stages
from unmoor.sim.demo.pdb_violations import PdbViolationTracker
from unmoor.sim.demo.runner import WATCHED, DemoCheck
from unmoor.sim.demo.timeline import KARPENTER, Timeline, TimelineEntry
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.karpenter.process import SimKarpenter
from unmoor.sim.manifests.reader import ManifestList
from unmoor.sim.manifests.seed import seed_cluster
from unmoor.snapshot.instance_types import PriceSource
from unmoor.snapshot.types import Inventory

POOL = kinds.NODE_POOLS.ref("default")
WEB = kinds.DEPLOYMENTS.ref("web", "shop")
CHECKOUT = kinds.DEPLOYMENTS.ref("checkout", "shop")
WEB_REPLICAS_AFTER_RELEASE = 8
FAMILIES = ("c6a", "m6a", "r6a")
"""The pool allows only these, and the rest of the catalog would slow the demo down."""
OBSERVE_S = 60.0
"""Long enough for Karpenter to start any consolidation that it finds."""
STAGE_TIMEOUT_S = 600.0


class BesideDemoResult(msgspec.Struct, frozen=True):
    """The timeline and the checks, and the price of the cluster at the end of each stage."""

    lines: list[TimelineEntry]
    checks: list[DemoCheck]
    usd_per_h: dict[str, float]


class BesideDemo:
    """One run in virtual time. ``on_stage`` and ``on_entry`` receive its progress."""

    def __init__(
        self, seed: int, on_entry: Callable[[TimelineEntry], None], on_stage: Callable[[str], None]
    ) -> None:
        types = {t.name: t for t in ec2_types() if t.name.partition(".")[0] in FAMILIES}
        self._env = env = Environment(
            seed,
            cloud=lambda api: SimulatedCloud(api, tuple(types.values())),
            types=types,
            features=msgspec.structs.replace(LENIENT_ALL_KINDS, karpenter_api=KarpenterApi.V1),
        )
        self._view = Store()
        self._timeline = Timeline(env.clock, types, self._record, KARPENTER)
        self._on_entry, self._on_stage = on_entry, on_stage
        self._result = BesideDemoResult([], [], {})
        self._pdbs = PdbViolationTracker()
        self._was_checkout_down = False

    async def run(self, objects: ManifestList) -> BesideDemoResult:
        """``objects`` must include ``POOL``, ``WEB`` and ``CHECKOUT``."""
        env, timeline = self._env, self._timeline
        await seed_cluster(env.server, objects, cluster="demo")
        self._view.subscribe(self._on_change)
        karpenter = SimKarpenter(env, observers=[timeline.on_karpenter_step])
        informer = Informer(env.api, self._view, env.clock, jitter=Random(0).random)
        watched = [kinds.served_as(resource.kind, KarpenterApi.V1) for resource in WATCHED]
        async with env, _running(karpenter):
            informer_task = asyncio.create_task(informer.run(watched))
            try:
                await self._run_stages()
            finally:
                informer_task.cancel()
                await asyncio.gather(informer_task, return_exceptions=True)
        return self._result

    async def _run_stages(self) -> None:
        pool_spec = (await self._env.api.get(POOL))["spec"]
        predicted_usd_per_h = await self._observe()
        self._on_stage("Adopt the NodePool, so that unmoor decides which of its nodes go")
        await self._hand_over("adopt")
        async with self._run_unmoor(is_observing=False):
            await self._save(predicted_usd_per_h)
            await self._surge()
            await self._release(pool_spec)
        violations = "; ".join(self._pdbs.violations)
        self._check("no PDB was violated", not violations, violations)
        self._check("neither controller crashed", not self._timeline.counts["crashes"])

    async def _observe(self) -> float:
        """Return the hourly saving that the observer predicts."""
        self._on_stage("Observe beside Karpenter (a model of it, on a simulated cluster)")
        await self._wait_until(self._is_settled)
        self._report_price("start")
        before = self._list_uids()
        async with self._run_unmoor(is_observing=True):
            await self._env.clock.sleep(OBSERVE_S)
        commands = [c for c in self._list_commands() if c.is_active_observation]
        self._check(
            "the observer found a saving that Karpenter left, and moved nothing",
            bool(commands) and self._list_uids() == before,
        )
        return round_usd(sum(float(c.spec.saving_per_hour or 0) for c in commands))

    async def _save(self, predicted_usd_per_h: float) -> None:
        saved = await self._wait_for_saving("adopt")
        self._check(
            "adopting the pool saved what the observer predicted",
            saved >= predicted_usd_per_h > 0,
            format_usd_per_h(saved),
        )

    async def _surge(self) -> None:
        self._on_stage("Surge: start the new pod before the old one is evicted")
        old_nodes = {pod.node_name for pod in self._list_ready_checkout_pods()}
        for node in sorted(old_nodes):
            self._timeline.highlight("cluster", f"checkout has one replica; its PDB keeps {node}")
        command = f"kubectl -n {CHECKOUT.namespace} annotate deployment/{CHECKOUT.name}"
        self._timeline.highlight("you", f"{command} {names.SURGE}={names.TRUE}")
        self._was_checkout_down = False
        await self._env.api.patch(
            CHECKOUT, {"metadata": {"annotations": {names.SURGE: names.TRUE}}}
        )
        saved = await self._wait_for_saving("surge")
        self._check(
            "the single replica moved without downtime",
            not self._was_checkout_down and not any(map(self._view.node, old_nodes)),
            f"another {format_usd_per_h(saved)}",
        )

    async def _release(self, pool_spec: object) -> None:
        self._on_stage("Release the NodePool to Karpenter")
        await self._hand_over("release")
        is_restored = (await self._env.api.get(POOL))["spec"] == pool_spec
        commands = len(self._list_commands())
        self._timeline.highlight("you", stages.format_scale(WEB, WEB_REPLICAS_AFTER_RELEASE))
        await self._env.api.patch(WEB, {"spec": {"replicas": WEB_REPLICAS_AFTER_RELEASE}})
        saved = await self._wait_for_saving("release")
        self._check(
            "the released pool is as it was, and Karpenter consolidates it again",
            is_restored and saved > 0 and len(self._list_commands()) == commands,
        )

    @asynccontextmanager
    async def _run_unmoor(self, *, is_observing: bool) -> AsyncIterator[None]:
        env = self._env
        self._timeline.highlight(
            "you", "unmoor run --mode beside" + (" --observe" if is_observing else "")
        )
        process = ControllerProcess(
            env,
            OperatorOptions(is_beside=True, is_observing=is_observing, lease=None),
            cloud=KarpenterCatalog(env.api, env.clock, BesideOptions(PriceSource()), env.cloud),
            observers=[self._timeline.on_step],
        )
        async with _running(process):
            yield

    async def _hand_over(self, action: handover.Action) -> None:
        api, report = self._env.api, adoption_check.AdoptionReport()
        pools = await handover.select_pools(api, action, [POOL.name])
        if action == "adopt":
            inventory = Inventory((NAMESPACE, CONFIG_MAP_NAME))
            report = await adoption_check.check_pools(api, self._env.clock, inventory, pools)
        self._timeline.highlight("you", f"unmoor {action} {POOL}")
        async for change in handover.change_pools(
            api, action, pools, report.differences, handover.ChangeOptions()
        ):
            self._timeline.add("unmoor", f"{POOL} {change.result}")

    async def _wait_for_saving(self, stage: str) -> float:
        """Wait until the cluster has settled at a lower price, and return the hourly saving."""
        before = self._get_price()
        await self._wait_until(lambda: self._get_price() < before and self._is_settled())
        self._report_price(stage)
        return round_usd(before - self._get_price())

    async def _wait_until(self, condition: Callable[[], bool]) -> None:
        await stages.wait_until(self._env.clock, condition, STAGE_TIMEOUT_S)

    def _is_settled(self) -> bool:
        pods, claims = self._view.sorted(kinds.PODS), self._view.sorted(kinds.NODE_CLAIMS)
        return (
            bool(pods)
            and all(pod.is_ready and not pod.is_deleting for pod in pods)
            and all(claim.is_initialized and not claim.is_deleting for claim in claims)
            and not any(command.is_running for command in self._list_commands())
        )

    def _get_price(self) -> float:
        return round_usd(self._timeline.costs.hourly_cost().usd)

    def _report_price(self, stage: str) -> None:
        price = self._result.usd_per_h[stage] = self._get_price()
        types = sorted(claim.instance_type for claim in self._view.sorted(kinds.NODE_CLAIMS))
        nodes = f"{pluralize(len(types), 'node')} ({', '.join(types)})"
        self._timeline.highlight("cluster", f"{nodes}, {format_usd_per_h(price)}")

    def _list_commands(self) -> list[Disruption]:
        return list(self._view.sorted(kinds.DISRUPTIONS))

    def _list_uids(self) -> list[str]:
        return [
            o.uid for o in (*self._view.sorted(kinds.NODE_CLAIMS), *self._view.sorted(kinds.PODS))
        ]

    def _list_ready_checkout_pods(self) -> list[Pod]:
        ready = (p for p in self._view.sorted(kinds.PODS) if p.is_ready and not p.is_deleting)
        return [pod for pod in ready if pod.metadata.labels.get("app") == CHECKOUT.name]

    def _on_change(self, kind: str, old: Any | None, new: Any | None) -> None:
        self._timeline.on_change(old, new)
        if kind in {kinds.PODS.kind, kinds.PDBS.kind}:
            self._pdbs.check(self._view)
            self._was_checkout_down |= not self._list_ready_checkout_pods()

    def _check(self, description: str, passed: object, detail: str = "") -> None:
        self._result.checks.append(DemoCheck(description, bool(passed), detail))

    def _record(self, entry: TimelineEntry) -> None:
        self._result.lines.append(entry)
        self._on_entry(entry)


@asynccontextmanager
async def _running(process: ControllerProcess) -> AsyncIterator[None]:
    await process.start()
    try:
        yield
    finally:
        await process.stop()
