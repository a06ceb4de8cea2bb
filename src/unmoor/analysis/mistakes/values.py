"""Finds the annotations that are in the right place, but whose value is not understood."""

from collections.abc import Iterator

from unmoor.analysis.mistakes.types import Mistake
from unmoor.drain.deadlines import drain_deadline
from unmoor.drain.facts import pod_protection
from unmoor.drain.surges import surge_eligibility
from unmoor.model import keys, names, spelling
from unmoor.model.core.meta import ObjectMeta
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.state import pause
from unmoor.model.validation import FieldError, truncate_text
from unmoor.policy.budgets import budgets
from unmoor.policy.cost import cost
from unmoor.policy.jobs import running_work
from unmoor.policy.methods import repair
from unmoor.policy.schedules import annotation_errors, pace, windows

_NOTHING_IS_DISRUPTED = (
    "nothing is disrupted: unmoor neither consolidates the pool nor replaces its drifted or "
    "expired nodes"
)
_SWITCHES = (
    names.DO_NOT_DISRUPT,
    names.DO_NOT_EVICT,
    names.DO_NOT_CONSOLIDATE,
    names.DO_NOT_REPAIR,
)
_NEGATIONS = frozenset({"no", "off", "0", "none", "null", "disabled"})
_STANDARD_TIMES = {
    "EST": ("America/New_York", "Etc/GMT+5"),
    "MST": ("America/Denver", "America/Phoenix"),
}
"""The valid zones that are fixed offsets, although most places that use the name change clocks."""


def list_blocking_errors(pool: NodePool) -> list[FieldError]:
    """Return the errors in budgets and annotations that keep unmoor from disrupting the pool."""
    holds = {f"metadata.annotations[{key}]" for key in (names.OBSERVE, names.PAUSED)}
    return [
        *budgets.parse_budgets(pool)[1],
        *windows.parse_windows(pool)[1],
        *pace.parse_paces(pool)[1],
        *(error for error in annotation_errors.validate_values(pool) if error.field in holds),
    ]


def check_pool(pool: NodePool) -> Iterator[Mistake]:
    rule, blocking = "provisioner-annotation", list_blocking_errors(pool)
    for error in annotation_errors.validate_values(pool):
        impact = _NOTHING_IS_DISRUPTED if error in blocking else ""
        yield Mistake(rule, pool.display_ref, error.cause, error.remedy, impact=impact)
    if windows.has_windows(pool) and not any(windows.parse_windows(pool)):
        cause = f"{windows.FIELD} lists no window, so disruption is allowed at any time"
        remedy = f"add a window or remove the annotation; to allow nothing, use {names.PAUSED}"
        yield Mistake(rule, pool.display_ref, cause, remedy)


def check_pause(subject: str, field: str, text: str) -> Iterator[Mistake]:
    """Find a pause that lasts indefinitely, although its author meant it to end or to be off."""
    if (parsed := pause.parse_pause(text)) is None or parsed.until:
        return
    cause = f"{field} is {truncate_text(text)!r}, which pauses disruption without an end"
    if parsed.parse_error:
        yield Mistake("pause-invalid", subject, cause, pause.INVALID_TIME_REMEDY)
    elif spelling.fold(text) in _NEGATIONS:
        yield Mistake("pause-invalid", subject, cause, 'remove it, or use "false"')
    elif pause.has_unread_end(text):
        remedy = "write it in this order: by=ops, until=2026-12-01T18:00:00Z, reason=migration"
        yield Mistake("pause-invalid", subject, cause, remedy)


def check_value(subject: str, kind: str, key: str, value: str) -> Iterator[Mistake]:
    """Check an annotation of an object of this kind, except for what ``check_pool`` finds."""
    meta = ObjectMeta(name="", annotations={key: value})
    pod, stated = Pod(metadata=meta), f"{key} is {truncate_text(value)!r}"
    ignored = f"{stated}, which is ignored"
    if key == names.PAUSED:
        is_found = kind in keys.POOL and (parsed := pause.parse_pause(value)) and parsed.parse_error
        yield from () if is_found else check_pause(subject, key, value)
    elif key == names.DO_NOT_DISRUPT and kind in keys.POD:
        if pod_protection.has_invalid_protection(pod) and spelling.fold(value) != names.FALSE:
            remedy = 'use "true", or a positive duration in hours, minutes or seconds, such as 24h'
            yield Mistake("do-not-disrupt-invalid", subject, ignored, remedy)
    elif key in _SWITCHES and value != names.TRUE and spelling.fold(value) != names.FALSE:
        note = "; only pods accept a duration" if key == names.DO_NOT_DISRUPT else ""
        yield Mistake("do-not-disrupt-invalid", subject, ignored, f'use "true"{note}')
    elif key == names.DISRUPTION_COST and cost.parse_disruption_cost(pod) is None:
        remedy = "use an integer from -2147483648 to 2147483647"
        yield Mistake("restart-cost-invalid", subject, f"{stated}, so it is ignored", remedy)
    elif key == names.DRAIN_DEADLINE and value and drain_deadline.parse_deadline(value, None)[1]:
        remedy = "use a duration such as 10m, or a time such as 2026-12-01T18:00:00Z"
        yield Mistake("key-ignored", subject, ignored, remedy)
    elif key in {names.WORKLOAD_PROTECTION, names.SURGE, names.WEBHOOK}:
        yield from _check_choice(subject, kind, key, value, stated)
    elif cause := running_work.describe_malformed_cost(pod):
        yield Mistake("restart-cost-invalid", subject, cause, running_work.RESTART_COST_REMEDY)
    elif cause := repair.describe_malformed_request(Node(metadata=meta)):
        yield Mistake("repair-blocked", subject, cause, repair.REQUEST_REMEDY)


def _check_choice(subject: str, kind: str, key: str, value: str, stated: str) -> Iterator[Mistake]:
    is_opt_out = key == names.WORKLOAD_PROTECTION or (key == names.WEBHOOK and kind != "Namespace")
    if is_opt_out and spelling.fold(value) not in {names.TRUE, names.FALSE}:
        remedy = 'use "false" to opt out, or "true" to keep the protections'
        yield Mistake("key-ignored", subject, f"{stated}, so the protections still apply", remedy)
    elif key == names.SURGE and not _is_surge_value(value):
        remedy = f"use one of {', '.join(surge_eligibility.VALUES)}"
        yield Mistake("surge-impossible", subject, f"{stated}, so no pod surges", remedy)
    elif key == names.WEBHOOK and kind == "Namespace" and value not in {names.TRUE, names.FALSE}:
        # The API server's selector accepts no other spelling.
        remedy = 'use "false" to leave the namespace out'
        yield Mistake("key-ignored", subject, f"{stated}, which is ignored", remedy)


def check_windows(subject: str, kind: str, key: str, value: str) -> Iterator[Mistake]:
    """Check the windows of any object. ``check_pool`` finds the errors in those of a pool."""
    if key != names.MAINTENANCE_WINDOWS:
        return
    parsed, errors = windows.parse_text(subject, value)
    if kind not in keys.POOL:
        for error in errors:
            yield Mistake("window-invalid", subject, error.cause, error.remedy)
    for zone in sorted({window.zone.key for window in parsed} & _STANDARD_TIMES.keys()):
        cause = f"{key} has the time zone {zone!r}, which has no daylight saving time"
        local, fixed = _STANDARD_TIMES[zone]
        remedy = f"use {local} to follow the local clock, or {fixed} to keep the offset"
        yield Mistake("window-ignores-dst", subject, cause, remedy)


def _is_surge_value(value: str) -> bool:
    return spelling.normalize_choice(surge_eligibility.VALUES, value) in surge_eligibility.VALUES
