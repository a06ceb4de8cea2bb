"""Launches exactly one instance for a NodeClaim, even if responses are lost.

Each attempt has the token ``<claim UID>-<n>``. The number is persisted one step *before* the cloud
call, and a token always maps to the same instance. A lost response is retried with the same token;
only a definite failure increments the number. Garbage collection finds instances whose token has no
NodeClaim.

The result is copied to the labels first, and to the status one step later, so a crash in between
repeats the copy. The cloud chooses the instance type from the requirements.
"""

import re
from collections.abc import Mapping
from typing import Any, assert_never

import msgspec

from unmoor.engine import node_classes
from unmoor.lifecycle import conditions, instance_status
from unmoor.model import device_resources, names, resources
from unmoor.model.cloudprovider.types import CloudInstance, LaunchRequest, OfferingName
from unmoor.model.core import taint
from unmoor.model.formatting import UNKNOWN, format_usd
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.karpenter.node_claim import CLAIM_LAUNCHED, NodeClaim
from unmoor.model.kinds import object_ref
from unmoor.model.moment import Moment, exponential_delay_s
from unmoor.model.quantity import QuantityError
from unmoor.model.requirement import Requirement, RequirementError
from unmoor.model.state.observations import Problem, ProblemKind, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.model.validation import ErrorList
from unmoor.policy import node_heartbeat
from unmoor.policy.provisioning import launch_failures, offerings
from unmoor.steps.effects import (
    AnyEffect,
    Launch,
    MetricSample,
    Observe,
    Patch,
    delete_if_unchanged,
    patch_metadata,
    publish,
)
from unmoor.steps.step import Step, report_step
from unmoor.steps.verdict import Method, Reason, Verdict

MAX_MESSAGE_CHARS = 300
"""Cloud errors can be very long."""
_MESSAGE_HEAD_CHARS = 100

_ATTEMPT_PATTERN = re.compile("[0-9]{1,18}")
_INCONCLUSIVE = frozenset({ProblemKind.UNKNOWN, ProblemKind.TOO_MANY_REQUESTS})
"""After these errors an earlier call with the same token may still have launched: a throttled
request is rejected before its token is checked.
"""


class RecordingAttempt(msgspec.Struct, frozen=True):
    """The attempt number must be persisted before the launch call."""

    number: int


class CreatingInstance(msgspec.Struct, frozen=True):
    """The launch call with this token is due, for the first time or as a retry."""

    token: str


class LaunchBackoff(msgspec.Struct, frozen=True):
    """The last attempt failed or timed out, and its backoff has not ended."""

    until: float
    problem: Problem


class OutOfCapacity(msgspec.Struct, frozen=True):
    """The cloud has insufficient capacity, so the NodeClaim is deleted."""

    problem: Problem


class LinkingInstance(msgspec.Struct, frozen=True):
    """The link annotation names an instance, which is to be read."""

    provider_id: str


class LinkedInstanceMissing(msgspec.Struct, frozen=True):
    """The instance named by the annotation does not exist."""

    provider_id: str


class RecordingInstance(msgspec.Struct, frozen=True):
    """The cloud returned the instance, which is to be recorded on the NodeClaim."""

    instance: CloudInstance


type Phase = (
    RecordingAttempt
    | CreatingInstance
    | LaunchBackoff
    | OutOfCapacity
    | LinkingInstance
    | LinkedInstanceMissing
    | RecordingInstance
)


def may_have_launched(problem: Problem) -> bool:
    return problem.kind in _INCONCLUSIVE or problem.keeps_token


def determine_phase(
    view: View, node_claim: NodeClaim, lost_responses: int, moment: Moment
) -> Phase:
    if linked := node_claim.linked_to:
        # The annotation names an instance that already exists, so nothing is launched.
        return _linked_phase(view, linked, moment)
    token = node_claim.launch_token
    if not token:
        return RecordingAttempt(1)
    observation = view.observation(QueryKind.LAUNCH, token)
    if observation is None:
        return CreatingInstance(token)
    if observation.result is not None:
        return RecordingInstance(observation.result)
    assert observation.problem is not None
    if observation.problem.kind is ProblemKind.INSUFFICIENT_CAPACITY:
        return OutOfCapacity(observation.problem)
    is_inconclusive = may_have_launched(observation.problem)
    number = _attempt_number(node_claim)
    until = observation.retry_at(_backoff_s(view, lost_responses if is_inconclusive else number))
    if moment.mono < until:
        return LaunchBackoff(until, observation.problem)
    return CreatingInstance(token) if is_inconclusive else RecordingAttempt(number + 1)


def _linked_phase(view: View, linked: str, moment: Moment) -> Phase:
    obs = view.instance(linked)
    if obs is None:
        return LinkingInstance(linked)
    if obs.result is not None:
        return RecordingInstance(obs.result)
    assert obs.problem is not None
    is_absent = instance_status.proves_absence(view, obs, linked)
    if is_absent and not node_heartbeat.find_liveness_evidence(view, linked, moment):
        return LinkedInstanceMissing(linked)
    until = obs.retry_at(view.settings.timing.link_retry_interval_s)
    return LaunchBackoff(until, obs.problem) if moment.mono < until else LinkingInstance(linked)


def _attempt_number(node_claim: NodeClaim) -> int:
    text = node_claim.metadata.annotations.get(names.LAUNCH_ATTEMPT, "0")
    # A malformed annotation restarts the count.
    return int(text) if _ATTEMPT_PATTERN.fullmatch(text) else 0


def _backoff_s(view: View, attempts: int) -> float:
    """Return the launch backoff, which by default starts at 1 s and doubles up to one minute."""
    timing = view.settings.timing
    return exponential_delay_s(timing.launch_backoff_s, attempts - 1, timing.max_launch_backoff_s)


def reconcile(view: View, node_claim: NodeClaim, lost_responses: int, moment: Moment) -> Step[int]:
    """Take one step. The memory is the number of consecutive lost responses."""
    phase = determine_phase(view, node_claim, lost_responses, moment)
    match phase:
        case RecordingAttempt(number):
            return _wait_for_node_class(view, node_claim, moment) or Step(
                effects=(_record_attempt(node_claim, number),)
            )
        case CreatingInstance(token):
            avoid = offerings.list_avoided_by(view, node_claim.node_pool_name, moment)
            avoid += tuple(
                OfferingName(*name.rsplit(" ", 2))
                for name in offerings.get_unavailable_offerings(view, moment)
            )
            if (pool := view.node_pool(node_claim.node_pool_name)) is not None:
                avoid += launch_failures.list_failing_offerings(view, pool, moment)
            return _launch(view, node_claim, token, lost_responses, avoid)
        case LaunchBackoff(until, problem):
            return _report_backoff(node_claim, until, problem, lost_responses, moment)
        case OutOfCapacity(problem):
            return _out_of_capacity(node_claim, problem)
        case LinkingInstance(provider_id):
            return Step(effects=(Observe(kind=QueryKind.INSTANCE, subject=provider_id),))
        case LinkedInstanceMissing(provider_id):
            return _linked_instance_missing(node_claim, provider_id)
        case RecordingInstance(instance):
            return _record_instance(node_claim, instance, moment)
        case never:
            assert_never(never)


def _wait_for_node_class(view: View, claim: NodeClaim, moment: Moment) -> Step[int] | None:
    """Hold back a NodeClaim while its node class cannot launch, or return None if it can."""
    if claim.api is not KarpenterApi.V1:
        return None
    resolved = node_classes.for_node_claim(view, claim)
    if not resolved.problem:
        return None
    message = truncate_message(f"{resolved.problem}; {resolved.remedy}")
    waiting = conditions.false(CLAIM_LAUNCHED, "NodeClassNotReady", message)
    retry_at = moment.after(view.settings.timing.pending_pod_retry_interval_s)
    return Step(effects=conditions.update(claim, waiting, moment=moment), wake_at=retry_at)


def _record_attempt(node_claim: NodeClaim, number: int) -> Patch:
    """Store the attempt number with a resourceVersion, so that a stale write cannot repeat an
    attempt.
    """
    cause = f"recording launch attempt {number}"
    return patch_metadata(node_claim, annotations={names.LAUNCH_ATTEMPT: str(number)}, cause=cause)


def _launch(
    view: View,
    node_claim: NodeClaim,
    token: str,
    lost_responses: int,
    avoid: tuple[OfferingName, ...],
) -> Step[int]:
    try:
        # The cloud knows nothing of the devices that a driver will publish.
        requests = resources.parse_resources(
            device_resources.without_devices(node_claim.spec.resources.requests)
        )
    except QuantityError as error:
        return _invalid(node_claim, "spec.resources.requests", str(error))
    for req in node_claim.spec.requirements:
        try:
            Requirement.parse(req.key, req.operator, req.values)
        except RequirementError as error:
            return _invalid(node_claim, "spec.requirements", str(error))
    findings = ErrorList(str(object_ref(node_claim)))
    spec = node_claim.spec
    findings.check_taints({"spec.taints": spec.taints, "spec.startupTaints": spec.startup_taints})
    if findings.errors:
        # The API server would reject the node's registration, after the instance was paid for.
        first = findings.errors[0]
        return _invalid(node_claim, first.field, f"{first.problem}; {first.remedy}")
    node_pool = view.node_pool(node_claim.node_pool_name)
    resolved_class = node_classes.for_node_claim(view, node_claim)
    unregistered = (taint.UNREGISTERED,) if node_claim.api is KarpenterApi.V1 else ()
    request = LaunchRequest(
        token=token,
        cluster=view.identity.cluster,
        node_claim=node_claim.name,
        requirements=tuple((r.key, r.operator, r.values) for r in node_claim.spec.requirements),
        requests=requests,
        labels=node_claim.metadata.labels,
        tags={node_claim.terms.name_label: node_claim.node_pool_name},
        avoid=avoid,
        node_class=resolved_class.node_class,
        overlays=resolved_class.overlays,
        settings=view.settings.aws,
        taints=(*spec.taints, *spec.startup_taints, *unregistered),
    )
    launch = Launch(
        node_claim=object_ref(node_claim),
        request=request,
        owner=object_ref(node_pool) if node_pool is not None else None,
        cause=f"attempt {token}",
    )
    return Step(effects=(launch,), memory=lost_responses + 1)


def _invalid(node_claim: NodeClaim, field: str, problem: str) -> Step[int]:
    verdict = Verdict(
        subject=object_ref(node_claim),
        method=Method.LIFECYCLE,
        reason=Reason.INVALID,
        message=f"{object_ref(node_claim)}: {field}: {problem}",
        evidence={"field": field},
        event="Invalid",
        is_warning=True,
    )
    return report_step(verdict)


def _report_backoff(
    node_claim: NodeClaim, until: float, problem: Problem, lost_responses: int, moment: Moment
) -> Step[int]:
    """Record the failure in the Launched condition until a later attempt succeeds."""
    needs_fix = problem.kind is ProblemKind.INVALID
    reason = "LinkFailed" if node_claim.linked_to else "LaunchFailed"
    message = truncate_message(problem.message)
    verdict = Verdict(
        subject=object_ref(node_claim),
        method=Method.LIFECYCLE,
        reason=Reason.LAUNCH_FAILED,
        message=(
            f"failed to launch {node_claim.display_name} ({problem.kind}): {message}; "
            f"{'launches will fail until this is fixed' if needs_fix else 'retrying'}"
        ),
        evidence={
            "attempt": _attempt_number(node_claim),
            "kind": problem.kind,
            "again_in_s": round(max(until - moment.mono, 0)),
        },
        event=reason,
        is_warning=needs_fix or (problem.keeps_token and problem.kind is ProblemKind.FAILED),
    )
    patch = conditions.update(
        node_claim, conditions.false(CLAIM_LAUNCHED, reason, message), moment=moment
    )
    effects: tuple[AnyEffect, ...] = (*patch, *publish(verdict))
    return Step(effects=effects, memory=lost_responses, verdicts=(verdict,), wake_at=until)


def truncate_message(message: str) -> str:
    """Cut the middle out of a long message: the error code comes first, the remedy last."""
    if len(message) <= MAX_MESSAGE_CHARS:
        return message
    tail_chars = MAX_MESSAGE_CHARS - _MESSAGE_HEAD_CHARS
    return f"{message[:_MESSAGE_HEAD_CHARS]}...{message[-tail_chars:]}"


def _out_of_capacity(node_claim: NodeClaim, problem: Problem) -> Step[int]:
    """Delete a NodeClaim for which the cloud has no capacity."""
    message = truncate_message(problem.message)
    verdict = Verdict(
        subject=object_ref(node_claim),
        method=Method.LIFECYCLE,
        reason=Reason.INSUFFICIENT_CAPACITY,
        message=f"insufficient capacity for {node_claim.display_name}: {message}",
        evidence={"provisioner": node_claim.node_pool_name},
        event="InsufficientCapacityError",
        is_warning=True,
    )
    cause = "insufficient capacity"
    return delete_failed_node_claim(
        node_claim, verdict, cause=cause, metric_reason="insufficient_capacity"
    )


def _linked_instance_missing(node_claim: NodeClaim, provider_id: str) -> Step[int]:
    verdict = Verdict(
        subject=object_ref(node_claim),
        method=Method.LIFECYCLE,
        reason=Reason.INSTANCE_MISSING,
        message=f"{node_claim.display_name} is linked to {provider_id}, which does not exist",
        evidence={"provider_id": provider_id},
        event="InstanceMissing",
        is_warning=True,
    )
    cause = "its linked instance does not exist"
    return delete_failed_node_claim(
        node_claim, verdict, cause=cause, metric_reason="garbage_collected"
    )


def delete_failed_node_claim(
    node_claim: NodeClaim, verdict: Verdict, *, cause: str, metric_reason: str
) -> Step[Any]:
    """Delete a NodeClaim, publish the verdict and count the termination.

    The deletion fails if the NodeClaim has changed, for example because its node just registered.
    """
    labels = {"reason": metric_reason, "provisioner": node_claim.node_pool_name}
    metrics = (MetricSample("machines_terminated", labels),)
    delete = delete_if_unchanged(node_claim, cause=cause, metrics=metrics)
    return Step(effects=(delete, *publish(verdict)), verdicts=(verdict,))


def _record_instance(node_claim: NodeClaim, instance: CloudInstance, moment: Moment) -> Step[int]:
    desired = merge_labels(node_claim, instance)
    new = {key: value for key, value in desired.items() if key not in node_claim.metadata.labels}
    if new:
        prices, cause = _price_annotations(instance), "recording the launched instance"
        return Step(
            effects=(patch_metadata(node_claim, labels=new, annotations=prices, cause=cause),)
        )
    status: dict[str, Any] = {
        "providerID": instance.provider_id,
        "capacity": resources.render(instance.capacity),
        "allocatable": resources.render(instance.allocatable),
    }
    if node_claim.api is KarpenterApi.V1 and instance.image:
        status["imageID"] = instance.image
    metrics = (MetricSample("machines_launched", {"provisioner": node_claim.node_pool_name}),)
    patch = conditions.update(
        node_claim, conditions.true(CLAIM_LAUNCHED), moment=moment, status=status, metrics=metrics
    )
    return Step(effects=patch)


def _price_annotations(instance: CloudInstance) -> dict[str, str]:
    price, book = instance.price_usd_per_h, instance.price_book
    annotations = {names.PRICE: UNKNOWN if price is None else format_usd(price)}
    return annotations | ({names.PRICE_BOOK: book} if book else {})


def merge_labels(node_claim: NodeClaim, instance: CloudInstance) -> dict[str, str]:
    """Merge by precedence: cloud labels < single-valued requirements < the NodeClaim's labels."""
    offering = {
        names.INSTANCE_TYPE: instance.instance_type,
        names.ZONE: instance.zone,
        names.CAPACITY_TYPE: instance.capacity_type,
    }
    cloud = {**instance.labels, **{key: value for key, value in offering.items() if value}}
    return {**cloud, **_single_valued_labels(node_claim, cloud), **node_claim.metadata.labels}


def _single_valued_labels(node_claim: NodeClaim, cloud_labels: Mapping[str, str]) -> dict[str, str]:
    """Return the single-valued requirements that the launched instance does not contradict."""
    values = {}
    for req in node_claim.spec.requirements:
        try:
            requirement = Requirement.parse(req.key, req.operator, req.values)
        except RequirementError:
            continue
        value = requirement.only_value
        if value is not None and cloud_labels.get(requirement.key, value) == value:
            values[requirement.key] = value
    return values
