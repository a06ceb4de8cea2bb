"""Decides whether this controller manages a node or a NodeClaim, by the rules of its mode.

``unmoor drain`` and ``unmoor rescue`` act on nodes that the user names and skip this check.
"""

from unmoor.model.core.node import Node
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import OperatorIdentity, View


def is_managed_node_claim(node_claim: NodeClaim, identity: OperatorIdentity) -> bool:
    return get_mode(identity).manages_claim(node_claim, identity)


def is_managed_node(view: View, node: Node) -> bool:
    return get_mode(view.identity).manages_node(view, node)


def explain_unmanaged_node(view: View, node: Node) -> str:
    has_claim = view.node_claims_by_provider_id(node.provider_id)
    if not (has_claim or node.node_pool_name or node.is_deleting):
        pool = view.identity.api.terms.kind
        return f"node {node.name} belongs to no {pool}, so unmoor leaves it alone"
    return get_mode(view.identity).explain_unmanaged_node(view, node)


def is_being_removed(view: View, node: Node) -> bool:
    return get_mode(view.identity).is_being_removed(view, node)
