"""A bounded history of recent reconcile steps, with their verdicts, effects and outcomes.

It is printed when a step crashes or a simulation violates an invariant, and read by ``explain``. It
holds neither secrets nor the state that reconcilers keep between steps, and no decision depends on
it.
"""

from collections import OrderedDict, deque
from collections.abc import Callable, Iterable
from typing import Any

import msgspec

from unmoor.model.formatting import pluralize
from unmoor.model.moment import Moment
from unmoor.model.state.observations import Problem
from unmoor.runtime.reconcile.reconciler import Key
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
from unmoor.steps.step import Step

MAX_KEYS = 5_000
MAX_RECORDS_PER_KEY = 40
MAX_RECORDS = 50_000
"""The limit for all keys together. Above it, the least recently active key is dropped."""


class EffectOutcome(msgspec.Struct, frozen=True):
    """The outcome of one effect; ``problem`` is None on success.

    After an internal error, ``crash`` holds the traceback and the problem's kind is UNKNOWN.
    """

    effect: AnyEffect
    problem: Problem | None = None
    crash: str = ""


class StepRecord(msgspec.Struct, frozen=True):
    """One step: reconciler, key, time, View version and outcomes."""

    reconciler: str
    key: Key
    moment: Moment
    version: int
    step: Step[Any]
    outcomes: tuple[EffectOutcome, ...] = ()
    crash: str = ""


Observer = Callable[[StepRecord], None]
"""A callback that receives every StepRecord. The trace, the metrics and the log are observers.

If one observer raises, the others receive that as a crash of the key being reconciled.
"""


class Trace:
    """The latest StepRecords of the most recently reconciled keys."""

    def __init__(self, max_records: int = MAX_RECORDS) -> None:
        self._max_records = max_records
        self._records: OrderedDict[tuple[str, Key], deque[StepRecord]] = OrderedDict()
        self._count = 0

    def __call__(self, record: StepRecord) -> None:
        """Store a record, unless it only repeats the previous one."""
        key = (record.reconciler, record.key)
        records = self._records.get(key)
        if not _is_significant(record, records[-1] if records else None):
            return
        if records is None:
            records = self._records[key] = deque(maxlen=MAX_RECORDS_PER_KEY)
        self._records.move_to_end(key)
        self._count += len(records) < MAX_RECORDS_PER_KEY
        step = msgspec.structs.replace(record.step, memory=None)
        records.append(msgspec.structs.replace(record, step=step))
        while len(self._records) > MAX_KEYS or self._count > self._max_records:
            _, oldest = self._records.popitem(last=False)
            self._count -= len(oldest)

    def clear(self) -> None:
        self._records.clear()
        self._count = 0

    def for_key(self, reconciler: str, key: Key) -> tuple[StepRecord, ...]:
        """The records of one key, oldest first."""
        return tuple(self._records.get((reconciler, key), ()))

    def all(self) -> list[StepRecord]:
        records = [record for per_key in self._records.values() for record in per_key]
        return sorted(records, key=lambda r: (r.moment.mono, r.version, r.reconciler, str(r.key)))


def _is_significant(record: StepRecord, last: StepRecord | None) -> bool:
    """Return whether the verdicts changed, an effect was applied, or the failure is a new one."""
    if record.crash:
        return last is None or record.crash != last.crash
    verdicts, outcomes = ((), ()) if last is None else (last.step.verdicts, last.outcomes)
    if record.step.verdicts != verdicts:
        return True
    if not record.step.effects or record.outcomes == outcomes != ():
        return any(_has_acted(outcome) for outcome in record.outcomes)
    return True


def _has_acted(outcome: EffectOutcome) -> bool:
    return outcome.problem is None and not isinstance(outcome.effect, Observe)


def format_trace(records: Iterable[StepRecord]) -> str:
    """Format records as readable lines; a repeated traceback is printed once."""
    lines: list[str] = []
    crashes: set[str] = set()
    for record in records:
        stamp = f"{record.moment.wall:%H:%M:%S.%f}"[:-3]
        lines.append(f"{stamp} {record.reconciler} {record.key}")
        lines += [f"    verdict {verdict.message}" for verdict in record.step.verdicts]
        lines += [f"    effect  {_format_outcome(outcome)}" for outcome in record.outcomes]
        if record.crash:
            is_repeat = record.crash in crashes
            crashes.add(record.crash)
            last = record.crash.strip().splitlines()[-1]
            lines.append(f"    CRASH {f'as above: {last}' if is_repeat else record.crash}")
    return "\n".join(lines)


def _format_outcome(outcome: EffectOutcome) -> str:
    text = describe_effect(outcome.effect)
    if outcome.effect.cause:
        text += f" ({outcome.effect.cause})"
    if outcome.problem is not None:
        text += f" -> {outcome.problem.kind}: {outcome.problem.message}"
    return text


def describe_effect(effect: AnyEffect) -> str:  # noqa: C901 - one case for each effect
    match effect:
        case Patch():
            where = f"{effect.ref} {effect.subresource}".strip()
            return f"patch {where} {_abbreviate(effect.body)}"
        case Create() | Delete() | Evict():
            return f"{type(effect).__name__.lower()} {effect.ref}"
        case Launch():
            return f"launch {effect.request.token} for {effect.node_claim}"
        case Terminate():
            return f"terminate {effect.provider_id}"
        case Observe():
            return f"observe {effect.kind} {effect.subject}"
        case Nominate():
            pods = sum(len(keys) for keys in effect.nominations.values())
            return (
                f"nominate {pluralize(len(effect.nominations), 'node')} for "
                f"{pluralize(pods, 'pod')}"
            )
        case MarkUnavailable():
            return f"avoid {effect.subject}: {pluralize(effect.count, 'consecutive failure')}"
        case Acknowledge():
            return f"acknowledge {effect.notice.kind} notice {effect.notice.id}"
        case RecordRanks():
            return f"rank {len(effect.ranks)} nodes"
        case AssumeConditions():
            return f"assume conditions of {effect.node_claim}"
        case Publish():
            return f"publish {effect.reason} on {effect.regarding}: {effect.message}"


def _abbreviate(body: dict[str, Any]) -> str:
    text = msgspec.json.encode(body).decode()
    return text if len(text) <= 160 else text[:157] + "..."  # noqa: PLR2004
