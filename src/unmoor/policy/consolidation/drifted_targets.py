"""Keeps consolidation from undoing a rollout that is held.

A pod that returns to a drifted node of its pool runs on the retired image again, and must move once
more. So no saving may depend on the room of such a node. If the node's wait has a deadline, no pod
may be expected there, unless the node has a soft taint. That would be too strict for a wait without
an end, since kube-scheduler prefers the node for as long as it has the most room.

The ranking gives a node with a deadline a soft taint, which outweighs its room. The placements of a
removal ignore that taint, so a removal that uses such a node is simulated again without it.

A node that nothing holds is ordinary room during consolidation's turn in a long rollout, where
``rollout_wait`` keeps the new replacements.
"""

from __future__ import annotations

from itertools import starmap

from unmoor.model.core import taint
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.policy.consolidation import long_rollouts, repack, rollout_wait
from unmoor.policy.consolidation.fit import EVICTION_ORDERS, simulate_fit
from unmoor.policy.consolidation.suggestion import Suggestion
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost.removal import Removal
from unmoor.policy.drain import max_wait
from unmoor.policy.schedules import budgets
from unmoor.policy.types import RemovalRejection
from unmoor.policy.verdict import Reason


def check(ctx: DisruptionContext, removal: Removal) -> RemovalRejection | None:
    """Reject a removal that would return pods from current nodes to drifted ones."""
    drained = (*removal.nodes, *removal.partly_drained)
    current = [c for c in drained if c.pods and not c.node_claim.has(CLAIM_DRIFTED)]
    pools = {candidate.node_pool.name: candidate.node_pool for candidate in current}
    drifted = {node.name: node for pool in pools.values() for node in _list_drifted(ctx, pool)}
    for name in sorted(drifted.keys() & set(removal.plan.placements.values())):
        if _is_ordinary_room(ctx, drifted[name]):
            del drifted[name]
    returns = [
        (candidate.node.name, pod, target)
        for candidate in current
        for pod in candidate.pods
        if (target := drifted.get(removal.plan.placements.get(pod.key, "")))
    ]
    if not returns:
        return None
    closed = frozenset(drifted)
    to_deadline = [(pod, target) for _, pod, target in returns if max_wait.get_start(target)]
    if not to_deadline and _saves_without(ctx, removal, closed):
        return None
    if all(starmap(_avoids, to_deadline)) and _fits_without(ctx, removal, closed):
        return None
    _, pod, target = returns[0]
    message = (
        f"pod {'/'.join(pod.key)} would return to the drifted node {target.name}, and move again "
        f"when that is replaced; see unmoor explain node/{target.name}"
    )
    sources = frozenset(source for source, _, _ in returns)
    sources -= {candidate.node.name for candidate in removal.partly_drained}
    return RemovalRejection(Reason.DRIFTED_TARGET, message, nodes=sources)


def _list_drifted(ctx: DisruptionContext, pool: NodePool) -> list[Node]:
    """Return the pool's drifted nodes, unless the user has turned their replacement off."""
    view = ctx.view
    claims = [claim for claim in view.present_node_claims(pool.name) if claim.has(CLAIM_DRIFTED)]
    if not claims or view.settings.drift_enabled is False:
        return []
    if budgets.get_next_allowed_time(pool, budgets.DRIFTED, 1, 0, ctx.moment.wall) is None:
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


def _avoids(pod: Pod, node: Node) -> bool:
    """Return whether kube-scheduler prefers any untainted node with room to this one."""
    is_tolerated = any(taint.tolerates(t, taint.SOFT_TAINT) for t in pod.spec.tolerations)
    return node.rank is taint.Rank.GOING_SOON and not is_tolerated


def _fits_without(ctx: DisruptionContext, removal: Removal, closed: frozenset[str]) -> bool:
    """Return whether kube-scheduler finds room on the other nodes and the same replacements."""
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
    ).holds
