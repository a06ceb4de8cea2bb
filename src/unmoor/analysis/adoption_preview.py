"""Describes how adoption would change expiration, for reports on a cluster with no adopted pool.

Such a report applies the rules of standalone mode. Beside Karpenter a node is due earlier, because
Karpenter deletes it at ``expireAfter``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from datetime import datetime

from msgspec.structs import replace

from unmoor.model.core.node import Node
from unmoor.model.formatting import pluralize
from unmoor.model.karpenter.api import Origin
from unmoor.model.kinds import NODES
from unmoor.model.moment import rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption.expiry import get_expiry

_RULE = "by unmoor.expirationLeadTime, or in the last maintenance window before that"
EXPIRY_NOTE = f"no pool is adopted yet; once one is, its nodes expire earlier than shown: {_RULE}"


def get_note(view: View) -> str:
    """Return ``EXPIRY_NOTE`` if it applies to any node, or else ""."""
    return EXPIRY_NOTE if any(_find_earlier_expiries(view)) else ""


def _find_earlier_expiries(view: View) -> Iterator[tuple[datetime, Node]]:
    """Yield each node that adoption would make due earlier, with that time."""
    adopted = view.freeze()
    adopted.identity = replace(view.identity, reports_beside=True)
    for node in view.sorted(NODES):
        claim, pool = view.node_claim_for_node(node), view.node_pool(node.node_pool_name)
        if claim and pool and pool.origin is Origin.NODE_POOL and not pool.is_static:
            before, after = get_expiry(view, claim, pool), get_expiry(adopted, claim, pool)
            if before and after and after.due_at < before.due_at:
                yield after.due_at, node


def describe_earlier_expiries(
    view: View, since: datetime, until: datetime, includes: Callable[[Node], bool]
) -> str:
    """Describe what adoption would change for a plan over this period, or return ""."""
    due = [
        (at, node.name)
        for at, node in _find_earlier_expiries(view)
        if at <= until and includes(node) and not _is_due(view, node, since)
    ]
    if not due:
        return ""
    at, name = min(due)
    return (
        f"no pool is adopted yet; after adoption, {pluralize(len(due), 'node')} would expire "
        f"earlier than this plan assumes, first {name} at {rfc3339(at)}: {_RULE}"
    )


def _is_due(view: View, node: Node, at: datetime) -> bool:
    claim, pool = view.node_claim_for_node(node), view.node_pool(node.node_pool_name)
    due = get_expiry(view, claim, pool) if claim and pool else None
    return due is not None and due.due_at <= at
