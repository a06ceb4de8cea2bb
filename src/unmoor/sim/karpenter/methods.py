"""Karpenter's candidates and disruption methods, without the protections that unmoor adds.

In order, they delete the empty nodes, replace one drifted node at any price, merge several nodes,
and remove a single one; see ``policy/consolidation/karpenter_rules.py``. They plan with the
requests of the running pods, need room for bare pods too, and move no pod to a node that is within
its ``consolidateAfter``. ``make soak`` compares the policy Balanced with real Karpenter, on cases
just above and below its threshold.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from functools import cached_property
from typing import NamedTuple

from unmoor.drain.facts.pod_protection import check_do_not_disrupt
from unmoor.drain.pdbs import pdb_checks
from unmoor.lifecycle.provisioning.exclusions import find_exclusions
from unmoor.model import kinds
from unmoor.model.config.settings import LEAST_COST
from unmoor.model.core.node import Node
from unmoor.model.karpenter.node_claim import CLAIM_CONSOLIDATABLE, CLAIM_DRIFTED
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.moment import Moment
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy.budgets import budgets
from unmoor.policy.consolidation import karpenter_rules as rules
from unmoor.policy.consolidation.node_sets import filter_within_budgets
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import SchedulingSimulation, SimulationCache
from unmoor.policy.cost import cost
from unmoor.policy.cost.removal import Removal
from unmoor.policy.do_not_disrupt import get_node_protection
from unmoor.policy.holds import budget_accounting
from unmoor.policy.provisioning import offerings
from unmoor.policy.provisioning.reservations import PendingMoves
from unmoor.policy.replacement.karpenter_replacement import find_outdated
from unmoor.policy.types import Candidate
from unmoor.sim.karpenter.provisioning import get_demand

NOMINATION_S = 20.0
"""A node that is nominated for a pod stays for this long, even if the pod lands elsewhere."""


class KarpenterPass(DisruptionContext):
    """The context of the methods that use the budgets of one reason."""

    def __init__(
        self,
        view: View,
        moment: Moment,
        simulator: SimulationCache,
        reason: str,
        nominated: Collection[str],
    ) -> None:
        """``nominated`` are the nodes on which a recent command expects its pods."""
        super().__init__(view, moment, simulator, follows_karpenter=True)
        self.reason, self._nominated = reason, nominated
        self.rollouts = {}

    @cached_property
    def simulation(self) -> SchedulingSimulation | None:
        view, moment = self.view, self.moment
        if (listed := offerings.get_observed_types(view)) is None or listed.result is None:
            return None
        excluded = find_exclusions(view, {}, moment)
        types = offerings.mark_unavailable(listed.result, excluded.unavailable)
        # Consolidation moves no pod to a node that is still within its consolidateAfter.
        nodes = () if self.reason == budgets.DRIFTED else view.all(kinds.NODES).values()
        closed = frozenset(node.name for node in nodes if self._has_recent_pod_event(node))
        return self._simulator.get_simulation(
            view, types, get_demand(view, moment), excluded, PendingMoves(replacements=closed)
        )

    def _has_recent_pod_event(self, node: Node) -> bool:
        claim, pool = self.view.node_claim_for_node(node), self.view.node_pool(node.node_pool_name)
        has_delay = pool is not None and bool(pool.consolidate_after_s)
        return has_delay and claim is not None and not claim.has(CLAIM_CONSOLIDATABLE)

    @cached_property
    def candidates(self) -> list[Candidate]:
        """The nodes that may go for this reason, each alone within its pool's budgets."""
        # Percentages round up, so only a budget of zero allows nothing in a pool of one node.
        found = [
            candidate
            for pool in self.view.sorted(kinds.NODE_POOLS)
            if budgets.get_allowed(pool, self.reason, 1, self.moment.wall).max_nodes != 0
            for candidate in self._list_due(pool)
        ]
        left = budget_accounting.get_allowed_disruptions(self, found, lambda _: self.reason)
        found = [c for c in found if left.get(c.node_pool.name, 1) > 0 and not self._is_blocked(c)]
        if not (found and self.simulation):
            return []
        # Unlike 1.14 and 1.15, Karpenter 1.16 ignores prices here. It breaks ties at random.
        return cost.sort_candidates(found, LEAST_COST, self.moment)

    def are_all_nodes_in(self, searched: Sequence[Candidate]) -> bool:
        """Return whether the budgets have kept no node out of a search of these candidates."""
        uids = {candidate.node.uid for candidate in searched}
        return all(
            candidate.node.uid in uids or self._is_blocked(candidate)
            for pool in self.view.sorted(kinds.NODE_POOLS)
            for candidate in self._list_due(pool)
        )

    def _list_due(self, pool: NodePool) -> Iterator[Candidate]:
        """Yield the pool's nodes to which the reason applies, whatever keeps them."""
        condition = CLAIM_DRIFTED if self.reason == budgets.DRIFTED else CLAIM_CONSOLIDATABLE
        nodes = (
            Candidate(node, claim, pool, self.candidate_cache.get_counted_pods(node.name))
            for claim in self.view.node_claims_launched_by(pool.name)
            if claim.has(condition) and not claim.is_deleting
            for node in self.view.nodes_by_provider_id(claim.provider_id)
        )
        return filter(self._applies_to, nodes)

    def _applies_to(self, candidate: Candidate) -> bool:
        if self.reason == budgets.EMPTY:
            return not (candidate.pods or candidate.node_pool.is_static)
        is_underutilized = bool(candidate.pods) and candidate.node_pool.is_consolidation_enabled
        return self.reason == budgets.DRIFTED or is_underutilized

    def _is_blocked(self, candidate: Candidate) -> bool:
        node, claim = candidate.node, candidate.node_claim
        if not node.is_initialized or node.is_deleting or node.disruption:
            return True
        if get_node_protection(node, claim) or node.name in self._nominated:
            return True
        if self._is_nominated_by_provisioning(candidate):
            return True
        if self.reason == budgets.DRIFTED and claim.spec.termination_grace_period:
            return False
        return any(
            check_do_not_disrupt(pod, self.moment)
            or pdb_checks.is_blocked_by_pdbs(pod, self.candidate_cache.get_pdbs(pod))
            for pod in self.view.pods_on(node.name)
            if not (pod.is_terminal or pod.is_deleting)
        )

    def _is_nominated_by_provisioning(self, candidate: Candidate) -> bool:
        view = self.view
        targets = kinds.NODES.ref(candidate.node.name), view.claim_ref(candidate.node_claim.name)
        nominations = (view.observation(QueryKind.NOMINATION, str(ref)) for ref in targets)
        return any(self.moment.mono < n.at.after(NOMINATION_S) for n in filter(None, nominations))


class KarpenterMethod(NamedTuple):
    """A search, and the reason under which budgets limit it."""

    reason: str
    find: Callable[[DisruptionContext, Sequence[Candidate]], Removal | None]
    may_rest: Callable[[KarpenterPass], bool] = lambda _: False
    """Whether it rests after finding nothing, which it does unless a budget has limited it."""


def _may_all_go_together(ctx: KarpenterPass) -> bool:
    return ctx.are_all_nodes_in(filter_within_budgets(ctx, ctx.candidates, ctx.reason))


def _may_each_go_alone(ctx: KarpenterPass) -> bool:
    return ctx.are_all_nodes_in(ctx.candidates)


METHODS = (
    KarpenterMethod(budgets.EMPTY, rules.find_empty),
    KarpenterMethod(budgets.DRIFTED, find_outdated),
    KarpenterMethod(budgets.UNDERUTILIZED, rules.find_prefix, _may_all_go_together),
    KarpenterMethod(budgets.UNDERUTILIZED, rules.find_single, _may_each_go_alone),
)


def validate(ctx: KarpenterPass, removal: Removal) -> Removal | None:
    """Return the removal on the current objects if it still holds. Prices are not compared."""
    uids = {candidate.node.uid for candidate in removal.nodes}
    current = [candidate for candidate in ctx.candidates if candidate.node.uid in uids]
    if ctx.reason == budgets.EMPTY:
        return rules.find_empty(ctx, current)
    if len(nodes := filter_within_budgets(ctx, current, ctx.reason)) < len(uids):
        return None
    plan = ctx.required_simulation.simulate_removal([candidate.node.name for candidate in nodes])
    planned, needed = removal.plan.node_claims, plan.node_claims
    if not plan.is_feasible or len(planned) != len(needed):
        return None
    if planned and not set(planned[0].instance_types) <= set(needed[0].compatible_types):
        return None
    return Removal(nodes, removal.plan, removal.price_usd_per_h, removal.saving_usd_per_h)
