"""Finds a set of nodes and several cheaper machines to replace it.

The nodes are ranked by excess cost per pod, and a few prefixes of the ranking are simulated. Their
pods fill the other nodes first, and then machines of the most efficient types. The best prefix is
then simulated with its machines as ready nodes, over which kube-scheduler's scoring spreads the
pods. Machines are added until every pod fits in each of several eviction orders.

Work is limited by the number of moved pods, not by time, so results are deterministic.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Collection, Sequence
from itertools import accumulate
from math import ceil, inf
from typing import TypeAlias

from msgspec.structs import replace

from unmoor.engine.cluster_state import StateNode
from unmoor.engine.results import NewMachine, SchedulingResult
from unmoor.model import resources
from unmoor.model.core.meta import Key
from unmoor.model.kinds import PODS
from unmoor.policy.disruption import budget_accounting, budgets, cooldown, pdb_deadlock
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.removal import Removal, check_limits_and_balance, get_total_price
from unmoor.policy.disruption.simulation import SchedulingSimulation
from unmoor.policy.disruption.types import MAX_COMMAND_NODES, Candidate, CandidateScan
from unmoor.policy.repack import estimate, replacements
from unmoor.policy.repack.eviction_batches import MIN_REPLACEMENTS, order_workloads
from unmoor.policy.rescheduling.prediction import build_expected_node

Restrict: TypeAlias = Callable[[Removal], Collection[str] | None]
"""Returns None if a removal may run. Otherwise it returns the nodes to try it without, if any."""

PREFIX_SHARES = (1.0, 0.9, 0.8, 0.65, 0.5, 0.3)
MAX_MOVED_PODS = 6_000
MAX_SCORES = 6_000_000
"""Caps the moved pods times the nodes in the cluster, since each pod is scored on every node."""
MAX_ROUNDS = 8
"""How often the pods are spread over the machines before a prefix is given up."""
MAX_VERIFIED_DRAFTS = 4
EVICTION_ORDERS = 3
HEADROOM = 0.01
"""The share of a replacement's CPU and memory that the plan leaves free."""


def find_repack(
    ctx: DisruptionContext, scan: CandidateScan, rival: Removal | None, restrict: Restrict
) -> Removal | None:
    """Return a repack of some candidates that is worth more than ``rival``, if one is found."""
    nodes = [
        candidate
        for candidate in cooldown.filter_replaceable(ctx, scan.candidates)
        if estimate.is_enabled(ctx.view, candidate.provisioner)
        and not cooldown.get_instance_type_cooldowns(ctx, [candidate])
    ]
    if not nodes or ctx.assumed_removed or ctx.simulation is None:
        return None
    search = _RepackSearch(ctx, ctx.simulation, rival)
    # Spot nodes have stricter rules for their replacements, so they are repacked separately (R9).
    for is_spot in (False, True):
        group = [candidate for candidate in nodes if cooldown.is_spot(candidate) is is_spot]
        if group and (removal := search.run(_select_wave(ctx, scan, group), restrict)):
            ctx.throttle_search(0)
            return removal
    if rival is None and search.placements:
        ctx.throttle_search(search.placements)
    return None


def _select_wave(
    ctx: DisruptionContext, scan: CandidateScan, nodes: Sequence[Candidate]
) -> Sequence[Candidate]:
    """Return the highest-ranked nodes that one command may remove."""
    assert ctx.simulation is not None
    min_excess = ctx.view.settings.repack_min_saving_per_pod
    ranked = estimate.rank_nodes(ctx.simulation, nodes)
    worthwhile = [node.candidate for node in ranked if node.excess_per_pod >= min_excess]
    unremovable = ctx.simulation.find_unremovable(c.node.name for c in worthwhile)
    viable = [candidate for candidate in worthwhile if candidate.node.name not in unremovable]
    _, allowed = budget_accounting.select_within_budgets(ctx, scan, viable, budgets.UNDERUTILIZED)
    max_pods = min(MAX_MOVED_PODS, MAX_SCORES // len(ctx.simulation.state.nodes))
    count = bisect_right(list(accumulate(len(c.pods) for c in allowed)), max_pods)
    get_pdbs = ctx.candidate_cache.get_pdbs
    safe = pdb_deadlock.filter_safe_from_returning_pods(
        allowed[: min(count, MAX_COMMAND_NODES)], get_pdbs
    )
    return pdb_deadlock.filter_deadlock_free(safe, get_pdbs)


def get_min_saving(ctx: DisruptionContext, nodes: Sequence[Candidate], price: float) -> float:
    """Return what the settings require a repack of these nodes to save, in USD per hour."""
    settings = ctx.view.settings
    return max(settings.min_savings_ratio * price, _get_move_cost(ctx, nodes), 1e-6)


def _get_move_cost(ctx: DisruptionContext, nodes: Sequence[Candidate]) -> float:
    return ctx.view.settings.repack_min_saving_per_pod * sum(len(c.pods) for c in nodes)


class _RepackSearch:
    """One pass's search. A removal is worth its saving, less the minimum for each moved pod."""

    def __init__(
        self, ctx: DisruptionContext, simulation: SchedulingSimulation, rival: Removal | None
    ) -> None:
        self._ctx, self._simulation = ctx, simulation
        self._min_worth = 0.0
        if rival is not None:
            self._min_worth = (rival.saving_usd_per_h or 0.0) - _get_move_cost(ctx, rival.nodes)
        self.placements = 0
        """The number of pod placements simulated so far."""

    def run(self, ranked: Sequence[Candidate], restrict: Restrict) -> Removal | None:
        sizes = sorted({ceil(share * len(ranked)) for share in PREFIX_SHARES} - {0})
        drafts = [draft for size in sizes if (draft := self._draft(ranked[:size]))]
        drafts.sort(key=lambda draft: self._get_worth(*draft))
        for _ in range(MAX_VERIFIED_DRAFTS):
            if not drafts or (removal := self._verify(*drafts.pop())) is None:
                continue
            if (omitted := restrict(removal)) is None:
                return removal
            rest = [candidate for candidate in removal.nodes if candidate.node.name not in omitted]
            if omitted and (smaller := self._draft(rest)):
                drafts.append(smaller)
        return None

    def _get_max_price(self, nodes: Sequence[Candidate]) -> float:
        """Return the most that the replacements of these nodes may cost."""
        price = get_total_price(nodes, self._simulation) or 0.0
        to_beat_rival = self._min_worth + _get_move_cost(self._ctx, nodes)
        return price - max(get_min_saving(self._ctx, nodes, price), to_beat_rival)

    def _get_worth(self, nodes: Sequence[Candidate], machines: Sequence[NewMachine]) -> float:
        price = get_total_price(nodes, self._simulation) or 0.0
        cost = replacements.get_worst_price(self._simulation, machines)
        return price - cost - _get_move_cost(self._ctx, nodes)

    def _is_affordable(self, nodes: Sequence[Candidate], machines: Sequence[NewMachine]) -> bool:
        return replacements.get_worst_price(self._simulation, machines) <= self._get_max_price(
            nodes
        )

    def _draft(
        self, nodes: Sequence[Candidate]
    ) -> tuple[Sequence[Candidate], list[NewMachine]] | None:
        """Return the nodes whose pods can all move, and the machines that they need at least."""
        if not self._is_affordable(nodes, ()):
            return None
        plan = self._simulate(self._simulation, nodes)
        if plan.unschedulable:
            stuck = set(plan.unschedulable)
            nodes = [c for c in nodes if stuck.isdisjoint(pod.key for pod in c.pods)]
            plan = self._simulate(self._simulation, nodes)
        machines = replacements.add_pinned(self._simulation, (), plan.machines)
        if plan.unschedulable or machines is None or len(machines) < MIN_REPLACEMENTS:
            return None
        return (nodes, machines) if self._is_affordable(nodes, machines) else None

    def _simulate(
        self, simulation: SchedulingSimulation, nodes: Sequence[Candidate], order: int = 0
    ) -> SchedulingResult:
        node_names = [candidate.node.name for candidate in nodes]
        self.placements += sum(len(candidate.pods) for candidate in nodes)
        batches = order_workloads(self._simulation, node_names)
        return simulation.simulate_ordered_removal(node_names, batches, order).plan

    def _verify(self, nodes: Sequence[Candidate], machines: list[NewMachine]) -> Removal | None:
        """Add machines until no pod is left over when the pods are spread."""
        base = self._simulation
        for _ in range(MAX_ROUNDS):
            expected = [_with_headroom(build_expected_node(base, m)) for m in machines]
            simulation = base.with_nodes((*base.state.nodes, *expected))
            plan = self._find_worst_order(simulation, nodes)
            if not (plan.machines or plan.unschedulable):
                return self._build_removal(nodes, machines, expected, plan)
            more = replacements.add_pinned(
                base, machines, (_enlarge(base, m) for m in plan.machines)
            )
            if plan.unschedulable or more is None or not self._is_affordable(nodes, more):
                break
            machines = more
        return None

    def _find_worst_order(
        self, simulation: SchedulingSimulation, nodes: Sequence[Candidate]
    ) -> SchedulingResult:
        """Return the first order's result that leaves pods over, or else that of order 0."""
        for order in range(1, EVICTION_ORDERS):
            if (plan := self._simulate(simulation, nodes, order)).machines or plan.unschedulable:
                return plan
        return self._simulate(simulation, nodes)

    def _build_removal(
        self,
        nodes: Sequence[Candidate],
        machines: Sequence[NewMachine],
        expected: Sequence[StateNode],
        plan: SchedulingResult,
    ) -> Removal | None:
        simulation, pods = self._simulation, self._ctx.view.all(PODS)
        incoming: dict[str, list[Key]] = {}
        for key, target in plan.placements.items():
            incoming.setdefault(target, []).append(key)
        used = []
        for machine, node in zip(machines, expected, strict=True):
            if keys := incoming.get(node.name):
                requests = (simulation.get_requests(pods[key]) for key in keys)
                total = resources.total((node.daemon_reserved, *requests))
                used.append(replace(machine, pods=tuple(keys), requests=total))
        if len(used) < MIN_REPLACEMENTS:
            return None
        selector = replacements.TypeSelector(self._ctx, nodes)
        if (listed := selector.select(used, self._get_max_price(nodes))) is None:
            return None
        renamed = {node.name: m.name for m, node in zip(machines, expected, strict=True)}
        placements = {key: renamed.get(to, to) for key, to in plan.placements.items()}
        plan = replace(plan, placements=placements, machines=tuple(listed), unschedulable={})
        price = get_total_price(nodes, simulation) or 0.0
        saving = price - (plan.price_usd_per_h or inf)
        removal = check_limits_and_balance(self._ctx, Removal(tuple(nodes), plan, price, saving))
        return removal if isinstance(removal, Removal) else None


def _enlarge(simulation: SchedulingSimulation, machine: NewMachine) -> NewMachine:
    """Prefer types with room to spare, since spreading puts other pods on an added machine too."""
    types = simulation.get_instance_types(machine.provisioner)
    wanted = resources.add(machine.requests, machine.requests)
    roomy = [n for n in machine.instance_types if resources.fits(wanted, types[n].allocatable)]
    return replace(machine, instance_types=tuple(roomy) or machine.instance_types)


def _with_headroom(node: StateNode) -> StateNode:
    reserved = {
        name: int(HEADROOM * node.allocatable.get(name, 0))
        for name in (resources.CPU, resources.MEMORY)
    }
    return replace(node, allocatable=resources.subtract(node.allocatable, reserved))
