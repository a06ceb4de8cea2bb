"""Plans with Karpenter's rules, to estimate what Karpenter would reach by itself.

Drifted and expired nodes are replaced one at a time, as in the model of Karpenter. Repairs are
planned as unmoor would do them.

Budgets, PDBs and Karpenter's annotations apply, but none of unmoor's own protections. A pod counts
with the requests that it runs with, and a bare pod needs room too.

The estimate packs the moved pods tightly, whereas unmoor expects kube-scheduler to spread them. In
a small cluster that can decide a whole node. Real Karpenter also moves many of the spread pods
again, so the estimate has too few pod moves, and the summary does not compare them.
"""

from collections.abc import Callable, Sequence
from functools import partial

from msgspec.structs import replace

from unmoor.analysis.plan.planner import Planner, PlanScope, count_affordable_passes
from unmoor.analysis.plan.projection import Projection
from unmoor.analysis.plan.schema import PlanCommand, RiskKind
from unmoor.model import kinds, names
from unmoor.model.karpenter import unknown_values
from unmoor.policy.consolidation import karpenter_rules as rules
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost.removal import Removal
from unmoor.policy.methods import registry
from unmoor.policy.replacement.karpenter_replacement import find_outdated
from unmoor.policy.selection import batches, eligibility
from unmoor.policy.types import Candidate, Proposal, build_proposal
from unmoor.steps.verdict import Verdict

WORK_BUDGET = 400_000
"""Karpenter needs many small commands, and an estimate that is cut short understates its saving.
So this budget is larger than that of a what-if.
"""
PREFIX_RETRY_COMMANDS = 10
"""A prefix search that found nothing is repeated after this many commands, and at the end."""
NODES_PER_BATCHED_DELETION = 25
"""Each command evaluates every node, so a larger cluster gets more single deletions per command."""


class KarpenterPlanner(Planner):
    """A planner that disrupts as Karpenter does."""

    follows_karpenter = True

    def __init__(self, initial: Projection, scope: PlanScope, work: int = WORK_BUDGET) -> None:
        passes = max(count_affordable_passes(initial, work), scope.steps or 1)
        cluster, scope = _without_own_controls(initial), replace(scope, steps=passes)
        super().__init__(cluster, scope, is_scored=False, max_passes=passes)
        self._rejected: set[str] = set()
        self._batched: set[str] = set()
        self._commands_until_prefix = 0

    def new_context(self, delay_s: float = 0.0) -> DisruptionContext:
        ctx = super().new_context(delay_s)
        ctx.rollouts = {}  # Karpenter has no canaries, and never halts a rollout.
        return ctx

    def without_batching_risks(self, command: PlanCommand) -> PlanCommand:
        """Drop the outages that arise only because this planner merges consecutive deletions."""
        if self._batched.isdisjoint(command.nodes):
            return command
        sources = {move.pod: move.source for move in command.moves}
        nodes: dict[str, set[str | None]] = {}
        for risk in command.risks:
            if risk.kind is RiskKind.ALL_REPLICAS:
                nodes.setdefault(risk.workload, set()).add(sources.get(risk.pod))
        risks = (
            r
            for r in command.risks
            if r.kind is not RiskKind.ALL_REPLICAS or len(nodes[r.workload]) == 1
        )
        return replace(command, risks=tuple(risks))

    def _propose(self, ctx: DisruptionContext) -> Proposal:
        verdicts: list[Verdict] = []
        for spec in registry.select_methods(self.scope.methods):
            if spec.is_cost_driven:
                proposal = _search(ctx, spec, self._find_removal)
            elif spec.rolling_method and (condition := spec.rolling_method.condition):
                proposal = _search(ctx, spec, partial(find_outdated, condition=condition))
            else:
                proposal = registry.propose(ctx, [spec.method])
            if proposal.command is not None:
                return proposal
            verdicts += proposal.verdicts
        return Proposal(verdicts=tuple(verdicts))

    def _find_removal(self, ctx: DisruptionContext, ordered: Sequence[Candidate]) -> Removal | None:
        if removal := rules.find_empty(ctx, ordered):
            return removal
        if self._commands_until_prefix and (removal := self._find_single(ctx, ordered)):
            self._commands_until_prefix -= 1
            return removal
        if removal := rules.find_prefix(ctx, ordered):
            self._commands_until_prefix = 0
            return removal
        if self._commands_until_prefix:
            return None
        self._commands_until_prefix = PREFIX_RETRY_COMMANDS
        return self._find_single(ctx, ordered)

    def _find_single(self, ctx: DisruptionContext, ordered: Sequence[Candidate]) -> Removal | None:
        # A node that could not be removed earlier rarely can be now, so trying it last saves most
        # of the simulations.
        queue = sorted(ordered, key=lambda candidate: candidate.node.name in self._rejected)
        found = rules.find_single(ctx, queue)
        index = queue.index(found.nodes[0]) if found else len(queue)
        self._rejected.update(candidate.node.name for candidate in queue[:index])
        following = queue[index + 1 :][: len(ordered) // NODES_PER_BATCHED_DELETION]
        if found is None:
            return None
        batch = _add_deletions(ctx, found, following)
        self._batched.update(candidate.node.name for candidate in batch.nodes[1:])
        return batch


def _search(
    ctx: DisruptionContext,
    spec: registry.MethodSpec,
    find: Callable[[DisruptionContext, Sequence[Candidate]], Removal | None],
) -> Proposal:
    """Propose what ``find`` chooses from the candidates that their budgets allow."""
    scan = spec.screen(ctx, eligibility.scan_pass(ctx, spec.method, spec.should_disrupt))
    if scan.candidates and ctx.simulation is not None:
        ordered = rules.sort_candidates(ctx, scan.candidates)
        scan, allowed = batches.filter_individually_allowed(ctx, scan, ordered)
        if removal := find(ctx, allowed):
            # The room that was planned for bare pods stays free, since they do not come back.
            bare = {pod.key for node in removal.nodes for pod in node.pods if pod.is_unmanaged}
            moved = {pod: to for pod, to in removal.plan.placements.items() if pod not in bare}
            return build_proposal(scan, removal.nodes, "", replace(removal.plan, placements=moved))
    return build_proposal(scan, (), "")


def _add_deletions(
    ctx: DisruptionContext, removal: Removal, following: Sequence[Candidate]
) -> Removal:
    """Extend a deletion by the following nodes that Karpenter's next commands would delete."""
    if not removal.is_replacement:
        for candidate in following:
            larger = rules.try_scored_removal(ctx, [*removal.nodes, candidate])
            if larger is not None and not larger.is_replacement:
                removal = larger
    return removal


def _without_own_controls(initial: Projection) -> Projection:
    """Copy the cluster without the settings and annotations that Karpenter does not read.

    A pool that unmoor holds for an unknown value is consolidated, since Karpenter knows the value.
    """
    projection = Projection(initial, initial.moment)
    settings = rules.without_own_settings(projection.settings)
    projection.settings = replace(settings, last_replica_wait_s=None)
    projection.identity = rules.with_karpenters_planning(projection.identity)
    controls = dict.fromkeys(
        (names.RESTART_COST, names.PAUSED, names.OBSERVE, names.MAINTENANCE_WINDOWS, names.SURGE)
    )
    for obj in (
        *projection.sorted(kinds.NAMESPACES),
        *projection.sorted(kinds.DEPLOYMENTS),
        *projection.sorted(kinds.REPLICA_SETS),
        *projection.sorted(kinds.NODE_POOLS),
        *projection.sorted(kinds.NODES),
        *projection.sorted(kinds.PODS),
    ):
        if controls.keys() & obj.metadata.annotations.keys():
            projection.annotate(obj, controls)
    for pool in projection.sorted(kinds.NODE_POOLS):
        if (understood := unknown_values.without_holds(pool)) != pool:
            projection.put(understood)
    return projection
