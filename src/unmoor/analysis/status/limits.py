"""Finds the nodes that must be replaced, but whose pool's limits leave no room for that.

The table of holds has no such rule, because the controller finds this out in its simulation.
"""

from unmoor.engine.cluster_state import NodeClaimTemplate
from unmoor.engine.limits import NODE_COUNT, get_usage
from unmoor.engine.pods.requests import pod_requests
from unmoor.engine.snapshot.builder import build_cluster_state
from unmoor.engine.snapshot.state_node import effective_capacity
from unmoor.model import resources
from unmoor.model.formatting import join_limited, pluralize
from unmoor.model.state.modes import get_mode
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.forecast.node_holds import NodeHolds
from unmoor.policy.provisioning import offerings, pool_rules
from unmoor.policy.types import Candidate
from unmoor.steps.verdict import EVENTUAL_METHODS, Ends, Hold, Reason, Scope

RULE = "limits"


def add_hold(ctx: DisruptionContext, found: NodeHolds) -> NodeHolds:
    """The pods may still fit elsewhere, so limits are named only if nothing else holds the node."""
    pool = found.candidate.node_pool
    is_due = found.is_triggered and found.method in EVENTUAL_METHODS
    if found.holds or not (is_due and found.candidate.pods and pool.spec.limits):
        return found
    template = ctx.get_cached(_build_templates).get(pool.name)
    if template is None or _has_room(ctx, template, found.candidate):
        return found
    cause = (
        f"the limits of {pool.display_name} leave no room for a replacement "
        f"({describe_usage(template)} in use), so a node stays unless its pods fit elsewhere"
    )
    reason, remedy = Reason.NODE_POOL_CONSTRAINT, f"raise {pool.terms.limits}"
    hold = Hold(reason, cause, remedy, Ends.WITH_CAUSE, scope=Scope.POOL, rule=RULE)
    return found._replace(holds=(hold,))


def describe_usage(template: NodeClaimTemplate) -> str:
    """Say how much of each limit is used, or return "" if the pool has none."""
    return join_limited(
        _format_usage(name, limit - template.remaining[name], limit)
        for name, limit in sorted(template.limits.items())
    )


def _format_usage(name: str, used: int, limit: int) -> str:
    if name == NODE_COUNT:
        return f"{used} of {pluralize(limit, 'node')}"
    return resources.format_usage(name, used, limit)


def _build_templates(ctx: DisruptionContext) -> dict[str, NodeClaimTemplate]:
    state = build_cluster_state(ctx.view, tuple(offerings.get_types_by_name(ctx.view).values()))
    return {t.node_pool: pool_rules.apply_to_template(ctx.view, t) for t in state.templates}


def _has_room(ctx: DisruptionContext, template: NodeClaimTemplate, candidate: Candidate) -> bool:
    """Return whether the limits allow both the requests of the pods and some instance type."""
    counts_old = get_mode(ctx.view.identity).limits_count_old_nodes
    freed = (
        {} if counts_old else get_usage(effective_capacity(candidate.node, candidate.node_claim))
    )
    room = {name: left + freed.get(name, 0) for name, left in template.remaining.items()}
    if resources.exceeds(get_usage(resources.total(map(pod_requests, candidate.pods))), room):
        return False
    usages = (get_usage(instance_type.capacity) for instance_type in template.types)
    return not template.types or any(not resources.exceeds(usage, room) for usage in usages)
