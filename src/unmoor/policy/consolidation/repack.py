"""Finds the NodeClaims that replace a set of nodes in a repack.

A draft fills the other nodes first, and then NodeClaims of the most efficient types. It is verified
with its NodeClaims as ready nodes, over which kube-scheduler's scoring spreads the pods. NodeClaims
are added until every pod fits in each of several eviction orders.

Work is limited by the number of moved pods, not by time, so results are deterministic.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from math import ceil, inf
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.engine.cluster_state import StateNode
from unmoor.engine.results import NewNodeClaim, SchedulingResult
from unmoor.model import names, resources
from unmoor.model.core.meta import Key
from unmoor.model.kinds import PODS
from unmoor.policy.consolidation import repack_types
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.objective import Objective
from unmoor.policy.disruption.removal import (
    Removal,
    check_limits_and_balance,
    get_billed_price,
)
from unmoor.policy.disruption.simulation import SchedulingSimulation
from unmoor.policy.disruption.types import Candidate
from unmoor.policy.rescheduling.eviction_order import order_workloads
from unmoor.policy.rescheduling.prediction import build_expected_node, get_expected_name

MAX_ROUNDS = 8
"""How often the pods are spread over the NodeClaims before a draft is given up."""
MAX_WORK = 150_000_000
"""No further draft is verified, and no further round begun, after this many (pod, node) scores."""
MIN_SCORED_NODES = 1_000
"""In a smaller cluster, placing a pod takes about as long as in one of this size."""
REBUILD_WORK_PER_NODE = 4_000
"""Adding NodeClaims rebuilds the simulation, which costs as much as this many scores per node."""
MIN_NODE_CLAIMS_FOR_COPIES = 50
TRIM_SHARE = 0.03
EVICTION_ORDERS = 3
HEADROOM = 0.01
"""The share of a replacement's CPU and memory that the plan leaves free."""


class Draft(NamedTuple):
    """Nodes and their replacements, before the pods have been spread over them."""

    nodes: Sequence[Candidate]
    node_claims: list[NewNodeClaim]
    usd_per_h: float


class Packer:
    """Drafts and verifies the repacks of one search."""

    def __init__(self, ctx: DisruptionContext, simulation: SchedulingSimulation) -> None:
        self._ctx, self._simulation = ctx, simulation
        self._work = 0
        self.placements = 0
        """The number of pod placements simulated so far."""

    def _has_work_left(self, *, is_optional: bool) -> bool:
        """Return whether to go on. Work that only improves a result gets half of the limit."""
        return self._work < MAX_WORK / (2 if is_optional else 1)

    def _get_max_price(self, nodes: Sequence[Candidate]) -> float:
        """Return the most that the replacements of these nodes may cost."""
        price = get_billed_price(self._ctx, nodes) or 0.0
        return self._ctx.get_cached(Objective).get_max_repack_price(nodes, price)

    def _is_affordable(self, nodes: Sequence[Candidate], claims: Sequence[NewNodeClaim]) -> bool:
        return repack_types.get_worst_price(self._simulation, claims) <= self._get_max_price(nodes)

    def draft(self, nodes: Sequence[Candidate]) -> Draft | None:
        """Return the nodes whose pods can all move, and the NodeClaims that they need at least."""
        if not self._is_affordable(nodes, ()):
            return None
        plan = self._simulate(self._simulation, nodes)
        if plan.unschedulable:
            stuck = set(plan.unschedulable)
            nodes = [c for c in nodes if stuck.isdisjoint(pod.key for pod in c.pods)]
            plan = self._simulate(self._simulation, nodes)
        node_claims = repack_types.add_pinned(self._simulation, (), plan.node_claims)
        if plan.unschedulable or not node_claims or not self._is_affordable(nodes, node_claims):
            return None
        return Draft(
            nodes, node_claims, repack_types.get_worst_price(self._simulation, node_claims)
        )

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
        return simulation.simulate_ordered_removal(removed, batches, order)

    def _spread(
        self,
        simulation: SchedulingSimulation,
        nodes: Sequence[Candidate],
        unused: Sequence[NewNodeClaim] = (),
    ) -> SchedulingResult:
        """Return the result of the first eviction order that leaves pods over, or of order 0."""
        for order in range(1, EVICTION_ORDERS):
            if not (plan := self._simulate(simulation, nodes, order, unused)).fits_existing_nodes:
                return plan
        return self._simulate(simulation, nodes, 0, unused)

    def verify(self, draft: Draft) -> Removal | None:
        """Add NodeClaims until no pod is left over when the pods are spread."""
        base, (nodes, node_claims, _) = self._simulation, draft
        for attempt in range(MAX_ROUNDS):
            if not self._has_work_left(is_optional=False):
                break
            expected = [_with_headroom(build_expected_node(base, m)) for m in node_claims]
            simulation = base.with_nodes((*base.state.nodes, *expected))
            self._work += REBUILD_WORK_PER_NODE * len(simulation.state.nodes)
            if (plan := self._spread(simulation, nodes)).fits_existing_nodes:
                plan = self._trim(simulation, nodes, node_claims, plan)
                return self._build_removal(nodes, node_claims, expected, plan)
            # Spreading puts other pods on an added NodeClaim too, so more is added than is missing.
            copies = 1 + attempt // 2 if len(node_claims) >= MIN_NODE_CLAIMS_FOR_COPIES else 1
            added = [_enlarge(base, node_claim) for node_claim in plan.node_claims] * copies
            more = repack_types.add_pinned(base, node_claims, added)
            if plan.unschedulable or more is None or not self._is_affordable(nodes, more):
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
            if len(spare) <= count or not self._has_work_left(is_optional=True):
                break
            smaller = self._spread(simulation, nodes, [*unused, *spare[-count:]])
            if smaller.fits_existing_nodes:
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
            keys = incoming.get(node.name, ())
            virtual = simulation.list_virtual_requests(plan, node.name)
            if keys or virtual:
                requests = (simulation.get_requests(pods[key]) for key in keys)
                total = resources.total((node.daemon_reserved, *requests, *virtual))
                used.append(replace(node_claim, pods=tuple(keys), requests=total))
        if not used:
            return None
        selector = repack_types.TypeSelector(self._ctx, nodes)
        if (listed := selector.select(used, self._get_max_price(nodes))) is None:
            return None
        renamed = {node.name: m.name for m, node in zip(node_claims, expected, strict=True)}
        placements = {key: renamed.get(to, to) for key, to in plan.placements.items()}
        plan = replace(plan, placements=placements, node_claims=tuple(listed), unschedulable={})
        price = get_billed_price(self._ctx, nodes) or 0.0
        saving = price - (plan.price_usd_per_h or inf)
        removal = Removal(tuple(nodes), plan, price, saving, is_repack=True)
        return None if check_limits_and_balance(self._ctx, removal) else removal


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
