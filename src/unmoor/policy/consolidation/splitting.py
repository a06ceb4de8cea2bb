"""Turns the chosen removal into a repack with more nodes, if that keeps replicas apart."""

from msgspec.structs import replace

from unmoor.engine.results import NewNodeClaim
from unmoor.model.names import ZONE
from unmoor.model.requirement import Requirements
from unmoor.policy.consolidation import drifted_targets, repack_types
from unmoor.policy.consolidation.evaluation import check_drain, get_worth, verify
from unmoor.policy.consolidation.suggestion import Suggestion
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost.removal import Removal, check_limits_and_balance
from unmoor.policy.selection.availability import MAX_MARKUP, Availability


def split_replacements(ctx: DisruptionContext, removal: Removal) -> Removal:
    """Return a removal of the same nodes that costs about the same, or else ``removal``."""
    nodes, price, saving = removal.nodes, removal.price_usd_per_h, removal.saving_usd_per_h
    if removal.partly_drained or not (removal.is_replacement and price and saving):
        return removal
    availability = Availability(ctx, (candidate.node.name for candidate in nodes))
    if (plan := availability.split(removal.plan)) is None:
        return removal
    planned = [_unpin_zone(ctx, m) if removal.is_repack else m for m in plan.node_claims]
    pinned = repack_types.add_pinned(ctx.required_simulation, (), planned, availability)
    max_price = MAX_MARKUP * (price - saving)
    claims = pinned and repack_types.TypeSelector(ctx, nodes).select(pinned, max_price)
    suggestion = Suggestion(nodes, is_repack=True, replacements=claims or (), is_chosen=True)
    if not claims or not isinstance(split := verify(ctx, suggestion), Removal):
        return removal
    split = drifted_targets.steer(ctx, split)
    before, after = (len(availability.find_concentrated(r.plan)) for r in (removal, split))
    is_better = (
        after < before
        and all(claim.pods for claim in split.plan.node_claims)
        and split.plan.relaxed.keys() <= removal.plan.relaxed.keys()
        and set(removal.next_nodes).isdisjoint(split.plan.placements.values())
        # The cost of a further node is no reason to put replicas together.
        and get_worth(ctx, split, launches=len(removal.plan.node_claims)) > 0
        and not (check_limits_and_balance(ctx, split) or check_drain(ctx, split))
    )
    return replace(split, next_nodes=removal.next_nodes) if is_better else removal


def _unpin_zone(ctx: DisruptionContext, claim: NewNodeClaim) -> NewNodeClaim:
    template, _ = ctx.required_simulation.get_launch_options(claim.node_pool)
    others = Requirements.all_of(req for req in claim.requirements if req.key != ZONE)
    return replace(claim, requirements=others.intersection(template.requirements))
