"""Replaces the nodes of a static pool one for one, so that it keeps its ``replicas``.

The replacement is launched even if no pod needs it. Where the pool allows, it is at least as large
as the node that it replaces.
"""

from collections.abc import Collection, Iterator

from msgspec.structs import replace

from unmoor.engine.cluster_state import STATIC_HOLD, NodeClaimTemplate, NodePoolHold
from unmoor.engine.results import NewNodeClaim, SchedulingResult, placeholder_name
from unmoor.engine.scheduling.instance_selection import (
    MAX_INSTANCE_TYPES,
    cheapest_first,
    get_size,
)
from unmoor.model import names
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.node_pool import MAX_WEIGHT
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.message import Message
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost import pool_limits
from unmoor.policy.replacement import unknown_types
from unmoor.policy.types import Candidate, RemovalRejection
from unmoor.steps.verdict import Reason

_ONE_NODE_CLAIM = NodePoolHold("it replaces its nodes one for one", allows_probe=True)


def check_size(ctx: DisruptionContext, candidate: Candidate) -> RemovalRejection | None:
    """Return why the pool may not have one more node for the time of a replacement."""
    view, pool = ctx.view, candidate.node_pool
    size = pool_limits.get_size_after(ctx, pool.name, (), ())
    if size > (pool.spec.replicas or 0):
        cause = (
            f"{pool.display_name} has {pluralize(size, 'node')} and spec.replicas is "
            f"{pool.spec.replicas}"
        )
        detail = "nodes are replaced once it has scaled down"
        return RemovalRejection(Reason.PODS_UNSCHEDULABLE, cause, detail=detail)
    claims = {claim.name for claim in view.present_node_claims(pool.name)}
    for command in view.all(DISRUPTIONS).values():
        planned = command.spec.replacements if command.is_running else ()
        claims.update(spec.name for spec in planned if spec.node_pool == pool.name)
    if pool.max_nodes is None or len(claims) < pool.max_nodes:
        return None
    message = Message(
        f"{pool.display_name} would have {pluralize(len(claims) + 1, 'node')} while one is "
        "replaced",
        detail=f"limits.nodes is {pool.max_nodes}",
    )
    return pool_limits.reject(pool.name, names.MAX_NODES, message)


def simulate(
    ctx: DisruptionContext, candidate: Candidate, avoided: Collection[str] = ()
) -> Iterator[SchedulingResult]:
    """Yield the outcomes of replacing a node, best first; none if its pool cannot launch a node.

    The first moves no pod to an ``avoided`` node.
    """
    template = ctx.required_simulation.get_template(candidate.node_pool.name)
    if template is None or template.problem or template.hold != STATIC_HOLD:
        return
    template = _keep_size(template, candidate.node.metadata.labels.get(names.INSTANCE_TYPE, ""))
    opened = ctx.required_simulation.with_template(
        replace(template, hold=_ONE_NODE_CLAIM, weight=MAX_WEIGHT + 1)
    )
    for cordoned in (avoided, ()) if avoided else ((),):
        plan = opened.with_cordoned(cordoned).simulate_removal([candidate.node.name])
        if any(node_claim.node_pool == template.node_pool for node_claim in plan.node_claims):
            yield plan
        elif (empty := build_empty_node_claim(template, len(plan.node_claims))) is not None:
            yield replace(plan, node_claims=(*plan.node_claims, empty))


def simulate_removal(ctx: DisruptionContext, candidate: Candidate) -> SchedulingResult:
    """Simulate the removal of a node of any pool. One of a static pool gets its replacement."""
    replaced = next(simulate(ctx, candidate), None) if candidate.node_pool.is_static else None
    nodes = [candidate.node.name]
    if replaced:
        return replaced
    return unknown_types.with_placeholders(ctx, nodes).required_simulation.simulate_removal(nodes)


def explain_no_replacement(ctx: DisruptionContext, candidate: Candidate) -> RemovalRejection:
    """Return the rejection for a node for which ``simulate`` has no outcome."""
    pool, cause = candidate.node_pool, "no instance type has room for the DaemonSets"
    template = ctx.simulation.get_template(pool.name) if ctx.simulation else None
    if template is not None and template.hold is not None and template.hold != STATIC_HOLD:
        cause = template.hold.message
    cause = (template.problem if template is not None else "") or cause
    message = f"static {pool.display_name} cannot launch a replacement: {cause}"
    return RemovalRejection(Reason.PODS_UNSCHEDULABLE, message)


def _keep_size(template: NodeClaimTemplate, type_name: str) -> NodeClaimTemplate:
    """Remove the instance types that are smaller than this one, unless that removes all."""
    if (current := template.resolved.get(type_name)) is None:
        return template
    cpu, memory = get_size(current)
    larger = [it for it in template.types if get_size(it)[0] >= cpu and get_size(it)[1] >= memory]
    return replace(template, types=tuple(larger) or template.types)


def build_empty_node_claim(template: NodeClaimTemplate, number: int) -> NewNodeClaim | None:
    choices = cheapest_first(template.types, template.requirements, template.daemon_overhead, None)
    if not choices:
        return None
    type_names = tuple(choice.type.name for choice in choices)
    return NewNodeClaim(
        name=placeholder_name(number),
        node_pool=template.node_pool,
        requirements=template.requirements,
        instance_types=type_names[:MAX_INSTANCE_TYPES],
        overflow_types=type_names[MAX_INSTANCE_TYPES:],
        requests=template.daemon_overhead,
        pods=(),
        price_usd_per_h=choices[0].offering.price_usd_per_h,
        price_book=choices[0].price_book,
    )
