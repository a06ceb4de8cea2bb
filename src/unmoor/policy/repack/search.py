"""Finds a set of nodes and several cheaper NodeClaims to replace it.

The nodes are ranked by excess cost per pod, and a few prefixes of the ranking are simulated. Their
pods fill the other nodes first, and then NodeClaims of the most efficient types. The best prefix is
then simulated with its NodeClaims as ready nodes, over which kube-scheduler's scoring spreads the
pods. NodeClaims are added until every pod fits in each of several eviction orders.

Work is limited by the number of moved pods, not by time, so results are deterministic.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Collection, Iterable, Sequence
from itertools import accumulate
from math import ceil, inf
from typing import TypeAlias

from msgspec.structs import replace

from unmoor.engine.cluster_state import StateNode
from unmoor.engine.results import NewNodeClaim, SchedulingResult
from unmoor.model import names, resources
from unmoor.model.core.meta import Key
from unmoor.model.kinds import PODS
from unmoor.policy.disruption import budget_accounting, budgets, cooldown, pdb_deadlock
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.removal import Removal, check_limits_and_balance, get_total_price
from unmoor.policy.disruption.simulation import SchedulingSimulation
from unmoor.policy.disruption.types import MAX_COMMAND_NODES, Candidate, CandidateScan
from unmoor.policy.repack import estimate, replacements
from unmoor.policy.repack.eviction_batches import MIN_REPLACEMENTS, order_workloads
from unmoor.policy.rescheduling.prediction import build_expected_node, get_expected_name

Restrict: TypeAlias = Callable[[Removal], Collection[str] | None]
"""Returns None if a removal may run. Otherwise it returns the nodes to try it without, if any."""
Draft: TypeAlias = tuple[Sequence[Candidate], list[NewNodeClaim]]
"""Nodes and their replacements, before the pods have been spread over them."""

PREFIX_SHARES = (1.0, 0.9, 0.8, 0.65, 0.5, 0.3)
MAX_MOVED_PODS = 6_000
MAX_SCORES = 6_000_000
"""Caps the moved pods times the nodes in the cluster, since each pod is scored on every node."""
MAX_ROUNDS = 8
"""How often the pods are spread over the NodeClaims before a prefix is given up."""
COMPARED = 2
MAX_ATTEMPTS = 4
"""How many repacks the drain prediction may reject before the search ends."""
MAX_WORK = 150_000_000
"""No further draft is verified, and no further round begun, after this many (pod, node) scores."""
MIN_SCORED_NODES = 1_000
"""In a smaller cluster, placing a pod takes about as long as in one of this size."""
REBUILD_WORK_PER_NODE = 4_000
"""Adding NodeClaims rebuilds the simulation, which costs as much as this many scores per node."""
MIN_NODE_CLAIMS_FOR_COPIES = 50
MIN_MARGIN = 1e-6
"""A saving in USD per hour below this is a rounding error."""
TRIM_SHARE = 0.03
EVICTION_ORDERS = 3
HEADROOM = 0.01
"""The share of a replacement's CPU and memory that the plan leaves free."""


def find_repack(
    ctx: DisruptionContext, scan: CandidateScan, alternative: Removal | None, restrict: Restrict
) -> Removal | None:
    """Return a repack of some candidates that is worth more than ``alternative``, or None.

    Empty nodes take no part. They have a budget of their own, and those that it allows are deleted
    without a replacement unless pending pods need them.
    """
    nodes = [
        candidate
        for candidate in cooldown.filter_replaceable(ctx, scan.candidates)
        if candidate.pods
        and estimate.is_enabled(ctx.view, candidate.node_pool)
        and not cooldown.get_instance_type_cooldowns(ctx, [candidate])
    ]
    if not nodes or ctx.assumed_removed or ctx.simulation is None:
        return None
    search = _RepackSearch(ctx, ctx.simulation, alternative)
    # Spot nodes have stricter rules for their replacements, so they are repacked separately (R9).
    for is_spot in (False, True):
        group = [candidate for candidate in nodes if cooldown.is_spot(candidate) is is_spot]
        wave = _select_wave(ctx, scan, group, search.min_saving_per_pod) if group else ()
        if removal := search.run(wave, restrict):
            ctx.throttle_search(0)
            return removal
    if alternative is None and search.placements:
        ctx.throttle_search(search.placements)
    return None


def _select_wave(
    ctx: DisruptionContext, scan: CandidateScan, nodes: Sequence[Candidate], min_excess: float
) -> Sequence[Candidate]:
    """Return the highest-ranked nodes that one command may remove."""
    assert ctx.simulation is not None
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


class _RepackSearch:
    """One pass's search. A removal is worth its saving, less the minimum for each moved pod."""

    def __init__(
        self, ctx: DisruptionContext, simulation: SchedulingSimulation, alternative: Removal | None
    ) -> None:
        self._ctx, self._simulation = ctx, simulation
        self.min_saving_per_pod = estimate.get_min_saving_per_pod(simulation)
        self._min_worth = 0.0
        if alternative is not None:
            worth = (alternative.saving_usd_per_h or 0.0) - self._get_move_cost(alternative.nodes)
            self._min_worth = max(worth, 0.0)
        self._work = 0
        self.placements = 0
        """The number of pod placements simulated so far."""

    def run(self, ranked: Sequence[Candidate], restrict: Restrict) -> Removal | None:
        drafts = self._draft_prefixes(ranked)
        verified: list[Removal] = []
        for _ in range(MAX_ATTEMPTS):
            # Spreading costs some drafts more than others, so the best ones are compared.
            while (
                drafts
                and len(verified) < COMPARED
                and self._has_work_left(is_optional=bool(verified))
            ):
                verified += filter(None, [self._verify(*drafts.pop())])
            if not verified:
                break
            verified.sort(
                key=lambda removal: self._get_worth(removal.nodes, removal.plan.node_claims)
            )
            if (omitted := restrict(best := verified.pop())) is None:
                return best
            if omitted:
                ranked = [candidate for candidate in ranked if candidate.node.name not in omitted]
                verified = [*filter(None, [self._omit(best, omitted)])]
                drafts = [] if verified else self._draft_prefixes(ranked)
        return None

    def _omit(self, removal: Removal, omitted: Collection[str]) -> Removal | None:
        """Verify the same NodeClaims for fewer nodes, if only a few nodes are omitted.

        That takes one round. In a large cluster, a new search would exceed ``MAX_WORK``.
        """
        if len(omitted) > ceil(TRIM_SHARE * len(removal.nodes)):
            return None
        nodes = [candidate for candidate in removal.nodes if candidate.node.name not in omitted]
        claims = replacements.add_pinned(self._simulation, (), removal.plan.node_claims)
        return self._verify(nodes, claims) if nodes and claims else None

    def _draft_prefixes(self, ranked: Sequence[Candidate]) -> list[Draft]:
        """Return the affordable drafts, the best one last."""
        sizes = sorted({ceil(share * len(ranked)) for share in PREFIX_SHARES} - {0})
        drafts = [draft for size in sizes if (draft := self._draft(ranked[:size]))]
        return sorted(drafts, key=lambda draft: self._get_worth(*draft))

    def _has_work_left(self, *, is_optional: bool) -> bool:
        """Return whether to go on. Work that only improves a result gets half of the limit."""
        return self._work < MAX_WORK / (2 if is_optional else 1)

    def _get_max_price(self, nodes: Sequence[Candidate]) -> float:
        """Return the most that the replacements of these nodes may cost."""
        price = get_total_price(nodes, self._simulation) or 0.0
        by_ratio = self._ctx.view.settings.min_savings_ratio * price
        return price - max(by_ratio, self._min_worth + self._get_move_cost(nodes)) - MIN_MARGIN

    def _get_move_cost(self, nodes: Sequence[Candidate]) -> float:
        return self.min_saving_per_pod * sum(len(candidate.pods) for candidate in nodes)

    def _get_worth(self, nodes: Sequence[Candidate], node_claims: Sequence[NewNodeClaim]) -> float:
        price = get_total_price(nodes, self._simulation) or 0.0
        cost = replacements.get_worst_price(self._simulation, node_claims)
        return price - cost - self._get_move_cost(nodes)

    def _is_affordable(
        self, nodes: Sequence[Candidate], node_claims: Sequence[NewNodeClaim]
    ) -> bool:
        return replacements.get_worst_price(self._simulation, node_claims) <= self._get_max_price(
            nodes
        )

    def _draft(self, nodes: Sequence[Candidate]) -> Draft | None:
        """Return the nodes whose pods can all move, and the NodeClaims that they need at least."""
        if not self._is_affordable(nodes, ()):
            return None
        plan = self._simulate(self._simulation, nodes)
        if plan.unschedulable:
            stuck = set(plan.unschedulable)
            nodes = [c for c in nodes if stuck.isdisjoint(pod.key for pod in c.pods)]
            plan = self._simulate(self._simulation, nodes)
        node_claims = replacements.add_pinned(self._simulation, (), plan.node_claims)
        if plan.unschedulable or node_claims is None or len(node_claims) < MIN_REPLACEMENTS:
            return None
        return (nodes, node_claims) if self._is_affordable(nodes, node_claims) else None

    def _simulate(
        self,
        simulation: SchedulingSimulation,
        nodes: Sequence[Candidate],
        order: int = 0,
        unused: Iterable[NewNodeClaim] = (),
    ) -> SchedulingResult:
        node_names = [candidate.node.name for candidate in nodes]
        pods = sum(len(candidate.pods) for candidate in nodes)
        self.placements += pods
        self._work += pods * max(len(simulation.state.nodes), MIN_SCORED_NODES)
        batches = order_workloads(self._simulation, node_names)
        removed = [*node_names, *map(get_expected_name, unused)]
        return simulation.simulate_ordered_removal(removed, batches, order).plan

    def _spread(
        self,
        simulation: SchedulingSimulation,
        nodes: Sequence[Candidate],
        unused: Sequence[NewNodeClaim] = (),
    ) -> SchedulingResult:
        """Return the result of the first eviction order that leaves pods over, or of order 0."""
        for order in range(1, EVICTION_ORDERS):
            if not _is_complete(plan := self._simulate(simulation, nodes, order, unused)):
                return plan
        return self._simulate(simulation, nodes, 0, unused)

    def _verify(
        self, nodes: Sequence[Candidate], node_claims: list[NewNodeClaim]
    ) -> Removal | None:
        """Add NodeClaims until no pod is left over when the pods are spread."""
        base = self._simulation
        for attempt in range(MAX_ROUNDS):
            expected = [_with_headroom(build_expected_node(base, m)) for m in node_claims]
            simulation = base.with_nodes((*base.state.nodes, *expected))
            self._work += REBUILD_WORK_PER_NODE * len(simulation.state.nodes)
            if _is_complete(plan := self._spread(simulation, nodes)):
                plan = self._trim(simulation, nodes, node_claims, plan)
                return self._build_removal(nodes, node_claims, expected, plan)
            # Spreading puts other pods on an added NodeClaim too, so more is added than is missing.
            copies = 1 + attempt // 2 if len(node_claims) >= MIN_NODE_CLAIMS_FOR_COPIES else 1
            added = [_enlarge(base, node_claim) for node_claim in plan.node_claims] * copies
            more = replacements.add_pinned(base, node_claims, added)
            if plan.unschedulable or more is None or not self._is_affordable(nodes, more):
                break
            if not self._has_work_left(is_optional=False):
                break
            node_claims = more
        return None

    def _trim(
        self,
        simulation: SchedulingSimulation,
        nodes: Sequence[Candidate],
        node_claims: Sequence[NewNodeClaim],
        plan: SchedulingResult,
    ) -> SchedulingResult:
        """Return a plan that leaves surplus NodeClaims empty, or else later commands delete them.

        Spot NodeClaims are tried first, since their pods can usually run on the others too.
        """
        is_spot = [
            m.requirements.labels().get(names.CAPACITY_TYPE) == names.SPOT for m in node_claims
        ]
        spare = [m for _, m in sorted(zip(is_spot, node_claims, strict=True), key=lambda e: e[0])]
        unused: list[NewNodeClaim] = []
        count = ceil(len(node_claims) * TRIM_SHARE)
        for _ in range(MAX_ROUNDS):
            if len(spare) - count < MIN_REPLACEMENTS or not self._has_work_left(is_optional=True):
                break
            smaller = self._spread(simulation, nodes, [*unused, *spare[-count:]])
            if _is_complete(smaller):
                plan, unused, spare = smaller, [*unused, *spare[-count:]], spare[:-count]
            elif count == 1:
                spare.pop()
            else:
                count //= 2
        return plan

    def _build_removal(
        self,
        nodes: Sequence[Candidate],
        node_claims: Sequence[NewNodeClaim],
        expected: Sequence[StateNode],
        plan: SchedulingResult,
    ) -> Removal | None:
        simulation, pods = self._simulation, self._ctx.view.all(PODS)
        incoming: dict[str, list[Key]] = {}
        for key, target in plan.placements.items():
            incoming.setdefault(target, []).append(key)
        used = []
        for node_claim, node in zip(node_claims, expected, strict=True):
            keys, virtual = (
                incoming.get(node.name, ()),
                simulation.list_virtual_requests(plan, node.name),
            )
            if keys or virtual:
                requests = (simulation.get_requests(pods[key]) for key in keys)
                total = resources.total((node.daemon_reserved, *requests, *virtual))
                used.append(replace(node_claim, pods=tuple(keys), requests=total))
        if len(used) < MIN_REPLACEMENTS:
            return None
        selector = replacements.TypeSelector(self._ctx, nodes)
        if (listed := selector.select(used, self._get_max_price(nodes))) is None:
            return None
        renamed = {node.name: m.name for m, node in zip(node_claims, expected, strict=True)}
        placements = {key: renamed.get(to, to) for key, to in plan.placements.items()}
        plan = replace(plan, placements=placements, node_claims=tuple(listed), unschedulable={})
        price = get_total_price(nodes, simulation) or 0.0
        saving = price - (plan.price_usd_per_h or inf)
        removal = check_limits_and_balance(self._ctx, Removal(tuple(nodes), plan, price, saving))
        return removal if isinstance(removal, Removal) else None


def _is_complete(plan: SchedulingResult) -> bool:
    return not (plan.node_claims or plan.unschedulable)


def _enlarge(simulation: SchedulingSimulation, node_claim: NewNodeClaim) -> NewNodeClaim:
    """Prefer the types that fit the NodeClaim's pods twice."""
    types = simulation.get_instance_types(node_claim.node_pool)
    wanted = resources.add(node_claim.requests, node_claim.requests)
    roomy = [n for n in node_claim.instance_types if resources.fits(wanted, types[n].allocatable)]
    return replace(node_claim, instance_types=tuple(roomy) or node_claim.instance_types)


def _with_headroom(node: StateNode) -> StateNode:
    reserved = {
        name: int(HEADROOM * node.allocatable.get(name, 0))
        for name in (resources.CPU, resources.MEMORY)
    }
    return replace(node, allocatable=resources.subtract(node.allocatable, reserved))
