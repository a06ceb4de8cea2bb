"""Applies a NodePool's ``limits.nodes`` and ``minValues`` to the NodeClaims for pending pods.

Disruption commands check both afterwards instead, since they also remove nodes.
"""

from __future__ import annotations

from msgspec.structs import replace

from unmoor.engine.cluster_state import NodeClaimTemplate, NodePoolHold
from unmoor.engine.results import NewNodeClaim
from unmoor.engine.scheduling.min_values import select_for_launch
from unmoor.model import names
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.state.snapshot import View


def list_remaining_claims(view: View, pool: str) -> list[NodeClaim]:
    """Return the pool's claims, without those that are being deleted or whose node is."""
    return [
        claim
        for claim in view.node_claims_launched_by(pool)
        if not claim.is_deleting
        and not any(node.is_deleting for node in view.nodes_by_provider_id(claim.provider_id))
    ]


def apply_to_template(view: View, template: NodeClaimTemplate) -> NodeClaimTemplate:
    if (pool := view.node_pool(template.node_pool)) is None:
        return template
    requirements = pool.spec.template.spec.requirements
    if minimums := [(names.normalize_label(r.key), n) for r in requirements if (n := r.min_values)]:
        template = replace(template, min_values=tuple(minimums))
    if pool.max_nodes is None:
        return template
    room = max(pool.max_nodes - len(list_remaining_claims(view, pool.name)), 0)
    if template.max_node_claims is not None and template.max_node_claims <= room:
        return template
    message = f"{pool.display_name} has reached limits.nodes, which is {pool.max_nodes}"
    return replace(template, hold=NodePoolHold(message, allowance=room))


def apply_to_node_claim(node_claim: NewNodeClaim, template: NodeClaimTemplate) -> NewNodeClaim:
    """Keep enough values among the types that are requested from the cloud."""
    if not template.min_values:
        return node_claim
    ranked = [template.resolved[name] for name in node_claim.compatible_types]
    types = select_for_launch(template.min_values, ranked)
    return replace(node_claim, instance_types=types, overflow_types=())
