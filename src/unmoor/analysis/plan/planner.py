"""Runs the controller's disruption loop on a copy of the cluster (the projection) to build a plan.

Commands come only from the controller's own methods.

A global optimizer would promise savings that the controller does not reach. Running the whole
controller is slow and depends on a seed, and is left to ``unmoor sim replay``.

With 200 pods or more, a plan of NodePools waits for all cooldowns to end before it looks for the
last small savings, so the controller may run those commands earlier.
"""

from collections.abc import Iterator
from datetime import datetime
from math import inf

import msgspec
from msgspec.structs import replace

from unmoor.analysis.plan import commands, running_commands, running_removals, schema
from unmoor.analysis.plan.expired_nodes import BLOCK_ENDED, EXPIRED_BY_KARPENTER, ExpiredNodes
from unmoor.analysis.plan.held_taints import HeldTaints
from unmoor.analysis.plan.placements import PlacementPredictor
from unmoor.analysis.plan.projection import PlanCaches, Projection
from unmoor.analysis.plan.scale_up import ScaleUpSimulator
from unmoor.engine.results import SchedulingResult
from unmoor.lifecycle.provisioning import exclusions
from unmoor.model.core.meta import Key
from unmoor.model.core.node import Node
from unmoor.model.disruption import DisruptedNode, Disruption
from unmoor.model.duration import format_duration
from unmoor.model.formatting import pluralize
from unmoor.model.kinds import NODE_POOLS, NODES, PODS
from unmoor.model.moment import Moment, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy.consolidation.kept_nodes import MIN_PODS
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.holds import budget_accounting
from unmoor.policy.holds.find import find_open_breakers, get_exempt_methods
from unmoor.policy.methods import deadlines, last_search, timers, waiting
from unmoor.policy.methods import registry as methods_registry
from unmoor.policy.repair import node_health
from unmoor.policy.replacement import unknown_types
from unmoor.policy.selection import eligibility
from unmoor.policy.types import Command, Proposal
from unmoor.steps.verdict import Hold, Method, Reason, Verdict

MAX_NODE_STEPS = 50_000
"""By default, the maximum number of commands in a plan is this value divided by the node count.

Finding each command requires evaluating all nodes.
"""
MIN_STEPS = 10
MIN_SKIPPED_PASSES = 2
"""Looking ahead to the end of a wait costs one pass, so it must be able to save more."""
DEFAULT_WAIT_S = 900.0
ROUNDING_S = 0.05
"""Allows for the rounding in verdicts, which give the time left to a tenth of a second."""
SCHEDULED_REASONS = frozenset({Reason.BUDGET_EXHAUSTED, Reason.OUTSIDE_WINDOW})
_DELETION_REASONS = {
    schema.Deletion.MANUAL: "deleted manually",
    schema.Deletion.RUNNING: running_removals.ALREADY_BEING_REMOVED,
    schema.Deletion.STATUS_CHECK: node_health.DELETED_BY_KARPENTER,
    schema.Deletion.EXPIRY: EXPIRED_BY_KARPENTER,
    schema.Deletion.CAPACITY_BLOCK: BLOCK_ENDED,
}


class PlanScope(msgspec.Struct, frozen=True, kw_only=True):
    """What a plan covers. An empty set means all.

    ``steps`` limits the number of commands, and None derives it from the cluster size. ``wait_s``
    is the longest idle time to plan across, such as an empty node's TTL. ``deleted`` names the
    nodes that the user deletes first. With ``price_all_blockers``, every blocker is simulated,
    however long that takes.
    """

    steps: int | None = None
    methods: frozenset[str] = frozenset()
    node_pools: frozenset[str] = msgspec.field(default=frozenset(), name="provisioners")
    nodes: frozenset[str] = frozenset()
    wait_s: float = DEFAULT_WAIT_S
    deleted: tuple[str, ...] = ()
    price_all_blockers: bool = False

    def includes(self, node: Node) -> bool:
        """Return whether the plan may remove the node. Any node may receive pods."""
        is_named = not self.nodes or node.name in self.nodes
        return is_named and (not self.node_pools or node.node_pool_name in self.node_pools)


def count_affordable_passes(cluster: Projection, work: int) -> int:
    """Return how many passes fit into a budget of work. A pass costs one unit per node and pod."""
    return work // max(len(cluster.all(NODES)) + len(cluster.all(PODS)), 1)


class Planner:
    """Produces the commands of a plan. Iterate over it once.

    Each command is applied to ``projection``. Afterwards the attributes describe how the plan
    ended.
    """

    follows_karpenter = False

    def __init__(
        self,
        projection: Projection,
        scope: PlanScope,
        caches: PlanCaches | None = None,
        *,
        is_scored: bool = True,
        max_passes: float = inf,
        skips_cooldowns: bool = True,
    ) -> None:
        """``caches`` may come from a planner for a similar cluster.

        With ``is_scored``, moved pods are placed by kube-scheduler's scoring; otherwise
        they are bin packed. The plan is cut short after ``max_passes`` searches for a command.
        ``skips_cooldowns`` saves passes during cooldowns, which can delay a large cluster's last
        commands.
        """
        self.projection, self.scope = projection, scope
        self.passes, self._max_passes = 0, max_passes
        self._skips_cooldowns = skips_cooldowns
        self.end_reason = ""
        self.end_detail = ""
        """The part of ``end_reason`` that qualifies "no further savings"."""
        self.is_complete = False
        """Planning ended because no method had another command, and was not cut short."""
        self.is_final = False
        """The plan is complete, and a longer wait would not change it."""
        self.verdicts: tuple[Verdict, ...] = ()
        """The methods' verdicts for the remaining nodes."""
        self.caches = caches or PlanCaches()
        self._last_search: last_search.LastSearch | None = None
        self.caches.simulator.turns.clear()
        self.caches.simulator.trial_history.clear()
        self._predictor = PlacementPredictor(
            projection, self.caches.pod_cache, is_enabled=is_scored
        )
        self.scale_up = ScaleUpSimulator(projection, self.caches)
        self.running = running_commands.list_finishable(projection)
        """The commands that have started in the input. The plan begins with them."""
        self._started = projection.moment
        self._nominations: dict[Key, str] = {}
        self._held_taints = HeldTaints()
        self._methods = scope.methods
        # A plan without expiration would show deletions that the controller prevents.
        has_expiration = not scope.methods or Method.EXPIRATION in scope.methods
        self._expired = ExpiredNodes(projection, lambda n: has_expiration and scope.includes(n))

    def __iter__(self) -> Iterator[schema.PlanCommand]:
        steps = self.scope.steps
        if steps is None:
            steps = max(MAX_NODE_STEPS // max(len(self.projection.all(NODES)), 1), MIN_STEPS)
        yield from self._finish_running()
        first = len(self.running)
        self.scale_up.initialize_ready_nodes(first)
        deleted = tuple(filter(self.projection.node, self.scope.deleted))
        for index in range(first, first + steps):
            command = (
                self._build_deletion(deleted, schema.Deletion.MANUAL)
                if deleted and index == first
                else self._next_command(index)
            )
            if command is None:
                return
            yield self._execute(command, is_estimate=bool(index or self.scale_up.scale_ups))
        self._stop(
            f"stopped after {pluralize(steps, 'command')}; raise --steps to look for more savings"
        )

    def _finish_running(self) -> Iterator[schema.PlanCommand]:
        projection = self.projection
        launches_s = [
            running_commands.start_replacements(projection, self.scale_up, running.disruption)
            for running in self.running
        ]
        if any(launches_s):
            projection.advance_time(max(launches_s))
        for running in self.running:
            stored = running.disruption
            started = running_commands.price_replacements(projection, stored)
            running_removals.prepare_to_finish(projection, running.node_names)
            ctx = self.new_context()
            ctx = unknown_types.for_replacements(ctx, running.node_names, stored.replacements)
            command = running_commands.build_remainder(ctx, running)
            self._nominations = _get_nominations(ctx)
            step = self._execute(self._predictor.predict(command, ctx), stored, is_estimate=False)
            end_s = step.start_seconds + step.duration_seconds
            usual_s = step.start_seconds + (step.usual_duration_seconds or 0)
            step = replace(
                step, start_seconds=0, duration_seconds=end_s, usual_duration_seconds=usual_s
            )
            yield running_commands.describe_whole(running, started, step)

    def _execute(
        self, command: Command, stored: Disruption | None = None, *, is_estimate: bool
    ) -> schema.PlanCommand:
        """Apply the command whose placements were predicted last, and describe it."""
        step = commands.execute_and_describe(
            self.projection,
            command,
            self.projection.moment.mono - self._started.mono,
            is_estimate=is_estimate,
            deadlocked_pdb=self._predictor.deadlocked_pdb,
            stored=stored,
        )
        risks = (*commands.find_pending_risks(step, self._predictor.unschedulable), *step.risks)
        risks += self._predictor.risks
        if (deadlock := self._predictor.deadlock) is not None:
            kind, pod = schema.RiskKind.UNSCHEDULABLE, deadlock.evidence["pod"]
            risks = (schema.PlanRisk(kind, pod, deadlock.message), *risks)
        reserved = _build_reservations(self._nominations, command, step)
        evict_first = self._predictor.evict_first
        if command.method is Method.TERMINATION and command.trigger:
            step = replace(step, deletion=schema.Deletion(command.trigger))
        return replace(step, risks=risks, reserved=reserved, evict_first=evict_first)

    def new_context(self, delay_s: float = 0.0) -> DisruptionContext:
        view, now = self.projection.freeze(), self.projection.moment
        moment = Moment(now.plus(delay_s), now.after(delay_s))
        excluded = exclusions.find_exclusions(view, {}, moment)
        ctx = DisruptionContext(
            view, moment, self.caches.simulator, excluded, follows_karpenter=self.follows_karpenter
        )
        ctx.candidate_cache.restrict(self.scope.includes)
        return ctx

    def _start_pass(self) -> DisruptionContext:
        """Return a context in which nodes that wait for their work or a deadline are tainted."""
        ctx = self.new_context()
        if tainted := self._held_taints.list_newly_tainted(ctx):
            for node in tainted:
                self.projection.put(node)
            ctx = self.new_context()
        if enforced := [*deadlines.find_enforcements(ctx)]:
            for node, deadline in enforced:
                self.projection.put(deadlines.with_enforcement(node, deadline))
            ctx = self.new_context()
        started, stale = waiting.find_changes(ctx)
        for found in started:
            self.projection.put(waiting.with_taint(found.candidate.node, ctx.moment))
        for node in stale:
            self.projection.put(waiting.with_taint(node, None))
        return self.new_context() if started or stale else ctx

    def _run_pass(self) -> tuple[DisruptionContext, Proposal]:
        """Search for a command, and again if that has deferred nodes or started their waits."""
        self.passes += 1
        untried = {node.name for node in self.projection.present_nodes()}
        while True:
            ctx = self._start_pass()
            proposal = self._propose(ctx)
            reason = Reason.AWAITING_NEXT_COMMAND
            deferred = untried & {v.subject.name for v in proposal.verdicts if v.reason is reason}
            if proposal.command is None and deferred and deferred < untried:
                untried = deferred
                continue
            if not (started := deadlines.find_started(ctx, proposal.verdicts)):
                return ctx, proposal
            for node, causes in started:
                self.projection.put(deadlines.with_start(node, causes, ctx.moment))

    def _propose(self, ctx: DisruptionContext) -> Proposal:
        proposal, self._last_search = last_search.propose(
            ctx, self._methods, self._last_search, may_delay=False
        )
        return proposal

    def _next_command(self, index: int) -> Command | None:
        failing = running_removals.list_failing_status_checks(self.projection)
        if node_names := tuple(node.name for node in failing if self.scope.includes(node)):
            return self._build_deletion(node_names, schema.Deletion.STATUS_CHECK)
        if not (breakers := self._wait_for_breakers()):
            return self._search(index, self.scope.methods)
        exempt = frozenset[str](get_exempt_methods(self.projection, breakers))
        exempt &= self.scope.methods or exempt
        if exempt and (command := self._search(index, exempt)):
            return command
        searched, cause = self.verdicts, "; ".join(breaker.message for breaker in breakers)
        self._stop(f"no node can be disrupted now, because {cause}")
        held = (_block_by_breaker(v, cause) for v in self.verdicts if v.method not in exempt)
        self.verdicts, self.is_complete, self.is_final = (*searched, *held), False, False
        return None

    def _search(self, index: int, methods: frozenset[str]) -> Command | None:
        self._methods, idle_s, may_skip = methods, 0.0, self._skips_cooldowns
        while True:
            if self.passes >= self._max_passes:
                self._stop("its budget of work is spent")
                return None
            if expired := self._expired.delete_due():
                return self._build_deletion(expired, self._expired.get_deletion(expired))
            searches_first = not idle_s and self._may_postpone_scale_up(index)
            if not searches_first:
                self.scale_up.sync(index)
            ctx, proposal = self._run_pass()
            if proposal.command is not None and not self._must_finish_first(proposal):
                self._nominations = _get_nominations(ctx)
                nodes = [node.name for node in proposal.command.nodes]
                ctx = unknown_types.for_replacements(ctx, nodes, proposal.command.replacements)
                return self._predictor.predict(proposal.command, ctx)
            has_changed = searches_first and self.scale_up.sync(index)
            next_ready_s = 0.0 if has_changed else self.scale_up.next_ready_s
            # Running removals finish once their replacements are ready.
            waits_s = running_removals.get_waits_s(self.projection) if next_ready_s == inf else {}
            if finishing := tuple(name for name, wait_s in waits_s.items() if not wait_s):
                running_removals.prepare_to_finish(self.projection, finishing)
                return self._build_deletion(finishing, schema.Deletion.RUNNING)
            next_ready_s = min(next_ready_s, *waits_s.values(), inf)
            window_end = _find_window_end(ctx, proposal.verdicts)
            window_s = (window_end - ctx.moment.wall).total_seconds() if window_end else inf
            change_s = min(next_ready_s, window_s + ROUNDING_S)
            wait_s = _get_next_pass_s(ctx, proposal.verdicts, change_s)
            wait_s = self._include_expiry(ctx, proposal.verdicts, wait_s, idle_s)
            ends_s = self._list_cooldown_passes_s(ctx, proposal.verdicts, change_s, idle_s)
            if may_skip and len(ends_s) > MIN_SKIPPED_PASSES:
                # The end of a cooldown only allows more. If nothing can be done after the last
                # one, the passes before it would find nothing either.
                may_skip = _may_delay_commands(ctx.view) or self._is_idle_after(
                    ends_s[-1], proposal.verdicts
                )
                wait_s = ends_s[-1] if may_skip else wait_s
            if (idle_s := idle_s + wait_s) > self.scope.wait_s:
                break
            self.projection.advance_time(wait_s)
        self._finish(ctx, proposal.verdicts, idle_s)
        return None

    def _may_postpone_scale_up(self, index: int) -> bool:
        """Return whether provisioning can wait until a search finds no command.

        As in the controller, the first search runs before any scale-up changes the cluster. Pods
        that were stuck need no new attempt if they fit nowhere in the simulation of the next pass,
        which is built anyway.
        """
        if not index:
            return True
        if not (stuck := self.scale_up.list_stuck_pods()) or self.new_context().simulation is None:
            return False
        return self.caches.simulator.placed_pending.isdisjoint(pod.key for pod in stuck)

    def _finish(self, ctx: DisruptionContext, verdicts: tuple[Verdict, ...], idle_s: float) -> None:
        """End a plan in which nothing more can happen for ``idle_s``."""
        self.is_complete = True
        self.verdicts = verdicts
        self.end_detail = ""
        for rejection in filter(None, (state.rejection for state in ctx.rollouts.values())):
            self.end_detail += f" ({rejection.message})"
        self.is_final = idle_s == inf
        if not self.is_final:
            minutes = format_duration(-(-idle_s // 60) * 60)
            self.end_detail += f" in the next {minutes}"
            if window_end := _find_window_end(ctx, verdicts):
                is_closed = any(v.reason is Reason.OUTSIDE_WINDOW for v in verdicts)
                change = "a node may next go" if is_closed else "a disruption budget's window ends"
                self.end_detail += f" ({change} at {rfc3339(window_end)})"
            self.end_detail += "; use a longer --wait to plan further"
        self.end_reason = f"no further savings{self.end_detail}"

    def _list_cooldown_passes_s(
        self, ctx: DisruptionContext, verdicts: tuple[Verdict, ...], change_s: float, idle_s: float
    ) -> list[float]:
        """Return the delays of the next passes before which nothing but a cooldown ends."""
        ends_s = {
            _get_next_pass_s(ctx, (), end_s) for end_s in timers.get_cooldowns_s(ctx, verdicts)
        }
        others = tuple(v for v in verdicts if v.reason is not Reason.LOW_SAVINGS_OR_COOLDOWN)
        other_s = self._include_expiry(ctx, others, _get_next_pass_s(ctx, others, change_s), idle_s)
        return sorted(s for s in ends_s if s < other_s and idle_s + s <= self.scope.wait_s)

    def _is_idle_after(self, delay_s: float, verdicts: tuple[Verdict, ...]) -> bool:
        """Return whether a pass after this delay would do nothing, with no window closed since."""
        later = self.new_context(delay_s)
        earlier_search = self._last_search
        proposal = self._propose(later)
        if (
            proposal.command is None
            and _list_scheduled(proposal.verdicts) <= _list_scheduled(verdicts)
            and not deadlines.find_started(later, proposal.verdicts)
        ):
            return True
        # The earlier passes must not remember a search from their future.
        self._last_search = earlier_search
        later.trial_history.clear()
        return False

    def _include_expiry(
        self, ctx: DisruptionContext, verdicts: tuple[Verdict, ...], wait_s: float, idle_s: float
    ) -> float:
        """Shorten a wait to the pass in which the next node is due for expiration, or expires.

        Nearly every node expires at some time, so an expiry after ``--wait`` makes the plan suggest
        a longer wait only if ``--method`` selects expiration.
        """
        if idle_s + (deletion_s := self._expired.get_next_s() + ROUNDING_S) <= self.scope.wait_s:
            wait_s = min(wait_s, deletion_s)
        expiry_s = timers.get_next_expiry_s(ctx, verdicts, self.projection.launched)
        due_s = _get_next_pass_s(ctx, (), expiry_s + ROUNDING_S)
        is_relevant = idle_s + due_s <= self.scope.wait_s or bool(self.scope.methods)
        return min(wait_s, due_s) if is_relevant or wait_s < inf else inf

    def _must_finish_first(self, proposal: Proposal) -> bool:
        """Return whether the plan finishes a running repair first, since another one is due."""
        is_queued = any(verdict.reason is Reason.REPAIR_QUEUED for verdict in proposal.verdicts)
        if not is_queued or self.scale_up.next_ready_s < inf:
            return False
        return not all(running_removals.get_waits_s(self.projection).values())

    def _wait_for_breakers(self) -> list[Hold]:
        """Wait for circuit breakers that close in time. Return the others."""
        projection, waited_s = self.projection, 0.0
        while True:
            breakers = find_open_breakers(projection, projection.moment)
            wait_s = max(
                (timers.get_left_s(projection.moment, b.until) for b in breakers), default=inf
            )
            if (waited_s := waited_s + wait_s) > self.scope.wait_s:
                return breakers
            projection.advance_time(wait_s)

    def _stop(self, reason: str) -> None:
        """End the plan early, and collect the remaining nodes' verdicts without simulating any
        removal.
        """
        ctx = self.new_context()
        scans = (
            spec.screen(ctx, eligibility.scan_pass(ctx, spec.method, spec.should_disrupt))
            for spec in methods_registry.select_methods(self.scope.methods)
        )
        self.verdicts = tuple(v for scan in scans for r in scan.results for v in r.verdicts)
        self.end_reason = reason
        self.end_detail = ""

    def _build_deletion(self, node_names: tuple[str, ...], deletion: schema.Deletion) -> Command:
        """Return a command that deletes these nodes.

        Like a manual deletion, it ignores protections and whether the pods fit elsewhere.
        """
        nodes = []
        for node in filter(None, map(self.projection.node, node_names)):
            node_claim = self.projection.node_claim_for_node(node)
            node_claim_ref = (node_claim.name, node_claim.uid) if node_claim else ()
            nodes.append(DisruptedNode(node.name, node.uid, *node_claim_ref))
        ctx = self.new_context()
        if (simulation := ctx.simulation) is not None:
            # The nodes are deleted before any launch, so they no longer count against limits.
            # Nothing keeps their pods out of the room of CapacityBuffers.
            templates = (replace(t, counts_removed=False) for t in simulation.state.templates)
            simulation = simulation.without_buffers().with_templates(templates)
        self._nominations = _get_nominations(ctx)
        command = Command(
            method=Method.TERMINATION,
            reason=_DELETION_REASONS[deletion],
            trigger=deletion,
            nodes=tuple(nodes),
            plan=simulation.simulate_removal(node_names) if simulation else SchedulingResult(),
        )
        return self._predictor.predict(command, ctx)


def _may_delay_commands(view: View) -> bool:
    """Return whether a plan waits for the last cooldown, even if a command could run earlier.

    Where a cooldown only makes a move cost more, it keeps only small savings. In a large cluster, a
    pass at the end of each cooldown would take long to find them.
    """
    has_thresholds = any(pool.origin.defaults.has_thresholds for pool in view.sorted(NODE_POOLS))
    is_binding = has_thresholds or view.settings.workload_move_cooldown_s is not None
    return not is_binding and len(view.all(PODS)) >= MIN_PODS


def _block_by_breaker(verdict: Verdict, cause: str) -> Verdict:
    """Return a verdict as it stands while a circuit breaker keeps every candidate."""
    if verdict.is_blocking:
        return verdict
    reason = Reason.CIRCUIT_BREAKER_OPEN
    return replace(verdict, reason=reason, message=cause, parts=None, is_blocking=True)


def _get_nominations(ctx: DisruptionContext) -> dict[Key, str]:
    """Return where this pass's simulation, if it ran one, nominated the pending pods."""
    return ctx.simulation.nominated_pods if ctx.is_simulated and ctx.simulation else {}


def _build_reservations(
    nominations: dict[Key, str], command: Command, described: schema.PlanCommand
) -> tuple[schema.PlanBinding, ...]:
    pairs = zip(command.replacements, described.replacements, strict=True)
    plan_names = {planned.name: replacement.name for planned, replacement in pairs}
    targets = {key: command.plan.placements.get(key, target) for key, target in nominations.items()}
    return tuple(
        schema.PlanBinding("/".join(key), plan_names.get(target, target))
        for key, target in targets.items()
        if described.moves and target not in described.nodes
    )


def _list_scheduled(verdicts: tuple[Verdict, ...]) -> set[tuple[str, Method]]:
    """Return the nodes that a budget or a maintenance window blocks, each with the method."""
    return {(v.subject.name, v.method) for v in verdicts if v.reason in SCHEDULED_REASONS}


def _find_window_end(ctx: DisruptionContext, verdicts: tuple[Verdict, ...]) -> datetime | None:
    """Return when a budget or maintenance window first lets a node go that it blocks now."""
    specs = {spec.method: spec for spec in methods_registry.METHODS}
    examples = {}
    for verdict in (v for v in verdicts if v.reason in SCHEDULED_REASONS):
        candidate = ctx.candidate_cache.candidates[verdict.subject.name]
        reason = specs[verdict.method].budget_reason(candidate)
        is_exempt = budget_accounting.is_exempt(ctx, candidate)
        examples[reason, candidate.node_pool.name, is_exempt] = candidate
    ends = (
        budget_accounting.get_next_allowed_time(ctx, candidate, reason)
        for (reason, _, _), candidate in examples.items()
    )
    return min((end for end in ends if end and end > ctx.moment.wall), default=None)


def _get_next_pass_s(
    ctx: DisruptionContext, verdicts: tuple[Verdict, ...], next_ready_s: float
) -> float:
    """Return the seconds until the controller's first poll after a wait, such as a TTL, ends.

    Return infinity if none is in progress.
    """
    poll_s = max(ctx.view.settings.timing.disruption_interval_s, 1.0)
    delay_s = min(timers.get_next_end_s(ctx, verdicts), next_ready_s)
    return ctx.moment.until_tick_s(poll_s, delay_s - ROUNDING_S) if delay_s < inf else inf
