"""The deprovisioning demo: applies manifests to a simulated cluster, then removes nodes.

The stages are startup, deletion of the busiest node, removal of empty nodes, scale-down with
consolidation, image drift, a spot interruption, an expiration, and the final checks.
"""

import asyncio
from collections import Counter
from collections.abc import Callable
from random import Random
from typing import Any

import msgspec

from unmoor.cloud.simulated.provider import SimulatedCloud
from unmoor.errors import Failure
from unmoor.model import kinds, names
from unmoor.model.cloudprovider.interruption import SPOT_NOTICE_S, instance_id
from unmoor.model.cluster import SPOT_WARNING
from unmoor.model.config import settings
from unmoor.model.core.meta import JSON, Ref
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.formatting import format_names, format_usd_per_h, pluralize
from unmoor.model.karpenter.node_claim import CLAIM_EXPIRED
from unmoor.model.stored_texts import respell_price_book
from unmoor.runtime.cache.informer import Informer
from unmoor.runtime.cache.store import Store
from unmoor.runtime.operator import OperatorOptions
from unmoor.runtime.ports import ApiError, get_interruptions
from unmoor.runtime.trace import StepRecord
from unmoor.sim.apiserver import LENIENT_ALL_KINDS
from unmoor.sim.demo import stages
from unmoor.sim.demo.cost_report import CostReport
from unmoor.sim.demo.pdb_violations import PdbViolationTracker
from unmoor.sim.demo.timeline import Timeline, TimelineEntry
from unmoor.sim.environment import ControllerProcess, Environment
from unmoor.sim.fixtures import settings_config_map as settings_manifest
from unmoor.sim.manifests.reader import ManifestList, ManifestReport, infer_api, infer_cluster_name
from unmoor.sim.manifests.seed import (
    INFRASTRUCTURE_KINDS,
    make_provider_ref_optional,
    missing_namespaces,
)
from unmoor.sim.node.kubelet import RUN_SECONDS
from unmoor.snapshot.pricing import PricedCatalog

STARTUP_TIMEOUT_S = 600.0
DRAIN_TIMEOUT_S = 1800.0
EMPTINESS_TIMEOUT_S = 3600.0
ROLLOUT_TIMEOUT_S = 7200.0
"""Timeouts of the stages, in simulated seconds."""
STUCK_S = 60.0
"""After this long without a change, pending pods are considered stuck."""
QUIET_S = 20.0
"""After this long without a change, the cluster is considered stable."""
SPOT_INTERRUPTION = "sim.unmoor.dev/evening-spot-interruption"
"""Annotation that gives a Deployment's replica count in the spot interruption stage."""
EXPIRATION = "sim.unmoor.dev/evening-expiration"
"""The same for the expiration stage."""
PROTECTED_S = 60.0
"""How long a pod keeps its annotation after its node has expired."""
NO_NODE_CLAIMS = (
    "the manifests contain no NodePool or Provisioner, so there are no nodes to disrupt: add one, "
    "as in examples/shop/1-nodepools.yaml"
)
OUTCOMES = (
    ("launches", "launched", "node"),
    ("evictions", "evicted", "pod"),
    ("nodes removed", "removed", "node"),
)
"""What is reported after each stage, as (timeline counter, verb, noun)."""
WATCHED = (
    kinds.NODES,
    kinds.PODS,
    kinds.MACHINES,
    kinds.PROVISIONERS,
    kinds.PDBS,
    kinds.DISRUPTIONS,
    kinds.INSTANCES,
)


class DemoCheck(msgspec.Struct, frozen=True):
    """One pass/fail check of the demo."""

    description: str = msgspec.field(name="what")
    passed: bool = msgspec.field(name="held")
    detail: str = ""


class DemoResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a demo. Times are in simulated seconds.

    ``unused_node_claims`` were launched but never ran a pod.
    """

    lines: list[TimelineEntry]
    checks: list[DemoCheck]
    cost: CostReport
    consolidation: stages.ConsolidationSummary = msgspec.field(name="saved")
    other_methods: tuple[stages.MethodSummary, ...] = msgspec.field(name="done")
    unused_node_claims: list[str] = msgspec.field(name="unused")
    evictions: int
    blocked_evictions: int = msgspec.field(name="refusals")
    nodes_removed: list[str]
    duration_s: float = msgspec.field(name="lasted_s")


class Demo:
    """One demo run. ``on_stage`` and ``on_entry`` receive its progress."""

    def __init__(
        self,
        objects: ManifestList,
        *,
        catalog: PricedCatalog,
        seed: int,
        manifest_report: ManifestReport,
        on_entry: Callable[[TimelineEntry], None],
        on_stage: Callable[[str], None],
    ) -> None:
        """Must be called on a virtual-time event loop."""
        self._objects = objects
        self._manifest_report = manifest_report
        self._prices = catalog.prices
        self._env = Environment(
            seed,
            cloud=lambda api: SimulatedCloud(api, catalog.types),
            types=catalog.types_by_name,
            features=msgspec.structs.replace(LENIENT_ALL_KINDS, karpenter_api=infer_api(objects)),
        )
        make_provider_ref_optional(self._env.server)
        self._terms = infer_api(objects).terms
        self._store = Store()
        self._timeline = Timeline(self._env.clock, catalog.types_by_name, self._record_entry)
        self._entries: list[TimelineEntry] = []
        self._on_entry = on_entry
        self._on_stage = on_stage
        self._pdb_tracker = PdbViolationTracker()
        self._changed_at = 0.0
        self._counts_before_stage: Counter[str] = Counter()

    async def run(self) -> DemoResult:
        async with self._env as env:
            informer = Informer(env.api, self._store, env.clock, jitter=Random(0).random)
            self._store.subscribe(self._on_change)
            watched = [kinds.served_as(r.kind, env.ctx.store.identity.api) for r in WATCHED]
            informer_task = asyncio.create_task(informer.run(watched))
            unmoor = ControllerProcess(
                env,
                OperatorOptions(cluster=infer_cluster_name(self._objects, "demo"), lease=None),
                observers=[self._on_step],
            )
            unmoor.interruptions = get_interruptions(env.cloud, env.clock)
            await unmoor.start()
            try:
                return await self._run_stages()
            finally:
                await unmoor.stop()
                informer_task.cancel()
                await asyncio.gather(informer_task, return_exceptions=True)

    async def _run_stages(self) -> DemoResult:
        timeline, costs = self._timeline, self._timeline.costs
        self._on_stage("Without Karpenter, unmoor also launches the nodes")
        timeline.add("cluster", f"prices: {respell_price_book(self._prices)}")
        timeline.highlight(
            "you", f"apply {pluralize(len(self._objects), 'manifest')} to an empty cluster"
        )
        await self._create_namespaces()
        node_claims = await self._apply(is_workload=False)
        await self._wait_until(lambda: self._are_initialized(node_claims), STARTUP_TIMEOUT_S)
        await self._apply(is_workload=True)
        if not node_claims and not any(
            kinds.stored_kind(ref.kind) == "NodePool" for ref, _ in self._objects
        ):
            raise Failure(NO_NODE_CLAIMS)
        await self._wait_for_scheduling()
        await self._wait_until_quiet()
        before = costs.hourly_cost()
        checks = await self._delete_busiest_node()
        checks += await self._remove_empty_nodes()
        checks += await self._scale_down()
        checks += await self._roll_image()
        checks += await self._interrupt_spot_node()
        checks += await self._expire_protected_node()
        await self._wait_for_scheduling()
        checks = [*self._check_scheduling(), *checks, *self._run_final_checks()]
        return DemoResult(
            lines=self._entries,
            checks=checks,
            cost=costs.report(self._prices, before, timeline.at_s),
            consolidation=stages.summarize_consolidation(self._store),
            other_methods=stages.summarize_other_methods(self._store),
            unused_node_claims=timeline.node_claim_usage.list_unused(),
            evictions=timeline.counts["evictions"],
            blocked_evictions=timeline.counts["blocked evictions"],
            nodes_removed=sorted(timeline.removed_at),
            duration_s=round(timeline.at_s, 1),
        )

    def _next_stage(self, title: str) -> None:
        self._report_outcome()
        self._on_stage(title)

    def _report_outcome(self) -> None:
        """Report what unmoor has done in the current stage."""
        timeline = self._timeline
        counts = timeline.counts - self._counts_before_stage
        self._reset_outcome()
        changes = [
            f"{verb} {pluralize(counts[key], noun)}" for key, verb, noun in OUTCOMES if counts[key]
        ]
        nodes = pluralize(len(self._store.all(kinds.NODES)), "node")
        cost = timeline.costs.hourly_cost().describe("USD/h")
        timeline.highlight("unmoor", ", ".join(changes) or "changed nothing")
        timeline.add("cluster", f"now {nodes}, {cost}")

    def _reset_outcome(self) -> None:
        """Leave what has happened so far, such as a stage's preparation, out of the next report."""
        self._counts_before_stage = self._timeline.counts.copy()

    # Stage 1: startup.

    async def _create_namespaces(self) -> None:
        for ref, body in missing_namespaces(self._objects):
            if await self._get_or_none(ref) is None:
                await self._create(ref, body)

    async def _apply(self, *, is_workload: bool) -> list[str]:
        """Apply either the workloads or the other manifests; return the NodeClaim names."""
        for ref, body in self._objects:
            if (ref.kind not in INFRASTRUCTURE_KINDS) is is_workload:
                await self._create(ref, body)
        return sorted(
            ref.name for ref, _ in self._objects if kinds.stored_kind(ref.kind) == "NodeClaim"
        )

    async def _create(self, ref: Ref, body: JSON) -> None:
        try:
            await self._env.api.create(ref, body)
        except ApiError as error:
            raise Failure(
                f"{self._manifest_report.describe(ref)} cannot be created: {error.message}"
            ) from None
        self._timeline.add("you", f"kubectl apply: {ref}")

    def _are_initialized(self, node_claims: list[str]) -> bool:
        stored = [self._store.node_claim(name) for name in node_claims]
        return all(m is not None and m.is_initialized for m in stored)

    def _pending_pods(self) -> list[Pod]:
        pods = self._store.sorted(kinds.PODS)
        return [pod for pod in pods if not (pod.node_name or pod.is_terminal)]

    def _are_all_initialized(self) -> bool:
        return all(
            node_claim.is_initialized for node_claim in self._store.sorted(kinds.NODE_CLAIMS)
        )

    async def _wait_for_scheduling(self) -> None:
        """Wait until every pod is scheduled or the cluster stops making progress."""
        await self._wait_until(
            lambda: self._is_fully_scheduled() or self._is_stuck(), STARTUP_TIMEOUT_S
        )
        if pending := format_names(tuple("/".join(pod.key) for pod in self._pending_pods())):
            quiet = f"nothing has changed for {self._timeline.at_s - self._changed_at:.0f} s"
            text = f"{quiet}; still pending: {pending}"
            self._timeline.add("cluster", text, is_warning=True)

    def _is_stuck(self) -> bool:
        return self._timeline.at_s - self._changed_at >= STUCK_S and self._are_all_initialized()

    def _check_scheduling(self) -> list[DemoCheck]:
        """Check that every NodeClaim is initialized and every pod is scheduled.

        This runs at the end of the demo, because a pod that is pending at first may be scheduled
        later.
        """
        pending = ", ".join("/".join(pod.key) for pod in self._pending_pods())
        node_claims = self._store.sorted(kinds.NODE_CLAIMS)
        missing = ", ".join(
            node_claim.name for node_claim in node_claims if not node_claim.is_initialized
        )
        return [
            DemoCheck(f"every {self._terms.claim_kind} is initialized", not missing, missing),
            DemoCheck("every pod is scheduled", not pending, pending),
        ]

    def _is_fully_scheduled(self) -> bool:
        """Return True if all pods are scheduled and no more are being created."""
        is_quiet = self._timeline.at_s - self._changed_at >= stages.POLL_INTERVAL_S
        return is_quiet and not self._pending_pods() and self._are_all_initialized()

    # Stage 2: node deletion.

    async def _delete_busiest_node(self) -> list[DemoCheck]:
        self._next_stage("A deleted node is drained within the PDBs of its pods")
        if not self._store.sorted(kinds.PODS):
            self._timeline.highlight("cluster", "there are no pods, so there is nothing to drain")
            return []
        busiest = stages.find_busiest_node(self._store)
        if busiest is None:
            return [DemoCheck("a managed node has evictable pods", passed=False)]
        before = stages.count_ready_by_owner(self._store)
        self._timeline.highlight("you", f"kubectl delete node {busiest.name}")
        await self._env.api.delete(kinds.NODES.ref(busiest.name))
        is_gone = await self._wait_until(
            lambda: self._store.node(busiest.name) is None, DRAIN_TIMEOUT_S
        )
        is_recovered = await self._wait_until(
            lambda: not stages.describe_unrecovered(self._store, before), DRAIN_TIMEOUT_S
        )
        if self._timeline.counts["blocked evictions"]:
            self._timeline.highlight("unmoor", "waited until a PDB allowed the evictions")
        missing = ", ".join(stages.describe_unrecovered(self._store, before))
        return [
            DemoCheck(f"node {busiest.name} was drained, terminated and removed", is_gone),
            DemoCheck("every workload has as many ready pods as before", is_recovered, missing),
        ]

    # Stage 3: emptiness.

    async def _remove_empty_nodes(self) -> list[DemoCheck]:
        self._next_stage("An empty node is removed after its TTL")
        ttls = {p.name: p.ttl_after_empty_s for p in self._store.sorted(kinds.NODE_POOLS)}
        if not any(ttl is not None for ttl in ttls.values()):
            text = f"no {self._terms.kind} is set to remove only empty nodes"
            self._timeline.highlight("unmoor", text)
            return []
        is_done = await self._wait_until(self._is_emptiness_done, EMPTINESS_TIMEOUT_S)
        await self._wait_until_quiet()
        timeline = self._timeline
        early = [
            f"{node} after {timeline.deletion_requested_at[node] - since:.0f} s"
            for node, since in sorted(timeline.empty_since.items())
            if node in timeline.deletion_requested_at
            and timeline.deletion_requested_at[node] - since
            < (ttls.get(timeline.node_pool_by_node[node]) or 0)
        ]
        emptied = sorted(timeline.empty_since)
        return [
            DemoCheck("every empty node was removed", is_done, ", ".join(emptied)),
            DemoCheck("no empty node was removed before its TTL", not early, "; ".join(early)),
        ]

    def _is_emptiness_done(self) -> bool:
        """Return True if the cluster is idle, no node is empty and no pod is due to complete."""
        has_finishing_pods = any(
            RUN_SECONDS in pod.metadata.annotations and not pod.is_terminal
            for pod in self._store.sorted(kinds.PODS)
        )
        has_empty_nodes = any(
            node_claim.is_empty for node_claim in self._store.sorted(kinds.NODE_CLAIMS)
        )
        return self._is_idle() and not (has_finishing_pods or has_empty_nodes)

    def _is_idle(self) -> bool:
        is_running = any(d.is_running for d in self._store.sorted(kinds.DISRUPTIONS))
        return self._timeline.at_s - self._changed_at >= QUIET_S and not is_running

    # Stage 4: consolidation.

    async def _scale_down(self) -> list[DemoCheck]:
        scale_targets = stages.find_scale_targets(self._objects)
        if not scale_targets:
            return []
        # Scale down just after unmoor's periodic search for nodes to disrupt, so that the surplus
        # pods are gone before the next one.
        poll_s, clock = self._store.settings.timing.disruption_interval_s, self._env.clock
        await clock.sleep(clock.now().until_tick_s(poll_s) + 1)
        self._next_stage("Consolidation deletes nodes, or replaces them with cheaper ones")
        timeline, before = self._timeline, stages.summarize_consolidation(self._store)
        cost_before = timeline.costs.hourly_cost()
        timeline.add("cluster", f"cluster cost: {cost_before.describe('USD/h')}")
        await self._scale(scale_targets, is_highlight=True)
        is_done = await self._wait_until(self._is_idle, EMPTINESS_TIMEOUT_S)
        timeline.add("cluster", f"cluster cost: {timeline.costs.hourly_cost().describe('USD/h')}")
        summary = stages.summarize_consolidation(self._store)
        has_fallen = timeline.costs.hourly_cost().usd < cost_before.usd
        return [
            DemoCheck("every command has finished", is_done),
            DemoCheck(
                "consolidation reduced the cost", summary.commands > before.commands and has_fallen
            ),
        ]

    async def _scale(self, targets: tuple[tuple[Ref, int], ...], *, is_highlight: bool) -> None:
        report = self._timeline.highlight if is_highlight else self._timeline.add
        for ref, replicas in targets:
            report("you", stages.format_scale(ref, replicas))
            await self._env.api.patch(ref, {"spec": {"replicas": replicas}})
        self._changed_at = self._timeline.at_s

    # Stage 5: drift.

    async def _roll_image(self) -> list[DemoCheck]:
        if not (images := stages.find_new_images(self._objects)):
            return []
        self._next_stage("Nodes that have drifted are replaced")
        ready = stages.count_ready_by_owner(self._store)
        self._timeline.highlight("you", stages.describe_new_images(images))
        ref, body = stages.build_image_config_map(images)
        if await self._get_or_none(ref) is None:
            await self._env.api.create(ref, body)
        else:
            await self._env.api.patch(ref, {"data": body["data"]})
        is_done = await self._wait_until(
            lambda: not stages.find_outdated_instances(self._store, images) and self._is_idle(),
            ROLLOUT_TIMEOUT_S,
        )
        outdated = stages.find_outdated_instances(self._store, images)
        missing = ", ".join(stages.describe_unrecovered(self._store, ready))
        return [
            DemoCheck("every node runs the new image", is_done, ", ".join(outdated)),
            DemoCheck("every workload recovered after the rollout", not missing, missing),
        ]

    # Stage 6: spot interruption.

    async def _interrupt_spot_node(self) -> list[DemoCheck]:
        scaled = stages.find_scale_targets(self._objects, SPOT_INTERRUPTION)
        if not scaled:
            return []
        self._next_stage("A spot node is drained before the cloud reclaims it")
        timeline, store = self._timeline, self._store
        await self._enable_interruptions()
        await self._scale(scaled, is_highlight=False)
        await self._wait_for_scheduling()
        await self._wait_until_quiet()
        spot = [m for m in store.sorted(kinds.NODE_CLAIMS) if m.capacity_type == names.SPOT]
        if not spot:
            return [DemoCheck("there is a spot node to interrupt", passed=False)]
        node_claim = max(spot, key=lambda node_claim: len(store.pods_on(node_claim.node_name)))
        ready, name = stages.count_ready_by_owner(store), node_claim.node_name
        self._reset_outcome()
        warning = f"{name} will be reclaimed in 2 minutes"
        timeline.add("cluster", warning, is_warning=True)
        await self._env.machines.send_notice(instance_id(node_claim.provider_id), SPOT_WARNING)
        is_in_time = await self._wait_until(
            lambda: store.node(name) is None and not stages.describe_unrecovered(store, ready),
            SPOT_NOTICE_S - stages.POLL_INTERVAL_S,
        )
        description = f"the pods of node {name} were ready elsewhere before it was reclaimed"
        return [
            DemoCheck(description, is_in_time, ", ".join(stages.describe_unrecovered(store, ready)))
        ]

    async def _enable_interruptions(self) -> None:
        data = {"aws.interruptionQueueName": "interruptions"}
        ref, body = settings_manifest(settings.CONFIG_MAP_NAME, settings.NAMESPACE, data)
        for needed, manifest in (*missing_namespaces([(ref, body)]), (ref, body)):
            if await self._get_or_none(needed) is None:
                await self._env.api.create(needed, manifest)
        await self._env.api.patch(ref, {"data": data})
        self._timeline.add("you", f"set {', '.join(data)} in {ref}")

    # Stage 7: expiration.

    async def _expire_protected_node(self) -> list[DemoCheck]:
        if not (scaled := stages.find_scale_targets(self._objects, EXPIRATION)):
            return []
        self._next_stage("An expired node is replaced, unless a pod protects it")
        timeline, store = self._timeline, self._store
        await self._scale(scaled, is_highlight=False)
        if not await self._wait_until(lambda: bool(self._list_protected()), STARTUP_TIMEOUT_S):
            description = f"the node of a pod with {names.DO_NOT_EVICT} expired"
            return [DemoCheck(description, passed=False, detail=f"waited {STARTUP_TIMEOUT_S:g} s")]
        name = self._list_protected()[0].node_name
        self._reset_outcome()
        timeline.add("unmoor", f"node {name} has expired")
        await self._env.clock.sleep(PROTECTED_S)
        ready, kept = stages.count_ready_by_owner(store), self._list_protected()
        for pod in kept:
            timeline.highlight("unmoor", f"keeps the expired node of {'/'.join(pod.key)}")
            timeline.highlight("you", f"remove the pod's annotation {names.DO_NOT_EVICT}")
            body = {"metadata": {"annotations": {names.DO_NOT_EVICT: None}}}
            await self._env.api.patch(kinds.object_ref(pod), body)
        is_replaced = await self._wait_until(
            lambda: store.node(name) is None and self._is_idle(), DRAIN_TIMEOUT_S
        )
        missing = ", ".join(stages.describe_unrecovered(store, ready))
        return [
            DemoCheck("the expired node stayed while its pod was protected", bool(kept)),
            DemoCheck("the expired node was then replaced", is_replaced and not missing, missing),
        ]

    def _list_protected(self) -> list[Pod]:
        """Return the do-not-evict pods on expired nodes."""
        expired = (c for c in self._store.sorted(kinds.NODE_CLAIMS) if c.has(CLAIM_EXPIRED))
        pods = (pod for claim in expired for pod in self._store.pods_on(claim.node_name))
        return [pod for pod in pods if pod.is_do_not_evict and not pod.is_deleting]

    # Stage 8: final checks.

    def _run_final_checks(self) -> list[DemoCheck]:
        self._report_outcome()
        store = self._store
        annotated = [
            n for n in store.sorted(kinds.NODES) if names.CORDONED in n.metadata.annotations
        ]
        cordoned = [n.name for n in annotated if n.is_cordoned]
        provider_ids = {node_claim.provider_id for node_claim in store.sorted(kinds.NODE_CLAIMS)}
        leaked = [
            instance.name
            for instance in store.sorted(kinds.INSTANCES)
            if instance.status.phase not in {"ShuttingDown", "Terminated"}
            and not instance.spec.is_terminating
            and instance.provider_id not in provider_ids
        ]
        crashes = self._timeline.counts["crashes"]
        violations = "; ".join(self._pdb_tracker.violations)
        return [
            DemoCheck("no PDB was violated", not violations, violations),
            DemoCheck("no node was left cordoned", not cordoned, ", ".join(cordoned)),
            DemoCheck("no instance was leaked", not leaked, ", ".join(leaked)),
            DemoCheck(
                "no controller step crashed",
                crashes == 0,
                (f"{pluralize(crashes, 'step')} crashed" if crashes else ""),
            ),
        ]

    def _record_entry(self, entry: TimelineEntry) -> None:
        self._entries.append(entry)
        self._on_entry(entry)

    # Observers and wait helpers.

    def _on_change(self, kind: str, old: Any | None, new: Any | None) -> None:
        self._changed_at = self._timeline.at_s
        self._timeline.on_change(old, new)
        if isinstance(new, Disruption) and old is not None and old.phase != new.phase:
            self._report_saving(new)
        if kind in {"Pod", "PodDisruptionBudget"}:
            self._pdb_tracker.check(self._store)

    def _report_saving(self, command: Disruption) -> None:
        if command.phase is DisruptionPhase.SUCCEEDED and stages.is_cost_saving(command):
            verb = "replaced" if command.spec.replacements else "deleted"
            nodes = pluralize(len(command.nodes), "node")
            saving = format_usd_per_h(float(command.spec.saving_per_hour))
            self._timeline.highlight("unmoor", f"{verb} {nodes}, which saves {saving}")

    def _on_step(self, record: StepRecord) -> None:
        self._timeline.on_step(record)

    async def _wait_until(self, condition: Callable[[], bool], timeout_s: float) -> bool:
        return await stages.wait_until(self._env.clock, condition, timeout_s)

    async def _wait_until_quiet(self) -> None:
        await self._wait_until(
            lambda: self._timeline.at_s - self._changed_at >= QUIET_S, STARTUP_TIMEOUT_S
        )

    async def _get_or_none(self, ref: Ref) -> JSON | None:
        try:
            return await self._env.api.get(ref)
        except ApiError:
            return None
