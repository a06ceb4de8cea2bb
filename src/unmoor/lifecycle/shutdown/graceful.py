"""What is the next step of a node's shutdown manager? (004:15-97)

    advance(state, input, moment) -> Transition(state, effects, wake_at)

Three parts move independently, so that none waits for another's port: the link to logind
(``inhibitor``), the shutdown under way (``phases``), and what the Node says (``Marks``).

Must not: know whether pods are ended by a kubelet, the API or a container runtime.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import assert_never

from msgspec.structs import replace

from unmoor.lifecycle.shutdown import inhibitor, phases, protocol
from unmoor.lifecycle.shutdown.inhibitor import Calling, GaveUp, Link, Waiting, Watching
from unmoor.lifecycle.shutdown.protocol import (
    RETRY_S,
    AbandonKills,
    Bus,
    BusLost,
    Call,
    CheckVolumes,
    Done,
    Effect,
    Failed,
    Flush,
    Input,
    Kill,
    ListPods,
    Load,
    Log,
    Mark,
    MarksSeen,
    Notice,
    Override,
    PodBound,
    Record,
    Save,
    SetGauges,
    Signal,
    Stop,
    Tick,
    Value,
    discard,
)
from unmoor.model.moment import Moment, earliest
from unmoor.policy.shutdown.config import Config

WITHDRAW_S = phases.FLUSH_S
"""How long an exit waits for the marks of a shutdown that is over to be removed."""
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
_FAILURES: dict[type, str] = {
    Load: "Failed to load graceful shutdown state",
    Save: "Failed to store graceful shutdown state",
    Mark: "Failed to update the node",
    ListPods: "Failed to list the active pods",
    CheckVolumes: UNMOUNT_FAILED,
    Flush: "Failed to flush statuses",
    Notice: "Failed to publish an event",
}


class Marks(Value):
    """Whether the Node should say, and does say, that it shuts down. None: unknown.

    One write at a time, so that a withdrawal never overtakes its announcement.
    """

    wanted: bool | None = None
    written: bool | None = None
    is_writing: bool = False
    retry_at: float | None = None


class State(Value):
    """``run``: the shutdown under way. ``stored``: the record that an earlier process left.

    ``is_killer_remote``: a kill is a request that may not have arrived yet.
    ``exit_at``: until when a process that is told to stop waits for its marks to be removed.
    """

    config: Config
    link: Link
    marks: Marks = Marks()
    run: phases.Run | None = None
    runs: int = 0
    stored: Record = Record()
    is_killer_remote: bool = False
    is_stopping: bool = False
    exit_at: float | None = None
    may_exit: bool = False

    @property
    def is_shutting_down(self) -> bool:
        """True from the signal until a cancel: no pod is admitted (004:46)."""
        return self.run is not None

    @property
    def is_finished(self) -> bool:
        """True when the phases are over and the lock is released."""
        return self.run is not None and isinstance(self.run.stage, phases.Finished)

    @property
    def is_starting(self) -> bool:
        """True until the first start has succeeded or is given up."""
        is_over = self.link.has_started or isinstance(self.link.stage, GaveUp)
        return self.config.is_active and not is_over


class Transition(Value):
    """The new state, the effects to start in order, and the monotonic time for a ``Tick``."""

    state: State
    effects: tuple[Effect, ...]
    wake_at: float | None = None


def start(config: Config, *, is_killer_remote: bool = False) -> Transition:
    """Begin. An inactive manager only removes what an earlier one has left on the Node (R22)."""
    state = State(config, Link(config.requested_s), is_killer_remote=is_killer_remote)
    if config.is_active:
        return Transition(state, (Load(),))
    marks = Marks(wanted=False, is_writing=True)
    return Transition(replace(state, marks=marks), (Mark(is_shutting_down=False),))


def advance(state: State, event: Input, moment: Moment) -> Transition:
    """Take one input, then do all that is due. A late or malformed input does no harm."""
    out: list[Effect] = []
    state = _take(state, event, moment, out)
    link, marks, run = state.link, state.marks, state.run
    if isinstance(link.stage, Waiting) and moment.mono >= link.stage.until:
        link = inhibitor.call(link, link.stage.then, out)
    if isinstance(link.stage, GaveUp) and run is None:
        marks = replace(marks, wanted=False)
    marks = _write(marks, moment, out)
    if run is not None:
        run = phases.proceed(run, moment, out, is_announced=marks.written is True)
        if isinstance(run.stage, phases.Finished):
            link = inhibitor.release(link, out)
    after = _exiting(replace(state, link=link, marks=marks, run=run), moment)
    wake_at = earliest(
        link.stage.until if isinstance(link.stage, Waiting) else None,
        marks.retry_at,
        None if after.may_exit else after.exit_at,
        run.wake_at if run else None,
    )
    return Transition(after, tuple(out), wake_at)


def call_limit_s(state: State, call: Call, moment: Moment) -> float:
    """Seconds after which a call that starts now has failed.

    No remote kill is given up before its phase ends: higher priorities would overtake a pod that
    was never told to stop (R73).
    """
    if state.is_killer_remote and isinstance(call, Kill) and state.run is not None:
        return max(protocol.limit_s(call), state.run.phase_left_s(moment))
    return protocol.limit_s(call)


def _exiting(state: State, moment: Moment) -> State:
    """A process that is told to stop first finishes the phases, or removes its marks."""
    if not state.is_stopping:
        return state
    if state.is_shutting_down:
        return replace(state, exit_at=None, may_exit=state.is_finished)
    exit_at = moment.after(WITHDRAW_S) if state.exit_at is None else state.exit_at
    must_withdraw = state.runs > 0 or isinstance(state.link.stage, GaveUp)
    is_marked = must_withdraw and state.marks.written is not False
    return replace(state, exit_at=exit_at, may_exit=not is_marked or moment.mono >= exit_at)


def _take(state: State, event: Input, moment: Moment, out: list[Effect]) -> State:
    match event:
        case MarksSeen() if state.marks.written is False:
            return replace(state, marks=replace(state.marks, written=None))
        case Tick() | MarksSeen():
            return state
        case Signal(value):
            if isinstance(value, bool):
                return _signalled(state, moment, out, is_preparing=value)
            out.append(Log("warning", "Ignored a malformed PrepareForShutdown", repr(value)))
            return state
        case Stop():
            return replace(state, is_stopping=True)
        case PodBound(pod):
            return replace(state, run=state.run and phases.add_late(state.run, pod, moment, out))
        case BusLost():
            error = "the connection to the system bus was lost"
            return replace(state, link=inhibitor.fail(state.link, error, moment, out))
        case Done() | Failed():
            out += _reports(event)
            return _answered(state, event, moment, out)
        case never:
            assert_never(never)


def _signalled(state: State, moment: Moment, out: list[Effect], *, is_preparing: bool) -> State:
    link = state.link
    if isinstance(link.stage, Calling):
        link = replace(link, stage=replace(link.stage, is_overtaken=True))
    if not is_preparing:
        state = _cancel(state, moment, out)
        if isinstance(link.stage, Watching):
            link = inhibitor.acquire(link, out)
    elif state.run is None or state.is_finished:
        state = _begin(replace(state, stored=Record()), moment, out)
    # A signal proves the link: from here on it is never given up, or a cancel would be missed.
    return replace(state, link=replace(link, has_started=True))


def _begin(state: State, moment: Moment, out: list[Effect]) -> State:
    limit_s = max(state.link.limit_s, state.link.requested_s)
    out += [DETECTED, Log("info", DETECTED.message)]
    marks = _write(replace(state.marks, wanted=True, retry_at=None), moment, out)
    run = phases.begin(state.runs + 1, state.config.buckets, state.stored, limit_s, moment, out)
    return replace(state, marks=marks, run=run, runs=run.number, stored=Record())


def _cancel(state: State, moment: Moment, out: list[Effect]) -> State:
    """R22: phases not begun are dropped; pods that were told to stop go on stopping."""
    if state.run is not None:
        out += [CANCELLED, Log("info", CANCELLED.message)]
        if state.is_killer_remote:
            out.append(AbandonKills())
        if not isinstance(state.run.stage, phases.Saving | phases.Finished):
            phases.record_end(state.run, moment, out)
    return replace(state, marks=replace(state.marks, wanted=False), run=None, stored=Record())


def _write(marks: Marks, moment: Moment, out: list[Effect]) -> Marks:
    if marks.is_writing or marks.wanted is None or marks.wanted == marks.written:
        return marks
    if marks.retry_at is not None and moment.mono < marks.retry_at:
        return marks
    out.append(Mark(marks.wanted))
    return Marks(marks.wanted, is_writing=True)


def _answered(state: State, answer: Done | Failed, moment: Moment, out: list[Effect]) -> State:
    match answer.call:
        case Load():
            if isinstance(answer, Done) and isinstance(record := answer.result, Record):
                out.append(SetGauges(record))
                state = replace(state, stored=record)
            return replace(state, link=inhibitor.call(state.link, Calling(Bus("connect")), out))
        case Mark(written) if isinstance(answer, Done):
            return replace(state, marks=Marks(state.marks.wanted, written))
        case Mark():
            return replace(state, marks=Marks(state.marks.wanted, retry_at=moment.after(RETRY_S)))
        case Bus() | Override():
            return _logind_answered(state, answer, moment, out)
        case _ if state.run is not None:
            return replace(state, run=phases.answered(state.run, answer, moment, out))
        case _:
            return state


def _logind_answered(
    state: State, answer: Done | Failed, moment: Moment, out: list[Effect]
) -> State:
    link, stage = state.link, state.link.stage
    result = answer.result if isinstance(answer, Done) else None
    if not isinstance(stage, Calling) or stage.call != answer.call:
        out += discard(answer)
        return state
    if answer.call != Bus("is_preparing") or not isinstance(result, bool):
        return replace(state, link=inhibitor.answered(link, stage, answer, moment, out))
    # The property makes up for the signals sent while nobody listened.
    if not (state.is_shutting_down if stage.is_overtaken else result):
        return replace(_cancel(state, moment, out), link=inhibitor.acquire(link, out))
    if state.run is None:
        state = _begin(state, moment, out)
    return replace(state, link=inhibitor.watch(link))  # logind would refuse a lock now


def _reports(answer: Done | Failed) -> list[Effect]:
    """What people are told of an outcome, however late it comes."""
    match answer:
        case Failed(Kill(pod=pod), error, is_timeout):
            why = "timeout waiting to kill pod" if is_timeout else error
            log = Log("warning", "Failed to terminate a pod", f"{'/'.join(pod.key)}: {why}")
            return [log, replace(EXCEEDED, pod=pod)] if is_timeout else [log]
        case Failed(call, error) if type(call) in _FAILURES:
            return [Log("warning", _FAILURES[type(call)], error)]
        case Done(CheckVolumes(pods=pods, is_last=True), Mapping() as mounts):
            errors = phases.still_mounted(pods, mounts)
            return [Log("warning", UNMOUNT_FAILED, "; ".join(errors))] if errors else []
        case _:
            return []
