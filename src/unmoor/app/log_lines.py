"""What a log line says: of an effect, of its failure, and of a verdict (spec 10.3).

A line is a constant message and fields. What was done is told at Info, what is waited for at Debug,
what failed at Warning or Error.

Must not: decide whether a line is news, or tell a secret: effects carry none, and object bodies are
not told.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from unmoor.lifecycle.effects import (
    Acknowledge,
    AnyEffect,
    Avoid,
    Create,
    Delete,
    Evict,
    Launch,
    Nominate,
    Observe,
    Patch,
    Publish,
    Suppose,
    Terminate,
)
from unmoor.model import names
from unmoor.model.kinds import LEASES
from unmoor.model.machine import Machine
from unmoor.model.observation import Asked, ProblemKind
from unmoor.model.snapshot import View
from unmoor.policy import stock
from unmoor.policy.verdict import Reason, Verdict
from unmoor.runtime.story import Outcome, Record, describe

ERRORS = frozenset(
    (
        Reason.UNPLACEABLE,
        Reason.CREATION_REFUSED,
        Reason.TYPES_UNKNOWN,
        Reason.INSUFFICIENT_CAPACITY,
        Reason.INCONSISTENT,
    )
)
"""Warnings that are told as errors: a pod cannot be scheduled, the cloud has no capacity, a check
of consistency has failed (spec 6.1, 6.3, 10.3)."""

QUEUE_DEPTH = "provisioner_scheduling_queue_depth"
"""What a look for pods without a place counts."""

Fields = dict[str, Any]
Line = tuple[str, str, Fields]
"""Level, message, fields."""


def said_by(verdict: Verdict) -> Line:
    """The line of a verdict: waiting is for Debug, decisions are for everybody, warnings louder."""
    if not verdict.is_refusal:
        level, message = "info", "decided"
    elif verdict.is_warning:
        level = "error" if verdict.reason in ERRORS else "warning"
        message = "needs attention"
    else:
        level, message = "debug", "waiting"
    fields = {
        verdict.subject.kind.lower(): _name(verdict.subject),
        "method": str(verdict.method),
        "reason": str(verdict.reason),
        "because": verdict.message,
    }
    return level, message, fields


def lines_of(outcome: Outcome, view: View | None = None) -> Iterator[Line]:
    """The lines of an effect, none for what is not worth one."""
    line = _failed(outcome) if outcome.problem is not None else _done(outcome.effect, view)
    if line is not None:
        yield line
    if outcome.problem is None:
        return
    for name in outcome.problem.sold_out:
        fields = {
            "reason": str(outcome.problem.kind),
            "instance-type": name.instance_type,
            "zone": name.zone,
            "capacity-type": name.capacity_type,
            "ttl_s": stock.left_alone_s(view, str(name)) if view is not None else None,
        }
        yield "debug", "offering marked unavailable", fields


def waiting_pods(record: Record) -> Line | None:
    """The line of a look that has found pods without a place, None for any other."""
    for fact in record.step.facts:
        if fact.name == QUEUE_DEPTH and fact.value:
            return "info", "pods without a place", {"pods": int(fact.value)}
    return None


def _done(effect: AnyEffect, view: View | None) -> Line | None:
    match effect:
        case Patch():
            return _patched(effect, view)
        case Create() | Delete():
            level, verb = ("info", "created") if isinstance(effect, Create) else _deleted(effect)
            return level, f"{verb} {effect.ref.kind.lower()}", _about(effect, effect.ref)
        case Evict():
            return "info", "evicted pod", _about(effect, effect.ref)
        case Launch():
            fields = {"token": effect.request.token, **_about(effect, effect.machine)}
            return "debug", "asked the cloud for an instance", fields
        case Terminate():
            return (
                "info",
                "terminated instance",
                {
                    "provider-id": effect.provider_id,
                    **(_about(effect, effect.machine) if effect.machine else _why(effect)),
                },
            )
        case Acknowledge(notice=notice):
            fields = {"id": notice.id, "kind": str(notice.kind), "detail": notice.detail}
            return "debug", "handled interruption notice", fields
        case Avoid(asked=Asked.STOCK_OUT):
            fields = {"offering": effect.subject, **_why(effect)}
            return "debug", "offering marked unavailable", fields
        case Avoid():
            offering = effect.subject.partition(" ")[2]
            return "debug", "offering left alone", {"offering": offering, **_why(effect)}
        case Observe() | Publish() | Nominate() | Suppose():
            return None


def _deleted(effect: Delete) -> tuple[str, str]:
    """A lease that nobody owned is no news."""
    return ("debug" if effect.ref.kind == LEASES.kind else "info"), "deleted"


def _patched(effect: Patch, view: View | None) -> Line:
    kind, about = effect.ref.kind.lower(), _about(effect, effect.ref)
    spec, meta = effect.body.get("spec") or {}, effect.body.get("metadata") or {}
    counted = {fact.name for fact in effect.facts}
    if "machines_launched" in counted:
        machine = view.machine(effect.ref.name) if view is not None else None
        return (
            "info",
            "launched machine",
            {
                "machine": effect.ref.name,
                **_launched(effect, machine),
            },
        )
    for fact, message in _MILESTONES.items():
        if fact in counted:
            return "debug", message, about
    if "unschedulable" in spec:
        verb = "cordoned" if spec["unschedulable"] else "uncordoned"
        return "info", f"{verb} {kind}", about
    if "finalizers" in meta and names.TERMINATION_FINALIZER not in meta["finalizers"]:
        return "info", f"released {kind}", about
    what = f"updated status of {kind}" if effect.subresource == "status" else f"patched {kind}"
    return "debug", what, about


_MILESTONES = {
    "machines_registered": "machine registered",
    "machines_initialized": "machine initialized",
    "machines_disrupted": "machine qualifies for a disruption",
}
"""Facts whose line says more than that something was patched."""


def _launched(effect: Patch, machine: Machine | None) -> Fields:
    """What became known with the launch (spec 10.3)."""
    status = effect.body.get("status") or {}
    labels = {} if machine is None else machine.metadata.labels
    return {
        "provider-id": status.get("providerID"),
        "instance-type": labels.get(names.INSTANCE_TYPE),
        "zone": labels.get(names.ZONE),
        "capacity-type": labels.get(names.CAPACITY_TYPE),
        "allocatable": status.get("allocatable"),
    }


def _failed(outcome: Outcome) -> Line | None:
    effect, problem = outcome.effect, outcome.problem
    assert problem is not None
    if isinstance(effect, Publish):
        return None
    fields = {"effect": describe(effect), "problem": str(problem.kind), "error": problem.message}
    match problem.kind:
        case ProblemKind.TOO_MANY_REQUESTS if isinstance(effect, Evict):
            return "debug", "eviction must wait", fields
        case ProblemKind.TOO_MANY_REQUESTS:
            return "warning", "asked to slow down", fields
        case ProblemKind.NOT_FOUND | ProblemKind.CONFLICT:
            return "debug", "somebody else was first", fields
        case ProblemKind.UNKNOWN:
            return "warning", "effect without an answer", fields
        case _:
            message = "eviction failed" if isinstance(effect, Evict) else "effect failed"
            return "error", message, fields


def _about(effect: AnyEffect, ref: Any) -> Fields:
    return {ref.kind.lower(): _name(ref), **_why(effect)}


def _why(effect: AnyEffect) -> Fields:
    return {"why": effect.why} if effect.why else {}


def _name(ref: Any) -> str:
    return f"{ref.namespace}/{ref.name}" if ref.namespace else str(ref.name)
