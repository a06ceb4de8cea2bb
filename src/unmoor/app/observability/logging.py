"""Structured logging of the controller's steps, with deduplication.

Output is JSON lines, text lines, or a layout for terminals. An unchanged verdict, effect failure or
crash is logged once per log deduplication interval (a day by default). A crash is logged with the
recent steps for the same key. Object bodies are never logged, and effects carry no secrets.
"""

import logging
import os
import sys
import warnings
from collections import OrderedDict
from collections.abc import Callable, Hashable, MutableMapping, Sequence
from typing import Any, TextIO

import msgspec
import structlog

from unmoor.app.observability import log_messages
from unmoor.app.observability.log_messages import DISRUPTION_RECONCILER, Fields
from unmoor.app.observability.terminal_log import render_entry
from unmoor.model.config.timing import Timing
from unmoor.model.formatting import escape_json
from unmoor.model.kinds import Resource
from unmoor.model.move_record import MoveRecord
from unmoor.model.state.snapshot import View
from unmoor.runtime.cache.informer import InvalidObjectMessage
from unmoor.runtime.ports import Clock
from unmoor.runtime.trace import EffectOutcome, StepRecord, Trace, format_trace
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

MAX_DEDUPE_KEYS = 20_000
"""The least recently used keys are dropped beyond this."""


class Deduplicator:
    """Suppresses a repeated message for a key until it changes or is due again.

    Memory is bounded; losing an entry only repeats a message. Times are monotonic seconds.
    """

    def __init__(self, history: int = 0) -> None:
        """Remember ``history`` earlier messages per key, so that alternating ones are reported
        once.
        """
        self._history = history
        self._entries: OrderedDict[Hashable, dict[str, float]] = OrderedDict()

    def filter_new(
        self, key: Hashable, messages: Sequence[str], *, now_s: float, repeat_s: float
    ) -> list[str]:
        """Record the current messages of ``key``; return those to report.

        A message is reported if it is new, or was last reported at least ``repeat_s`` ago.
        """
        previous = self._entries.get(key, {})
        new = [
            text for text in messages if text not in previous or now_s - previous[text] >= repeat_s
        ]
        current = {text: now_s if text in new else previous[text] for text in messages}
        others = [text for text in previous if text not in current]
        kept = others[max(len(others) - self._history, 0) :]
        self._entries[key] = {text: previous[text] for text in kept} | current
        self._entries.move_to_end(key)
        while len(self._entries) > MAX_DEDUPE_KEYS:
            self._entries.popitem(last=False)
        return new

    def forget(self, key: Hashable) -> None:
        """Drop a key, so that its next message is reported."""
        self._entries.pop(key, None)


DEDUPE_HISTORY = 4
"""The number of earlier errors remembered per key.

An unreachable server produces alternating errors, and each should be logged once.
"""
ERROR_REPEAT_INTERVAL_S = 60.0
"""An unchanged watch or lease error is logged again after this long."""
MAX_FIELD_CHARS = 2_000
"""Longer log fields are truncated, since objects and API responses can hold text of any length."""
SLOW_PASS_INTERVAL_S = 60.0
"""A longer gap between two searches for nodes to disrupt is unusual, and is logged."""
MOVED_POD = "moved pod"
_INFO_LOGGER = structlog.make_filtering_bound_logger(logging.INFO)

log = structlog.get_logger()


def configure_logging(*, level: str, log_format: str, stream: TextIO | None = None) -> None:
    """Set up structlog for this process. ``log_format`` is "json", "text" or "terminal"."""
    structlog.configure(
        processors=_list_processors(log_format),
        wrapper_class=structlog.make_filtering_bound_logger(getattr(logging, level.upper())),
        logger_factory=structlog.PrintLoggerFactory(stream or sys.stderr),
        cache_logger_on_first_use=False,
    )


def choose_format() -> str:
    """Return the format that suits standard error."""
    return "terminal" if os.isatty(2) else "json"


def _list_processors(log_format: str) -> list[Any]:
    renderers = {"json": _render_json, "text": _render_text, "terminal": render_entry}
    return [
        structlog.processors.add_log_level,
        structlog.processors.TimeStamper(fmt="iso", utc=True, key="time"),
        structlog.processors.format_exc_info,
        _truncate_fields,
        renderers[log_format],
    ]


def log_move(move: MoveRecord) -> None:
    """Write a pod's record to the log. It is the durable copy, so no log level suppresses it."""
    structlog.wrap_logger(None, wrapper_class=_INFO_LOGGER).info(MOVED_POD, **move.to_fields())


def print_move(move: MoveRecord) -> None:
    """Write the same line to standard error, for a command that has no log."""
    stderr, processors = structlog.PrintLogger(sys.stderr), _list_processors(choose_format())
    structlog.wrap_logger(stderr, processors, _INFO_LOGGER).info(MOVED_POD, **move.to_fields())


def capture_library_output() -> None:
    """Log the warnings and log records of libraries, which Python would print as plain text."""
    logging.lastResort = _LibraryHandler(logging.WARNING)
    warnings.showwarning = lambda message, category, *_args, **_kwargs: log.warning(
        "library warning", detail=f"{category.__name__}: {message}"
    )


class _LibraryHandler(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        write = log.error if record.levelno >= logging.ERROR else log.warning
        write(
            "library message",
            logger=record.name,
            detail=record.getMessage(),
            exc_info=record.exc_info,
        )


def _truncate_fields(
    _logger: Any, _method: str, event: MutableMapping[str, Any]
) -> MutableMapping[str, Any]:
    """Truncate long fields, except traces and tracebacks."""
    for key, value in event.items():
        if key in {"story", "exception"} or not isinstance(value, str):
            continue
        if len(value) > MAX_FIELD_CHARS:
            event[key] = f"{value[:MAX_FIELD_CHARS]}... ({len(value)} characters)"
    return event


def _render_json(_logger: Any, _method: str, event: MutableMapping[str, Any]) -> str:
    line = {
        "level": event.pop("level"),
        "time": event.pop("time"),
        "message": event.pop("event"),
        **event,
    }
    return _encode(line)


def _encode(value: object) -> str:
    return escape_json(msgspec.json.encode(value, enc_hook=str)).decode()


def _render_text(_logger: Any, _method: str, event: MutableMapping[str, Any]) -> str:
    head = f"{event.pop('time')} {event.pop('level'):<7} {event.pop('event')}"
    trace = event.pop("story", "")
    fields = " ".join(f"{key}={_quote(value)}" for key, value in event.items())
    return "\n".join(part for part in (f"{head}  {fields}".rstrip(), trace) if part)


def _quote(value: object) -> str:
    if isinstance(value, dict | list | tuple):
        return _encode(value)
    text = str(value)
    is_plain = text.isprintable() and not any(char in text for char in ' "=')
    return text if text and is_plain else _encode(text)


class LogObserver:
    """Logs every step of the controller.

    ``trace`` supplies the history of a crashed step, and ``view`` the labels of a NodeClaim.
    """

    def __init__(self, clock: Clock) -> None:
        self.trace: Trace | None = None
        self.view: View | None = None
        self._clock = clock
        self._log = structlog.get_logger()
        self._verdicts = Deduplicator()
        self._failures = Deduplicator(DEDUPE_HISTORY)
        self._crashes = Deduplicator()
        self._last_pass_s: float | None = None
        self._problems = Deduplicator(DEDUPE_HISTORY)

    def __call__(self, record: StepRecord) -> None:
        if record.crash:
            self._log_crash(record)
            return
        self._crashes.forget((record.reconciler, record.key))
        self._log_slow_pass(record)
        for outcome in record.outcomes:
            lines = log_messages.format_outcome(outcome, self.view)
            if self._should_log_outcome(record, outcome):
                for line in lines:
                    self._write(*line, record.reconciler)
        pending = log_messages.format_pending_pods(record)
        if pending and self._should_log("pending pods", str(pending), self._dedupe_interval_s):
            self._write(*pending, record.reconciler)
        for verdict in self._new_verdicts(record):
            self._write(*log_messages.format_verdict(verdict), record.reconciler)

    def log_informer_error(self, resource: Resource[Any], problem: str) -> None:
        """Log an invalid object or a failed watch, without repeating the error on every retry."""
        if isinstance(problem, InvalidObjectMessage):
            if self._should_log(problem, problem, self._dedupe_interval_s):
                self._log.error("invalid object", kind=resource.kind, error=problem)
        elif self._should_log(resource.kind, problem, ERROR_REPEAT_INTERVAL_S):
            self._log.warning("watch interrupted", kind=resource.kind, error=problem)

    def log_clock_skew(self, problem: str) -> None:
        """Log clock skew against the API server, at most once per deduplication interval."""
        if self._should_log("clock", "skewed", self._dedupe_interval_s):
            self._log.warning("clock skew detected", problem=problem)

    def log_lease_error(self, problem: str) -> None:
        if self._should_log("lease", problem, ERROR_REPEAT_INTERVAL_S):
            self._log.warning("failed to acquire or renew the leader lease", error=problem)

    def _should_log(self, key: Hashable, problem: str, repeat_s: float) -> bool:
        now_s = self._clock.now().mono
        return bool(self._problems.filter_new(key, (problem,), now_s=now_s, repeat_s=repeat_s))

    @property
    def _dedupe_interval_s(self) -> float:
        timing = Timing() if self.view is None else self.view.settings.timing
        return timing.log_dedupe_ttl_s

    def _write(self, level: str, message: str, fields: Fields, controller: str = "") -> None:
        write: Callable[..., None] = getattr(self._log, level)
        write(message, **fields, **({"controller": controller} if controller else {}))

    def _log_slow_pass(self, record: StepRecord) -> None:
        if record.reconciler != DISRUPTION_RECONCILER:
            return
        now_s, before_s = record.moment.mono, self._last_pass_s
        self._last_pass_s = now_s
        if before_s is not None and now_s - before_s > SLOW_PASS_INTERVAL_S:
            gap_s = round(now_s - before_s, 1)
            self._log.debug(
                "long gap between disruption passes",
                after_s=gap_s,
                controller=DISRUPTION_RECONCILER,
            )

    def _log_crash(self, record: StepRecord) -> None:
        error = record.crash.strip().splitlines()[-1]
        key, now_s = (record.reconciler, record.key), record.moment.mono
        if not self._crashes.filter_new(
            key, (error,), now_s=now_s, repeat_s=self._dedupe_interval_s
        ):
            return
        records = (
            (record,) if self.trace is None else self.trace.for_key(record.reconciler, record.key)
        )
        self._log.error(
            "step crashed, please report this bug with its trace",
            controller=record.reconciler,
            key=str(record.key),
            error=error,
            story=format_trace(records),
        )

    def _should_log_outcome(self, record: StepRecord, outcome: EffectOutcome) -> bool:
        """Return True for a success, and for a failure that does not repeat the previous one."""
        key = (record.reconciler, *_effect_key(outcome.effect))
        if outcome.problem is None:
            self._failures.forget(key)
            return True
        message = f"{outcome.problem.kind}: {outcome.problem.message}"
        now_s = record.moment.mono
        return bool(
            self._failures.filter_new(
                key, (message,), now_s=now_s, repeat_s=self._dedupe_interval_s
            )
        )

    def _new_verdicts(self, record: StepRecord) -> list[Verdict]:
        """Return the verdicts that are new, changed or due for a repeat."""
        grouped: dict[Hashable, dict[str, Verdict]] = {}
        for verdict in record.step.verdicts:
            if verdict.reason is Reason.SETTINGS_INVALID:
                continue  # Every replica already logs this when it applies the settings.
            # A wait that stops being routine is logged again, as a warning.
            key = (
                record.reconciler,
                verdict.subject,
                verdict.method,
                verdict.reason,
                verdict.is_routine,
            )
            grouped.setdefault(key, {})[verdict.message] = verdict
        now_s, repeat_s = record.moment.mono, self._dedupe_interval_s
        return [
            by_message[message]
            for key, by_message in grouped.items()
            for message in self._verdicts.filter_new(
                key, tuple(by_message), now_s=now_s, repeat_s=repeat_s
            )
        ]


def _effect_key(effect: AnyEffect) -> tuple[str, str, str]:
    """Return a key that is equal for all retries of an effect."""
    effect_type = str(effect.__struct_config__.tag)
    match effect:
        case Patch():
            return effect_type, f"{effect.ref} {effect.ref.uid}", effect.subresource
        case Create() | Delete() | Evict():
            return effect_type, f"{effect.ref} {effect.ref.uid}", ""
        case Launch() | AssumeConditions():
            return effect_type, str(effect.node_claim), ""
        case Terminate():
            return effect_type, effect.provider_id, ""
        case Observe():
            return effect_type, effect.subject, str(effect.kind)
        case Publish():
            return effect_type, str(effect.regarding), effect.reason
        case MarkUnavailable():
            return effect_type, effect.subject, ""
        case Acknowledge():
            return effect_type, effect.notice.queue, ""
        case Nominate() | RecordRanks():
            return effect_type, "", ""
