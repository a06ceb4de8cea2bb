"""Records the costs, evictions, commands and crashes of a replay, in bounded memory."""

from collections.abc import Mapping
from typing import Any

import msgspec

from unmoor.engine.node_prices import NodePrices
from unmoor.model import kinds, names
from unmoor.model.cloudprovider.types import has_estimated_price
from unmoor.model.config import settings as config_settings
from unmoor.model.config.commitments import Charge
from unmoor.model.disruption import Disruption, DisruptionPhase
from unmoor.model.formatting import round_usd
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.policy.context.bill import has_commitments
from unmoor.runtime.trace import StepRecord
from unmoor.sim.apiserver.storage import WriteRecord
from unmoor.sim.demo.cost_report import CostReport, CostTracker
from unmoor.sim.replay.bill_meter import BillMeter
from unmoor.sim.replay.eviction_counter import MAX_LISTED, EvictionCounter
from unmoor.sim.replay.report import (
    PriceSample,
    ReplayedCommand,
    ReplayReport,
    ReplayScenario,
    ReplayStats,
)
from unmoor.sim.replay.rollout import RolloutPlayer
from unmoor.sim.replay.trace_cluster import TraceCluster
from unmoor.sim.replay.violations import ViolationKind, ViolationWatcher
from unmoor.sim.replay.workload_meter import WorkloadMeter
from unmoor.sim.replay.world import Restored

MAX_CRASHES = 100


class ReplayRecorder:
    """Follows a restored cluster from the time of its creation, inside ``async with env``."""

    def __init__(self, env: Restored, overrides: Mapping[str, str]) -> None:
        self._env, self._costs = env, CostTracker()
        services = env.survey.store.sorted(kinds.SERVICES)
        self._meter = WorkloadMeter(env.ctx.store, env.clock, services)
        is_trace = isinstance(env, TraceCluster)
        self._origins = self._meter.moves.origins if is_trace else env.successors.origin
        self.watcher = ViolationWatcher(env, self._origins)
        self.evictions = EvictionCounter(env.ctx.store, self._origins)
        self.samples: list[PriceSample] = []
        self._provisioned: set[str] = set()
        """The names of the existing NodeClaims that were created outside a command."""
        self._provisioned_count = self._unplanned_count = self._launched_count = 0
        self._phases: dict[str, DisruptionPhase] = {}
        """By UID: the phase of each command that exists, or that never finished."""
        self._command_count = self._ranking_writes = 0
        self._commands: dict[str, ReplayedCommand] = {}
        self._last_command_end_s = 0
        self._crashes: dict[str, None] = {}
        self._types = {t.name: t for t in env.survey.types}
        self._prices = NodePrices(env.survey.store, self._types)
        self._estimated_costs = CostTracker()
        self._charges: dict[str, Charge] = {}
        self._bill: BillMeter | None = None
        self._node_hours = CostTracker()
        """Every node costs 1 per hour here."""
        for node in env.survey.store.present_nodes():
            self._on_change("Node", None, node)
        self._before = self._costs.hourly_cost()
        self._estimated_before = self._estimated_costs.hourly_cost()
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
        if len(self._crashes) < MAX_CRASHES:
            self._crashes |= dict.fromkeys(filter(None, traces))

    def build_rollout_player(self) -> RolloutPlayer:
        return RolloutPlayer(self._env.ctx.store, self._env.clock, self._meter, self._get_cost)

    def _get_cost(self) -> CostReport:
        return self._costs.report(self._env.survey.prices, self._before, self._env.clock.now().mono)

    def take_sample(self) -> None:
        now_s, nodes = self._env.clock.now().mono, len(self._env.ctx.store.present_nodes())
        cost = self._get_cost()
        evictions = self.evictions.total
        self._meter.spread.take_sample()
        self.samples.append(
            PriceSample(round(now_s), nodes, cost.usd_per_h_after, cost.spent_usd, evictions)
        )

    def prune(self) -> None:
        """Drop what is known about deleted pods and nodes, and keep the totals."""
        pods = self._env.ctx.store.all(kinds.PODS)
        uids = {pod.uid for pod in pods.values()}
        self._meter.moves.prune(uids)
        self._env.successors.prune(uids)
        origins = {*pods, *self._origins.values()}
        self.evictions.prune(uids, origins)
        self.watcher.prune(uids, origins)
        for_moves = self._meter.moves.launched_for_moves
        gone = {n for n in self._provisioned | for_moves if not self._env.ctx.store.node_claim(n)}
        self._unplanned_count += len(gone & self._provisioned & for_moves)
        self._provisioned -= gone
        for_moves -= gone

    def _on_change(self, kind: str, old: Any, new: Any) -> None:
        """Bill a machine from its launch. A node and its instance have the same name."""
        is_new_claim = old is None and isinstance(new, NodeClaim)
        if is_new_claim and names.REPLACEMENT_FOR not in new.metadata.annotations:
            self._provisioned.add(new.name)
            self._provisioned_count += 1
        if kind == "Node" and old and new:
            self._ranking_writes += old.rank != new.rank
        if kind not in {"Node", "Instance"}:
            return
        now_s = self._env.clock.now().mono
        if self._bill is not None and (old is None or new is None or kind == "Instance"):
            self._bill.advance(self._env.clock.now().wall)
        if new is None or (kind == "Instance" and new.spec.is_terminating):
            self._charges.pop((new or old).name, None)
            for tracker in (self._costs, self._estimated_costs, self._node_hours):
                tracker.stop((new or old).name, now_s)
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
        self._node_hours.start(name, now_s, 1.0)
        if has_estimated_price(self._types, labels):
            self._estimated_costs.start(name, now_s, price)
        self._charges.setdefault(name, Charge.from_labels(labels, price))

    def _on_write(self, resource: kinds.Resource[Any], entry: WriteRecord) -> None:
        if resource.kind == kinds.INSTANCES.kind and entry.type == "ADDED":
            self._launched_count += 1
        if resource.kind != kinds.DISRUPTIONS.kind:
            return
        command, now_s = msgspec.convert(entry.obj, Disruption), round(self._env.clock.now().mono)
        if entry.type == "DELETED":
            if command.phase.is_final:
                self._phases.pop(command.uid, None)
            return
        self._command_count += command.uid not in self._phases
        if command.phase.is_final and self._phases.get(command.uid) != command.phase:
            self._last_command_end_s = now_s
        self._phases[command.uid] = command.phase
        if (listed := self._commands.get(command.uid)) or len(self._commands) < MAX_LISTED:
            at_s = listed.at_seconds if listed else now_s
            nodes = tuple(node.name for node in command.spec.nodes)
            self._commands[command.uid] = ReplayedCommand(
                at_s, command.action, nodes, command.spec.reason, command.phase
            )

    def _sum_estimates(self) -> dict[str, Any]:
        costs, before = self._estimated_costs, self._estimated_before
        spent = costs.report("", before, self._env.clock.now().mono).spent_usd
        saving = round_usd(before.usd - costs.hourly_cost().usd)
        return {"spent_at_estimates": spent or 0.0, "saving_at_estimates_per_hour": saving}

    def _sum_node_time(self) -> dict[str, Any]:
        report = self._node_hours.report("", self._before, self._env.clock.now().mono)
        hours = report.spent_usd or 0.0
        writes = round(self._ranking_writes / (hours or 1), 2)
        return {"node_hours": round(hours, 4), "ranking_writes_per_node_hour": writes}

    def _get_concentration(self) -> dict[str, Any]:
        spread = self._meter.spread
        return {
            "single_zone_workload_share": spread.get_single_domain_share(names.ZONE),
            "single_node_workload_share": spread.get_single_domain_share(names.HOSTNAME),
            "mean_single_zone_workload_share": spread.get_mean_single_domain_share(names.ZONE),
            "mean_single_node_workload_share": spread.get_mean_single_domain_share(names.HOSTNAME),
        }

    def build_report(self, scenario: ReplayScenario, churn_events: int) -> ReplayReport:
        env, snapshot = self._env, self._env.survey
        before, after = snapshot.store, env.ctx.store
        cost = self._get_cost()
        unplanned = self._meter.moves.launched_for_moves & self._provisioned
        stuck = sorted({*env.successors.errors.values()})
        downtime = self._meter.outages.get_downtime()
        return ReplayReport(
            scenario=msgspec.structs.replace(scenario, demand=msgspec.UNSET),
            demand=scenario.demand.coverage if scenario.demand else msgspec.UNSET,
            bill=self._bill.report(env.clock.now().wall) if self._bill else msgspec.UNSET,
            stats=ReplayStats(
                **self._sum_estimates(),
                **self._sum_node_time(),
                **self._get_concentration(),
                nodes_before=len(before.present_nodes()),
                nodes_after=len(after.present_nodes()),
                price_per_hour_before=cost.usd_per_h_before,
                price_per_hour_after=cost.usd_per_h_after,
                spent=cost.spent_usd,
                unpriced_nodes=cost.unpriced_spent,
                unpriced_node_changes=(cost.unpriced_spent - cost.unpriced_before)
                + (cost.unpriced_spent - cost.unpriced_after),
                commands=self._command_count,
                unfinished_commands=sum(not phase.is_final for phase in self._phases.values()),
                last_command_end_seconds=self._last_command_end_s,
                evictions=self.evictions.total,
                max_evictions_per_pod=self.evictions.max_per_pod,
                pending_pods_before=len(before.pods_without_node()),
                pending_pods_after=len(after.pods_without_node()) + len(env.successors.errors),
                churn_events=churn_events,
                single_replica_downtime_seconds=round(downtime.single_replica_s),
                multi_replica_downtime_seconds=round(downtime.multi_replica_s),
                provisioned_nodes=self._provisioned_count,
                unplanned_nodes=self._unplanned_count + len(unplanned),
                launched_nodes=self._launched_count,
                lost_pods=self.evictions.bare_pods,
            ),
            violation_counts={kind: self.watcher.counts[kind] for kind in ViolationKind},
            violations=tuple(self.watcher.violations),
            commands=tuple(self._commands.values()),
            removed_nodes=tuple(
                node.name
                for node in before.present_nodes()
                if (now := after.node(node.name)) is None or after.is_gone(now)
            ),
            evicted_pods=tuple(sorted(map("/".join, self.evictions.pods))),
            warnings=(
                *(scenario.demand.notes if scenario.demand else ()),
                *snapshot.warnings(),
                *env.notes,
                *(f"loaded an invalid object: {problem}" for problem in env.rejected),
                *(f"cannot recreate a pod: {problem}" for problem in stuck),
            ),
            crashes=tuple(self._crashes),
            price_series=tuple(self.samples),
        )
