"""Subscribes to logind and takes a delay inhibitor lock.

The sequence: connect, subscribe, read the delay limit (InhibitDelayMaxSec), read
PreparingForShutdown, lock, watch. If the limit is too short, a drop-in configuration file is
written and logind reloaded before locking, and the limit is read up to 5 times.

Subscribing comes first, so that no signal is lost. Any failure restarts the sequence. Functions
append their effects to ``out``.
"""

from msgspec.structs import replace

from unmoor.lifecycle.shutdown.protocol import (
    RETRY_S,
    CallDone,
    CallFailed,
    Disconnect,
    Effect,
    FrozenValue,
    Log,
    LogindCall,
    ReleaseLock,
    WriteDropIn,
)
from unmoor.model.duration import format_go
from unmoor.model.moment import Moment, exponential_delay_s

START_ATTEMPTS = 7
"""Attempts at the first connection to logind, 1, 2, 4, ... 32 s apart. Reconnects are
unlimited.
"""
MAX_START_BACKOFF_S = 32.0
POLL_WAITS_S = (0.1, 0.2, 0.4, 0.8)
"""The waits between reads of the delay limit after a reload, which logind does asynchronously."""
START_FAILED = "Failed to start node shutdown manager"


class LogindInactive(FrozenValue):
    """The inhibitor has not started, or the feature is inactive."""


class CallingLogind(FrozenValue):
    """A call to logind is in flight.

    ``poll_attempt`` counts the reads of the delay limit after a reload, and is otherwise 0.
    ``saw_signal`` means that a shutdown signal arrived during the call, and may be newer than its
    result.
    """

    call: LogindCall | WriteDropIn
    poll_attempt: int = 0
    saw_signal: bool = False


class LogindBackoff(FrozenValue):
    """A pause before a retry or the next read."""

    until: float
    next_stage: CallingLogind


class WatchingLogind(FrozenValue):
    """The manager is subscribed, and holds the inhibitor lock unless the node is shutting down."""


class LogindStartFailed(FrozenValue):
    """Every attempt at the first connection to logind has failed."""


type LogindStage = (
    LogindInactive | CallingLogind | LogindBackoff | WatchingLogind | LogindStartFailed
)


class LogindConnection(FrozenValue):
    """The logind connection. ``error`` is the last attempt's, or "" after a success."""

    requested_s: int
    stage: LogindStage = LogindInactive()
    lock: int | None = None
    limit_s: float = 0.0
    has_started: bool = False
    failures: int = 0
    error: str = ""


def call(conn: LogindConnection, stage: CallingLogind, out: list[Effect]) -> LogindConnection:
    out.append(stage.call)
    return replace(conn, stage=stage)


def release(conn: LogindConnection, out: list[Effect]) -> LogindConnection:
    """Close the lock and forget its descriptor, which the system may reuse."""
    if conn.lock is not None:
        out.append(ReleaseLock(conn.lock))
    return replace(conn, lock=None)


def acquire(conn: LogindConnection, out: list[Effect]) -> LogindConnection:
    is_short = conn.limit_s < conn.requested_s
    return call(
        conn,
        CallingLogind(WriteDropIn(conn.requested_s) if is_short else LogindCall("inhibit")),
        out,
    )


def watch(conn: LogindConnection) -> LogindConnection:
    return replace(conn, stage=WatchingLogind(), has_started=True, failures=0, error="")


def fail(conn: LogindConnection, error: str, moment: Moment, out: list[Effect]) -> LogindConnection:
    """Disconnect, and try again later. A lock that is held stays: it needs no connection."""
    conn = replace(conn, failures=conn.failures + 1, error=error)
    out.append(Disconnect())
    if conn.has_started:
        out.append(Log("warning", "Reconnecting to logind", error))
        wait_s = RETRY_S
    else:
        out.append(
            Log("error", START_FAILED, f"{error} (attempt {conn.failures} of {START_ATTEMPTS})")
        )
        if conn.failures >= START_ATTEMPTS:
            return replace(conn, stage=LogindStartFailed())
        wait_s = exponential_delay_s(RETRY_S, conn.failures - 1, MAX_START_BACKOFF_S)
    return replace(
        conn, stage=LogindBackoff(moment.after(wait_s), CallingLogind(LogindCall("connect")))
    )


def handle_result(
    conn: LogindConnection,
    stage: CallingLogind,
    outcome: CallDone | CallFailed,
    moment: Moment,
    out: list[Effect],
) -> LogindConnection:
    """Continue after the call in ``stage`` ends. The caller handles a valid ``is_preparing``
    result.
    """
    match outcome:
        case CallFailed():
            return fail(conn, _describe_failure(outcome), moment, out)
        case CallDone(LogindCall("connect")):
            return call(conn, CallingLogind(LogindCall("subscribe")), out)
        case CallDone(LogindCall("subscribe")):
            return call(conn, CallingLogind(LogindCall("delay_limit_s")), out)
        case CallDone(LogindCall("delay_limit_s"), int() | float() as limit_s):
            return _handle_limit(replace(conn, limit_s=limit_s), stage.poll_attempt, moment, out)
        case CallDone(WriteDropIn()):
            return call(conn, CallingLogind(LogindCall("reload")), out)
        case CallDone(LogindCall("reload")):
            return call(conn, CallingLogind(LogindCall("delay_limit_s"), poll_attempt=1), out)
        case CallDone(LogindCall("inhibit"), int(lock)):
            return watch(replace(release(conn, out), lock=lock))
        case _:
            return fail(conn, f"unexpected response from logind: {outcome}", moment, out)


def _describe_failure(failure: CallFailed) -> str:
    match failure.call:
        case WriteDropIn():
            return f"unable to override inhibit delay by shutdown manager: {failure.error}"
        case LogindCall("subscribe"):
            return f"failed to monitor shutdown: {failure.error}"
        case _:
            return failure.error


def _handle_limit(
    conn: LogindConnection, attempt: int, moment: Moment, out: list[Effect]
) -> LogindConnection:
    if not attempt:
        return call(conn, CallingLogind(LogindCall("is_preparing")), out)
    if conn.limit_s >= conn.requested_s:
        return acquire(conn, out)
    if attempt <= len(POLL_WAITS_S):
        read = CallingLogind(LogindCall("delay_limit_s"), attempt + 1)
        return replace(conn, stage=LogindBackoff(moment.after(POLL_WAITS_S[attempt - 1]), read))
    error = (
        f"node shutdown manager was timed out after {attempt} attempts waiting for logind "
        f"InhibitDelayMaxSec to update to {format_go(conn.requested_s)} (ShutdownGracePeriod), "
        f"current value is {format_go(conn.limit_s)}"
    )
    return fail(conn, error, moment, out)
