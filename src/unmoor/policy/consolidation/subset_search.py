"""Greedy search for the node set that saves the most, with at most one replacement.

Free capacity is the scarce resource, so nodes are ranked by their price per unit of capacity that
their removal costs, emptier ones first. The search starts with as many nodes as the capacity
precheck allows. It then drops the lowest-ranked nodes with unschedulable pods until all pods fit,
and finally retries the nodes that were left out.

A replacement is in one zone, and pods with zonal spread or volumes cannot change zones, so the
search with a replacement runs per zone. Every search stops when its ``WorkBudget`` is used up.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate

from unmoor.model import names
from unmoor.policy.consolidation.capacity_precheck import (
    ZERO,
    CapacityPrecheck,
    add_vectors,
    subtract_vectors,
    to_vector,
    vector_fits,
)
from unmoor.policy.disruption.context import DisruptionContext
from unmoor.policy.disruption.cooldown import filter_deletable, filter_replaceable
from unmoor.policy.disruption.removal import Removal, get_total_price, try_removal
from unmoor.policy.disruption.simulation import SchedulingOutcome, SchedulingSimulation
from unmoor.policy.disruption.types import MAX_COMMAND_NODES, Candidate

FILL_WEIGHT = 0.5
"""A full node's score is lower than an empty one's by this fraction, because its pods must move."""
INITIAL_GROW_BATCH = 8
"""The number of nodes that the search first tries to add to a set that can already be removed."""
MAX_GROW_PLACEMENTS = 30_000
"""The most pod placements simulated while adding nodes to a set. Nodes that are missed go into the
next command.
"""
MAX_MOVED_PODS = 3_000
"""The most pods that a search's initial node set may move. Smaller sets also fail faster in
simulation.
"""
SCORING_COST_FACTOR = 2
"""Placing a pod with kube-scheduler's scoring costs this many times as much as bin packing it."""
SHRINK_GROWTH = 1.5
"""After each failed attempt, this many times more capacity is dropped from the set."""


class WorkBudget:
    """The number of pod placements that a search may still simulate."""

    def __init__(self, placements: int) -> None:
        self.remaining = placements

    def spend(self, nodes: Iterable[Candidate], factor: int = 1) -> bool:
        """Deduct the pods of these nodes, times ``factor``. Return False if that exceeds the
        budget.
        """
        self.remaining -= factor * sum(len(candidate.pods) for candidate in nodes)
        return self.remaining >= 0


def find_best_subsets(
    ctx: DisruptionContext,
    precheck: CapacityPrecheck,
    candidates: Sequence[Candidate],
    work_budget: WorkBudget,
) -> Iterator[Removal]:
    """Yield the best removal without a replacement, then the best per zone with one."""
    simulation = ctx.simulation
    assert simulation is not None, "the search requires a simulation"
    unremovable = simulation.find_unremovable([candidate.node.name for candidate in candidates])
    viable = [candidate for candidate in candidates if candidate.node.name not in unremovable]
    ordered = _rank_candidates(simulation, precheck, viable)
    groups = [(filter_deletable(ctx, ordered), 0)]
    zones: dict[str, list[Candidate]] = {}
    for candidate in filter_replaceable(ctx, ordered):
        zones.setdefault(candidate.node.metadata.labels.get(names.ZONE, ""), []).append(candidate)
    groups += [(zones[zone], 1) for zone in sorted(zones)]
    for group, max_replacements in groups:
        removal = _SubsetSearch(ctx, simulation, precheck, work_budget, max_replacements).run(group)
        if removal is not None:
            yield removal


def _rank_candidates(
    simulation: SchedulingSimulation, precheck: CapacityPrecheck, candidates: Iterable[Candidate]
) -> list[Candidate]:
    """Sort by price per fraction of the cluster's free capacity, highest first."""

    def score(candidate: Candidate) -> float:
        pairs = zip(precheck.get_capacity(candidate).capacity_lost, precheck.free, strict=True)
        capacity_share = sum(lost / total for lost, total in pairs if total > 0)
        price = get_total_price([candidate], simulation) or 0.0
        return (
            price
            * (1.0 - FILL_WEIGHT * simulation.get_utilization(candidate.node.name))
            / max(capacity_share, 1e-9)
        )

    return sorted(candidates, key=lambda candidate: (-score(candidate), candidate.tie_breaker))


class _SubsetSearch:
    """One search that allows up to ``max_replacements`` new NodeClaims."""

    def __init__(
        self,
        ctx: DisruptionContext,
        simulation: SchedulingSimulation,
        precheck: CapacityPrecheck,
        work_budget: WorkBudget,
        max_replacements: int,
    ) -> None:
        self._ctx = ctx
        self._simulation = simulation
        self._precheck = precheck
        self._work_budget = work_budget
        self._max_replacements = max_replacements

    def run(self, ordered: Sequence[Candidate]) -> Removal | None:
        """Start with the largest plausible set, shrink it until it fits, then grow it."""
        removal = self._shrink(ordered)
        return removal if self._max_replacements else self._grow(removal, ordered)

    def _shrink(self, ordered: Sequence[Candidate]) -> Removal | None:
        extra = self._precheck.largest_replacement if self._max_replacements else ZERO
        nodes = _limit_moved_pods(
            self._precheck.select_greedily(ordered, extra)[:MAX_COMMAND_NODES]
        )
        shrink_factor = 1.0
        while nodes and self._work_budget.spend(nodes):
            outcome = self._simulate_packed(nodes)
            dropped = self._select_nodes_to_drop(outcome, nodes, shrink_factor)
            if not dropped:
                if not self._work_budget.spend(nodes, SCORING_COST_FACTOR):
                    return None
                dropped = self._select_nodes_to_drop(
                    self._simulate_scored(nodes), nodes, shrink_factor
                )
            if not dropped:
                removal = try_removal(self._ctx, nodes)
                # The simulation may need a replacement although this search allows none.
                is_verified = not self._max_replacements or (
                    removal and fits_with_default_scoring(self._simulation, removal)
                )
                return removal if is_verified else None
            nodes = _exclude(nodes, dropped)
            shrink_factor *= SHRINK_GROWTH
        return None

    def _simulate_packed(self, selected: Iterable[Candidate]) -> SchedulingOutcome:
        return self._simulation.simulate_removal([candidate.node.name for candidate in selected])

    def _simulate_scored(self, selected: Iterable[Candidate]) -> SchedulingOutcome:
        return self._simulation.simulate_spread_removal([c.node.name for c in selected])

    def _select_nodes_to_drop(
        self, outcome: SchedulingOutcome, selected: Sequence[Candidate], shrink_factor: float
    ) -> list[Candidate]:
        """Return the nodes to drop so that the other pods fit, lowest-ranked first."""
        node_claims = sorted(
            outcome.node_claims, key=lambda node_claim: (-len(node_claim.pods), node_claim.name)
        )
        unplaced = {
            pod for node_claim in node_claims[self._max_replacements :] for pod in node_claim.pods
        }
        unschedulable = set(outcome.unschedulable)
        unplaced |= unschedulable
        unplaced_by_node = [
            (
                node,
                [
                    pod
                    for pod in self._simulation.get_displaced_pods(node.node.name)
                    if pod.key in unplaced
                ],
            )
            for node in selected
        ]
        missing = ZERO
        for _, pods in unplaced_by_node:
            for pod in pods:
                missing = add_vectors(missing, to_vector(self._simulation.get_requests(pod)))
        missing = tuple(int(amount * shrink_factor) for amount in missing)
        # If a pod does not even fit on a new NodeClaim, capacity is not the problem. Drop half of
        # the nodes that have such pods.
        stuck = sum(any(pod.key in unschedulable for pod in pods) for _, pods in unplaced_by_node)
        dropped: list[Candidate] = []
        for node, pods in reversed(unplaced_by_node):
            is_stuck = any(pod.key in unschedulable for pod in pods)
            if pods and (not dropped or not vector_fits(missing, ZERO) or (is_stuck and stuck > 1)):
                dropped.append(node)
                stuck -= 2 if is_stuck else 0
                missing = subtract_vectors(missing, self._precheck.get_capacity(node).capacity_lost)
        return dropped

    def _grow(self, best: Removal | None, ordered: Sequence[Candidate]) -> Removal | None:
        """Add nodes in batches: double the batch on success and halve it on failure."""
        selected = [] if best is None else list(best.nodes)
        remaining, batch_size = _exclude(ordered, selected), INITIAL_GROW_BATCH
        budget = WorkBudget(min(MAX_GROW_PLACEMENTS, self._work_budget.remaining))
        while remaining and len(selected) < MAX_COMMAND_NODES:
            slots = MAX_COMMAND_NODES - len(selected)
            batch = self._precheck.select_greedily(
                remaining, already_removed=selected, max_nodes=min(batch_size, slots)
            )
            # A node that cannot be deleted alone is ruled out without moving the whole set's pods.
            stuck = [node for node in batch if not self._is_deletable_alone(node)]
            if stuck and budget.spend(stuck):
                remaining = _exclude(remaining, stuck)
                continue
            if not batch or not budget.spend([*selected, *batch]):
                break
            removal = try_removal(self._ctx, [*selected, *batch])
            is_affordable = removal is not None and budget.spend(removal.nodes, SCORING_COST_FACTOR)
            is_deletion = is_affordable and removal is not None and not removal.is_replacement
            if (
                is_deletion
                and removal is not None
                and fits_with_default_scoring(self._simulation, removal)
            ):
                best, selected = removal, list(removal.nodes)
                remaining, batch_size = _exclude(remaining, batch), batch_size * 2
            elif len(batch) > 1:
                batch_size = len(batch) // 2
            else:
                remaining = _exclude(remaining, batch)
        return best

    def _is_deletable_alone(self, node: Candidate) -> bool:
        outcome = self._simulate_packed([node])
        return outcome.is_feasible and not outcome.node_claims


def _limit_moved_pods(selected: Sequence[Candidate]) -> list[Candidate]:
    """Return the longest prefix within ``MAX_MOVED_PODS``, but at least one node."""
    pod_counts = list(accumulate(len(candidate.pods) for candidate in selected))
    return list(selected[: max(bisect_right(pod_counts, MAX_MOVED_PODS), 1)])


def fits_with_default_scoring(simulation: SchedulingSimulation, removal: Removal) -> bool:
    """Check that a delete-only command leaves no pod Pending under default scoring.

    Bin packing proves that a placement exists; kube-scheduler's LeastAllocated may not find it.
    """
    if removal.is_replacement:
        return True
    outcome = simulation.simulate_spread_removal([c.node.name for c in removal.nodes])
    return outcome.is_feasible and not outcome.node_claims


def _exclude(ordered: Iterable[Candidate], excluded: Iterable[Candidate]) -> list[Candidate]:
    excluded_ids = set(map(id, excluded))  # both hold the same objects
    return [candidate for candidate in ordered if id(candidate) not in excluded_ids]
