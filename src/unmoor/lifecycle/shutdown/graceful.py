"""The state machine of the node shutdown manager.

``reconcile(state, event, moment)`` returns the new state, effects and a wake time. Three parts
advance independently, so that a slow call in one does not block the others: the logind connection
(``inhibitor``), the shutdown in progress (``phases``) and the *marks* that show on the Node that it
is shutting down (``NodeMarks``).

A node that shuts down has seconds, a lock that belongs to one process, and perhaps no API server.
The controller's loop does not suit that, because its effects are unordered and it loads the engine.
A single coroutine would miss a cancellation or a lost bus.

After a cancellation, the manager stops killing pods, removes its marks and takes the lock again.
The phases go on if D-Bus or logind restarts, and finish before the process exits on a signal. A
process that is killed loses the lock, and continues with the remaining time when it restarts.
"""

from collections.abc import Mapping
from typing import assert_never

from msgspec.structs import replace

from unmoor.lifecycle.shutdown import inhibitor, phases, protocol
from unmoor.lifecycle.shutdown.inhibitor import (
    CallingLogind,
    LogindBackoff,
    LogindConnection,
    LogindStartFailed,
    WatchingLogind,
)
from unmoor.lifecycle.shutdown.protocol import (
    RETRY_S,
    AbandonKills,
    BusLost,
    Call,
    CallDone,
    CallFailed,
    CheckVolumes,
    Effect,
    FlushStatuses,
    FrozenValue,
    Input,
    KillPod,
    ListPods,
    LoadRecord,
    Log,
    LogindCall,
    MarkNode,
    MarksSeen,
    Notice,
    PodBound,
    Record,
    SaveRecord,
    SetGauges,
    ShutdownSignal,
    StopRequested,
    Tick,
    WriteDropIn,
    discard,
)
from unmoor.model.moment import Moment, earliest
from unmoor.policy.shutdown.config import Config

WITHDRAW_S = phases.FLUSH_S
"""How long an exiting process waits for the Node to be unmarked as shutting down."""
DETECTED = Notice("Normal", "Shutdown", "Shutdown manager detected shutdown event")
CANCELLED = Notice("Normal", "Shutdown", "Shutdown manager detected shutdown cancellation")
EXCEEDED = Notice(
    "Warning",
    "ExceededGracePeriod",
    "Container runtime did not kill the pod within specified grace period.",
)
UNMOUNT_FAILED = (
    "Failed while waiting for all the volumes belonging to Pods in this group to unmount"
)
_FAILURE_MESSAGES: dict[type, str] = {
    LoadRecord: "Failed to load graceful shutdown state",
    SaveRecord: "Failed to store graceful shutdown state",
    MarkNode: "Failed to update the node",
    ListPods: "Failed to list the active pods",
    CheckVolumes: UNMOUNT_FAILED,
    FlushStatuses: "Failed to flush statuses",
    Notice: "Failed to publish an event",
}


class NodeMarks(FrozenValue):
    """Whether the Node should be, and is, marked as shutting down. None means unknown.

    One write runs at a time, so that a removal never overtakes the write that it undoes.
    """

    desired: bool | None = None
    written: bool | None = None
    is_writing: bool = False
    retry_at: float | None = None


class ShutdownState(FrozenValue):
    """The state of the shutdown manager.

    ``run`` is the shutdown in progress, and ``stored`` holds the shutdown times that an earlier
    process saved. ``is_killer_remote`` means that pods are killed through API requests, which may
    arrive late. A stopping process waits until ``exit_at`` for the Node to be unmarked.
    """

    config: Config
    logind: LogindConnection
    marks: NodeMarks = NodeMarks()
    run: phases.ShutdownRun | None = None
    runs: int = 0
    stored: Record = Record()
    is_killer_remote: bool = False
    is_stopping: bool = False
    exit_at: float | None = None
    may_exit: bool = False

    @property
    def is_shutting_down(self) -> bool:
        """True from the signal until a cancellation. No pod is admitted meanwhile."""
        return self.run is not None

    @property
    def is_finished(self) -> bool:
        return self.run is not None and isinstance(self.run.stage, phases.ShutdownFinished)

    @property
    def is_starting(self) -> bool:
        """True until the first connection to logind has succeeded or run out of attempts."""
        is_over = self.logind.has_started or isinstance(self.logind.stage, LogindStartFailed)
        return self.config.is_active and not is_over


class Transition(FrozenValue):
    """The new state, the effects to start in order, and the monotonic time for a ``Tick``."""

    state: ShutdownState
    effects: tuple[Effect, ...]
    wake_at: float | None = None


def start(config: Config, *, is_killer_remote: bool = False) -> Transition:
    """Return the first transition. If the feature is off, it only clears an old shutdown."""
    state = ShutdownState(
        config, LogindConnection(config.requested_s), is_killer_remote=is_killer_remote
    )
    if config.is_active:
        return Transition(state, (LoadRecord(),))
    marks = NodeMarks(desired=False, is_writing=True)
    return Transition(replace(state, marks=marks), (MarkNode(is_shutting_down=False),))


def reconcile(state: ShutdownState, event: Input, moment: Moment) -> Transition:
    """Handle one input, then do everything that is due. Late or malformed inputs are safe."""
    out: list[Effect] = []
    state = _handle_input(state, event, moment, out)
    logind, marks, run = state.logind, state.marks, state.run
    if isinstance(logind.stage, LogindBackoff) and moment.mono >= logind.stage.until:
        logind = inhibitor.call(logind, logind.stage.next_stage, out)
    if isinstance(logind.stage, LogindStartFailed) and run is None:
        marks = replace(marks, desired=False)
    marks = _sync_marks(marks, moment, out)
    if run is not None:
        run = phases.proceed(run, moment, out, is_announced=marks.written is True)
        # Releasing the inhibitor lock lets logind go on with the shutdown.
        if isinstance(run.stage, phases.ShutdownFinished):
            logind = inhibitor.release(logind, out)
    after = _update_exit(replace(state, logind=logind, marks=marks, run=run), moment)
    wake_at = earliest(
        logind.stage.until if isinstance(logind.stage, LogindBackoff) else None,
        marks.retry_at,
        None if after.may_exit else after.exit_at,
        run.wake_at if run else None,
    )
    return Transition(after, tuple(out), wake_at)


def call_limit_s(state: ShutdownState, call: Call, moment: Moment) -> float:
    """Return the timeout of a call that starts now.

    A kill through the API keeps trying for as long as its priority group is waited for. Otherwise
    higher-priority pods would stop before a pod that was never signalled.
    """
    if state.is_killer_remote and isinstance(call, KillPod) and state.run is not None:
        return max(protocol.limit_s(call), state.run.phase_left_s(moment))
    return protocol.limit_s(call)


def _update_exit(state: ShutdownState, moment: Moment) -> ShutdownState:
    """Decide whether a stopping process may exit: it must first finish the shutdown or unmark the
    Node.
    """
    if not state.is_stopping:
        return state
    if state.is_shutting_down:
        return replace(state, exit_at=None, may_exit=state.is_finished)
    exit_at = moment.after(WITHDRAW_S) if state.exit_at is None else state.exit_at
    must_withdraw = state.runs > 0 or isinstance(state.logind.stage, LogindStartFailed)
    is_marked = must_withdraw and state.marks.written is not False
    return replace(state, exit_at=exit_at, may_exit=not is_marked or moment.mono >= exit_at)


def _handle_input(
    state: ShutdownState, event: Input, moment: Moment, out: list[Effect]
) -> ShutdownState:
    match event:
        case MarksSeen() if state.marks.written is False:
            return replace(state, marks=replace(state.marks, written=None))
        case Tick() | MarksSeen():
            return state
        case ShutdownSignal(value):
            if isinstance(value, bool):
                return _handle_signal(state, moment, out, is_preparing=value)
            out.append(Log("warning", "Ignored a malformed PrepareForShutdown", repr(value)))
            return state
        case StopRequested():
            return replace(state, is_stopping=True)
        case PodBound(pod):
            return replace(state, run=state.run and phases.add_late(state.run, pod, moment, out))
        case BusLost():
            error = "the connection to the system bus was lost"
            return replace(state, logind=inhibitor.fail(state.logind, error, moment, out))
        case CallDone() | CallFailed():
            out += _log_effects(event)
            return _handle_result(state, event, moment, out)
        case never:
            assert_never(never)


def _handle_signal(
    state: ShutdownState, moment: Moment, out: list[Effect], *, is_preparing: bool
) -> ShutdownState:
    logind = state.logind
    if isinstance(logind.stage, CallingLogind):
        logind = replace(logind, stage=replace(logind.stage, saw_signal=True))
    if not is_preparing:
        state = _cancel(state, moment, out)
        if isinstance(logind.stage, WatchingLogind):
            logind = inhibitor.acquire(logind, out)
    elif state.run is None or state.is_finished:
        state = _begin(replace(state, stored=Record()), moment, out)
    # A signal shows that the connection works. From now on, reconnects are unlimited, so that no
    # cancellation is missed.
    return replace(state, logind=replace(logind, has_started=True))


def _begin(state: ShutdownState, moment: Moment, out: list[Effect]) -> ShutdownState:
    limit_s = max(state.logind.limit_s, state.logind.requested_s)
    out += [DETECTED, Log("info", DETECTED.message)]
    marks = _sync_marks(replace(state.marks, desired=True, retry_at=None), moment, out)
    run = phases.begin(state.runs + 1, state.config.buckets, state.stored, limit_s, moment, out)
    return replace(state, marks=marks, run=run, runs=run.number, stored=Record())


def _cancel(state: ShutdownState, moment: Moment, out: list[Effect]) -> ShutdownState:
    """Cancel the shutdown. Pods that were signalled keep terminating, and the rest stay."""
    if state.run is not None:
        out += [CANCELLED, Log("info", CANCELLED.message)]
        if state.is_killer_remote:
            out.append(AbandonKills())
        if not isinstance(state.run.stage, phases.SavingRecord | phases.ShutdownFinished):
            phases.record_end(state.run, moment, out)
    return replace(state, marks=replace(state.marks, desired=False), run=None, stored=Record())


def _sync_marks(marks: NodeMarks, moment: Moment, out: list[Effect]) -> NodeMarks:
    if marks.is_writing or marks.desired is None or marks.desired == marks.written:
        return marks
    if marks.retry_at is not None and moment.mono < marks.retry_at:
        return marks
    out.append(MarkNode(marks.desired))
    return NodeMarks(marks.desired, is_writing=True)


def _handle_result(
    state: ShutdownState, outcome: CallDone | CallFailed, moment: Moment, out: list[Effect]
) -> ShutdownState:
    match outcome.call:
        case LoadRecord():
            if isinstance(outcome, CallDone) and isinstance(record := outcome.result, Record):
                out.append(SetGauges(record))
                state = replace(state, stored=record)
            return replace(
                state,
                logind=inhibitor.call(state.logind, CallingLogind(LogindCall("connect")), out),
            )
        case MarkNode(written) if isinstance(outcome, CallDone):
            return replace(state, marks=NodeMarks(state.marks.desired, written))
        case MarkNode():
            return replace(
                state, marks=NodeMarks(state.marks.desired, retry_at=moment.after(RETRY_S))
            )
        case LogindCall() | WriteDropIn():
            return _handle_logind_result(state, outcome, moment, out)
        case _ if state.run is not None:
            return replace(state, run=phases.handle_result(state.run, outcome, moment, out))
        case _:
            return state


def _handle_logind_result(
    state: ShutdownState, outcome: CallDone | CallFailed, moment: Moment, out: list[Effect]
) -> ShutdownState:
    logind, stage = state.logind, state.logind.stage
    result = outcome.result if isinstance(outcome, CallDone) else None
    if not isinstance(stage, CallingLogind) or stage.call != outcome.call:
        out += discard(outcome)
        return state
    if outcome.call != LogindCall("is_preparing") or not isinstance(result, bool):
        return replace(state, logind=inhibitor.handle_result(logind, stage, outcome, moment, out))
    # logind's PreparingForShutdown property reveals signals that were sent before we subscribed.
    if not (state.is_shutting_down if stage.saw_signal else result):
        return replace(_cancel(state, moment, out), logind=inhibitor.acquire(logind, out))
    if state.run is None:
        state = _begin(state, moment, out)
    return replace(state, logind=inhibitor.watch(logind))  # logind would refuse a lock now.


def _log_effects(outcome: CallDone | CallFailed) -> list[Effect]:
    """Return the log lines and events for a call's outcome, however late it arrives."""
    match outcome:
        case CallFailed(KillPod(pod=pod), error, is_timeout):
            cause = "timeout waiting to kill pod" if is_timeout else error
            log = Log("warning", "Failed to terminate a pod", f"{'/'.join(pod.key)}: {cause}")
            return [log, replace(EXCEEDED, pod=pod)] if is_timeout else [log]
        case CallFailed(call, error) if type(call) in _FAILURE_MESSAGES:
            return [Log("warning", _FAILURE_MESSAGES[type(call)], error)]
        case CallDone(CheckVolumes(pods=pods, is_last=True), Mapping() as mounts):
            errors = phases.still_mounted(pods, mounts)
            return [Log("warning", UNMOUNT_FAILED, "; ".join(errors))] if errors else []
        case _:
            return []
