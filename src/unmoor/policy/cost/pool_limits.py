"""Checks commands against ``minValues``, ``limits.nodes`` and a node group's minimum size.

The simulation already chooses pools within their limits. A command is checked as a whole too,
because it may drop instance types or combine the NodeClaims of several simulations.
"""

from collections import Counter
from collections.abc import Sequence

from unmoor.engine import node_classes
from unmoor.engine.results import NewNodeClaim
from unmoor.engine.scheduling.min_values import get_label_values
from unmoor.model import names
from unmoor.model.formatting import pluralize
from unmoor.model.message import Message
from unmoor.model.state.modes import get_mode
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.cost import capacity_reservations
from unmoor.policy.provisioning import limits
from unmoor.policy.types import Candidate, RemovalRejection
from unmoor.steps.verdict import Reason

ALL_LIMITS = "limits"
"""The ``bound`` of a violation if a pool has no room for the old and new nodes together."""


def reject(pool: str, bound: str, message: Message) -> RemovalRejection:
    """``bound`` is the name of the violated limit in JSON output."""
    evidence = {"pool": pool, "bound": bound}
    return RemovalRejection.from_message(Reason.NODE_POOL_CONSTRAINT, message, evidence)


def check_launch_limits(
    ctx: DisruptionContext, nodes: Sequence[Candidate], node_claims: Sequence[NewNodeClaim]
) -> RemovalRejection | None:
    counts_old = get_mode(ctx.view.identity).limits_count_old_nodes
    over_limits = limits.find_over_limits(ctx.view, node_claims) if counts_old else {}
    if short := capacity_reservations.find_shortage(ctx, node_claims):
        message = Message(
            f"the capacity reservations of NodePool {short.node_pool} have no room for all "
            "replacements",
            "enlarge one, or allow on-demand in its requirements",
        )
        return reject(short.node_pool, "capacityReservations", message)
    for node_claim in node_claims:
        pool = node_claim.node_pool
        if node_claim.name in over_limits:
            return reject(pool, ALL_LIMITS, limits.explain_over_limits(pool))
        if (owner := ctx.view.node_pool(pool)) is None:
            continue
        max_nodes = owner.max_nodes
        if (
            max_nodes is not None
            and (size := get_size_after(ctx, pool, nodes, node_claims)) > max_nodes
        ):
            message = Message(
                f"NodePool {pool} would have {pluralize(size, 'node')}",
                detail=f"limits.nodes is {max_nodes}",
            )
            return reject(pool, names.MAX_NODES, message)
        for req in owner.spec.template.spec.requirements:
            if (min_values := req.min_values) and not node_claim.has_unknown_type:
                key = names.normalize_label(req.key)
                resolved = node_classes.resolve_for_pool(ctx.view, pool)
                types = [resolved[name] for name in node_claim.instance_types]
                if (count := len(get_label_values(types, key))) < min_values:
                    message = Message(
                        f"a replacement would have {pluralize(count, 'value')} of {key} to choose "
                        "from",
                        detail=f"minValues of NodePool {pool} is {min_values}",
                    )
                    return reject(pool, names.MIN_VALUES, message)
    return None


def check_min_size(
    ctx: DisruptionContext, nodes: Sequence[Candidate], node_claims: Sequence[NewNodeClaim]
) -> RemovalRejection | None:
    removed = Counter(candidate.node_pool.name for candidate in nodes)
    for pool in removed - Counter(node_claim.node_pool for node_claim in node_claims):
        owner = ctx.view.node_pool(pool)
        min_nodes = owner and owner.min_nodes
        if min_nodes and (size := get_size_after(ctx, pool, nodes, node_claims)) < min_nodes:
            message = Message(
                f"node group {pool} would have {pluralize(size, 'node')}",
                detail=f"its minimum is {min_nodes}",
            )
            return reject(pool, names.MIN_NODES, message)
    return None


def get_size_after(
    ctx: DisruptionContext,
    pool: str,
    nodes: Sequence[Candidate],
    node_claims: Sequence[NewNodeClaim],
) -> int:
    removed = {*ctx.assumed_removed, *(candidate.node.name for candidate in nodes)}
    size = sum(replacement.node_pool == pool for replacement in node_claims)
    for node_claim in ctx.view.node_claims_launched_by(pool):
        owned = ctx.view.nodes_by_provider_id(node_claim.provider_id)
        is_disrupting = any(n.is_deleting or n.disruption or n.name in removed for n in owned)
        size += not (node_claim.is_deleting or is_disrupting)
    return size
