"""Builds, merges and patches status conditions.

``lastTransitionTime`` changes only with the status, so a launch that fails for varying reasons does
not restart the registration timeout (R5).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import msgspec

from unmoor.lifecycle.effects import MetricSample, Patch, set_conditions, with_condition
from unmoor.model.core.meta import Condition
from unmoor.model.karpenter.machine import LIFECYCLE_CONDITIONS, READY, Machine
from unmoor.model.moment import Moment


def true(condition_type: str, reason: str = "", message: str = "") -> Condition:
    """Return a condition with status True."""
    return Condition(
        type=condition_type, status="True", reason=reason or condition_type, message=message
    )


def false(condition_type: str, reason: str, message: str = "") -> Condition:
    """Return a condition with status False."""
    return Condition(type=condition_type, status="False", reason=reason, message=message)


def update(
    machine: Machine,
    *new: Condition,
    moment: Moment,
    removed: Iterable[str] = (),
    status: dict[str, Any] | None = None,
    metrics: tuple[MetricSample, ...] = (),
) -> tuple[Patch, ...]:
    """Return the patch that sets these conditions, or () if nothing changes."""
    before = machine.status.conditions
    after = merge(before, new, removed=removed, moment=moment)
    if after == before and not status:
        return ()
    cause = describe_changes(before, after) or "status changed"
    patch = set_conditions(machine, after, status, cause=cause)
    return (msgspec.structs.replace(patch, metrics=metrics),)


def describe_changes(before: Iterable[Condition], after: Iterable[Condition]) -> str:
    """Describe the changed and removed conditions; "" if there are none."""
    old, new = (
        {condition.type: condition for condition in conditions} for conditions in (before, after)
    )
    changes = [
        _format(condition)
        for condition_type, condition in new.items()
        if condition_type not in old or _differs(condition, old[condition_type])
    ]
    changes += [
        f"{condition_type} was removed" for condition_type in old if condition_type not in new
    ]
    return "; ".join(changes)


def _differs(condition: Condition, other: Condition) -> bool:
    return (condition.status, condition.reason, condition.message) != (
        other.status,
        other.reason,
        other.message,
    )


def _format(condition: Condition) -> str:
    parts = (condition.reason if condition.reason != condition.type else "", condition.message)
    detail = ": ".join(part for part in parts if part)
    return f"{condition.type} is {condition.status}" + (f" ({detail})" if detail else "")


def merge(
    before: tuple[Condition, ...],
    new: Iterable[Condition],
    *,
    moment: Moment,
    removed: Iterable[str] = (),
) -> tuple[Condition, ...]:
    """Replace and remove conditions, and recompute Ready."""
    removed_types = frozenset(removed)
    after = tuple(condition for condition in before if condition.type not in removed_types)
    changed = tuple(new)
    for condition in changed:
        after = with_condition(after, condition, moment.wall)
    if any(condition.type in LIFECYCLE_CONDITIONS for condition in changed):
        after = with_condition(after, _ready_condition(after), moment.wall)
    return after


def _ready_condition(conditions: tuple[Condition, ...]) -> Condition:
    """Ready is True only when Launched, Registered and Initialized all are."""
    by_type = {condition.type: condition for condition in conditions}
    for condition_type in LIFECYCLE_CONDITIONS:
        condition = by_type.get(condition_type)
        if condition is None or not condition.is_true:
            return false(
                READY, condition.reason if condition else "Unknown", f"{condition_type} is not True"
            )
    return true(READY)
