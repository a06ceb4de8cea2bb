"""Keeps consolidation from undoing a rollout that is held.

A pod that returns to a drifted node of its pool runs on the retired image again, and must move once
more. So no saving may depend on the room of such a node. If the node's wait has a deadline, no pod
may be expected there, unless the node has a soft taint. That would be too strict for a wait without
an end, since kube-scheduler prefers the node for as long as it has the most room.

The ranking gives a node with a deadline a soft taint, which outweighs its room. The placements of a
removal ignore that taint, so ``steer`` places the pods again without such a node.

A node that nothing holds is ordinary room during consolidation's turn in a long rollout, where
``rollout_wait`` keeps the new replacements.
"""

from collections.abc import Mapping
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.drain.clients import waits
from unmoor.model.core import taint
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.policy.budgets import budgets
from unmoor.policy.consolidation import long_rollouts, repack, rollout_wait
from unmoor.policy.consolidation.fit import EVICTION_ORDERS, Fit, simulate_fit
from unmoor.policy.consolidation.suggestion import Suggestion
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost.removal import Removal
from unmoor.policy.schedules import allowed_times
from unmoor.policy.selection.open_nodes import get_open_nodes
from unmoor.policy.types import Candidate, RemovalRejection
from unmoor.steps.verdict import Reason


class _Return(NamedTuple):
    """A pod of the current node ``source`` that a removal places on the drifted node ``target``."""

    source: str
    pod: Pod
    target: Node


def steer(ctx: DisruptionContext, removal: Removal) -> Removal:
    """Place the pods elsewhere if soft taints will keep them off the drifted nodes."""
    drifted = _find_avoided(ctx, removal)
    returns = [r for r in _list_returns(removal, drifted) if waits.read_announced(r.target)]
    if not returns or not all(_is_steered_away(ctx, removal, r) for r in returns):
        return removal
    fit = _place_without(ctx, removal, frozenset(drifted))
    if not fit.holds:
        return removal
    return replace(removal, plan=repack.assign_pods(fit.plan, removal.plan.node_claims))


def check(ctx: DisruptionContext, removal: Removal) -> RemovalRejection | None:
    """Reject a removal that would return pods from current nodes to drifted ones."""
    drifted = _find_avoided(ctx, removal)
    returns = _list_returns(removal, drifted)
    if not returns:
        return None
    if not any(waits.read_announced(r.target) for r in returns):
        closed = frozenset(drifted)
        if _saves_without(ctx, removal, closed) or _place_without(ctx, removal, closed).holds:
            return None
    _, pod, target = returns[0]
    message = (
        f"pod {'/'.join(pod.key)} would return to the drifted node {target.name}, and move again "
        "when that is replaced"
    )
    remedy = f"see unmoor explain node/{target.name}"
    sources = frozenset(r.source for r in returns)
    sources -= {candidate.node.name for candidate in removal.partly_drained}
    return RemovalRejection(Reason.DRIFTED_TARGET, message, nodes=sources, remedy=remedy)


def _list_current(removal: Removal) -> list[Candidate]:
    drained = (*removal.nodes, *removal.partly_drained)
    return [c for c in drained if c.pods and not c.node_claim.has(CLAIM_DRIFTED)]


def _find_avoided(ctx: DisruptionContext, removal: Removal) -> dict[str, Node]:
    """Return the drifted nodes, by name, to which the removal's pods should not return."""
    pools = {candidate.node_pool.name: candidate.node_pool for candidate in _list_current(removal)}
    drifted = {node.name: node for pool in pools.values() for node in _list_drifted(ctx, pool)}
    for name in sorted(drifted.keys() & set(removal.plan.placements.values())):
        if _is_ordinary_room(ctx, drifted[name]):
            del drifted[name]
    return drifted


def _list_returns(removal: Removal, drifted: Mapping[str, Node]) -> list[_Return]:
    return [
        _Return(candidate.node.name, pod, target)
        for candidate in _list_current(removal)
        for pod in candidate.pods
        if (target := drifted.get(removal.plan.placements.get(pod.key, "")))
    ]


def _list_drifted(ctx: DisruptionContext, pool: NodePool) -> list[Node]:
    """Return the pool's drifted nodes, unless the user has turned their replacement off."""
    view = ctx.view
    claims = [claim for claim in view.present_node_claims(pool.name) if claim.has(CLAIM_DRIFTED)]
    if not claims or view.settings.drift_enabled is False:
        return []
    if allowed_times.get_next_allowed_time(pool, budgets.DRIFTED, 1, 0, ctx.moment.wall) is None:
        return []
    return [node for claim in claims for node in view.nodes_by_provider_id(claim.provider_id)]


def _is_ordinary_room(ctx: DisruptionContext, node: Node) -> bool:
    turn = ctx.get_cached(long_rollouts.find_turn)
    if turn is None or node.node_pool_name not in turn.pools:
        return False
    return rollout_wait.evaluate_drifted(ctx, node).candidate is not None


def _saves_without(ctx: DisruptionContext, removal: Removal, closed: frozenset[str]) -> bool:
    ctx.work.charge_placements(sum(len(candidate.pods) for candidate in removal.nodes))
    plan = ctx.get_simulation(closed).simulate_removal([c.node.name for c in removal.nodes])
    price, planned = plan.price_usd_per_h, removal.plan.price_usd_per_h
    return plan.is_feasible and price is not None and price <= (planned or 0.0)


def _is_steered_away(ctx: DisruptionContext, removal: Removal, move: _Return) -> bool:
    """Return whether kube-scheduler prefers any untainted node with room to the target."""
    is_tolerated = any(taint.tolerates(t, taint.SOFT_TAINT) for t in move.pod.spec.tolerations)
    if is_tolerated or move.target.rank is not taint.Rank.GOING_SOON:
        return False
    return _keeps_taints(ctx, removal, move.target.node_pool_name)


def _keeps_taints(ctx: DisruptionContext, removal: Removal, pool: str) -> bool:
    """The soft taints are lifted if the removal leaves the pool too few other nodes with room."""
    open_nodes = get_open_nodes(ctx, pool)
    removed = {candidate.node.name for candidate in removal.nodes}
    staying = [node for node in open_nodes.usable if node.name not in removed]
    untainted = [node for node in staying if node.rank is not taint.Rank.GOING_SOON]
    launched = sum(claim.node_pool == pool for claim in removal.plan.node_claims)
    return open_nodes.count_missing(list(filter(open_nodes.has_room, untainted))) <= launched


def _place_without(ctx: DisruptionContext, removal: Removal, closed: frozenset[str]) -> Fit:
    """Place the pods as kube-scheduler would, on the other nodes and the same replacements."""
    same = Suggestion(
        removal.nodes,
        closed=sorted(closed),
        replacements=removal.plan.node_claims,
        partly_drained=removal.partly_drained,
        is_chosen=True,
    )
    ctx.work.charge_placements(EVICTION_ORDERS * same.pod_count)
    simulation = repack.simulate_launch(ctx, same)
    return simulate_fit(
        simulation, same.names, is_repack=True, moved_first=same.moved_first, in_every_order=True
    )
