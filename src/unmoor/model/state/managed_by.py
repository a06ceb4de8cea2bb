"""Decides whether a standalone controller manages a node or a NodeClaim.

The finalizer ``karpenter.sh/termination`` does not show ownership, because Karpenter uses it too. A
NodeClaim is managed if it has the managed-by annotation and belongs to the configured cloud. If its
provider ID names another cloud, the state of its instance is unknown, and it must never be treated
as gone.
"""

from collections import Counter

from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.kinds import NODE_CLAIMS
from unmoor.model.state.snapshot import OperatorIdentity, View

MAX_LISTED_OWNERS = 3
"""The maximum number of other clusters that a warning names. Those with the most NodeClaims come
first.
"""


def get_scheme(provider_id: str) -> str:
    """Return the scheme of a provider ID: "aws" for ``aws:///zone/i-1``."""
    scheme, separator, _ = provider_id.partition("://")
    return scheme if separator else ""


def is_managed_scheme(provider_id: str, identity: OperatorIdentity) -> bool:
    """Return whether the provider ID is unset or belongs to the configured cloud."""
    scheme = identity.scheme.removesuffix("://")
    return not provider_id or (bool(scheme) and get_scheme(provider_id) == scheme)


def has_managed_by_annotation(annotations: dict[str, str], identity: OperatorIdentity) -> bool:
    """Return whether ``unmoor.dev/managed-by`` names this cluster, which must have a name."""
    return bool(identity.cluster) and annotations.get(names.MANAGED_BY) == identity.cluster


def is_own_claim(node_claim: NodeClaim, identity: OperatorIdentity) -> bool:
    """Return whether the claim is annotated for this cluster and belongs to the configured cloud.

    A NodeClaim without a provider ID needs only the annotation. If no cloud is configured, no
    NodeClaim is managed, since its instance cannot be launched or queried.
    """
    has_cloud = bool(identity.scheme)
    is_annotated = has_managed_by_annotation(node_claim.metadata.annotations, identity)
    return has_cloud and is_annotated and is_managed_scheme(node_claim.provider_id, identity)


def is_own_node(view: View, node: Node) -> bool:
    """Return whether all the node's NodeClaims are managed.

    A node without a NodeClaim is managed if it has the managed-by annotation itself.
    """
    if not is_managed_scheme(node.provider_id, view.identity):
        return False
    node_claims = view.node_claims_by_provider_id(node.provider_id)
    if node_claims:
        return all(is_own_claim(node_claim, view.identity) for node_claim in node_claims)
    return has_managed_by_annotation(node.metadata.annotations, view.identity)


def explain_foreign_node(view: View, node: Node) -> str:
    identity = view.identity
    if not is_managed_scheme(node.provider_id, identity):
        configured = f'"{identity.scheme}"' if identity.scheme else "none"
        return (
            f"node {node.name} has providerID {node.provider_id}, but the configured cloud is "
            f"{configured}, so its instance state is unknown"
        )
    node_claims = view.node_claims_by_provider_id(node.provider_id)
    if not node_claims and (pool := node.metadata.labels.get(names.NODE_POOL)):
        return f"node {node.name} of NodePool {pool} has no NodeClaim; its instance may have leaked"
    unmanaged = [claim.name for claim in node_claims if not is_own_claim(claim, identity)]
    return _explain_missing_annotation(
        f"{identity.api.terms.claim_noun} {unmanaged[0]}" if unmanaged else f"node {node.name}",
        identity,
    )


def explain_unmanaged_node_claim(node_claim: NodeClaim, identity: OperatorIdentity) -> str:
    if not has_managed_by_annotation(node_claim.metadata.annotations, identity):
        return _explain_missing_annotation(node_claim.display_name, identity)
    if not identity.scheme:
        return (
            f"{node_claim.display_name} is annotated for this cluster, but no cloud is "
            "configured to manage it; start with --cloud NAME"
        )
    return (
        f"{node_claim.display_name} has providerID {node_claim.provider_id}, but the "
        f'configured cloud is "{identity.scheme}", so its instance state is unknown'
    )


def check_cluster_name(view: View) -> str:
    """Return a warning if all annotated NodeClaims name other clusters, else "".

    A cluster with no annotated NodeClaim has not been migrated yet, which is not an error.
    """
    name = view.identity.cluster
    owner_counts = Counter(node_claim.managed_by for node_claim in view.all(NODE_CLAIMS).values())
    owner_counts.pop("", None)
    if not name or not owner_counts or name in owner_counts:
        return ""
    ranked = sorted(owner_counts.items(), key=lambda item: (-item[1], item[0]))
    others = [f"{count:,} for {other}" for other, count in ranked]
    more = len(others) - MAX_LISTED_OWNERS
    listed = ", ".join(others[:MAX_LISTED_OWNERS]) + (
        f" and {pluralize(more, 'more cluster')}" if more > 0 else ""
    )
    return (
        f"no {view.identity.api.terms.claim_kind} is annotated {names.MANAGED_BY}: {name}; "
        f"annotated for other clusters: {listed}"
    )


def _explain_missing_annotation(subject: str, identity: OperatorIdentity) -> str:
    if not identity.cluster:
        return (
            f"{subject} is not managed because no cluster name is set; start with --cluster-name "
            "NAME"
        )
    return (
        f'{subject} is not annotated {names.MANAGED_BY}="{identity.cluster}": leave it to its '
        "owner, or add the annotation to let unmoor manage it"
    )
