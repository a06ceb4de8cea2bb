"""Predicts where kube-scheduler places the pods that a command evicts.

A command's placements come from bin packing and only prove that the pods fit. kube-scheduler
spreads pods instead, which changes the nodes that can be removed next. So the pods are placed again
with its default scoring, in eviction order, and with the PreferNoSchedule (soft) taints that the
controller would set.

The prediction never changes a command's nodes or replacements, and never leaves a placed pod
without a node.
"""

import msgspec
from msgspec.structs import replace

from unmoor.analysis.plan.preferences import describe_extra_nodes
from unmoor.analysis.plan.projection import Projection
from unmoor.analysis.plan.schema import PlanRisk, RiskKind
from unmoor.drain.deadlines.forced_drain import are_all_forced
from unmoor.engine.cluster_state import StateNode
from unmoor.engine.kube_scheduler.cache import SchedulerPodCache
from unmoor.engine.results import NewNodeClaim
from unmoor.engine.snapshot.daemon_overhead import DaemonSetTracker, with_final_labels
from unmoor.engine.snapshot.state_node import NodeSources, build_state_node
from unmoor.lifecycle.disruption import record
from unmoor.model import kinds, names, resources
from unmoor.model.core import taint
from unmoor.model.core.meta import Key, with_meta
from unmoor.model.core.node import Node
from unmoor.model.disruption import Disruption, EvictionPriority
from unmoor.model.state.snapshot import View
from unmoor.policy.context import unsimulated
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import SchedulingSimulation
from unmoor.policy.methods.registry import select_methods
from unmoor.policy.rescheduling.prediction import Drain, predict_drain
from unmoor.policy.soft_taints import ranks
from unmoor.policy.types import Command, RemovalRejection
from unmoor.steps.verdict import Method

MAX_PREDICTED_NODES = 500
"""In a larger cluster, predicting every move would take longer than the rest of the plan."""


class PlacementPredictor:
    """Predicts placements for the commands of one plan, in order."""

    def __init__(
        self, projection: Projection, usage: SchedulerPodCache, *, is_enabled: bool = True
    ) -> None:
        """``projection`` is only read. Unless ``is_enabled``, commands are left unchanged."""
        self._projection, self._is_enabled = projection, is_enabled
        self._usage = usage
        self._ranking: ranks.Ranking | None = None
        self.unschedulable: frozenset[Key] = frozenset()
        """Pods of the last command that kube-scheduler's default scoring may leave Pending."""
        self.evict_first: tuple[EvictionPriority, ...] = ()
        """Owners whose pods the last command evicts first."""
        self.deadlock: RemovalRejection | None = None
        """Why the last command would never finish, or would take a workload down."""
        self.deadlocked_pdb = ""
        """The PDB that would hold the last command's forced drain until its deadline."""
        self.risks: tuple[PlanRisk, ...] = ()
        """How the scheduling constraints of its pods slow down or enlarge the last command."""

    def predict(self, command: Command, ctx: DisruptionContext) -> Command:
        """Return the command with its pods placed as the scheduler would place them.

        ``ctx`` is the context that proposed it. The command is unchanged in a cluster with more
        than ``MAX_PREDICTED_NODES`` nodes, or if a pod is unschedulable in every attempt.
        """
        self.unschedulable, self.evict_first, self.deadlock = frozenset(), (), None
        self.deadlocked_pdb, self.risks = "", ()
        node_names = [ref.name for ref in command.nodes]
        self._predict_deadlock(command, ctx, node_names)
        if not self._is_enabled or len(self._projection.all(kinds.NODES)) > MAX_PREDICTED_NODES:
            return command
        projection = Projection(self._projection, self._projection.moment)
        overdue = (p for n in node_names if n in ctx.overdue_nodes for p in ctx.view.pods_on(n))
        # Only bin packing approximates the pods that have gaps.
        has_gap = unsimulated.find_first_gap(ctx.view, overdue) is not None
        if has_gap or not command.plan.placements or (simulation := ctx.simulation) is None:
            return command
        launched = projection.execute(command, 0) if command.replacements else {}
        variants = {
            launched[m.name].name: _build_variants(projection, simulation, m, launched[m.name])
            for m in command.replacements
        }
        method_specs = select_methods({command.method})  # It is empty for a manual node deletion.
        request = Drain(
            node_names,
            command.plan,
            is_cost_driven=any(spec.is_cost_driven for spec in method_specs),
            has_command=bool(method_specs),
            ranks=self._rank_nodes(command, ctx) if method_specs else {},
            launched=projection.launched,
            variants=variants,
            usage=self._usage,
            is_repack=command.is_repack,
            partial_drains=command.partial_drains,
        )
        prediction = predict_drain(ctx, request)
        self.unschedulable, self.evict_first = prediction.unschedulable, prediction.evict_first
        self.risks = tuple(
            PlanRisk(RiskKind.MAY_STAY_PENDING, "/".join(pod), message)
            for pod, message in prediction.delays.items()
            if pod not in self.unschedulable
        )
        if len(launched) > len(node_names) and (extra := describe_extra_nodes(ctx, node_names)):
            self.risks += (PlanRisk(RiskKind.PREFERENCE_ADDS_NODES, *extra),)
        if (placed := prediction.placed) is None:
            return command
        node_claims = {node.name: name for name, node in launched.items()}
        placements = {pod: node_claims.get(to, to) for pod, to in placed.placements.items()}
        return replace(command, plan=replace(placed, placements=placements))

    def _predict_deadlock(
        self, command: Command, ctx: DisruptionContext, node_names: list[str]
    ) -> None:
        if command.method is Method.TERMINATION:
            self.deadlock = predict_drain(ctx, Drain(node_names, command.plan)).deadlock
        elif not any(spec.is_cost_driven for spec in select_methods({command.method})):
            request = Drain(node_names, command.plan, is_repack=command.is_repack)
            rolling = predict_drain(ctx, request)
            self.deadlock = rolling.outage
            if (
                are_all_forced(ctx.view, node_names, command.method, ctx.moment.wall)
                and rolling.deadlock
            ):
                self.deadlocked_pdb = rolling.deadlock.evidence.get("budget", "")
                if not self.deadlocked_pdb:  # A surge without room ends in a plain eviction.
                    self.deadlock = rolling.deadlock
            elif not ctx.overdue_nodes.isdisjoint(node_names):
                self.deadlock = rolling.deadlock or self.deadlock

    def _rank_nodes(self, command: Command, ctx: DisruptionContext) -> dict[str, taint.Rank]:
        """Return the ranks that the controller would give the nodes during this command."""
        body = record.build_create_effect(ctx.view, command, ctx.moment).body
        started = [msgspec.convert(body, Disruption)]
        if self._ranking is None or ranks.is_outdated(self._ranking, started, ctx.moment):
            self._ranking = ranks.rank_nodes(ctx, started, self._ranking)
        self._ranking = ranks.add_waves(ctx.view, self._ranking, started, ctx.moment)
        untainted = dict.fromkeys(ranks.read_ranks(ctx.view), taint.Rank.PREFERRED)
        costly_pods = ranks.list_costly_to_move(ctx.view, started[0])
        return {**untainted, **self._ranking.ranks, **ranks.rank_for_costly_pods(ctx, costly_pods)}


def _build_variants(
    view: View, simulation: SchedulingSimulation, node_claim: NewNodeClaim, node: Node
) -> list[StateNode]:
    """Return one empty node for each instance type that the cloud may launch for a NodeClaim.

    The expected type comes first.
    """
    template, types = simulation.get_launch_options(node_claim.node_pool)
    expected, daemons = types[node.metadata.labels[names.INSTANCE_TYPE]], DaemonSetTracker(view).all
    common = {k: v for k, v in node.metadata.labels.items() if k not in expected.labels}
    variants = []
    for name in dict.fromkeys((expected.name, *node_claim.instance_types)):
        labels = {**common, **types[name].labels, names.INSTANCE_TYPE: name}
        status = replace(node.status, allocatable=resources.render(types[name].allocatable))
        variant = with_meta(replace(node, status=status), labels=names.with_aliases(labels))
        built = build_state_node(NodeSources(variant, None, ()), ()).state_node
        built = with_final_labels(built, daemons, {})
        variants.append(replace(built, volume_limits=template.volume_limits.for_type(types[name])))
    return variants
