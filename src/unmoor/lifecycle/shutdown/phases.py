"""What is the next step of one shutdown, from the signal to the release of the lock? (004:51-58)

    Listing -> Announcing -> (Killing -> Unmounting) for each bucket with pods
            -> Settling -> Flushing -> Saving -> Finished

A pod that is bound late leads back to Killing, from any stage before Saving.
Every stage has a monotonic time ``until`` at which it ends whatever the ports do, and none is after
the run's deadline. Functions append their effects to ``out``.

Must not: know logind.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import TypeAlias, assert_never

from msgspec.structs import replace

from unmoor.lifecycle.shutdown import marks
from unmoor.lifecycle.shutdown.protocol import (
    CALL_LIMIT_S,
    RETRY_S,
    CheckVolumes,
    Done,
    Effect,
    Failed,
    Flush,
    Kill,
    ListPods,
    Log,
    Mounts,
    Record,
    Save,
    SetGauges,
    Value,
)
from unmoor.model.moment import Moment, earliest
from unmoor.model.pod import Pod
from unmoor.policy.shutdown import schedule
from unmoor.policy.shutdown.config import Bucket

ANNOUNCE_S = 0.04
"""How long after the signal the first kill waits for the node's condition to be written."""
UNMOUNT_POLL_S = 0.3
UNMOUNT_MOST_S = 123.0
"""The kubelet's bound on waiting for the volumes of a pod."""
SETTLE_S = 2.0
"""How long kills that outlast the last phase may take to write their status."""
FLUSH_S = 2 * CALL_LIMIT_S
"""Leaves time for a second attempt after one that hangs."""
SAVE_S = 1.0
HALT_S = 90.0
"""How long a machine may run on after logind's delay: systemd's default stop timeout."""
LATE_PODS_MOST = 250
"""A node's worth. While the node cannot be marked, every replacement may be bound to it again."""
KILLING_TIMED_OUT = "Shutdown manager pod killing time out"


class Asking(Value):
    """A stage that waits for ``call``, or for the time ``again_at`` to repeat it."""

    until: float
    call: ListPods | CheckVolumes | Flush | Save
    again_at: float | None = None


class Listing(Asking):
    """The active pods are asked for."""


class Announcing(Value):
    """The node's condition is on its way."""

    until: float


class Killing(Value):
    """The pods of one bucket stop."""

    until: float
    pods: tuple[Pod, ...]


class Unmounting(Asking, kw_only=True):
    """They have stopped; their volumes are still mounted."""

    pods: tuple[Pod, ...]


class Settling(Value):
    """The phases are over; some kills, or the node's condition, are not."""

    until: float


class Flushing(Asking):
    """Statuses are on their way to the API server."""


class Saving(Asking):
    """The end time is being stored."""


class Finished(Value):
    """The machine may go down."""


Stage: TypeAlias = (
    Listing | Announcing | Killing | Unmounting | Settling | Flushing | Saving | Finished
)


class Run(Value):
    """One shutdown. ``started`` and ``deadline`` are monotonic times.

    ``ahead``: the phases not yet begun. ``killing``: uids of pods whose kill has not returned.
    ``priority``, ``ends_by_s``: of the phase begun last.
    ``owners``: uids of the controllers of killed pods.
    ``kept``: the record of an earlier process that has finished this shutdown already.
    """

    number: int
    buckets: tuple[Bucket, ...]
    start_time: datetime
    started: float
    deadline: float
    stage: Stage
    ahead: tuple[schedule.Group, ...] = ()
    killing: frozenset[str] = frozenset()
    priority: int = 0
    ends_by_s: int = 0
    owners: frozenset[str] = frozenset()
    late_pods: int = 0
    kept: Record | None = None

    @property
    def wake_at(self) -> float | None:
        """When ``proceed`` has something to do without an answer."""
        if isinstance(self.stage, Asking):
            return earliest(self.stage.until, self.stage.again_at)
        return None if isinstance(self.stage, Finished) else self.stage.until

    def phase_left_s(self, moment: Moment) -> float:
        """How long the pods that are being killed are still waited for; 0 in other stages."""
        return self.stage.until - moment.mono if isinstance(self.stage, Killing) else 0.0


def begin(
    number: int,
    buckets: tuple[Bucket, ...],
    stored: Record,
    limit_s: float,
    moment: Moment,
    out: list[Effect],
) -> Run:
    """Begin a shutdown that may last ``limit_s``; resume it if ``stored`` is its record.

    A record with an end may also be that of a cancelled shutdown, so the phases run in full.
    """
    kept = stored if moment.is_recent(stored.end_time, limit_s + HALT_S) else None
    start_time = None if stored.end_time else stored.start_time
    if start_time is None or not moment.is_recent(start_time, limit_s):
        start_time = moment.wall
    started = moment.mono - moment.since_s(start_time)
    requested_s = sum(one.period_s for one in buckets)
    until = max(started + requested_s, moment.after(CALL_LIMIT_S))
    listing = Listing(min(until, started + limit_s), ListPods(number))
    record = kept or Record(start_time)
    out += [listing.call, SetGauges(record), Save(record)]
    return Run(number, buckets, start_time, started, started + limit_s, listing, kept=kept)


def record_end(run: Run, moment: Moment, out: list[Effect]) -> Save:
    """Publish and store the end time; return the call that stores it."""
    save = Save(run.kept or Record(run.start_time, moment.wall))
    out += [SetGauges(save.record), save]
    return save


def still_mounted(pods: Sequence[Pod], mounts: Mounts) -> list[str]:
    """One error for each pod that has mounted volumes."""
    return [
        f"pod {pod.namespace}/{pod.name}: mounted volumes=[{' '.join(sorted(mounts[pod.uid]))}]: "
        "deadline exceeded"
        for pod in pods
        if mounts.get(pod.uid)
    ]


def answered(run: Run, answer: Done | Failed, moment: Moment, out: list[Effect]) -> Run:
    """Take the outcome of a call; one of an earlier stage or run changes nothing."""
    stage = run.stage
    if isinstance(answer.call, Kill) and answer.call.run == run.number:
        return replace(run, killing=run.killing - {answer.call.pod.uid})
    if not isinstance(stage, Asking) or stage.call != answer.call:
        return run
    match answer:
        case Done(ListPods(), Sequence() as pods):
            ahead = tuple(one for one in schedule.group(run.buckets, pods) if one.pods)
            until = min(run.started + ANNOUNCE_S, run.deadline)
            return replace(run, ahead=ahead, stage=Announcing(until))
        case Done(CheckVolumes() as call, Mapping() as mounts) if still_mounted(call.pods, mounts):
            return replace(run, stage=replace(stage, again_at=moment.after(UNMOUNT_POLL_S)))
        case Failed(ListPods() | Flush()):
            return replace(run, stage=replace(stage, again_at=moment.after(RETRY_S)))
        case _:
            return _leave(run, moment, out)


def add_late(run: Run, pod: Pod, moment: Moment, out: list[Effect]) -> Run:
    """Put a pod that was bound after the list into its phase; if that is over, kill it now."""
    stage, owner = run.stage, pod.metadata.controller
    if isinstance(stage, Listing | Saving | Finished) or run.late_pods >= LATE_PODS_MOST:
        return run
    if owner is not None and owner.uid in run.owners and not marks.keep_out(pod):
        return run  # a replacement, whose own replacement would come here too
    run = replace(run, late_pods=run.late_pods + 1)
    (own,) = (one for one in schedule.group(run.buckets, [pod]) if one.pods)
    if isinstance(stage, Settling | Flushing):
        own = replace(own, ends_by_s=max(own.ends_by_s, run.ends_by_s))
        return _kill_next(replace(run, ahead=(own,)), moment, out)
    is_ahead = (own.bucket.priority, own.ends_by_s) > (run.priority, run.ends_by_s)
    if isinstance(stage, Announcing) or is_ahead:
        waiting = [one for group in run.ahead for one in group.pods]
        ahead = tuple(one for one in schedule.group(run.buckets, [*waiting, pod]) if one.pods)
        return replace(run, ahead=ahead)
    left_s = min(max(int(stage.until - moment.mono), 0), own.bucket.period_s)
    return replace(_kill(run, (pod,), left_s, out), stage=Killing(stage.until, (*stage.pods, pod)))


def proceed(run: Run, moment: Moment, out: list[Effect], *, is_announced: bool) -> Run:
    """Leave every stage whose work is done or whose time is up."""
    while not isinstance(stage := run.stage, Finished):
        if isinstance(stage, Killing) and run.killing.isdisjoint(pod.uid for pod in stage.pods):
            check = CheckVolumes(run.number, stage.pods)
            out.append(check)
            until = min(stage.until, moment.after(UNMOUNT_MOST_S))
            run = replace(run, stage=Unmounting(until, check, pods=stage.pods))
        elif isinstance(stage, Announcing | Settling) and is_announced and not run.killing:
            run = _leave(run, moment, out)
        elif moment.mono >= stage.until:
            out += _overdue(run)
            run = _leave(run, moment, out)
        elif (
            isinstance(stage, Asking)
            and stage.again_at is not None
            and stage.again_at <= moment.mono
        ):
            out.append(stage.call)
            run = replace(run, stage=replace(stage, again_at=None))
        else:
            break
    return run


def _overdue(run: Run) -> list[Effect]:
    match run.stage:
        case Listing():
            return [Log("error", "No pod was terminated: the active pods could not be listed")]
        case Killing(pods=pods):
            late = ("/".join(pod.key) for pod in pods if pod.uid in run.killing)
            return [Log("warning", KILLING_TIMED_OUT, ", ".join(late))]
        case Unmounting(call=CheckVolumes() as check):
            return [replace(check, is_last=True)]
        case Flushing():
            return [Log("warning", "No time is left to wait for statuses to reach the API server")]
        case _:
            return []


def _leave(run: Run, moment: Moment, out: list[Effect]) -> Run:
    left_s = run.deadline - moment.mono
    stage: Stage
    match run.stage:
        case Listing() | Announcing() | Killing() | Unmounting():
            if run.ahead:
                return _kill_next(run, moment, out)
            # Half at most, so that a kill that hangs leaves time for the flush.
            stage = Settling(moment.after(min(SETTLE_S, left_s / 2)))
        case Settling():
            stage = Flushing(min(moment.after(FLUSH_S), run.deadline), Flush(run.number))
            out.append(stage.call)
        case Flushing():
            stage = Saving(min(moment.after(SAVE_S), run.deadline), record_end(run, moment, out))
        case Saving() | Finished():
            stage = Finished()
        case never:
            assert_never(never)
    return replace(run, stage=stage)


def _kill_next(run: Run, moment: Moment, out: list[Effect]) -> Run:
    """A phase that begins late, as after a restart, takes no time from higher priorities (R71)."""
    group = run.ahead[0]
    left_s = math.ceil(round(run.started + group.ends_by_s - moment.mono, 3))
    period_s = max(min(group.bucket.period_s, left_s), 0)
    detail = f"priority {group.bucket.priority}, period {period_s} s, pods: {len(group.pods)}"
    out.append(Log("info", "Shutdown manager terminating pods", detail))
    return replace(
        _kill(run, group.pods, period_s, out),
        stage=Killing(min(moment.after(period_s), run.deadline), group.pods),
        ahead=run.ahead[1:],
        priority=group.bucket.priority,
        ends_by_s=group.ends_by_s,
    )


def _kill(run: Run, pods: Sequence[Pod], period_s: int, out: list[Effect]) -> Run:
    out += [Kill(run.number, pod, schedule.grace_s(pod, period_s)) for pod in pods]
    owners = {owner.uid for pod in pods if (owner := pod.metadata.controller)}
    return replace(run, killing=run.killing | {pod.uid for pod in pods}, owners=run.owners | owners)
