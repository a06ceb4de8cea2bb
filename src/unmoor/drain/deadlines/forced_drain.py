"""Decides when a command may drain a node despite PDBs and protected pods, and until when it waits.

A NodeClaim's ``terminationGracePeriod`` guarantees that its node is replaced. As in Karpenter,
expiration and drift then take the node although its pods would block them. The drain still waits
for those pods, but only until the period ends. ``unmoor.drainDeadline`` alone forces no drain.
"""

from collections.abc import Iterable
from datetime import datetime

from unmoor.drain.deadlines import capacity_blocks, lifetime
from unmoor.drain.deadlines.drain_deadline import DrainDeadline
from unmoor.drain.facts.voluntary_drain import get_draining_command
from unmoor.model.core.node import Node
from unmoor.model.duration import format_duration
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.node_claim import parse_seconds
from unmoor.model.moment import add_seconds
from unmoor.model.state.snapshot import View
from unmoor.steps.verdict import FORCING_METHODS, Method

MAX_GRACE_SHARE = 0.5
"""A pod's grace period claims at most this share of the node's period. Otherwise a pod with a long
one would be due from the start of the drain, and nothing would protect it.
"""


def get_grace_period_s(view: View, node: Node) -> int | None:
    """Return the ``terminationGracePeriod`` of the node's NodeClaim, or None without one."""
    claim = view.node_claim_for_node(node)
    text = "" if claim is None else claim.spec.termination_grace_period
    return parse_seconds(text) if text else None


def is_forced(view: View, node: Node, method: str, now: datetime) -> bool:
    """Return whether a command may take the node now although its pods would block the drain.

    Jitter and the limits of a pool make a node due days before its expiry. A forced drain that
    began then would wait for those pods, and use the budget, for all that time.
    """
    if method not in FORCING_METHODS or get_grace_period_s(view, node) is None:
        return False
    claim, pool = view.node_claim_for_node(node), view.node_pool(node.node_pool_name)
    if method != Method.EXPIRATION or claim is None or pool is None:
        return True
    return not lifetime.is_brought_forward(view, claim, pool, now)


def are_all_forced(view: View, node_names: Iterable[str], method: str, now: datetime) -> bool:
    nodes = filter(None, map(view.node, node_names))
    return all(is_forced(view, node, method, now) for node in nodes)


def get_deadline(view: View, node: Node) -> DrainDeadline:
    """Return the deadline of the forced drain that a command runs on the node, if it runs one.

    It counts from the start of the drain, which beside Karpenter is long before the deletion.
    A node that is replaced ahead of its expiry keeps its pods for the period after that expiry.
    """
    command, length_s = get_draining_command(view, node), get_grace_period_s(view, node)
    if command is None or length_s is None or command.spec.method not in FORCING_METHODS:
        return DrainDeadline()
    since = command.status.phase_since
    if since and command.spec.method == Method.EXPIRATION:
        since = max(since, get_expiry_time(view, node) or since)
    return DrainDeadline(
        since and add_seconds(since, length_s),
        length_s=length_s,
        max_grace_s=length_s * MAX_GRACE_SHARE,
    )


def get_expiry_time(view: View, node: Node) -> datetime | None:
    """Return when the node reaches ``expireAfter`` or the end of its capacity block."""
    if (claim := view.node_claim_for_node(node)) is None:
        return None
    # The NodeClaims of a dump leave out an expireAfter that equals their pool's.
    pool = view.node_pool(node.node_pool_name) if claim.origin is Origin.NODE_POOL else None
    ttl_s = lifetime.get_ttl_s(claim, pool) if pool else parse_seconds(claim.spec.expire_after)
    ends = [] if ttl_s is None else [add_seconds(claim.created_at, ttl_s)]
    if block := capacity_blocks.find_block(view, claim.metadata.labels):
        ends.append(block.deleted_at)
    return min(ends, default=None)


def get_expiring_block(view: View, node: Node) -> capacity_blocks.CapacityBlock | None:
    """Return the node's capacity block, if that ends it before ``expireAfter`` does."""
    block = capacity_blocks.find_block(view, node.metadata.labels)
    return block if block and block.deleted_at == get_expiry_time(view, node) else None


def describe(view: View, node: Node) -> str:
    period = format_duration(get_grace_period_s(view, node) or 0)
    return f"pods that block the drain are deleted within terminationGracePeriod ({period})"
