"""Maintains a pool's status, gauges, and the annotations with its hash and its devices.

Validation errors, and requirements that no instance type meets, are reported in events and in a
Provisioner's ``Active`` condition. A NodePool is Ready if it and its class are valid. A cloud
response does not trigger a reconcile, so the controller polls until the instance types are known.
The hash is updated only while the spec is valid, so that a typo causes no drift.

The spec is never written, nor is a NodePool whose instances all belong to another controller. If
another writer overwrites the status, it is restored only after
``timing.provisionerMetricsInterval``.
"""

from datetime import datetime
from typing import Any

import msgspec

from unmoor.engine import node_classes
from unmoor.engine.limits import compute_remaining
from unmoor.engine.node_classes import ResolvedNodeClass
from unmoor.engine.scheduling import diagnosis
from unmoor.lifecycle import conditions
from unmoor.lifecycle.status.node_class import VALIDATION_SUCCEEDED
from unmoor.model import device_resources, names, resources
from unmoor.model.cloudprovider.types import InstanceType
from unmoor.model.core.meta import Condition
from unmoor.model.device_resources import DeviceRecord
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.karpenter.hash import node_pool_hash
from unmoor.model.karpenter.node_claim import READY
from unmoor.model.karpenter.node_pool import (
    ACTIVE,
    NODES_LIMIT,
    NodePool,
    node_requirements,
    validate,
)
from unmoor.model.kinds import NODE_POOLS, object_ref
from unmoor.model.moment import Moment, earliest
from unmoor.model.quantity import QuantityError
from unmoor.model.requirement import Requirements
from unmoor.model.resources import Resources
from unmoor.model.state import expected_devices
from unmoor.model.state.snapshot import View
from unmoor.model.validation import FieldError
from unmoor.policy.drift.static import get_node_class, get_template_name
from unmoor.policy.provisioning import offerings
from unmoor.policy.provisioning.resource_usage import NodePoolUsage, compute_usage
from unmoor.policy.schedules import annotation_errors
from unmoor.steps.effects import (
    AnyEffect,
    MetricSample,
    Publish,
    patch_metadata,
    publish_all,
    set_conditions,
    with_condition,
)
from unmoor.steps.event_dedupe import deduplicate
from unmoor.steps.step import Step
from unmoor.steps.verdict import Method, Reason, Verdict

MAX_REPORTED_ERRORS = 10
"""At most this many errors get an event each. One more event counts the others."""
MAX_CONDITION_ERRORS = 3
NODE_CLASS_READY = "NodeClassReady"
NODE_CLASS_NOT_READY = "NodeClassNotReady"
NO_MATCHING_TYPES = "NothingOnSale"
"""The condition and event reason when no instance type meets the requirements."""
GAUGES = ("provisioner_limit", "provisioner_usage", "provisioner_usage_pct")


class DesiredStatus(msgspec.Struct, frozen=True):
    """The desired status and hash annotation. An empty ``hash`` keeps the annotation."""

    hash: str
    conditions: tuple[Condition, ...]
    capacity: Resources
    last_scale_time: datetime | None = None
    nodes: int = 0
    class_generation: int = 0
    devices: DeviceRecord = DeviceRecord()


class InstanceTypeCheck(msgspec.Struct, frozen=True):
    """The cached result of matching ``types`` against a NodePool's requirements."""

    requirements: Requirements
    defaults: frozenset[str]
    types: tuple[InstanceType, ...]
    message: str
    resolved_class: ResolvedNodeClass
    reason: str


class Memory(msgspec.Struct, frozen=True):
    """The state of the last reconcile. Times are monotonic.

    ``synced`` is the desired status that the NodePool last matched, and since when.
    ``gauge_keys`` are the metric series that are set. ``type_check`` is cached because explaining
    why no instance type matches is slow.
    """

    resource_version: str
    checked_at: float
    synced: tuple[DesiredStatus, float] | None
    published: dict[Publish, float]
    gauge_keys: tuple[tuple[str, str], ...]
    type_check: InstanceTypeCheck | None = None


def reconcile(view: View, key: str, memory: Memory | None, moment: Moment) -> Step[Memory]:
    node_pool = view.node_pool(key)
    if node_pool is None:
        return Step(metrics=_delete_gauges(key))
    if node_pool.is_deleting or ("", key) in view.decode_errors(NODE_POOLS):
        return Step(memory=memory)  # The cached object is stale or about to be deleted.
    if node_classes.has_foreign_class(view, node_pool):
        return Step()
    version = node_pool.metadata.resource_version
    if memory is not None and memory.resource_version == version:
        due = memory.checked_at + view.settings.timing.provisioner_status_interval_s
        if moment.mono < due:
            return Step(memory=memory, wake_at=due)
    errors, usage = validate(node_pool), compute_usage(view, key)
    type_check = _check_instance_types(view, node_pool, memory) if not errors else None
    unmet = type_check.message if type_check is not None else ""
    desired = desired_status(view, node_pool, errors, usage)
    reason = type_check.reason if type_check is not None else ""
    if node_pool.api is KarpenterApi.V1:
        class_problem = unmet if reason == NODE_CLASS_NOT_READY else ""
        desired = _for_node_pool(view, node_pool, desired, class_problem, usage)
    elif unmet:
        active = conditions.false(ACTIVE, reason, unmet)
        desired = msgspec.structs.replace(desired, conditions=(active,))
    writes, synced, wake_at = _next_patch(view, node_pool, desired, memory, moment, usage)
    # Malformed disruption annotations block disruption, but not provisioning.
    verdicts = build_error_verdicts(
        node_pool, (*errors, *annotation_errors.validate_annotations(node_pool))
    )
    if unmet:
        message, terms = f"{node_pool.display_ref}: {unmet}", node_pool.terms
        field = terms.requirements if reason == NO_MATCHING_TYPES else terms.class_ref
        verdicts += (_warning(node_pool, message, {"field": field}, reason),)
    events, published = deduplicate(
        view, publish_all(verdicts), memory.published if memory else {}, moment
    )
    if type_check is None and not errors:
        retry_s = view.settings.timing.pending_pod_retry_interval_s
        wake_at = earliest(wake_at, moment.after(retry_s))
    gauges = _gauges(node_pool, usage.capacity)
    gauge_keys = tuple(gauges)
    return Step(
        effects=(*events, *writes),
        memory=Memory(version, moment.mono, synced, published, gauge_keys, type_check),
        verdicts=verdicts,
        wake_at=wake_at,
        metrics=_gauge_samples(key, gauges, memory.gauge_keys if memory else None),
    )


def _check_instance_types(
    view: View, node_pool: NodePool, memory: Memory | None
) -> InstanceTypeCheck | None:
    """Match the requirements against the instance types, or return None until those are known."""
    listed = offerings.get_observed_types(view)
    if listed is None or listed.result is None:
        return None
    reqs, defaults = node_requirements(node_pool), frozenset(node_pool.defaulted_keys)
    resolved_class = node_classes.for_node_pool(view, node_pool)
    cached = memory.type_check if memory is not None else None
    if (
        cached is not None
        and cached.types is listed.result
        and cached.resolved_class == resolved_class
        and (cached.requirements, cached.defaults) == (reqs, defaults)
    ):
        return cached
    types = resolved_class.resolve(listed.result)
    if problem := resolved_class.explain_unusable(types, listed.result):
        message, reason = "; ".join(problem), NODE_CLASS_NOT_READY
    else:
        mismatch = diagnosis.explain_requirements(reqs, types, defaults)
        message = mismatch and f"{node_pool.terms.requirements}: {mismatch}"
        reason = NO_MATCHING_TYPES
    return InstanceTypeCheck(reqs, defaults, listed.result, message, resolved_class, reason)


def desired_status(
    view: View, node_pool: NodePool, errors: tuple[FieldError, ...], usage: NodePoolUsage
) -> DesiredStatus:
    created = [c.metadata.creation_timestamp for c in view.node_claims_launched_by(node_pool.name)]
    times = [time for time in (*created, node_pool.status.last_scale_time) if time is not None]
    return DesiredStatus(
        hash=node_pool_hash(node_pool) if not errors else "",
        conditions=(_active_condition(errors),),
        capacity=usage.capacity,
        last_scale_time=max(times, default=None),
    )


def _for_node_pool(
    view: View, pool: NodePool, desired: DesiredStatus, class_problem: str, usage: NodePoolUsage
) -> DesiredStatus:
    """Convert the desired status to the fields and conditions of a v1 NodePool."""
    (active,) = desired.conditions
    resolved, node_class = node_classes.for_node_pool(view, pool), get_node_class(view, pool)
    if resolved.problem:
        class_problem = f"{resolved.problem}; {resolved.remedy}"
    elif node_class is None and (name := get_template_name(pool)):
        is_imported = names.NODE_CLASS in pool.metadata.annotations  # The pool is from a dump.
        class_problem = "" if is_imported else f"ec2nodeclass/{name} does not exist; create it"
    parts = (
        conditions.true(VALIDATION_SUCCEEDED)
        if active.is_true
        else conditions.false(VALIDATION_SUCCEEDED, "NodePoolValidationFailed", active.message),
        conditions.false(NODE_CLASS_READY, NODE_CLASS_NOT_READY, class_problem)
        if class_problem
        else conditions.true(NODE_CLASS_READY),
    )
    failed = (conditions.false(READY, c.reason, c.message) for c in parts if not c.is_true)
    return DesiredStatus(
        hash=desired.hash,
        conditions=tuple(
            msgspec.structs.replace(condition, observed_generation=pool.metadata.generation)
            for condition in (*parts, next(failed, conditions.true(READY)))
        ),
        capacity={**desired.capacity, NODES_LIMIT: usage.nodes},
        nodes=usage.nodes,
        class_generation=node_class.metadata.generation if node_class else 0,
        devices=expected_devices.update_record(view, pool),
    )


def _active_condition(errors: tuple[FieldError, ...]) -> Condition:
    if not errors:
        return conditions.true(ACTIVE)
    shown = [error.message for error in errors[:MAX_CONDITION_ERRORS]]
    more = len(errors) - len(shown)
    return conditions.false(
        ACTIVE, "Invalid", ". ".join([*shown, f"{more} more fields are invalid"] if more else shown)
    )


def _find_outdated_annotations(node_pool: NodePool, desired: DesiredStatus) -> dict[str, str]:
    outdated = {}
    if desired.hash not in {"", node_pool.metadata.annotations.get(node_pool.terms.pool_hash)}:
        outdated[node_pool.terms.pool_hash] = desired.hash
    if desired.devices.nodes and desired.devices != device_resources.read_record(node_pool):
        outdated[names.DEVICES] = msgspec.json.encode(desired.devices, order="sorted").decode()
    return outdated


def _is_status_current(node_pool: NodePool, desired: DesiredStatus) -> bool:
    status = node_pool.status
    dated = (c for c in status.conditions if c.last_transition_time is not None)
    stored = {msgspec.structs.replace(c, last_transition_time=None) for c in dated}
    return (
        stored.issuperset(desired.conditions)
        # The CRD of an early v1 drops the next two fields, which then read as 0.
        and status.nodes in {0, desired.nodes}
        and status.node_class_observed_generation in {0, desired.class_generation}
        and _stored_resources(node_pool) == desired.capacity
        and status.last_scale_time == desired.last_scale_time
    )


def _stored_resources(node_pool: NodePool) -> Resources | None:
    try:
        return resources.parse_resources(node_pool.status.resources)
    except QuantityError:
        return None


def _next_patch(
    view: View,
    node_pool: NodePool,
    desired: DesiredStatus,
    memory: Memory | None,
    moment: Moment,
    usage: NodePoolUsage,
) -> tuple[tuple[AnyEffect, ...], tuple[DesiredStatus, float] | None, float | None]:
    """Return the next patch, the synced state and the requeue time.

    Only one patch is sent per step, since each has a resourceVersion precondition.
    """
    synced = memory.synced if memory is not None else None
    annotations = _find_outdated_annotations(node_pool, desired)
    if not annotations and _is_status_current(node_pool, desired):
        is_new = synced is None or synced[0] != desired
        return (), ((desired, moment.mono) if is_new else synced), None
    if not usage.is_managed or not view.identity.cluster or not view.identity.scheme:
        return (), None, None
    if synced is not None and synced[0] == desired:
        retry_at = synced[1] + view.settings.timing.provisioner_metrics_interval_s
        if moment.mono < retry_at:
            return (), synced, retry_at
    if annotations:
        has_new_hash = node_pool.terms.pool_hash in annotations
        cause = "static fields changed" if has_new_hash else "its nodes' devices changed"
        return (patch_metadata(node_pool, annotations=annotations, cause=cause),), None, None
    return (_status_patch(node_pool, desired, moment),), None, None


def _status_patch(node_pool: NodePool, desired: DesiredStatus, moment: Moment) -> AnyEffect:
    before = node_pool.status
    removed = dict.fromkeys(name for name in before.resources if name not in desired.capacity)
    status: dict[str, Any] = {"resources": {**removed, **resources.render(desired.capacity)}}
    if desired.last_scale_time is not None:
        status["lastScaleTime"] = msgspec.to_builtins(desired.last_scale_time)
    if node_pool.api is KarpenterApi.V1:
        status |= {"nodes": desired.nodes, "nodeClassObservedGeneration": desired.class_generation}
    after = before.conditions
    for condition in desired.conditions:
        after = with_condition(after, condition, moment.wall)
    cause = conditions.describe_changes(before.conditions, after) or "resource usage changed"
    return set_conditions(node_pool, after, status, cause=cause)


def build_error_verdicts(
    node_pool: NodePool, errors: tuple[FieldError, ...]
) -> tuple[Verdict, ...]:
    verdicts = tuple(
        _warning(node_pool, str(error), {"field": error.field, "value": error.value})
        for error in errors[:MAX_REPORTED_ERRORS]
    )
    more = len(errors) - MAX_REPORTED_ERRORS
    if more > 0:
        message = (
            f"{node_pool.display_ref}: {more} more fields are invalid; fix the reported ones first"
        )
        verdicts += (_warning(node_pool, message, {}),)
    return verdicts


def _warning(
    node_pool: NodePool, message: str, evidence: dict[str, Any], event: str = "Invalid"
) -> Verdict:
    return Verdict(
        subject=object_ref(node_pool),
        method=Method.LIFECYCLE,
        reason=Reason.NODE_POOL_INVALID,
        message=message,
        evidence=evidence,
        event=event,
        is_warning=True,
    )


def _gauges(node_pool: NodePool, used: Resources) -> dict[tuple[str, str], float]:
    """Return values by metric and resource, with CPU in cores. A zero limit gets no percentage."""
    limits = compute_remaining(node_pool, {}).amounts
    values = {}
    for name, limit in sorted(limits.items()):
        values[GAUGES[0], name] = _gauge_value(name, limit)
    for name in sorted({*limits, *used}):
        values[GAUGES[1], name] = _gauge_value(name, used.get(name, 0))
    for name, limit in sorted(limits.items()):
        if limit > 0:
            values[GAUGES[2], name] = 100.0 * used.get(name, 0) / limit
    return values


def _gauge_value(name: str, amount: int) -> float:
    return amount / 1000 if name == resources.CPU else float(amount)


def _gauge_samples(
    node_pool: str,
    gauges: dict[tuple[str, str], float],
    previous: tuple[tuple[str, str], ...] | None,
) -> tuple[MetricSample, ...]:
    """Set the gauges and delete stale series. Without ``previous``, all are deleted first."""
    deletions = _delete_gauges(node_pool) if previous is None else ()
    deletions += tuple(
        MetricSample(metric, {"provisioner": node_pool, "resource_type": name}, None)
        for metric, name in previous or ()
        if (metric, name) not in gauges
    )
    return deletions + tuple(
        MetricSample(metric, {"provisioner": node_pool, "resource_type": name}, value)
        for (metric, name), value in gauges.items()
    )


def _delete_gauges(node_pool: str) -> tuple[MetricSample, ...]:
    return tuple(MetricSample(metric, {"provisioner": node_pool}, None) for metric in GAUGES)
