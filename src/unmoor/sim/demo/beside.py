"""The demo beside Karpenter: adopt a NodePool, surge, halt a bad image, and release the pool.

It runs ``examples/beside`` under the simulator's model of Karpenter. The handover uses the code of
``unmoor adopt`` and ``unmoor release``.
"""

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
from unmoor.model import kinds
from unmoor.model.config.settings import CONFIG_MAP_NAME, NAMESPACE
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption, HealthResult
from unmoor.model.formatting import format_usd_per_h, pluralize, round_usd
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.runtime.cache.informer import Informer
from unmoor.runtime.cache.store import Store
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.trace import StepRecord
from unmoor.sim.apiserver import LENIENT_ALL_KINDS
from unmoor.sim.demo import stages
from unmoor.sim.demo.pdb_violations import PdbViolationTracker
from unmoor.sim.demo.runner import WATCHED, DemoCheck
from unmoor.sim.demo.timeline import KARPENTER, Timeline, TimelineEntry
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.karpenter.process import SimKarpenter
from unmoor.sim.manifests.reader import ManifestList
from unmoor.sim.manifests.seed import seed_cluster
from unmoor.sim.node.kubelet import READY
from unmoor.snapshot.instance_types import PriceSource
from unmoor.snapshot.types import Inventory
from unmoor.steps.verdict import Reason

POOL = kinds.NODE_POOLS.ref("default")
WEB = kinds.DEPLOYMENTS.ref("web", "shop")
CHECKOUT = kinds.DEPLOYMENTS.ref("checkout", "shop")
CHECKOUT_PDB = kinds.PDBS.ref("checkout", "shop")
"""The demo leaves it out, because only an annotated Deployment surges past such a PDB."""
WEB_REPLICAS_AFTER_RELEASE = 8
FAMILIES = ("c6a", "m6a", "r6a")
"""The pool allows only these, and the rest of the catalog would slow the demo down."""
OBSERVE_S = 60.0
"""Long enough for Karpenter to start any consolidation that it finds."""
STAGE_TIMEOUT_S = 1200.0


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
        self._is_image_bad = self._has_halted = False

    async def run(self, objects: ManifestList) -> BesideDemoResult:
        """``objects`` must include ``POOL``, ``WEB`` and ``CHECKOUT``."""
        env, timeline = self._env, self._timeline
        objects = [(ref, body) for ref, body in objects if ref != CHECKOUT_PDB]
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
        self._on_stage("By default, a new pod is ready before the only replica is evicted")
        predicted_usd_per_h = await self._observe()
        self._was_checkout_down = False
        await self._hand_over("adopt")
        async with self._run_unmoor(is_observing=False):
            await self._consolidate(predicted_usd_per_h)
            self._on_stage("A bad node image halts at the first node")
            await self._roll_out_bad_image()
            await self._revert_image()
            self._on_stage("One command hands the pool back to Karpenter")
            await self._release(pool_spec)
        violations = "; ".join(self._pdbs.violations)
        self._check("no PDB was violated", not violations, violations)
        self._check("neither controller crashed", not self._timeline.counts["crashes"])

    async def _observe(self) -> float:
        """Return the hourly saving that the observer predicts."""
        await self._wait_until(self._is_settled)
        self._record_price("start")
        self._timeline.highlight(KARPENTER, f"runs a shop on {self._describe_nodes()}")
        before = self._list_uids()
        async with self._run_unmoor(is_observing=True):
            await self._env.clock.sleep(OBSERVE_S)
        commands = [c for c in self._list_commands() if c.is_active_observation]
        self._check(
            "the observer found a saving that Karpenter left, and moved nothing",
            bool(commands) and self._list_uids() == before,
        )
        return round_usd(sum(float(c.spec.saving_per_hour or 0) for c in commands))

    async def _consolidate(self, predicted_usd_per_h: float) -> None:
        """Wait until both nodes are replaced, which moves the only replica of checkout."""
        old_nodes = self._list_nodes()
        saved = await self._wait_for_saving("adopt")
        self._check(
            "adopting the pool saved what the observer predicted",
            saved >= predicted_usd_per_h > 0,
            format_usd_per_h(saved),
        )
        has_moved = await self._wait_until(
            lambda: old_nodes.isdisjoint(self._list_nodes()) and self._is_settled()
        )
        self._record_price("surge")
        self._timeline.highlight("cluster", f"the shop now runs on {self._describe_nodes()}")
        self._check(
            "the single replica moved without downtime", has_moved and not self._was_checkout_down
        )

    async def _roll_out_bad_image(self) -> None:
        timeline, old_nodes = self._timeline, self._list_nodes()
        ready_before = len(self._list_ready_pods())
        timeline.highlight("you", "roll out a node image on which no pod becomes ready")
        self._is_image_bad, self._was_checkout_down = True, False
        await self._set_ready_label("false")
        await self._wait_until(lambda: self._has_halted)
        replaced = len(old_nodes - self._list_nodes())
        results = {h.result for c in self._list_commands() for h in c.status.health.values()}
        is_halted = self._has_halted and HealthResult.POD_NOT_READY in results
        if is_halted:
            timeline.highlight("unmoor", "halted the rollout: the moved pods are not ready")
        ready = f"{len(self._list_ready_pods())} of {ready_before} pods are ready"
        kept = f"{len(old_nodes) - replaced} of {len(old_nodes)} old nodes remain"
        timeline.highlight("cluster", f"{ready}, and {kept}")
        self._check("the bad image halted at the first node", is_halted and replaced <= 1)

    async def _revert_image(self) -> None:
        self._timeline.highlight("you", "revert the image")
        await self._set_ready_label(None)
        has_recovered = await self._wait_until(
            lambda: self._is_settled() and not self._has_bad_node()
        )
        self._is_image_bad = False
        if has_recovered:
            ready = len(self._list_ready_pods())
            self._timeline.highlight("unmoor", f"removed the bad image; all {ready} pods are ready")
        self._check("the revert removed every node with the bad image", has_recovered)
        self._check("the single replica stayed ready meanwhile", not self._was_checkout_down)

    async def _set_ready_label(self, value: str | None) -> None:
        """On a node with this label set to false, the simulated kubelet makes no pod ready."""
        metadata = {"labels": {READY: value}} if value else None
        await self._env.api.patch(POOL, {"spec": {"template": {"metadata": metadata}}})

    def _has_bad_node(self) -> bool:
        return any(READY in claim.metadata.labels for claim in self._view.sorted(kinds.NODE_CLAIMS))

    async def _release(self, pool_spec: object) -> None:
        await self._hand_over("release")
        is_restored = (await self._env.api.get(POOL))["spec"] == pool_spec
        commands = len(self._list_commands())
        self._timeline.highlight("you", stages.format_scale(WEB, WEB_REPLICAS_AFTER_RELEASE))
        await self._env.api.patch(WEB, {"spec": {"replicas": WEB_REPLICAS_AFTER_RELEASE}})
        if (saved := await self._wait_for_saving("release")) > 0:
            self._timeline.highlight(KARPENTER, f"consolidated to {self._describe_nodes()}")
        self._check(
            "the released pool is as it was, and Karpenter consolidates it again",
            is_restored and saved > 0 and len(self._list_commands()) == commands,
        )

    @asynccontextmanager
    async def _run_unmoor(self, *, is_observing: bool) -> AsyncIterator[None]:
        env = self._env
        self._timeline.add(
            "you", "unmoor run --mode beside" + (" --observe" if is_observing else "")
        )
        process = ControllerProcess(
            env,
            OperatorOptions(is_beside=True, is_observing=is_observing, lease=None),
            cloud=KarpenterCatalog(env.api, env.clock, BesideOptions(PriceSource()), env.cloud),
            observers=[self._timeline.on_step, self._on_step],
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
        self._record_price(stage)
        return round_usd(before - self._get_price())

    async def _wait_until(self, condition: Callable[[], bool]) -> bool:
        return await stages.wait_until(self._env.clock, condition, STAGE_TIMEOUT_S)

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

    def _record_price(self, stage: str) -> None:
        self._result.usd_per_h[stage] = self._get_price()

    def _describe_nodes(self) -> str:
        nodes = pluralize(len(self._list_nodes()), "node")
        return f"{nodes} for {format_usd_per_h(self._get_price())}"

    def _list_nodes(self) -> set[str]:
        return {node.name for node in self._view.sorted(kinds.NODES)}

    def _list_commands(self) -> list[Disruption]:
        return list(self._view.sorted(kinds.DISRUPTIONS))

    def _list_uids(self) -> list[str]:
        return [
            o.uid for o in (*self._view.sorted(kinds.NODE_CLAIMS), *self._view.sorted(kinds.PODS))
        ]

    def _list_ready_pods(self) -> list[Pod]:
        return [p for p in self._view.sorted(kinds.PODS) if p.is_ready and not p.is_deleting]

    def _on_change(self, kind: str, old: Any | None, new: Any | None) -> None:
        self._timeline.on_change(old, new)
        if kind in {kinds.PODS.kind, kinds.PDBS.kind}:
            self._pdbs.check(self._view)
            self._was_checkout_down |= not any(map(_is_checkout, self._list_ready_pods()))
        if isinstance(new, Pod) and old and _is_checkout(new) and not self._is_image_bad:
            self._report_surge(old, new)
        if isinstance(new, Disruption) and old is None and self._is_image_bad:
            self._report_canary(new)

    def _report_surge(self, old: Pod, new: Pod) -> None:
        ready = sum(map(_is_checkout, self._list_ready_pods()))
        if new.is_released and not old.is_released:
            text = "checkout has one replica, so it surges: a new pod starts"
            self._timeline.highlight("unmoor", text)
        elif new.is_released and new.is_deleting and not old.is_deleting and ready:
            self._timeline.highlight("unmoor", "the new pod is ready; evicted the old one")

    def _report_canary(self, command: Disruption) -> None:
        if not self._has_halted:
            share = f"{len(command.nodes)} of {len(self._list_nodes())} nodes"
            self._timeline.highlight("unmoor", f"tries the image on {share}, as a canary")

    def _on_step(self, record: StepRecord) -> None:
        self._has_halted |= any(v.reason is Reason.ROLLOUT_HALTED for v in record.step.verdicts)

    def _check(self, description: str, passed: object, detail: str = "") -> None:
        self._result.checks.append(DemoCheck(description, bool(passed), detail))

    def _record(self, entry: TimelineEntry) -> None:
        if self._is_image_bad:
            # The warnings are expected, and the stage sums them up.
            entry = msgspec.structs.replace(entry, is_warning=False)
        self._result.lines.append(entry)
        self._on_entry(entry)


def _is_checkout(pod: Pod) -> bool:
    return pod.metadata.labels.get("app") == CHECKOUT.name


@asynccontextmanager
async def _running(process: ControllerProcess) -> AsyncIterator[None]:
    await process.start()
    try:
        yield
    finally:
        await process.stop()
