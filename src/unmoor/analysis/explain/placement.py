"""Describes planned pod moves, and where unschedulable pods come closest to fitting."""

from collections import Counter

from unmoor.analysis.diagnosis.schema import RejectedDestination, UnmetConstraint, UnschedulablePod
from unmoor.engine.reasons import FilterFailures, rank_failures, rank_limit_failures
from unmoor.engine.results import NewNodeClaim, SchedulingResult
from unmoor.model.core.meta import Key
from unmoor.model.formatting import format_usd_per_h
from unmoor.model.state.snapshot import View
lazy from unmoor.engine.binpacking.scheduler import LazyFailures

MAX_DESTINATIONS = 3
"""Number of nodes, and of NodePools, shown per pod."""


def describe_node_claim(view: View, node_claim: NewNodeClaim) -> str:
    price = format_usd_per_h(node_claim.price_usd_per_h)
    noun = view.pool_terms(node_claim.node_pool).noun
    if node_claim.has_unknown_type:
        return f"a new node of {noun} {node_claim.node_pool}, whose type Karpenter chooses"
    return f"a new {node_claim.instance_types[0]} ({price}) of {noun} {node_claim.node_pool}"


def describe_moves(view: View, plan: SchedulingResult) -> dict[str, str]:
    """Map ``namespace/name`` of each placed pod to a description of its destination."""
    new_node_claims = {
        node_claim.name: describe_node_claim(view, node_claim) for node_claim in plan.node_claims
    }
    return {
        "/".join(key): new_node_claims.get(to, to) for key, to in sorted(plan.placements.items())
    }


def explain_unschedulable(view: View, plan: SchedulingResult, key: Key) -> UnschedulablePod:
    """Return the nodes on which an unschedulable pod comes closest to fitting, once the other pods
    are placed.
    """
    assert isinstance(plan.unschedulable, LazyFailures), (
        "the controller's plans come from the bin packing solver"
    )
    nodes, offers = plan.unschedulable.destinations(key)
    closest = sorted(nodes, key=lambda unmet: (rank_failures(unmet), rank_limit_failures(unmet)))
    destinations = (
        *(_build_destination("node", failures) for failures in closest[:MAX_DESTINATIONS]),
        *(
            _build_destination(f"a new node of {view.pool_terms(offer[0].destination).noun}", offer)
            for offer in offers[:MAX_DESTINATIONS]
        ),
    )
    failure_counts = Counter(
        name
        for failures in nodes
        for name in sorted({str(failure.constraint) for failure in failures})
    )
    return UnschedulablePod("/".join(key), destinations, dict(failure_counts.most_common()))


def _build_destination(kind: str, failures: FilterFailures) -> RejectedDestination:
    destination = failures[0].destination
    missing = (UnmetConstraint(str(f.constraint), f.subject, str(f), f.shortfall) for f in failures)
    return RejectedDestination(
        f"{kind} {destination}" if destination else "any node", tuple(missing)
    )
