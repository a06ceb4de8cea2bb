"""Maps effects, their failures and verdicts to log lines.

A line is a constant message plus fields. Actions are logged at info, waits at debug, and failures
at warning or error. Object bodies are never logged, and effects carry no secrets.
"""

from collections.abc import Iterator
from typing import Any

from unmoor.model import names
from unmoor.model.karpenter.node_claim import NodeClaim
from unmoor.model.kinds import DISRUPTIONS, LEASES, PODS
from unmoor.model.state.observations import ProblemKind, QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy.provisioning import offerings
from unmoor.runtime.trace import EffectOutcome, StepRecord, describe_effect
from unmoor.steps.effects import (
    Acknowledge,
    AnyEffect,
    AssumeConditions,
    Create,
    Delete,
    Evict,
    Launch,
    MarkUnavailable,
    Nominate,
    Observe,
    Patch,
    Publish,
    RecordRanks,
    Terminate,
)
from unmoor.steps.verdict import Reason, Verdict

ERROR_REASONS = frozenset(
    (
        Reason.RULE_FAILED,
        Reason.UNPLACEABLE,
        Reason.CREATION_REJECTED,
        Reason.TYPES_UNKNOWN,
        Reason.INSUFFICIENT_CAPACITY,
        Reason.INCONSISTENT,
    )
)
"""A warning with one of these reasons is logged at error level."""

DISRUPTION_RECONCILER = "deprovisioning"
"""The reconciler that evaluates the whole cluster every few seconds."""
QUEUE_DEPTH = "provisioner_scheduling_queue_depth"
"""The metric in which provisioning reports its number of pending pods."""

Fields = dict[str, Any]
LogLine = tuple[str, str, Fields]
"""Level, message, fields."""


def format_verdict(verdict: Verdict) -> LogLine:
    """Return a verdict's line: debug for a wait, info for a decision, higher for a warning."""
    if not verdict.is_blocking:
        level, message = "warning" if verdict.needs_attention else "info", "decided"
    elif verdict.needs_attention:
        level = "error" if verdict.reason in ERROR_REASONS else "warning"
        message = "needs attention"
    else:
        level, message = "debug", "waiting"
    fields = {
        verdict.subject.kind.lower(): _qualified_name(verdict.subject),
        "method": str(verdict.method),
        "reason": str(verdict.reason),
        "because": verdict.message,
    }
    return level, message, fields


def format_outcome(outcome: EffectOutcome, view: View | None = None) -> Iterator[LogLine]:
    """Yield the lines for an executed effect; some effects have none."""
    if outcome.problem is None and _is_recorded_move(outcome.effect):
        return
    line = (
        _format_failure(outcome)
        if outcome.problem is not None
        else _format_success(outcome.effect, view)
    )
    if line is not None:
        yield line
    if outcome.problem is None:
        return
    for offering in outcome.problem.unavailable_offerings:
        fields = {
            "reason": str(outcome.problem.kind),
            "instance-type": offering.instance_type,
            "zone": offering.zone,
            "capacity-type": offering.capacity_type,
            "ttl_s": offerings.get_unavailable_duration_s(view, str(offering))
            if view is not None
            else None,
        }
        yield "debug", "offering marked unavailable", fields


def _is_recorded_move(effect: AnyEffect) -> bool:
    """The pod's record is logged instead of such an effect."""
    return (
        isinstance(effect, Evict | Delete) and effect.ref.kind == PODS.kind and bool(effect.moves)
    )


def format_pending_pods(record: StepRecord) -> LogLine | None:
    for sample in record.step.metrics:
        if sample.name == QUEUE_DEPTH and sample.value:
            return "info", "found provisionable pods", {"pods": int(sample.value)}
    return None


def _format_success(effect: AnyEffect, view: View | None) -> LogLine | None:
    match effect:
        case Patch():
            return None if effect.dry_run else _format_patch(effect, view)
        case Create() | Delete():
            level, verb = (
                ("info", "created")
                if isinstance(effect, Create)
                else _deletion_level_and_verb(effect)
            )
            return level, f"{verb} {effect.ref.kind.lower()}", _object_fields(effect, effect.ref)
        case Evict():
            return "info", "evicted pod", _object_fields(effect, effect.ref)
        case Launch():
            fields = {"token": effect.request.token, **_object_fields(effect, effect.node_claim)}
            return "debug", "requested instance launch", fields
        case Terminate():
            return (
                "info",
                "terminated instance",
                {
                    "provider-id": effect.provider_id,
                    **(
                        _object_fields(effect, effect.node_claim)
                        if effect.node_claim
                        else _reason_field(effect)
                    ),
                },
            )
        case Acknowledge(notice=notice):
            fields = {"id": notice.id, "kind": str(notice.kind), "detail": notice.detail}
            return "debug", "handled interruption notice", fields
        case MarkUnavailable(kind=QueryKind.UNAVAILABLE_OFFERING):
            fields = {"offering": effect.subject, **_reason_field(effect)}
            return "debug", "offering marked unavailable", fields
        case MarkUnavailable():
            offering = effect.subject.partition(" ")[2]
            return (
                "debug",
                "offering temporarily excluded",
                {"offering": offering, **_reason_field(effect)},
            )
        case Observe() | Publish() | Nominate() | AssumeConditions() | RecordRanks():
            return None


def _deletion_level_and_verb(effect: Delete) -> tuple[str, str]:
    """Return the log level and verb. Deleting an orphaned Lease is routine, so it gets debug."""
    return ("debug" if effect.ref.kind == LEASES.kind else "info"), "deleted"


def _format_patch(effect: Patch, view: View | None) -> LogLine:
    kind, fields = effect.ref.kind.lower(), _object_fields(effect, effect.ref)
    spec, meta = effect.body.get("spec") or {}, effect.body.get("metadata") or {}
    status = effect.body.get("status") or {}
    sample_names = {sample.name for sample in effect.metrics}
    if "machines_launched" in sample_names:
        node_claim = view.node_claim(effect.ref.name) if view is not None else None
        return (
            "info",
            f"launched {kind}",
            {kind: effect.ref.name, **_launch_fields(effect, node_claim)},
        )
    for sample_name, message in _MILESTONES.items():
        if sample_name in sample_names:
            return "debug", f"{kind} {message}", fields
    if effect.ref.kind == DISRUPTIONS.kind and "finishedAt" in status:
        ending = {key: str(status[key]) for key in ("phase", "outcome") if key in status}
        return "info", "disruption ended", {**fields, **ending}
    if effect.ref.kind == DISRUPTIONS.kind and spec:
        return "info", "planned disruption again", fields
    if "unschedulable" in spec:
        verb = "cordoned" if spec["unschedulable"] else "uncordoned"
        return "info", f"{verb} {kind}", fields
    own = (names.TERMINATION_FINALIZER, names.NODE_CLASS_FINALIZER)
    if "finalizers" in meta and not any(name in meta["finalizers"] for name in own):
        return "info", f"removed finalizer from {kind}", fields
    summary = f"updated status of {kind}" if effect.subresource == "status" else f"patched {kind}"
    return "debug", summary, fields


_MILESTONES = {
    "machines_registered": "registered",
    "machines_initialized": "initialized",
    "machines_disrupted": "is eligible for disruption",
}
"""The log message for a patch that carries one of these metrics, instead of a generic message."""


def _launch_fields(effect: Patch, node_claim: NodeClaim | None) -> Fields:
    status = effect.body.get("status") or {}
    labels = {} if node_claim is None else node_claim.metadata.labels
    return {
        "provider-id": status.get("providerID"),
        "instance-type": labels.get(names.INSTANCE_TYPE),
        "zone": labels.get(names.ZONE),
        "capacity-type": labels.get(names.CAPACITY_TYPE),
        "allocatable": status.get("allocatable"),
    }


def _format_failure(outcome: EffectOutcome) -> LogLine | None:
    effect, problem = outcome.effect, outcome.problem
    assert problem is not None
    if isinstance(effect, Publish):
        return None
    fields = {
        "effect": describe_effect(effect),
        "problem": str(problem.kind),
        "error": problem.message,
    }
    match problem.kind:
        case ProblemKind.TOO_MANY_REQUESTS if isinstance(effect, Evict):
            return "debug", "eviction blocked, retrying", fields
        case ProblemKind.TOO_MANY_REQUESTS:
            return "warning", "request throttled", fields
        case ProblemKind.NOT_FOUND | ProblemKind.CONFLICT:
            return "debug", "object changed or deleted concurrently", fields
        case ProblemKind.UNKNOWN:
            return "warning", "effect outcome unknown", fields
        case _:
            message = "eviction failed" if isinstance(effect, Evict) else "effect failed"
            return "error", message, fields


def _object_fields(effect: AnyEffect, ref: Any) -> Fields:
    return {ref.kind.lower(): _qualified_name(ref), **_reason_field(effect)}


def _reason_field(effect: AnyEffect) -> Fields:
    return {"why": effect.cause} if effect.cause else {}


def _qualified_name(ref: Any) -> str:
    return f"{ref.namespace}/{ref.name}" if ref.namespace else str(ref.name)
