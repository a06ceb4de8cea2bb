"""Runs unmoor on a restored cluster for a given time, and reports the outcome."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Mapping
from itertools import count
from typing import Any

import msgspec

from unmoor.app.demo.cost_report import CostTracker
from unmoor.app.replay.bill_meter import BillMeter, ReplayBill
from unmoor.app.replay.churn import Churn
from unmoor.app.replay.trace_cluster import TraceCluster
from unmoor.app.replay.violations import ReplayViolation, ViolationKind, ViolationWatcher
from unmoor.app.replay.workload_meter import WorkloadMeter
from unmoor.app.replay.world import Restored
from unmoor.app.snapshot.types import ClusterSnapshot
from unmoor.engine.node_prices import NodePrices
from unmoor.model import kinds, names
from unmoor.model.config import settings as config_settings
from unmoor.model.config.commitments import Charge
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.formatting import format_usd_per_h
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.moment import HOUR
from unmoor.policy.disruption.bill import has_commitments
from unmoor.runtime.trace import StepRecord
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.faults.crash_points import ApiGate
from unmoor.sim.traces.generator import DEFAULT_DEPLOYMENTS, Trace, generate_trace
from unmoor.sim.traces.objects import send_events

STEP_S, STEPS_PER_SAMPLE = 10.0, 6


class ReplayScenario(msgspec.Struct, frozen=True, kw_only=True):
    """Replay parameters. ``churn`` is the share of ReplicaSet pods added or removed per hour.

    ``trace`` names a seeded trace with this many ``deployments``, which replaces the churn.
    """

    hours: float = 1.0
    churn: float = 0.1
    seed: int = 1
    settings: Mapping[str, str] = {}
    trace: str = ""
    deployments: int = DEFAULT_DEPLOYMENTS

    def generate_trace(self) -> Trace:
        return generate_trace(self.trace, self.seed, self.hours * HOUR, self.deployments)


class PriceSample(msgspec.Struct, frozen=True, rename="camel"):
    """The cluster at one time. ``spent`` and ``evictions`` are running totals."""

    at_seconds: int
    nodes: int
    price_per_hour: float | None
    spent: float | None
    evictions: int


class ReplayedCommand(msgspec.Struct, frozen=True, rename="camel"):
    """A command with its start time and final phase."""

    at_seconds: int
    action: str
    nodes: tuple[str, ...]
    reason: str
    phase: str


class ReplayStats(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """Totals. Money is in USD, excludes unpriced nodes, and is None if no price is known."""

    nodes_before: int
    nodes_after: int
    price_per_hour_before: float | None
    price_per_hour_after: float | None
    spent: float | None
    unpriced_nodes: int
    commands: int
    unfinished_commands: int
    last_command_end_seconds: int
    evictions: int
    max_evictions_per_pod: int = msgspec.field(name="mostEvictionsOfOnePod")
    pending_pods_before: int
    pending_pods_after: int
    churn_events: int
    single_replica_downtime_seconds: int
    multi_replica_downtime_seconds: int
    provisioned_nodes: int
    unplanned_nodes: int


class ReplayReport(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The outcome of a replay. Names are those in the dump; ``crashes`` are tracebacks."""

    scenario: ReplayScenario
    stats: ReplayStats = msgspec.field(name="figures")
    violation_counts: dict[ViolationKind, int] = msgspec.field(name="wishes")
    violations: tuple[ReplayViolation, ...]
    commands: tuple[ReplayedCommand, ...]
    removed_nodes: tuple[str, ...]
    evicted_pods: tuple[str, ...]
    warnings: tuple[str, ...]
    crashes: tuple[str, ...]
    price_series: tuple[PriceSample, ...]
    bill: ReplayBill | msgspec.UnsetType = msgspec.UNSET


async def replay(
    snapshot: ClusterSnapshot,
    scenario: ReplayScenario,
    progress: Callable[[str], None] = lambda _: None,
) -> ReplayReport:
    """Run a replay; requires virtual time. The same arguments give the same report.

    For a trace, ``snapshot`` is the cluster that ``trace_cluster.provision`` built.
    """
    trace = scenario.generate_trace() if scenario.trace else None
    cluster = TraceCluster if trace else Restored
    async with cluster(snapshot, seed=scenario.seed, settings=scenario.settings) as env:
        recorder, churn = _Recorder(env, scenario.settings), Churn(env, scenario.seed)
        unmoor = env.unmoor(
            recorder.on_step, api=ApiGate(env.api, after=recorder.watcher.after_call)
        )
        await unmoor.start()
        async with asyncio.TaskGroup() as tasks:
            demand = send_events(trace, env.api, env.clock) if trace else churn.run(scenario.churn)
            demand_task = tasks.create_task(demand)
            end_s, steps = scenario.hours * HOUR, count()
            while (now_s := env.clock.now().mono) < end_s:
                if next(steps) % STEPS_PER_SAMPLE == 0:
                    recorder.take_sample()
                last = recorder.samples[-1]
                progress(
                    f"minute {now_s / 60:.0f} of {end_s / 60:.0f}: {last.nodes:,} nodes, "
                    f"{format_usd_per_h(last.price_per_hour)}, {last.evictions:,} evictions"
                )
                await env.clock.sleep(min(STEP_S, end_s - now_s))
                unmoor.raise_if_crashed()
            demand_task.cancel()
        await unmoor.stop()
        recorder.take_sample()
        return recorder.build_report(scenario, len(trace.events) if trace else churn.events)


class _Recorder:
    """Records node costs, commands and crashes."""

    def __init__(self, env: Restored, overrides: Mapping[str, str]) -> None:
        self._env, self._costs = env, CostTracker()
        self._meter = WorkloadMeter(env.ctx.store, env.clock)
        is_trace = isinstance(env, TraceCluster)
        origins = self._meter.origins if is_trace else env.successors.origin
        self.watcher = ViolationWatcher(env, origins)
        self.samples: list[PriceSample] = []
        self._provisioned: set[str] = set()
        """The names of the NodeClaims that were created outside a command."""
        self._commands: dict[str, ReplayedCommand] = {}
        self._last_command_end_s = 0
        self._crashes: dict[str, None] = {}
        self._prices = NodePrices(env.survey.store, {t.name: t for t in env.survey.types})
        self._charges: dict[str, Charge] = {}
        self._bill: BillMeter | None = None
        for node in env.survey.store.sorted(kinds.NODES):
            self._on_change("Node", None, node)
        self._before = self._costs.hourly_cost()
        for instance in env.ctx.store.sorted(kinds.INSTANCES):
            self._on_change("Instance", None, instance)
        view, now = env.survey.store.freeze(), env.clock.now().wall
        if commitments := config_settings.read(overrides)[0].commitments:
            view.settings = msgspec.structs.replace(view.settings, commitments=commitments)
        self._bill = BillMeter(view, self._charges, now) if has_commitments(view, now) else None
        env.ctx.store.subscribe(self._on_change)
        env.server.observers.append(self._on_write)

    def on_step(self, record: StepRecord) -> None:
        """Record each distinct controller crash."""
        traces = (record.crash, *(outcome.crash for outcome in record.outcomes))
        self._crashes |= dict.fromkeys(filter(None, traces))

    def take_sample(self) -> None:
        now_s, nodes = self._env.clock.now().mono, len(self._env.ctx.store.all(kinds.NODES))
        cost = self._costs.report(self._env.survey.prices, self._before, now_s)
        evictions = len(self.watcher.removed)
        self.samples.append(
            PriceSample(round(now_s), nodes, cost.usd_per_h_after, cost.spent_usd, evictions)
        )

    def _on_change(self, kind: str, old: Any, new: Any) -> None:
        """Bill a machine from its launch. A node and its instance have the same name."""
        is_new_claim = old is None and isinstance(new, NodeClaim)
        if is_new_claim and names.REPLACEMENT_FOR not in new.metadata.annotations:
            self._provisioned.add(new.name)
        if kind not in {"Node", "Instance"}:
            return
        now_s = self._env.clock.now().mono
        if self._bill is not None and (old is None or new is None or kind == "Instance"):
            self._bill.advance(self._env.clock.now().wall)
        if new is None or (kind == "Instance" and new.spec.is_terminating):
            self._charges.pop((new or old).name, None)
            self._costs.stop((new or old).name, now_s)
        elif old is None and kind == "Instance":
            claim = self._env.ctx.store.node_claim(new.spec.node_claim)
            labels = (claim.metadata.labels if claim else {}) | {
                names.INSTANCE_TYPE: new.spec.instance_type,
                names.ZONE: new.spec.zone,
                names.CAPACITY_TYPE: new.spec.capacity_type,
            }
            self._start(new.name, now_s, labels)
        elif old is None:
            self._start(new.name, now_s, new.metadata.labels)

    def _start(self, name: str, now_s: float, labels: dict[str, str]) -> None:
        price = self._prices.get(labels)
        self._costs.start(name, now_s, price)
        self._charges.setdefault(name, Charge.from_labels(labels, price))

    def _on_write(self, resource: kinds.Resource[Any], entry: WriteRecord) -> None:
        if resource.kind != kinds.DISRUPTIONS.kind or entry.type == "DELETED":
            return
        disruption = msgspec.convert(entry.obj, Disruption)
        previous = self._commands.get(disruption.uid)
        at_s = previous.at_seconds if previous else round(self._env.clock.now().mono)
        if disruption.phase.is_final and not (previous and previous.phase == disruption.phase):
            self._last_command_end_s = round(self._env.clock.now().mono)
        nodes = tuple(node.name for node in disruption.spec.nodes)
        self._commands[disruption.uid] = ReplayedCommand(
            at_s, disruption.action, nodes, disruption.spec.reason, disruption.phase
        )

    def build_report(self, scenario: ReplayScenario, churn_events: int) -> ReplayReport:
        env, snapshot = self._env, self._env.survey
        before, after = snapshot.store, env.ctx.store
        cost = self._costs.report(snapshot.prices, self._before, env.clock.now().mono)
        moves = Counter(self.watcher.removed.values())
        violations = tuple(self.watcher.violations.values())
        stuck = sorted({*env.successors.errors.values()})
        downtime = self._meter.get_downtime()
        return ReplayReport(
            scenario=scenario,
            bill=self._bill.report(env.clock.now().wall) if self._bill else msgspec.UNSET,
            stats=ReplayStats(
                nodes_before=len(before.all(kinds.NODES)),
                nodes_after=len(after.all(kinds.NODES)),
                price_per_hour_before=cost.usd_per_h_before,
                price_per_hour_after=cost.usd_per_h_after,
                spent=cost.spent_usd,
                unpriced_nodes=cost.unpriced_spent,
                commands=len(self._commands),
                unfinished_commands=sum(
                    not DisruptionPhase(command.phase).is_final
                    for command in self._commands.values()
                ),
                last_command_end_seconds=self._last_command_end_s,
                evictions=moves.total(),
                max_evictions_per_pod=max(moves.values(), default=0),
                pending_pods_before=len(before.pods_without_node()),
                pending_pods_after=len(after.pods_without_node()) + len(env.successors.errors),
                churn_events=churn_events,
                single_replica_downtime_seconds=round(downtime.single_replica_s),
                multi_replica_downtime_seconds=round(downtime.multi_replica_s),
                provisioned_nodes=len(self._provisioned),
                unplanned_nodes=len(self._meter.launched_for_moves & self._provisioned),
            ),
            violation_counts={
                kind: sum(v.kind is kind for v in violations) for kind in ViolationKind
            },
            violations=violations,
            commands=tuple(self._commands.values()),
            removed_nodes=tuple(
                node.name for node in before.sorted(kinds.NODES) if after.node(node.name) is None
            ),
            evicted_pods=tuple(sorted(map("/".join, moves))),
            warnings=(
                *snapshot.warnings(),
                *env.notes,
                *(f"loaded an invalid object: {problem}" for problem in env.rejected),
                *(f"cannot recreate a pod: {problem}" for problem in stuck),
            ),
            crashes=tuple(self._crashes),
            price_series=tuple(self.samples),
        )
