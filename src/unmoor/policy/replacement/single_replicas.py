"""Keeps a pod that is down while it moves off the nodes that are replaced later.

kube-scheduler prefers the emptiest node, which is often an outdated one, so a rollout could take
the same workload down with every command. While a command moves such a pod, all outdated nodes that
suit it have soft taints, even if few other nodes have room. The pod is usually scheduled last, so
the command also launches a further replacement if its neighbours are expected to take its room.

The same applies to a workload that needs long to move in turns. Its pods would otherwise gather on
the last outdated nodes, which could then not be drained before their deadlines.

A rollout steers a single replica that cannot surge to a node that stays, unless soft taints are
off, the pod tolerates them, or other pods take its room first.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence

from msgspec.structs import replace

from unmoor.drain.deadlines import lifetime
from unmoor.drain.durations import batch_limits
from unmoor.engine.results import SchedulingResult, placeholder_name
from unmoor.model.core.meta import Key
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.core.taint import Rank
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED, CLAIM_EXPIRED
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.kinds import NODE_POOLS
from unmoor.model.moment import HOUR
from unmoor.model.state.snapshot import View
from unmoor.policy.budgets import budgets
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.node_fit import NodeFit
from unmoor.policy.context.simulation import is_reschedulable
from unmoor.policy.context.work import SCORE_COST
from unmoor.policy.cost.cost import is_known_outage
from unmoor.policy.drift import rollout
from unmoor.policy.modes import preconditions
from unmoor.policy.modes.soft_taint_choice import uses_soft_taints
from unmoor.policy.provisioning.reservations import find_over_limits
from unmoor.policy.replacement.wave_queues import is_slow_workload
from unmoor.policy.rescheduling.prediction import Drain, build_expected_node, predict_drain
from unmoor.policy.schedules import allowed_times
from unmoor.policy.selection.availability import Availability
from unmoor.policy.selection.open_nodes import is_counted_by_karpenter

EXPIRES_SOON_S = 24 * HOUR
"""Nodes of about the same age become due one after the other. So a node counts as outdated this
long before it expires, but only in the last quarter of its lifetime.
"""
MAX_ADDITIONS = 2
"""Once may not suffice, since an empty node also attracts the other pods."""


def list_costly_to_move(view: View, node_names: Iterable[str]) -> list[Pod]:
    """Return the pods that are down while they move, and those of slow workloads."""
    pods = [pod for name in node_names for pod in view.pods_on(name) if is_reschedulable(pod)]
    groups = batch_limits.group_ready(view, pods).values()
    slow = {pod.uid for group in groups if is_slow_workload(view, group[0]) for pod in group}
    return [pod for pod in pods if pod.uid in slow or is_known_outage(view, pod)]


def find_avoided_nodes(ctx: DisruptionContext, pods: Sequence[Pod]) -> set[str]:
    """Return the outdated nodes on which these pods could land."""
    if not pods:
        return set()
    fit = NodeFit(ctx.view, ctx.get_cached(_list_outdated), ctx.usage)
    return {node.name for pod in pods for node in fit.list_allowed(pod)}


def _list_outdated(ctx: DisruptionContext) -> list[Node]:
    view, outdated = ctx.view, list[Node]()
    for pool in view.sorted(NODE_POOLS):
        if not uses_soft_taints(view, pool) or preconditions.check_disruption(view, pool):
            continue
        if rollout.find_halt(view, pool, ctx.moment):
            continue  # The old nodes are the ones that are known to work.
        allowed_at = allowed_times.get_next_allowed_time(
            pool, budgets.DRIFTED, 1, 0, ctx.moment.wall
        )
        has_drift = view.settings.drift_enabled is not False and allowed_at is not None
        outdated += (
            node
            for claim in view.present_node_claims(pool.name)
            for node in view.nodes_by_provider_id(claim.provider_id)
            if (has_drift and claim.has(CLAIM_DRIFTED)) or _expires_soon(ctx, node, pool)
        )
    return [node for node in outdated if not is_counted_by_karpenter(ctx, node.name)]


def _expires_soon(ctx: DisruptionContext, node: Node, pool: NodePool) -> bool:
    claim = ctx.candidate_cache.get_node_claim(node)
    if claim is None or (life := lifetime.get_lifetime(ctx.view, claim, pool)) is None:
        return False
    left_s = (life.ends_at - ctx.moment.wall).total_seconds()
    soon_s = min(EXPIRES_SOON_S, lifetime.MAX_LEAD_FRACTION * life.ttl_s)
    return claim.has(CLAIM_EXPIRED) or left_s <= soon_s


def find_misplaced(ctx: DisruptionContext, drain: Drain) -> set[Key]:
    """Return the costly pods that are expected on an outdated node despite its taints."""
    pods = list_costly_to_move(ctx.view, drain.node_names)
    if not (avoided := find_avoided_nodes(ctx, pods).difference(drain.node_names)):
        return set()
    plans = [*_predict(ctx, replace(drain, ranks=dict.fromkeys(avoided, Rank.GOING_SOON)))]
    placements = [plan.placements for plan in plans or [drain.plan]]
    return {pod.key for pod in pods if any(to.get(pod.key) in avoided for to in placements)}


def _predict(ctx: DisruptionContext, drain: Drain) -> Iterator[SchedulingResult]:
    """kube-scheduler breaks a tie between empty replacements at random, so try them both ways."""
    if not ctx.view.settings.simulate_drains or ctx.assumed_removed:
        return
    simulation = ctx.required_simulation
    cost = SCORE_COST * len(simulation.state.nodes) * len(drain.plan.placements)
    expected = [build_expected_node(simulation, claim) for claim in drain.plan.node_claims]
    for nodes in [expected, expected[::-1]] if len(expected) > 1 else [expected]:
        if not ctx.work.can_predict(cost):
            return
        ctx.work.charge_prediction(cost)
        variants = {node.name: [node] for node in nodes}
        if placed := predict_drain(ctx, replace(drain, variants=variants)).placed:
            yield placed


def add_room(ctx: DisruptionContext, drain: Drain) -> SchedulingResult | None:
    """Return the plan with NodeClaims for its misplaced pods, if any are needed and help."""
    best, misplaced = None, find_misplaced(ctx, drain)
    if not (fewest := len(misplaced)) or not Availability(ctx, drain.node_names).may_change_plan():
        return None
    for _ in range(MAX_ADDITIONS):
        if not (misplaced and (plan := _add_node_claims(ctx, drain, misplaced))):
            break
        drain = replace(drain, plan=plan)
        if len(misplaced := find_misplaced(ctx, drain)) < fewest:
            best, fewest = plan, len(misplaced)
    return best


def _add_node_claims(
    ctx: DisruptionContext, drain: Drain, pods: Collection[Key]
) -> SchedulingResult | None:
    """Move these pods to further NodeClaims. The planned ones keep their size."""
    simulation, plan = ctx.required_simulation, drain.plan
    alone = simulation.with_nodes(
        replace(node, pods=tuple(pod for pod in node.pods if pod.key in pods))
        if node.name in drain.node_names
        else replace(node, is_cordoned=True)
        for node in simulation.state.nodes
    ).simulate_removal(drain.node_names)
    numbered = enumerate(alone.node_claims, len(plan.node_claims))
    added = [replace(claim, name=placeholder_name(index)) for index, claim in numbered]
    moved = {key: claim.name for claim in added for key in claim.pods}
    kept = (replace(c, pods=tuple(k for k in c.pods if k not in moved)) for c in plan.node_claims)
    claims = (*kept, *added)
    # A pool on hold may launch only one node, to find out whether it works again.
    is_held = any(simulation.get_launch_options(claim.node_pool)[0].hold for claim in added)
    if not added or is_held or find_over_limits(ctx.view, drain.node_names, claims):
        return None
    return replace(plan, node_claims=claims, placements=plan.placements | moved)
