"""What goes into the state machine of a graceful shutdown, and what comes out?

A *call* is an effect that takes time: it ends in exactly one ``Done`` or ``Failed``, within
``limit_s``. The other effects are immediate and have no answer. Effects are started in order.

Must not: decide anything.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Literal, TypeAlias, dataclass_transform

import msgspec

from unmoor.model.pod import Pod
from unmoor.policy.shutdown import schedule

CALL_LIMIT_S = 5.0
"""How long any call but a kill may take."""
RETRY_S = 1.0
"""The wait before a failed call is made again."""


@dataclass_transform(frozen_default=True)
class Value(msgspec.Struct, frozen=True):
    """An immutable state, input or effect."""


class Record(Value):
    """The last shutdown, as the state file and the two gauges have it. None: not yet."""

    start_time: datetime | None = None
    end_time: datetime | None = None


class Load(Value):
    """Read the stored record."""


class Save(Value):
    """Store the record."""

    record: Record


class Bus(Value):
    """Call a method of logind's port that takes no argument."""

    method: Literal["connect", "subscribe", "delay_limit_s", "is_preparing", "reload", "inhibit"]


class Override(Value):
    """Write logind's drop-in."""

    limit_s: int


class Mark(Value):
    """Announce the shutdown on the Node, or withdraw the announcement."""

    is_shutting_down: bool


class ListPods(Value):
    """Ask for the active pods. ``run`` numbers the shutdown, so that late answers are known."""

    run: int


class Kill(Value):
    """Terminate one pod."""

    run: int
    pod: Pod
    grace_s: int


class CheckVolumes(Value):
    """Ask which volumes of these pods are mounted. The last answer is only logged."""

    run: int
    pods: tuple[Pod, ...]
    is_last: bool = False


class Flush(Value):
    """Bring all statuses to the API server."""

    run: int


class Notice(Value):
    """Publish a Kubernetes event about a pod or, without one, about the node."""

    type: Literal["Normal", "Warning"]
    reason: str
    message: str
    pod: Pod | None = None


class Release(Value):
    """Close an inhibitor lock."""

    lock: int


class Disconnect(Value):
    """Close the bus connection and abandon the calls on it. Locks stay."""


class AbandonKills(Value):
    """Cancel the kills that have not returned. They get no answer."""


class SetGauges(Value):
    """Publish the start and the end time (R24)."""

    record: Record


class Log(Value):
    """One log line: a constant message, and what varies."""

    level: Literal["info", "warning", "error"]
    message: str
    detail: str = ""


NodeCall: TypeAlias = Mark | ListPods | CheckVolumes | Flush | Notice
Call: TypeAlias = Load | Save | Bus | Override | Kill | NodeCall
Immediate: TypeAlias = Release | Disconnect | AbandonKills | SetGauges | Log
Effect: TypeAlias = Call | Immediate
Mounts: TypeAlias = Mapping[str, Sequence[str]]
"""The names of mounted volumes by pod uid."""
Result: TypeAlias = Record | Sequence[Pod] | Mounts | bool | int | float | None


class Tick(Value):
    """The wake time has come."""


class Signal(Value):
    """``PrepareForShutdown`` with its argument, which should be a bool."""

    value: object


class BusLost(Value):
    """The stream of signals has ended."""


class PodBound(Value):
    """A pod to terminate has appeared on a node that cannot reject it at admission."""

    pod: Pod


class MarksSeen(Value):
    """The Node or a running pod says that the node shuts down."""


class Stop(Value):
    """The process is asked to exit."""


class Done(Value):
    """A call has returned."""

    call: Call
    result: Result = None


class Failed(Value):
    """A call has raised, or has not returned in time."""

    call: Call
    error: str
    is_timeout: bool = False


Input: TypeAlias = Tick | Signal | BusLost | PodBound | MarksSeen | Stop | Done | Failed


def discard(event: Input) -> tuple[Release, ...]:
    """What must be done about an input that nobody waits for any more: a lock in it is closed."""
    match event:
        case Done(Bus("inhibit"), int(lock)):
            return (Release(lock),)
        case _:
            return ()


def limit_s(call: Call) -> float:
    """Seconds after which a call is cancelled and has failed."""
    return schedule.kill_limit_s(call.grace_s) if isinstance(call, Kill) else CALL_LIMIT_S
