"""Maintains the Expired, Drifted and Empty conditions of a NodeClaim.

A condition is either True or absent, and all are written in one patch. The Empty condition's
transition time starts the emptiness TTL.

The node annotation ``karpenter.sh/voluntary-disruption`` mirrors the conditions, unless it holds a
value that unmoor did not set.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Any

import msgspec

from unmoor.drain import pods
from unmoor.lifecycle import conditions
from unmoor.model import names
from unmoor.model.core.meta import Condition, with_annotations
from unmoor.model.duration import format_duration
from unmoor.model.karpenter.api import Origin
from unmoor.model.karpenter.drift_fields import DriftReason
from unmoor.model.karpenter.hash import node_pool_hash
from unmoor.model.karpenter.node_claim import (
    CLAIM_DRIFTED,
    CLAIM_EMPTY,
    CLAIM_EXPIRED,
    CLAIM_LAUNCHED,
    NodeClaim,
)
from unmoor.model.karpenter.node_pool import NodePool, validate
from unmoor.model.kinds import NODE_POOLS
from unmoor.model.moment import Moment, add_seconds, earliest, rfc3339
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.model.state.ownership import is_managed_node, is_managed_node_claim
from unmoor.model.state.snapshot import View
from unmoor.policy.drift.detection import detect_drift, is_selection_pending, needs_instance_lookup
from unmoor.policy.drift.static import (
    find_inherited_drift,
    get_missing_annotations,
    is_drift_enabled,
)
from unmoor.policy.expiration import expiry
from unmoor.policy.modes import observe_mode
from unmoor.policy.provisioning import nomination
from unmoor.steps.effects import MetricSample, Observe, Patch, patch_if_unchanged, patch_metadata
from unmoor.steps.step import Step

ANNOTATION_VALUES = {
    CLAIM_EXPIRED: names.DISRUPTION_EXPIRED,
    CLAIM_DRIFTED: names.DISRUPTION_DRIFTED,
}
"""The node annotation's value for each condition, in the order in which disruption methods run."""
STUCK_SLACK_S = 0.1
"""A pod counts as stuck just after its timeout, not at it."""
ROUNDING_SLACK_S = 1e-6


class ConditionResult(msgspec.Struct, frozen=True):
    """The desired condition (None to remove it), a requeue time, and queries to send."""

    type: str
    condition: Condition | None = None
    wake_at: float | None = None
    queries: tuple[Observe, ...] = ()


def check_expiration(
    view: View, node_claim: NodeClaim, node_pool: NodePool, moment: Moment
) -> ConditionResult:
    """Check the TTL, counted from the older of NodeClaim and node."""
    if (due := expiry.get_expiry(view, node_claim, node_pool, moment.wall)) is None:
        return ConditionResult(CLAIM_EXPIRED)
    if moment.wall < due.due_at:
        return ConditionResult(CLAIM_EXPIRED, wake_at=moment.at(due.due_at))
    if due.is_early or due.block:
        message = expiry.describe_early(view, node_pool, due)
        condition = conditions.true(CLAIM_EXPIRED, expiry.EXPIRES_SOON, message)
        return ConditionResult(CLAIM_EXPIRED, condition)
    # The message omits the current age, so that it does not cause repeated patches.
    message = (
        f"expired at {rfc3339(due.expires_at)}, after {format_duration(due.ttl_s)} "
        f"({node_pool.terms.expiry})"
    )
    return ConditionResult(CLAIM_EXPIRED, conditions.true(CLAIM_EXPIRED, "TTLExpired", message))


def check_drift(
    view: View, node_claim: NodeClaim, node_pool: NodePool, moment: Moment
) -> ConditionResult:
    """Check for drift. An inconclusive check keeps the existing condition."""
    timing = view.settings.timing
    wake_at = moment.after(timing.drift_check_interval_s)
    launched = node_claim.condition(CLAIM_LAUNCHED)
    if launched is None or not launched.is_true:
        return ConditionResult(CLAIM_DRIFTED)
    if not is_drift_enabled(view.settings, node_claim):
        return ConditionResult(CLAIM_DRIFTED, wake_at=wake_at)
    inherited = find_inherited_drift(view, node_claim, node_pool)
    is_converted = node_pool.origin is not Origin.PROVISIONER and not node_pool.is_v1
    if (inherited or is_converted) and node_claim.has(CLAIM_DRIFTED):
        return ConditionResult(CLAIM_DRIFTED, node_claim.condition(CLAIM_DRIFTED), wake_at)
    if inherited:
        condition = conditions.true(CLAIM_DRIFTED, inherited, "Karpenter's hashes differ")
        return ConditionResult(CLAIM_DRIFTED, condition, wake_at)
    result = detect_drift(view, node_claim, node_pool)
    queries: tuple[Observe, ...] = ()
    obs = view.instance(node_claim.provider_id)
    if needs_instance_lookup(view, node_claim, node_pool):
        due_at = moment.mono if obs is None else _next_poll_at(obs, timing.drift_check_interval_s)
        if moment.mono >= due_at:
            queries = (Observe(kind=QueryKind.INSTANCE, subject=node_claim.provider_id),)
        else:
            wake_at = due_at
    if result.awaits_confirmation or is_selection_pending(view, node_pool):
        wake_at = min(wake_at, moment.after(timing.pending_pod_retry_interval_s))
    if not result.differences:
        existing = node_claim.condition(CLAIM_DRIFTED)
        is_kept = existing is not None and result.is_undetermined(
            DriftReason.normalize(existing.reason)
        )
        return ConditionResult(CLAIM_DRIFTED, existing if is_kept else None, wake_at, queries)
    reason = result.differences[0].reason.for_api(node_claim.api)
    condition = conditions.true(CLAIM_DRIFTED, reason, result.message)
    return ConditionResult(CLAIM_DRIFTED, condition, wake_at, queries)


def _next_poll_at(observation: Observation[Any], interval_s: float) -> float:
    """Poll at multiples of the interval, so that a provider can batch the calls of all claims."""
    next_multiple = ((observation.at.mono + ROUNDING_SLACK_S) // interval_s + 1) * interval_s
    return max(next_multiple, observation.retry_at(0))


def check_emptiness(
    view: View, node_claim: NodeClaim, node_pool: NodePool, moment: Moment
) -> ConditionResult:
    """Check for workload pods. Without ``ttlSecondsAfterEmpty`` there is no condition."""
    nodes = view.nodes_by_provider_id(node_claim.provider_id)
    if node_pool.ttl_after_empty_s is None or not node_claim.is_initialized or len(nodes) != 1:
        return ConditionResult(CLAIM_EMPTY)
    node = nodes[0]
    is_nominated = nomination.find_nominated_pod(view, node, moment) is not None
    if is_nominated or view.unreadable_pods_on(node.name):
        # No event signals that a nomination expired, or that an unreadable pod was fixed.
        return ConditionResult(
            CLAIM_EMPTY,
            wake_at=moment.after(view.settings.timing.nominated_node_check_interval_s),
        )
    limit_s = view.settings.timing.stuck_terminating_timeout_s
    counted = pods.filter_counted(view.pods_on(node.name), moment, pods.StuckPodTimeouts(limit_s))
    if counted:
        # A terminating pod counts until it is gone or stuck, and no event signals the latter.
        stop_times = [pod.stops_by for pod in counted if pod.stops_by is not None]
        stuck_at = [moment.at(add_seconds(end, limit_s + STUCK_SLACK_S)) for end in stop_times]
        return ConditionResult(CLAIM_EMPTY, wake_at=earliest(*stuck_at))
    return ConditionResult(CLAIM_EMPTY, conditions.true(CLAIM_EMPTY))


CHECKS: tuple[Callable[[View, NodeClaim, NodePool, Moment], ConditionResult], ...] = (
    check_expiration,
    check_drift,
    check_emptiness,
)


def reconcile(
    view: View, key: str, memory: dict[str, str] | None, moment: Moment
) -> Step[dict[str, str]]:
    """Update the conditions of the NodeClaim named ``key`` in one patch.

    In observe mode, ``memory`` has the hash annotations that would have been written.
    """
    node_claim = view.node_claim(key)
    if (
        node_claim is None
        or node_claim.is_deleting
        or not is_managed_node_claim(node_claim, view.identity)
    ):
        return Step()
    node_pool = view.node_pool(node_claim.node_pool_name)
    if node_pool is None or validate(node_pool):
        return Step()  # Existing conditions are kept.
    assumed: dict[str, str] = {}
    if is_drift_enabled(view.settings, node_claim) and node_claim.is_launched:
        missing = get_missing_annotations(view, node_claim, node_pool)
        if missing and not view.identity.is_observing:
            cause = "drift hashes are missing or outdated"
            return Step(effects=(patch_metadata(node_claim, annotations=missing, cause=cause),))
        assumed = missing if memory is None or memory.keys() != missing.keys() else memory
    if view.identity.is_observing:
        node_claim, node_pool = with_hashes(node_claim, node_pool, assumed)
    node_claim = observe_mode.with_observed_conditions(view, node_claim)
    results = [check(view, node_claim, node_pool, moment) for check in CHECKS]
    step = patch_conditions(node_claim, results, moment)
    effects = (*step.effects, *_sync_node_annotation(view, node_claim, results))
    return msgspec.structs.replace(step, effects=effects, memory=assumed or None)


def with_hashes(
    node_claim: NodeClaim, node_pool: NodePool, hashes: dict[str, str]
) -> tuple[NodeClaim, NodePool]:
    annotations = {node_pool.terms.pool_hash: node_pool_hash(node_pool)}
    return with_annotations(node_claim, hashes), with_annotations(node_pool, annotations)


def has_stale_conditions(view: View, moment: Moment) -> bool:
    for stored in view.sorted(NODE_POOLS):
        node_pool = with_annotations(stored, {stored.terms.pool_hash: node_pool_hash(stored)})
        if validate(stored):
            continue
        for node_claim in view.node_claims_launched_by(stored.name):
            if node_claim.is_deleting or not is_managed_node_claim(node_claim, view.identity):
                continue
            results = (
                check(view, node_claim, node_pool, moment)
                for check in (check_expiration, check_drift)
            )
            if any(result.condition and not node_claim.has(result.type) for result in results):
                return True
    return False


def _sync_node_annotation(
    view: View, node_claim: NodeClaim, results: Sequence[ConditionResult]
) -> tuple[Patch, ...]:
    """Mirror the conditions on the node. The current value is kept while it still applies."""
    active = [
        ANNOTATION_VALUES[result.type]
        for result in results
        if result.condition is not None and result.type in ANNOTATION_VALUES
    ]
    nodes = view.nodes_by_provider_id(node_claim.provider_id)
    if len(nodes) != 1 or nodes[0].is_deleting or not is_managed_node(view, nodes[0]):
        return ()
    (node,) = nodes
    current = node.metadata.annotations.get(names.VOLUNTARY_DISRUPTION)
    is_foreign = current is not None and current not in ANNOTATION_VALUES.values()
    if is_foreign or current in active or (current is None and not active):
        return ()
    value = active[0] if active else None
    body = {"metadata": {"annotations": {names.VOLUNTARY_DISRUPTION: value}}}
    cause = f"its {node_claim.terms.claim_noun} is {value or f'no longer {current}'}"
    return (patch_if_unchanged(node, body, cause=cause),)


def apply_results(
    node_claim: NodeClaim, results: Sequence[ConditionResult], moment: Moment
) -> NodeClaim:
    after = conditions.merge(
        node_claim,
        [result.condition for result in results if result.condition is not None],
        removed=[result.type for result in results if result.condition is None],
        moment=moment,
    )
    status = msgspec.structs.replace(node_claim.status, conditions=after)
    return msgspec.structs.replace(node_claim, status=status)


def patch_conditions(
    node_claim: NodeClaim, results: Sequence[ConditionResult], moment: Moment
) -> Step[Any]:
    """Set and remove the conditions in one patch."""
    desired = [result.condition for result in results if result.condition is not None]
    metrics = tuple(
        sample
        for condition in desired
        if not node_claim.has(condition.type)
        for sample in _disruption_metrics(node_claim, condition)
    )
    patch = conditions.update(
        node_claim,
        *desired,
        moment=moment,
        removed=[result.type for result in results if result.condition is None],
        metrics=metrics,
    )
    queries = tuple(query for result in results for query in result.queries)
    wake_at = earliest(*(result.wake_at for result in results))
    return Step(effects=(*patch, *queries), wake_at=wake_at)


def _disruption_metrics(node_claim: NodeClaim, condition: Condition) -> Iterator[MetricSample]:
    pool = node_claim.node_pool_name
    kind = condition.type.lower()
    yield MetricSample("machines_disrupted", {"type": kind, "provisioner": pool})
    if condition.type == CLAIM_DRIFTED:
        yield MetricSample("machines_drifted", {"type": condition.reason, "provisioner": pool})
