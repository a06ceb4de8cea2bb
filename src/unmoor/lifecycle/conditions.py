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


def true(kind: str, reason: str = "", message: str = "") -> Condition:
    return Condition(type=kind, status="True", reason=reason or kind, message=message)


def false(condition_type: str, reason: str, message: str = "") -> Condition:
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
    old, new = ({c.type: c for c in group} for group in (before, after))
    changes = [_format(c) for kind, c in new.items() if kind not in old or _differs(c, old[kind])]
    changes += [f"{kind} was removed" for kind in old if kind not in new]
    return "; ".join(changes)


def _differs(a: Condition, b: Condition) -> bool:
    return (a.status, a.reason, a.message) != (b.status, b.reason, b.message)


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
    removed_types = frozenset(removed)
    after = tuple(condition for condition in before if condition.type not in removed_types)
    changed = tuple(new)
    for condition in changed:
        after = with_condition(after, condition, moment.wall)
    if any(condition.type in LIFECYCLE_CONDITIONS for condition in changed):
        after = with_condition(after, _ready_condition(after), moment.wall)
    return after


def _ready_condition(conditions: tuple[Condition, ...]) -> Condition:
    by_type = {cond.type: cond for cond in conditions}
    for kind in LIFECYCLE_CONDITIONS:
        cond = by_type.get(kind)
        if cond is None or not cond.is_true:
            return false(READY, cond.reason if cond else "Unknown", f"{kind} is not True")
    return true(READY)
