"""Ends every wait of a drifted, expired or unhealthy node that the user did not ask for.

unmoor keeps some nodes that Karpenter would replace: for running work, for a gang, for a workload
that has not recovered, for something that is not simulated, or because it predicts that the drain
would go badly. A verdict for such a cause goes through ``add_deadline``. The controller then
announces the deadline, and stores the start of the wait in an annotation of the node.

The wait lasts for the NodeClaim's ``terminationGracePeriod``, or else for ``unmoor.maxWait``. Once
it ``is_over``, those causes no longer keep the node. Budgets, windows, PDBs and annotations do.
"""

from __future__ import annotations

from datetime import datetime

from msgspec.structs import replace

from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.duration import format_duration
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED, CLAIM_EXPIRED
from unmoor.model.moment import add_seconds, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption.candidates import node_health
from unmoor.policy.modes import get_mode
from unmoor.policy.termination import forced_drain
from unmoor.policy.verdict import Reason, Verdict

SETTING = "unmoor.maxWait"
LIMITED_BY = "limitedBy"
"""The evidence key for what limits a wait: the setting, or ``terminationGracePeriod``."""
LIMITED_REASONS = frozenset(
    {Reason.RUNNING_WORK, Reason.GANG, Reason.OTHER_SCHEDULER, Reason.REPLICAS_LOST}
)
"""The reasons that never keep a node under Karpenter. ``no-place`` is one only in some cases."""
EXPIRY_MARGIN_S = 600.0
"""A wait ends this long before Karpenter deletes an expired node, so that the node's other pods
still get their replacement first.
"""


def get_limit_s(view: View, node: Node) -> float | None:
    """Return for how long the node may wait, or None if there is no limit."""
    period_s = forced_drain.get_grace_period_s(view, node)
    return view.settings.max_wait_s if period_s is None else period_s


def get_start(node: Node) -> datetime | None:
    """Return when the node's deadline was announced. A malformed time counts as none."""
    if (text := node.metadata.annotations.get(names.WAITING_SINCE)) is None:
        return None
    try:
        start = datetime.fromisoformat(text)
    except ValueError:
        return None
    return start if start.tzinfo else None


def get_deadline(
    view: View, node: Node, start: datetime | None, grace_s: float = 0.0
) -> datetime | None:
    """Return when a wait that began at ``start`` ends, if that is known.

    Pods must be gone by the end of a ``terminationGracePeriod``, and before Karpenter deletes an
    expired node. Those deadlines come earlier for a pod that needs ``grace_s`` to stop.
    """
    ends, expiry = [], forced_drain.get_expiry_time(view, node)
    if start and (limit_s := get_limit_s(view, node)) is not None:
        if expiry and _is_due_only_to_expire(view, node):
            # Replacing a node ahead of its expiry must take no time from its pods.
            start = max(start, expiry)
        has_period = forced_drain.get_grace_period_s(view, node) is not None
        ends.append(add_seconds(start, limit_s - grace_s * has_period))
    if expiry and get_mode(view.identity).expires_before_karpenter:
        ends.append(add_seconds(expiry, -EXPIRY_MARGIN_S - grace_s))
    return min(ends, default=None)


def _is_due_only_to_expire(view: View, node: Node) -> bool:
    claim, pool = view.node_claim_for_node(node), view.node_pool(node.node_pool_name)
    if (claim and claim.has(CLAIM_DRIFTED)) or node_health.is_replacement_requested(node):
        return False
    return pool is None or node_health.find_fault(node, pool) is None


def goes_without_room(view: View, node: Node, now: datetime) -> bool:
    """Return whether the end of the wait removes the node even if one of its pods fits nowhere.

    Karpenter does that to the expired and unhealthy nodes of a NodePool. Beside it, it deletes the
    expired ones itself.
    """
    claim, pool = view.node_claim_for_node(node), view.node_pool(node.node_pool_name)
    if claim is None or pool is None or claim.origin is not Origin.NODE_POOL:
        return False
    if claim.has(CLAIM_EXPIRED) and not get_mode(view.identity).expires_before_karpenter:
        return True
    return (fault := node_health.find_fault(node, pool)) is not None and fault.due_at <= now


def is_over(view: View, node: Node, now: datetime) -> bool:
    """Return whether the deadline that was announced for the node has passed."""
    deadline = get_deadline(view, node, start) if (start := get_start(node)) else None
    return deadline is not None and now >= deadline


def add_deadline(view: View, node: Node, verdict: Verdict) -> Verdict:
    """Return a blocking verdict of repair, expiration or drift with the end of its wait."""
    if (limit_s := get_limit_s(view, node)) is None:
        return verdict
    has_period = forced_drain.get_grace_period_s(view, node) is not None
    limit = "terminationGracePeriod" if has_period else SETTING
    evidence = {**verdict.evidence, LIMITED_BY: limit}
    note = f"; the wait lasts for at most {format_duration(limit_s)} ({limit})"
    if (start := get_start(node)) and (deadline := get_deadline(view, node, start)):
        end = rfc3339(deadline)
        evidence["until"] = min(end, str(evidence.get("until", end)))
        note = f"; the wait ends by {end} ({limit})"
    return replace(
        verdict, message=verdict.message + note, cause=verdict.cause + note, evidence=evidence
    )
