"""Applies a NodePool's ``limits.nodes`` and ``minValues`` to its template.

The scheduler then skips a pool that they rule out, as it skips one at its resource limits.
"""

from collections.abc import Container

from msgspec.structs import replace

from unmoor.engine.cluster_state import NodeClaimTemplate
from unmoor.engine.limits import NODE_COUNT
from unmoor.engine.results import NewNodeClaim
from unmoor.engine.scheduling.min_values import select_for_launch
from unmoor.model import names
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.resources import Resources
from unmoor.model.state.snapshot import View


def list_remaining_claims(view: View, pool: str, leaving: Container[str] = ()) -> list[NodeClaim]:
    """Return the pool's claims, without those that are being deleted or whose node is.

    Nodes in ``leaving`` count as deleted.
    """
    return [
        claim
        for claim in view.node_claims_launched_by(pool)
        if not claim.is_deleting
        and not any(
            node.is_deleting or node.name in leaving
            for node in view.nodes_by_provider_id(claim.provider_id)
        )
    ]


def apply_to_template(
    view: View, template: NodeClaimTemplate, leaving: Container[str] = ()
) -> NodeClaimTemplate:
    """Add the pool's rules. Nodes in ``leaving`` do not count against ``limits.nodes``."""
    if (pool := view.node_pool(template.node_pool)) is None:
        return template
    requirements = pool.spec.template.spec.requirements
    if minimums := [(names.normalize_label(r.key), n) for r in requirements if (n := r.min_values)]:
        template = replace(template, min_values=tuple(minimums))
    if (max_nodes := pool.max_nodes) is None:
        return template
    room = max_nodes - len(list_remaining_claims(view, pool.name, leaving))
    return replace(
        template,
        limits={**template.limits, NODE_COUNT: max_nodes},
        remaining={**template.remaining, NODE_COUNT: room},
    )


def remove_from_template(template: NodeClaimTemplate) -> NodeClaimTemplate:
    """Return the template with only its resource limits, in which removed nodes do not count."""
    return replace(
        template,
        limits=_without_node_count(template.limits),
        remaining=_without_node_count(template.remaining),
        min_values=(),
        counts_removed=False,
    )


def _without_node_count(limits: Resources) -> Resources:
    return {name: amount for name, amount in limits.items() if name != NODE_COUNT}


def apply_to_node_claim(node_claim: NewNodeClaim, template: NodeClaimTemplate) -> NewNodeClaim:
    """Keep enough values among the types that are requested from the cloud."""
    if not template.min_values:
        return node_claim
    ranked = [template.resolved[name] for name in node_claim.compatible_types]
    types = select_for_launch(template.min_values, ranked)
    others = tuple(name for name in node_claim.compatible_types if name not in types)
    return replace(node_claim, instance_types=types, overflow_types=others)
