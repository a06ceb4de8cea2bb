"""Builds, merges and patches status conditions.

``lastTransitionTime`` changes only with the status, so a launch that fails for varying reasons does
not restart the registration timeout.
"""

from collections.abc import Iterable
from typing import Any

from msgspec.structs import replace

from unmoor.model.core.meta import Condition
from unmoor.model.karpenter.api import KarpenterApi
from unmoor.model.karpenter.node_claim import (
    AWAITING_RECONCILIATION,
    CLAIM_LAUNCHED,
    LIFECYCLE_CONDITIONS,
    READY,
    NodeClaim,
)
from unmoor.model.moment import Moment
from unmoor.steps.effects import MetricSample, Patch, set_conditions, with_condition


def true(kind: str, reason: str = "", message: str = "") -> Condition:
    return Condition(type=kind, status="True", reason=reason or kind, message=message)


def false(condition_type: str, reason: str, message: str = "") -> Condition:
    return Condition(type=condition_type, status="False", reason=reason, message=message)


def update(
    node_claim: NodeClaim,
    *new: Condition,
    moment: Moment,
    removed: Iterable[str] = (),
    status: dict[str, Any] | None = None,
    metrics: tuple[MetricSample, ...] = (),
) -> tuple[Patch, ...]:
    """Return the patch that sets these conditions, or () if nothing changes."""
    after = merge(node_claim, new, removed=removed, moment=moment)
    if after == node_claim.status.conditions and not status:
        return ()
    before, after = (
        tuple(replace(c, type=node_claim.api.condition_type(c.type)) for c in group)
        for group in (node_claim.status.conditions, after)
    )
    cause = describe_changes(before, after) or "status changed"
    patch = set_conditions(node_claim, after, status, cause=cause)
    return (replace(patch, metrics=metrics),)


def describe_changes(before: Iterable[Condition], after: Iterable[Condition]) -> str:
    """Describe the changed and removed conditions, or return "" if there are none."""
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
    node_claim: NodeClaim,
    new: Iterable[Condition],
    *,
    moment: Moment,
    removed: Iterable[str] = (),
) -> tuple[Condition, ...]:
    """Return the claim's conditions after a change. A default reason follows its API version."""
    removed_types, api = frozenset(removed), node_claim.api
    after = tuple(
        condition
        for condition in node_claim.status.conditions
        if condition.type not in removed_types
    )
    changed = [
        replace(c, reason=api.condition_type(c.type)) if c.reason == c.type else c for c in new
    ]
    has_progressed = any(condition.type in LIFECYCLE_CONDITIONS for condition in changed)
    if has_progressed and api is KarpenterApi.V1 and node_claim.condition(CLAIM_LAUNCHED) is None:
        changed.insert(0, false(CLAIM_LAUNCHED, AWAITING_RECONCILIATION))
    for condition in changed:
        after = with_condition(after, _for_claim(node_claim, condition), moment.wall)
    if has_progressed:
        ready = _for_claim(node_claim, _ready_condition(after, api))
        after = with_condition(after, ready, moment.wall)
    return after


def _for_claim(claim: NodeClaim, condition: Condition) -> Condition:
    """On v1, a condition has a generation, and a step that is not done is Unknown, not False."""
    if claim.api is not KarpenterApi.V1:
        return condition
    is_waiting = condition.type in {*LIFECYCLE_CONDITIONS, READY} and not condition.is_true
    status = "Unknown" if is_waiting else condition.status
    return replace(condition, status=status, observed_generation=claim.metadata.generation)


def _ready_condition(conditions: tuple[Condition, ...], api: KarpenterApi) -> Condition:
    by_type = {cond.type: cond for cond in conditions}
    for kind in LIFECYCLE_CONDITIONS:
        cond = by_type.get(kind)
        if cond is None or not cond.is_true:
            return false(
                READY, cond.reason if cond else "Unknown", f"{api.condition_type(kind)} is not True"
            )
    return true(READY)
