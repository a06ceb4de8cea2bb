"""Inputs and effects of the graceful shutdown state machine.

A *call* is an effect that takes time: it ends in exactly one ``CallDone`` or ``CallFailed``, within
``limit_s``. The other effects are immediate and have no result. Effects start in order.
"""

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Literal, dataclass_transform

import msgspec

from unmoor.model.core.pod import Pod
from unmoor.policy.shutdown import schedule

CALL_LIMIT_S = 5.0
"""How long any call but a kill may take."""
RETRY_S = 1.0
"""The wait before a failed call is made again."""


@dataclass_transform(frozen_default=True)
class FrozenValue(msgspec.Struct, frozen=True):
    """An immutable state, input or effect."""


class Record(FrozenValue):
    """The last shutdown's start and end, as in the state file and the gauges.

    Each is None until it happens.
    """

    start_time: datetime | None = None
    end_time: datetime | None = None


class LoadRecord(FrozenValue):
    """Read the last shutdown's times from the state file."""


class SaveRecord(FrozenValue):
    """Write the shutdown's times to the state file."""

    record: Record


class LogindCall(FrozenValue):
    """Call a method of the logind adapter that takes no argument."""

    method: Literal["connect", "subscribe", "delay_limit_s", "is_preparing", "reload", "inhibit"]


class WriteDropIn(FrozenValue):
    """Write the drop-in file that raises logind's InhibitDelayMaxSec to ``limit_s``."""

    limit_s: int


class MarkNode(FrozenValue):
    """Announce the shutdown on the Node, or withdraw the announcement."""

    is_shutting_down: bool


class ListPods(FrozenValue):
    """List the active pods. ``run`` numbers the shutdown, to recognize late results."""

    run: int


class KillPod(FrozenValue):
    """Terminate one pod."""

    run: int
    pod: Pod
    grace_s: int


class CheckVolumes(FrozenValue):
    """List the mounted volumes of these pods. With ``is_last``, the result is only logged."""

    run: int
    pods: tuple[Pod, ...]
    is_last: bool = False


class FlushStatuses(FrozenValue):
    """Send all pending pod statuses to the API server."""

    run: int


class Notice(FrozenValue):
    """Publish a Kubernetes event about a pod or, without one, about the node."""

    type: Literal["Normal", "Warning"]
    reason: str
    message: str
    pod: Pod | None = None


class ReleaseLock(FrozenValue):
    """Close an inhibitor lock."""

    lock: int


class Disconnect(FrozenValue):
    """Close the bus connection and abandon the calls on it. Inhibitor locks stay held."""


class AbandonKills(FrozenValue):
    """Cancel the kills that have not returned. They produce no result."""


class SetGauges(FrozenValue):
    """Publish the start and the end time."""

    record: Record


class Log(FrozenValue):
    """One log line: a constant message and a variable detail."""

    level: Literal["info", "warning", "error"]
    message: str
    detail: str = ""


type NodeCall = MarkNode | ListPods | CheckVolumes | FlushStatuses | Notice
type Call = LoadRecord | SaveRecord | LogindCall | WriteDropIn | KillPod | NodeCall
Immediate = ReleaseLock | Disconnect | AbandonKills | SetGauges | Log
"""This is not a ``type`` alias, because the driver passes it to ``isinstance``."""
type Effect = Call | Immediate
type Mounts = Mapping[str, Sequence[str]]
"""The names of mounted volumes by pod uid."""
type Result = Record | Sequence[Pod] | Mounts | bool | int | float | None


class Tick(FrozenValue):
    """The wake time has come."""


class ShutdownSignal(FrozenValue):
    """``PrepareForShutdown`` with its argument, which should be a bool."""

    value: object


class BusLost(FrozenValue):
    """The stream of signals has ended."""


class PodBound(FrozenValue):
    """A pod that must be terminated was bound to the node, and could not be rejected at
    admission.
    """

    pod: Pod


class MarksSeen(FrozenValue):
    """The Node or a running pod is marked as shutting down."""


class StopRequested(FrozenValue):
    """The process should exit."""


class CallDone(FrozenValue):
    """A call has returned."""

    call: Call
    result: Result = None


class CallFailed(FrozenValue):
    """A call has raised, or has not returned in time."""

    call: Call
    error: str
    is_timeout: bool = False


type Input = (
    Tick | ShutdownSignal | BusLost | PodBound | MarksSeen | StopRequested | CallDone | CallFailed
)


def discard(event: Input) -> tuple[ReleaseLock, ...]:
    """Return the effect that releases an inhibitor lock whose call is no longer awaited, if there
    is one.
    """
    match event:
        case CallDone(LogindCall("inhibit"), int(lock)):
            return (ReleaseLock(lock),)
        case _:
            return ()


def limit_s(call: Call) -> float:
    return schedule.get_kill_timeout_s(call.grace_s) if isinstance(call, KillPod) else CALL_LIMIT_S
