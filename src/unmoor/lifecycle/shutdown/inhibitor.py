"""What is the next step towards a subscription and a delay lock at logind? (004:26-28)

    connect -> subscribe -> read the limit -> read PreparingForShutdown
            -> [write the drop-in -> reload -> read the limit, up to 5 times] -> lock -> watch

The subscription comes first, so that no signal is lost in between. Any failure starts the sequence
again. Functions append their effects to ``out``.

Must not: know pods, or release the lock at the end of a shutdown (``graceful`` does).
"""

from __future__ import annotations

from typing import TypeAlias

from msgspec.structs import replace

from unmoor.lifecycle.shutdown.protocol import (
    RETRY_S,
    Bus,
    Disconnect,
    Done,
    Effect,
    Failed,
    Log,
    Override,
    Release,
    Value,
)
from unmoor.model.duration import format_go
from unmoor.model.moment import Moment, doubled_s

START_ATTEMPTS = 7
"""Of the first start, 1, 2, 4, ... 32 s apart (R71). Reconnects have no limit."""
START_WAIT_MOST_S = 32.0
POLL_WAITS_S = (0.1, 0.2, 0.4, 0.8)
"""Between the reads of the limit after a reload, which logind does asynchronously."""
START_FAILED = "Failed to start node shutdown manager"


class Off(Value):
    """Not started, or the feature is inactive."""


class Calling(Value):
    """A call is under way. ``read``: which read after a reload it is, else 0.

    ``is_overtaken``: a signal has come meanwhile, and may be newer than the answer.
    """

    call: Bus | Override
    read: int = 0
    is_overtaken: bool = False


class Waiting(Value):
    """A pause before a retry or the next read."""

    until: float
    then: Calling


class Watching(Value):
    """Subscribed; and holding the lock, unless the node is shutting down."""


class GaveUp(Value):
    """Every attempt of the first start has failed."""


Stage: TypeAlias = Off | Calling | Waiting | Watching | GaveUp


class Link(Value):
    """The link to logind. ``error``: of the last attempt, "" once one has succeeded."""

    requested_s: int
    stage: Stage = Off()
    lock: int | None = None
    limit_s: float = 0.0
    has_started: bool = False
    failures: int = 0
    error: str = ""


def call(link: Link, stage: Calling, out: list[Effect]) -> Link:
    """Make the next call."""
    out.append(stage.call)
    return replace(link, stage=stage)


def release(link: Link, out: list[Effect]) -> Link:
    """Close the lock and forget its number, which the system may give to another file."""
    if link.lock is not None:
        out.append(Release(link.lock))
    return replace(link, lock=None)


def acquire(link: Link, out: list[Effect]) -> Link:
    """Take a new lock; raise logind's limit first if it is too short."""
    is_short = link.limit_s < link.requested_s
    return call(link, Calling(Override(link.requested_s) if is_short else Bus("inhibit")), out)


def watch(link: Link) -> Link:
    """End the start sequence."""
    return replace(link, stage=Watching(), has_started=True, failures=0, error="")


def fail(link: Link, error: str, moment: Moment, out: list[Effect]) -> Link:
    """Disconnect, and try again later. A lock that is held stays: it needs no connection."""
    link = replace(link, failures=link.failures + 1, error=error)
    out.append(Disconnect())
    if link.has_started:
        out.append(Log("warning", "Reconnecting to logind", error))
        wait_s = RETRY_S
    else:
        out.append(
            Log("error", START_FAILED, f"{error} (attempt {link.failures} of {START_ATTEMPTS})")
        )
        if link.failures >= START_ATTEMPTS:
            return replace(link, stage=GaveUp())
        wait_s = doubled_s(RETRY_S, link.failures - 1, START_WAIT_MOST_S)
    return replace(link, stage=Waiting(moment.after(wait_s), Calling(Bus("connect"))))


def answered(
    link: Link, stage: Calling, answer: Done | Failed, moment: Moment, out: list[Effect]
) -> Link:
    """Go on after the call of ``stage``. A valid ``is_preparing`` is the caller's to handle."""
    match answer:
        case Failed():
            return fail(link, _explained(answer), moment, out)
        case Done(Bus("connect")):
            return call(link, Calling(Bus("subscribe")), out)
        case Done(Bus("subscribe")):
            return call(link, Calling(Bus("delay_limit_s")), out)
        case Done(Bus("delay_limit_s"), int() | float() as limit_s):
            return _limit_read(replace(link, limit_s=limit_s), stage.read, moment, out)
        case Done(Override()):
            return call(link, Calling(Bus("reload")), out)
        case Done(Bus("reload")):
            return call(link, Calling(Bus("delay_limit_s"), read=1), out)
        case Done(Bus("inhibit"), int(lock)):
            return watch(replace(release(link, out), lock=lock))
        case _:
            return fail(link, f"unexpected answer from logind: {answer}", moment, out)


def _explained(failure: Failed) -> str:
    match failure.call:
        case Override():
            return f"unable to override inhibit delay by shutdown manager: {failure.error}"
        case Bus("subscribe"):
            return f"failed to monitor shutdown: {failure.error}"
        case _:
            return failure.error


def _limit_read(link: Link, read: int, moment: Moment, out: list[Effect]) -> Link:
    if not read:
        return call(link, Calling(Bus("is_preparing")), out)
    if link.limit_s >= link.requested_s:
        return acquire(link, out)
    if read <= len(POLL_WAITS_S):
        again = Calling(Bus("delay_limit_s"), read + 1)
        return replace(link, stage=Waiting(moment.after(POLL_WAITS_S[read - 1]), again))
    error = (
        f"node shutdown manager was timed out after {read} attempts waiting for logind "
        f"InhibitDelayMaxSec to update to {format_go(link.requested_s)} (ShutdownGracePeriod), "
        f"current value is {format_go(link.limit_s)}"
    )
    return fail(link, error, moment, out)
