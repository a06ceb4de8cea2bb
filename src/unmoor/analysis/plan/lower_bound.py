"""Lower bound on the cluster cost that a plan can reach.

Nodes that consolidation may never remove stay, with their pods, unless another method removes them
in the plan. Transient blockers (an exhausted budget, a nomination) are ignored. Other pods run
wherever their selectors, node affinity, tolerations and volumes allow: on remaining nodes, or on
the cheapest offerings of the NodePools, less DaemonSet overhead. New capacity costs no more than
the nodes that it replaces, and spot nodes are replaced only with ``unmoor.spotToSpot``. No
plan that runs as planned ends below the bound. NodeClaims launched for unschedulable pods are not
part of any plan.

Topology spread, inter-pod affinity, host ports, limits and pending pods are ignored, since they can
only raise the cost. The bound is for reporting and affects no decision.

It is furthest from what a plan can reach when the pods of on-demand nodes could also run on spot.
"""

from collections.abc import Collection, Iterable
from enum import StrEnum

import msgspec

from unmoor.drain.facts.movable_pods import is_replica_of_several
from unmoor.engine.cluster_state import ClusterState, StateNode
from unmoor.engine.lower_bound import problem
from unmoor.engine.lower_bound.problem import NodeOptions
from unmoor.engine.lower_bound.relaxation import Relaxation, bound_by_resources
from unmoor.engine.node_prices import NodePrices
from unmoor.engine.snapshot.builder import build_cluster_state
from unmoor.model import names
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.policy.consolidation.method import METHOD, should_disrupt
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.context.simulation import is_reschedulable
from unmoor.policy.cost.objective import allows_partial_drains
from unmoor.policy.forecast.node_holds import to_hold
from unmoor.policy.provisioning import offerings
from unmoor.policy.selection import eligibility
from unmoor.steps.verdict import Ends, Hold, Reason
lazy from unmoor.engine.lower_bound import lp

_REMOVABLE = {Reason.PDB_BLOCKED, Reason.PAUSED}
"""The bound assumes that the user ends these holds."""
_FIXED = {
    Reason.DO_NOT_EVICT,
    Reason.RUNNING_WORK,
    Reason.GANG,
    Reason.SURGE_BLOCKED,
    Reason.LOCAL_VOLUME,
}
"""These holds may end with a change of a workload, but workloads stand still in a plan."""


class BoundMethod(StrEnum):
    """How a bound was computed."""

    LINEAR_PROGRAM = "linear-program"
    RESOURCES = "resources"
    """The bound uses only CPU and memory. It is never above the linear program's, and often far
    below.
    """


class LowerBound(msgspec.Struct, frozen=True):
    """The minimum cluster cost.

    ``fixed_usd_per_h`` is the part paid for unremovable nodes. ``fallback_reason`` says why the
    linear program was not solved.
    """

    usd_per_h: float
    fixed_usd_per_h: float
    method: BoundMethod
    fallback_reason: str = ""


def compute_lower_bound(
    ctx: DisruptionContext,
    method: BoundMethod | None = None,
    *,
    removed: Collection[str] = (),
) -> LowerBound | None:
    """Return the bound, or None if the instance types are not known yet.

    ``method`` defaults to the best one installed. Requesting the linear program without a solver
    raises an error that names the package to install. ``removed`` names the nodes that other
    methods remove.
    """
    instance_types = offerings.get_observed_types(ctx.view)
    if instance_types is None or instance_types.result is None:
        return None
    relaxation = build_relaxation(ctx, instance_types.result, removed)
    fallback_reason = ""
    if method is not BoundMethod.RESOURCES:
        try:
            min_cost = lp.solve_lower_bound(relaxation)
        except (lp.SolverMissingError, lp.SolverError) as error:
            if method is BoundMethod.LINEAR_PROGRAM:
                raise
            fallback_reason = str(error)
        else:
            return LowerBound(min_cost, relaxation.fixed_usd_per_h, BoundMethod.LINEAR_PROGRAM)
    return LowerBound(
        bound_by_resources(relaxation),
        relaxation.fixed_usd_per_h,
        BoundMethod.RESOURCES,
        fallback_reason,
    )


def build_relaxation(
    ctx: DisruptionContext, instance_types: tuple[InstanceType, ...], removed: Collection[str] = ()
) -> Relaxation:
    """Build the LP relaxation. Unavailable offerings are included, since they may return."""
    state = build_cluster_state(ctx.view, instance_types)
    options = _classify_nodes(ctx, state, instance_types)
    for name in options.keys() & removed:
        options[name] = msgspec.structs.replace(
            options[name], is_removable=True, is_replaceable=True
        )
    return problem.build_relaxation(state, options, is_reschedulable)


def _classify_nodes(
    ctx: DisruptionContext, state: ClusterState, instance_types: Iterable[InstanceType]
) -> dict[str, NodeOptions]:
    prices = NodePrices(ctx.view, {it.name: it for it in instance_types})
    scan = eligibility.scan_nodes(ctx.view, METHOD, should_disrupt, ctx.moment)
    unremovable = {
        verdict.subject.name
        for result in scan.results
        for verdict in result.verdicts
        if verdict.is_blocking and _is_permanent(to_hold(ctx, verdict))
    }
    return {node.name: _classify_node(ctx, node, prices, unremovable) for node in state.nodes}


def _is_permanent(hold: Hold) -> bool:
    is_lasting = hold.ends is Ends.BY_USER or hold.reason in _FIXED
    return is_lasting and hold.until is None and hold.reason not in _REMOVABLE


def _classify_node(
    ctx: DisruptionContext,
    state_node: StateNode,
    prices: NodePrices,
    unremovable: Collection[str],
) -> NodeOptions:
    """A NodeClaim without a node counts as removable, since it can be removed once it registers."""
    labels, node = state_node.labels, ctx.view.node(state_node.name)
    capacity_type = names.get_capacity_type(labels)
    price = prices.get(labels) or 0.0
    is_spot = capacity_type == names.SPOT
    pool = ctx.view.node_pool(node.node_pool_name) if node else None
    may_make_room = pool is not None and allows_partial_drains(ctx.view, pool)
    replicas = (pod for pod in state_node.pods if is_replica_of_several(ctx.view, pod))
    return NodeOptions(
        price_usd_per_h=price,
        is_removable=not state_node.is_node or state_node.name not in unremovable,
        is_replaceable=price > 0 and (ctx.view.settings.allows_spot_to_spot or not is_spot),
        can_uncordon=node is not None and bool(node.disruption),
        may_drain_partly=may_make_room and any(replicas),
    )
