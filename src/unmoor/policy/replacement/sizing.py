"""Limits the price of a rollout's plain replacements, which it launches if it cannot repack.

Bin packing fills one NodeClaim after the other, so a few pods too many can double a node's size.
Earlier commands lose nothing by that, since later ones fill the spare room. After the last one,
only a second eviction of the same pods could remove that room, and a spot node is usually not
replaced.
"""

from collections.abc import Sequence
from math import inf

from msgspec.structs import replace

from unmoor.engine.results import NewNodeClaim, SchedulingResult
from unmoor.model.kinds import PODS
from unmoor.policy.consolidation.repack_types import get_label_keys, list_substitutes
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost import estimated_prices
from unmoor.policy.cost.objective import get_node_cost
from unmoor.policy.rescheduling.eviction_order import order_workloads
from unmoor.policy.selection.availability import MAX_MARKUP, Availability
from unmoor.policy.types import Candidate


def find_cheaper(
    ctx: DisruptionContext, nodes: Sequence[str], packed: SchedulingResult
) -> SchedulingResult | None:
    """Return a cheaper outcome than ``packed`` that is no worse in any other way, or None.

    The caller must predict the drain.
    """
    # With commitments, list prices do not say what is cheaper.
    if not (price := packed.price_usd_per_h) or ctx.bill is not None:
        return None
    sized = ctx.required_simulation.simulate_ordered_removal(
        nodes, order_workloads(ctx.required_simulation, nodes)
    )
    pools = {claim.node_pool for claim in packed.node_claims}
    node_cost = get_node_cost(ctx.view, filter(None, map(ctx.view.node_pool, pools)))
    further_cost = node_cost * max(len(sized.node_claims) - len(packed.node_claims), 0)
    if not (
        sized.is_feasible
        and 0 < MAX_MARKUP * (sized.price_usd_per_h or 0.0) < price - further_cost
        and pools.issuperset(claim.node_pool for claim in sized.node_claims)
        and sized.relaxed.keys() <= packed.relaxed.keys()
    ):
        return None
    if estimated_prices.check_replacement(ctx, (), (*packed.node_claims, *sized.node_claims)):
        return None
    find_concentrated = Availability(ctx, nodes).find_concentrated
    if not find_concentrated(sized).keys() <= find_concentrated(packed).keys():
        return None
    return replace(sized, node_claims=tuple(_with_substitutes(ctx, c) for c in sized.node_claims))


def costs_more_together(
    ctx: DisruptionContext, batch: Sequence[Candidate], outcome: SchedulingResult
) -> bool:
    """Return whether replacing the nodes one by one would be cheaper than this outcome.

    That happens if one pod needs on-demand capacity, and others that do not are packed with it.
    """
    if ctx.bill is not None:
        return False
    simulation, one_by_one = ctx.required_simulation, 0.0
    for node in (candidate.node for candidate in batch):
        # Alone, a node's pods may fit into room that the other nodes of the batch provide.
        alone = simulation.simulate_removal([node.name]).price_usd_per_h
        one_by_one += max(simulation.get_price(node.metadata.labels) or inf, alone or 0.0)
    node_cost = get_node_cost(ctx.view, (candidate.node_pool for candidate in batch))
    saved_cost = node_cost * max(len(batch) - len(outcome.node_claims), 0)
    return (outcome.price_usd_per_h or 0.0) - saved_cost > MAX_MARKUP * one_by_one


def _with_substitutes(ctx: DisruptionContext, claim: NewNodeClaim) -> NewNodeClaim:
    """List larger types too, so that a shortage of the chosen one does not stop the rollout."""
    pods = filter(None, map(ctx.view.all(PODS).get, claim.pods))
    types = tuple(list_substitutes(ctx, claim, get_label_keys(ctx, pods))) or claim.instance_types
    return replace(claim, instance_types=types, overflow_types=())
