"""Parses and evaluates a pool's pace, the annotation ``unmoor.dev/pace``.

A pace is the least time between the end of one command's drain and the start of the pool's next
command. The reasons of one item share a clock, and run one command at a time, so the budget sets
how many nodes go per interval. A bare duration stands for one item with every reason. An invalid
annotation blocks every reason that it could name, which leaves only repair.

The times come from the Disruptions, so a restart does not reset them. A drain that stalls counts as
ended.
"""

import json
import re
from collections.abc import Iterable, Iterator
from datetime import datetime
from functools import lru_cache
from typing import NamedTuple

import msgspec

from unmoor.model import duration, names
from unmoor.model.annotation_lists import ListFormat
from unmoor.model.disruption import Disruption
from unmoor.model.karpenter.node_pool import NodePool
from unmoor.model.moment import MAX_TIME, add_seconds, rfc3339
from unmoor.model.state.snapshot import View
from unmoor.model.validation import FieldError, FieldProblem, truncate_text
from unmoor.policy.budgets import voluntary_commands
from unmoor.policy.schedules import windows
from unmoor.policy.types import RemovalRejection
from unmoor.steps.verdict import Reason

FIELD = f"metadata.annotations[{names.PACE}]"
_LIST_SYNTAX = re.compile(r"[\[{:]")
_INTERVAL_REMEDY = 'use a duration such as "30m" or "1h"; the budget sets how many nodes go at once'


class _PaceSpec(msgspec.Struct, frozen=True):
    interval: str
    reasons: tuple[str, ...] = windows.REASONS


_FORMAT = ListFormat(
    _PaceSpec,
    '[{"interval": "1h", "reasons": ["Drifted"]}], or a duration such as "1h"',
    {"reasons": windows.normalize_reason},
)


class Pace(NamedTuple):
    """A valid item of the annotation."""

    interval_s: float
    reasons: tuple[str, ...]


class PaceWait(NamedTuple):
    """The command that a pace waits for. ``until`` is None while its drain has not ended."""

    pace: Pace
    command: Disruption
    until: datetime | None


def has_pace(pool: NodePool) -> bool:
    return names.PACE in pool.metadata.annotations


def parse_paces(pool: NodePool) -> tuple[tuple[Pace, ...], tuple[FieldError, ...]]:
    """Return the pool's paces, or else the errors in them."""
    paces, problems = _parse(pool.metadata.annotations.get(names.PACE, "[]"))
    return paces, tuple(
        FieldError(pool.display_ref, FIELD + path, truncate_text(value), problem, remedy)
        for path, value, problem, remedy in problems
    )


def get_interval_s(pool: NodePool, reason: str) -> float | None:
    """Return the longest interval that names the reason, or None if none does."""
    return max((p.interval_s for p in parse_paces(pool)[0] if reason in p.reasons), default=None)


def find_wait(
    view: View, pool: NodePool, reason: str, now: datetime, own: Disruption | None = None
) -> PaceWait | None:
    """Return the longest wait before a command for this reason may start, if there is one.

    ``own`` is a command that is being validated.
    """
    waits = (
        PaceWait(pace, command, end and add_seconds(end, pace.interval_s))
        for pace in parse_paces(pool)[0]
        if reason in pace.reasons
        for command, end in _list_drains(voluntary_commands.list_ahead(view, own), pool, pace)
    )
    wait = max(waits, key=lambda wait: wait.until or MAX_TIME, default=None)
    return wait if wait and now < (wait.until or MAX_TIME) else None


def check(
    view: View, pool: NodePool, reason: str, now: datetime, own: Disruption | None = None
) -> RemovalRejection | None:
    """Return why the pool's pace does not allow a command for this reason now."""
    if reason in windows.REASONS and (errors := parse_paces(pool)[1]):
        invalid = errors[0].explain("disruption is blocked by an invalid pace")
        return RemovalRejection.from_message(Reason.PACE, invalid)
    if (wait := find_wait(view, pool, reason, now, own)) is None:
        return None
    interval, name = duration.format_duration(wait.pace.interval_s), wait.command.name
    message = f"the pace of {pool.display_name} leaves {interval} after the drain of {name}"
    if wait.until is None:
        return RemovalRejection(
            Reason.PACE, f"{message}, which has not ended", {"disruption": name}
        )
    until = rfc3339(wait.until)
    evidence = {"disruption": name, "until": until}
    return RemovalRejection(Reason.PACE, f"{message}, until {until}", evidence)


def _list_drains(
    commands: Iterable[Disruption], pool: NodePool, pace: Pace
) -> Iterator[tuple[Disruption, datetime | None]]:
    """Yield the commands that count for the pace, each with the end of its drain, if it has one.

    A drain ends when it stalls, so that one blocked node does not stop the pool.
    """
    for command in commands:
        if not voluntary_commands.get_reasons(command, pool.name).isdisjoint(pace.reasons):
            end = command.status.drained_at or command.ended_at
            if command.is_running or (end and command.has_drained):
                yield command, end


@lru_cache(maxsize=1024)
def _parse(text: str) -> tuple[tuple[Pace, ...], tuple[FieldProblem, ...]]:
    is_list = bool(_LIST_SYNTAX.search(text))
    specs, problems = _FORMAT.parse(text if is_list else json.dumps({"interval": text}), _validate)
    paces = (
        Pace(_parse_interval(s.interval), tuple(r for r in windows.REASONS if r in s.reasons))
        for s in specs
    )
    return tuple(paces), tuple((p[0] if is_list else "", p[1], p[2], p[3]) for p in problems)


def _parse_interval(text: str) -> float:
    return duration.parse_lenient(text.strip("\"'"))


def _validate(spec: _PaceSpec) -> Iterator[FieldProblem]:
    try:
        if _parse_interval(spec.interval) < 0:
            yield "interval", spec.interval, "it is negative", _INTERVAL_REMEDY
    except duration.DurationError as error:
        remedy = error.hint if error.hint == duration.MONTH_HINT else _INTERVAL_REMEDY
        yield "interval", spec.interval, "it is not a duration", remedy
    yield from windows.validate_reasons(spec.reasons)
