"""Says how long the saving from removing a node is expected to last, and on what evidence."""

from unmoor.model.duration import format_hours
from unmoor.model.formatting import pluralize
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost import horizon, objective
from unmoor.policy.types import Candidate


def describe_horizon(ctx: DisruptionContext, candidate: Candidate) -> str:
    """Return "" if the estimate plays no part in the decision on this node."""
    pool = candidate.node_pool
    if not (candidate.pods and ctx.simulation and objective.applies_to(ctx.view, pool)):
        return ""
    if objective.has_min_horizon(pool):
        return (
            f"a saving must repay its evictions within {format_hours(horizon.MIN_H)}, because "
            f"{pool.display_name} has the consolidationPolicy Balanced"
        )
    found = ctx.get_cached(horizon.HorizonEstimator).estimate(candidate.node.name, pool.name)
    return (
        f"a saving is expected to last {format_hours(found.hours)}: "
        f"{_describe_pods(found)}, and {_describe_removals(found.pool)}"
    )


def _describe_pods(found: horizon.Horizon) -> str:
    age = format_hours(found.pod_age_h)
    limits = {format_hours(horizon.MIN_H): " or less", format_hours(horizon.MAX_H): " or more"}
    typical = f"have typically run for {age}{limits.get(age, '')}"
    if found.dated_pods:
        return f"the node's pods {typical}"
    if not found.pool.dated_pods:
        return "the ages of the pods do not show yet how often they change"
    return f"the pool's other pods {typical}"


def _describe_removals(pool: horizon.PoolEvidence) -> str:
    period = f"in the last {format_hours(horizon.HISTORY_H)}"
    if not pool.removals:
        return f"the pool has no removal on record {period}"
    removals = f"the pool's {pluralize(pool.removals, 'removal')} {period}"
    if not pool.undone:
        return f"new nodes have not undone {removals}"
    lasted = format_hours(pool.lasted_h)
    return f"new nodes undid {pool.undone} of {removals}, which suggests {lasted}"
