"""Ends every wait of a drifted, expired or unhealthy node that the user did not ask for.

unmoor keeps some nodes that Karpenter would replace: for running work, for a gang, for a workload
that cannot spare a pod, for something that is not simulated, or because it predicts that the drain
would go badly. A hold for such a cause goes through ``add_deadline``. The controller then
announces the deadline, and stores the start of the wait in the record of ``waits``.

The wait lasts for the NodeClaim's ``terminationGracePeriod``, or else for ``unmoor.maxWait``. Once
it ``is_over``, those causes no longer keep the node. Budgets, windows, PDBs and annotations do.

A wait belongs to its cause. Each workload that cannot spare its pods has its own, and
``drain.table`` says what its end does. All other causes share the wait of the ``NODE``, so
that one Job after another cannot prolong it. A pool's ``rollout_deadline`` can end that wait
earlier, but never the wait for a workload or for local data.

Only a ``terminationGracePeriod`` limits the wait of a node with a local volume. If Karpenter would
find no other place for the volume's pod, nothing does.
"""

from collections.abc import Iterable
from datetime import datetime
from math import inf

from msgspec.structs import replace

from unmoor.drain.clients.waits import NODE, get_start, get_valid_start
from unmoor.drain.context import NodeDeadlines
from unmoor.drain.deadlines import forced_drain, reclaim, rollout_deadline
from unmoor.drain.facts.floor import describe_workload
from unmoor.engine.pods import local_volumes
from unmoor.engine.pods.local_volumes import LocalVolume
from unmoor.model.config.settings import DEFAULT_MAX_WAIT_S, MAX_WAIT
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.duration import format_duration
from unmoor.model.karpenter.node_claim import CLAIM_DRIFTED, CLAIM_EXPIRED
from unmoor.model.message import Message, join_clauses
from unmoor.model.moment import MIN_TIME, add_seconds, rfc3339
from unmoor.model.state.modes import get_mode
from unmoor.model.state.snapshot import View
from unmoor.policy.repair import node_health
from unmoor.steps.verdict import Hold

SETTING = MAX_WAIT
DEFAULT_LIMIT_S = DEFAULT_MAX_WAIT_S
KEPT_CLAIM = "keptClaim"
"""The evidence key for the claim whose local volume keeps a node without a deadline."""
LIMITED_BY = "limitedBy"
"""The evidence key for what limits a wait: the setting, or ``terminationGracePeriod``."""
CAUSE = "waitsFor"
"""The evidence key for the cause to which a wait belongs."""
EXPIRY_MARGIN_S = 600.0
"""A wait ends this long before Karpenter deletes an expired node, so that the node's other pods
still get their replacement first.
"""


def get_limit_s(view: View, node: Node) -> float | None:
    """Return for how long the node may wait, or None if there is no limit."""
    period_s = forced_drain.get_grace_period_s(view, node)
    limit_s = view.settings.max_wait_s if period_s is None else period_s
    if limit_s == inf or find_kept_volume(view, node):
        return None
    return DEFAULT_LIMIT_S if limit_s is None else limit_s


def find_kept_volume(view: View, node: Node) -> LocalVolume | None:
    """Return a local volume because of which no deadline applies to the node."""
    if not (volumes := local_volumes.list_on_node(view, node)):
        return None
    if pinned := [local for local in volumes if local.is_pinned and local.is_in_use]:
        return pinned[0]
    return volumes[0] if forced_drain.get_grace_period_s(view, node) is None else None


def explain_no_deadline(view: View, node: Node, local: LocalVolume) -> Message:
    """Continue a message that names a kept volume: say why the node stays, and give the remedy."""
    if local.is_pinned and local.is_in_use:
        cause, remedy = "and no deadline applies, because its pod can run on no new node", ""
    else:
        cause = "so no default deadline applies"
        remedy = ", or set terminationGracePeriod to accept the loss at a deadline"
    return Message(cause + describe_expiry(view, node), describe_release(node) + remedy)


def describe_release(node: Node) -> str:
    return f"move or give up the data and run kubectl delete node {node.name}"


def describe_expiry(view: View, node: Node) -> str:
    """Return a further clause if Karpenter deletes the node although unmoor keeps it, or ""."""
    expiry = forced_drain.get_expiry_time(view, node)
    if expiry is None or not get_mode(view.identity).expires_before_karpenter:
        return ""
    block = forced_drain.get_expiring_block(view, node)
    cause = f"the end of capacity block {block.id}" if block else "expireAfter"
    return f", but Karpenter still deletes the node and its data at {rfc3339(expiry)} ({cause})"


def get_deadline(
    view: View, node: Node, start: datetime | None, grace_s: float = 0.0
) -> datetime | None:
    """Return when a wait that began at ``start`` ends, if that is known.

    Pods must be gone by the end of a ``terminationGracePeriod``, and before Karpenter deletes an
    expired node. Those deadlines come earlier for a pod that needs ``grace_s`` to stop.
    """
    if find_kept_volume(view, node):
        return None
    ends, expiry = [], forced_drain.get_expiry_time(view, node)
    if start and (limit_s := get_limit_s(view, node)) is not None:
        ends.append(_get_limit_end(view, node, start, limit_s, grace_s))
    if expiry and get_mode(view.identity).expires_before_karpenter:
        ends.append(add_seconds(expiry, -EXPIRY_MARGIN_S - grace_s))
    return min(ends, default=None)


def _get_limit_end(
    view: View, node: Node, start: datetime, limit_s: float, grace_s: float
) -> datetime:
    has_period = forced_drain.get_grace_period_s(view, node) is not None
    claimed_s = min(grace_s, limit_s * forced_drain.MAX_GRACE_SHARE) if has_period else 0.0
    return add_seconds(postpone_start(view, node, start), limit_s - claimed_s)


def postpone_start(view: View, node: Node, start: datetime) -> datetime:
    """Replacing a node ahead of its expiry must take no time from its pods."""
    expiry = forced_drain.get_expiry_time(view, node)
    return max(start, expiry) if expiry and _is_due_only_to_expire(view, node) else start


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
    if claim is None or pool is None or not claim.origin.defaults.removes_without_room:
        return False
    if rollout_deadline.is_enforced(view, node) and not has_timed_out(view, node, now):
        return False
    if claim.has(CLAIM_EXPIRED) and not get_mode(view.identity).expires_before_karpenter:
        return True
    return (fault := node_health.find_fault(node, pool)) is not None and fault.due_at <= now


def is_over(view: View, node: Node, now: datetime) -> bool:
    """Return whether the node's wait has timed out, or a rollout's deadline has ended it."""
    return has_timed_out(view, node, now) or rollout_deadline.is_enforced(view, node)


def has_timed_out(view: View, node: Node, now: datetime, cause: str = NODE) -> bool:
    """Return whether the deadline that was announced for this cause has passed."""
    deadline = get_deadline(view, node, start) if (start := get_start(node, cause)) else None
    return deadline is not None and now >= deadline


def get_unprotected_expiry(view: View, node: Node) -> datetime | None:
    """Return when Karpenter deletes the node, unless the webhook keeps the floors in that drain."""
    if view.identity.has_webhook or not get_mode(view.identity).expires_before_karpenter:
        return None
    return forced_drain.get_expiry_time(view, node)


def limit(view: View, node: Node, holds: Iterable[Hold], now: datetime) -> list[Hold]:
    """Return the holds with their deadline, or none once it has passed."""
    return [] if is_over(view, node, now) else [add_deadline(view, node, h, now) for h in holds]


def add_deadline(
    view: View,
    node: Node,
    hold: Hold,
    now: datetime,
    cause: str = NODE,
    restarted_at: datetime = MIN_TIME,
) -> Hold:
    """Return a hold against repair, expiration or drift with the end of its wait."""
    if (limit_s := get_limit_s(view, node)) is None:
        if (local := find_kept_volume(view, node)) is None:
            return hold
        lead_in = f"claim {local.claim_name} has a local volume on the node, "
        note = join_clauses(hold.note, str(explain_no_deadline(view, node, local).after(lead_in)))
        return replace(hold, note=note, evidence={**hold.evidence, KEPT_CLAIM: local.claim_name})
    has_period = forced_drain.get_grace_period_s(view, node) is not None
    limit = "terminationGracePeriod" if has_period else SETTING
    evidence = {**hold.evidence, LIMITED_BY: limit, CAUSE: cause}
    note = f"the wait lasts for at most {format_duration(limit_s)} ({limit})"
    # If the wait has not started, the controller starts it in its next pass.
    start = get_valid_start(node, now, cause)
    deadline = get_deadline(view, node, max(start or now, restarted_at))
    if start and deadline:
        end = rfc3339(deadline)
        evidence["until"] = min(end, str(evidence.get("until", end)))
        note = f"the wait ends by {end} ({limit})"
    until = min(filter(None, (hold.until, deadline)), default=None)
    return replace(hold, note=join_clauses(hold.note, note), evidence=evidence, until=until)


class WorkloadDeadlines(NodeDeadlines):
    """Hands the limits of a node's waits to its drain."""

    def __init__(self, view: View, node: Node) -> None:
        self._view, self._node = view, node

    def get_patience_s(self) -> float:
        if find_kept_volume(self._view, self._node):
            return inf
        setting_s = self._view.settings.max_wait_s
        return DEFAULT_LIMIT_S if setting_s is None else setting_s

    def get_start(self, pod: Pod, /) -> datetime | None:
        start = get_start(self._node, describe_workload(self._view, pod))
        return start and postpone_start(self._view, self._node, start)

    def is_hard_end_near(self, pod: Pod, now: datetime, /) -> bool:
        view, node, ends = self._view, self._node, []
        period_s = forced_drain.get_grace_period_s(view, node)
        if period_s is not None and (start := get_start(node, describe_workload(view, pod))):
            ends.append(_get_limit_end(view, node, start, period_s, pod.grace_s))
        if expiry := get_unprotected_expiry(view, node):
            ends.append(add_seconds(expiry, -reclaim.MARGIN_S - pod.grace_s))
        return any(now >= end for end in ends) and not find_kept_volume(view, node)

    def is_about_to_expire(self, pod: Pod, now: datetime, /) -> bool:
        end = get_deadline(self._view, self._node, None, pod.grace_s)
        return bool(end and now >= end and get_unprotected_expiry(self._view, self._node))
