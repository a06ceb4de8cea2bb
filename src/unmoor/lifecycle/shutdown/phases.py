"""The stages of one shutdown, from logind's signal to the release of the inhibitor lock.

In order: list pods, mark the Node, run the phases, wait for outstanding kills, flush statuses, save
the end time. A *phase* kills the pods of one ``shutdownGracePeriodByPodPriority`` entry and waits
for their volumes to unmount. A pod that is bound late is still killed, unless the end time is
already being saved.

Every stage ends by a monotonic time ``until`` even if a call hangs, and never after the shutdown's
deadline. Functions append their effects to ``out``.
"""

import math
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import assert_never

from msgspec.structs import replace

from unmoor.lifecycle.shutdown import node_patches
from unmoor.lifecycle.shutdown.protocol import (
    CALL_LIMIT_S,
    RETRY_S,
    CallDone,
    CallFailed,
    CheckVolumes,
    Effect,
    FlushStatuses,
    FrozenValue,
    KillPod,
    ListPods,
    Log,
    Mounts,
    Record,
    SaveRecord,
    SetGauges,
)
from unmoor.model.core.pod import Pod
from unmoor.model.moment import Moment, earliest
from unmoor.policy.shutdown import schedule
from unmoor.policy.shutdown.config import Bucket

ANNOUNCE_S = 0.04
"""How long after the signal the first kill waits for the node's condition to be written."""
UNMOUNT_POLL_S = 0.3
MAX_UNMOUNT_S = 123.0
"""The kubelet's bound on waiting for the volumes of a pod."""
KILL_WAIT_S = 2.0
"""How long to wait after the last phase for outstanding kills to write their pod's status."""
FLUSH_S = 2 * CALL_LIMIT_S
"""The time limit for flushing pod statuses. It allows a second attempt after one that hangs."""
SAVE_S = 1.0
HALT_S = 90.0
"""How long a machine may keep running after logind's delay ends: systemd's default stop timeout."""
MAX_LATE_PODS = 250
"""The limit on pods that are bound during a shutdown and killed, about one full node. If the Node
cannot be cordoned, replacement pods may keep landing on it.
"""
KILLING_TIMED_OUT = "Shutdown manager pod killing time out"


class CallStage(FrozenValue):
    """A stage that waits for ``call`` to return, or until ``retry_at`` to repeat it."""

    until: float
    call: ListPods | CheckVolumes | FlushStatuses | SaveRecord
    retry_at: float | None = None


class ListingPods(CallStage):
    """The active pods are being listed."""


class AnnouncingShutdown(FrozenValue):
    """The Node's condition is being written."""

    until: float


class KillingPods(FrozenValue):
    """The pods of one ``shutdownGracePeriodByPodPriority`` entry are terminating."""

    until: float
    pods: tuple[Pod, ...]


class AwaitingUnmount(CallStage, kw_only=True):
    """The pods have stopped, but their volumes are still mounted."""

    pods: tuple[Pod, ...]


class AwaitingKills(FrozenValue):
    """The phases are over, but some kills or the Node's condition are outstanding."""

    until: float


class FlushingStatuses(CallStage):
    """Pod statuses are being sent to the API server."""


class SavingRecord(CallStage):
    """The end time is being stored."""


class ShutdownFinished(FrozenValue):
    """The machine may go down."""


type ShutdownStage = (
    ListingPods
    | AnnouncingShutdown
    | KillingPods
    | AwaitingUnmount
    | AwaitingKills
    | FlushingStatuses
    | SavingRecord
    | ShutdownFinished
)


class ShutdownRun(FrozenValue):
    """One shutdown. ``started`` and ``deadline`` are monotonic times.

    ``pending_groups`` are the priority groups whose phase has not begun. ``priority`` and
    ``ends_by_s`` describe the current phase. ``killing`` holds the UIDs of pods whose kill has not
    returned, and ``owners`` the UIDs of the controllers of killed pods. ``finished_record`` holds
    the saved times if an earlier process already finished this shutdown.
    """

    number: int
    buckets: tuple[Bucket, ...]
    start_time: datetime
    started: float
    deadline: float
    stage: ShutdownStage
    pending_groups: tuple[schedule.PriorityGroup, ...] = ()
    killing: frozenset[str] = frozenset()
    priority: int = 0
    ends_by_s: int = 0
    owners: frozenset[str] = frozenset()
    late_pods: int = 0
    finished_record: Record | None = None

    @property
    def wake_at(self) -> float | None:
        """When ``proceed`` must run even if no call returns."""
        if isinstance(self.stage, CallStage):
            return earliest(self.stage.until, self.stage.retry_at)
        return None if isinstance(self.stage, ShutdownFinished) else self.stage.until

    def phase_left_s(self, moment: Moment) -> float:
        """How long the pods that are being killed are still waited for; 0 in other stages."""
        return self.stage.until - moment.mono if isinstance(self.stage, KillingPods) else 0.0


def begin(
    number: int,
    buckets: tuple[Bucket, ...],
    stored: Record,
    limit_s: float,
    moment: Moment,
    out: list[Effect],
) -> ShutdownRun:
    """Begin a shutdown that may last ``limit_s``, or resume the one whose start time is in
    ``stored``.

    If ``stored`` has an end time, that shutdown may have been cancelled, so all phases run in full.
    """
    finished_record = stored if moment.is_recent(stored.end_time, limit_s + HALT_S) else None
    start_time = None if stored.end_time else stored.start_time
    if start_time is None or not moment.is_recent(start_time, limit_s):
        start_time = moment.wall
    started = moment.mono - moment.since_s(start_time)
    requested_s = sum(bucket.period_s for bucket in buckets)
    until = max(started + requested_s, moment.after(CALL_LIMIT_S))
    listing = ListingPods(min(until, started + limit_s), ListPods(number))
    record = finished_record or Record(start_time)
    out += [listing.call, SetGauges(record), SaveRecord(record)]
    return ShutdownRun(
        number,
        buckets,
        start_time,
        started,
        started + limit_s,
        listing,
        finished_record=finished_record,
    )


def record_end(run: ShutdownRun, moment: Moment, out: list[Effect]) -> SaveRecord:
    """Publish and store the end time; return the call that stores it."""
    save = SaveRecord(run.finished_record or Record(run.start_time, moment.wall))
    out += [SetGauges(save.record), save]
    return save


def still_mounted(pods: Sequence[Pod], mounts: Mounts) -> list[str]:
    return [
        f"pod {pod.namespace}/{pod.name}: mounted volumes=[{' '.join(sorted(mounts[pod.uid]))}]: "
        "deadline exceeded"
        for pod in pods
        if mounts.get(pod.uid)
    ]


def handle_result(
    run: ShutdownRun, outcome: CallDone | CallFailed, moment: Moment, out: list[Effect]
) -> ShutdownRun:
    """Handle the outcome of a call. One from an earlier stage or run is ignored."""
    stage = run.stage
    if isinstance(outcome.call, KillPod) and outcome.call.run == run.number:
        return replace(run, killing=run.killing - {outcome.call.pod.uid})
    if not isinstance(stage, CallStage) or stage.call != outcome.call:
        return run
    match outcome:
        case CallDone(ListPods(), Sequence() as pods):
            groups = tuple(g for g in schedule.group_by_priority(run.buckets, pods) if g.pods)
            until = min(run.started + ANNOUNCE_S, run.deadline)
            return replace(run, pending_groups=groups, stage=AnnouncingShutdown(until))
        case CallDone(CheckVolumes() as call, Mapping() as mounts) if still_mounted(
            call.pods, mounts
        ):
            return replace(run, stage=replace(stage, retry_at=moment.after(UNMOUNT_POLL_S)))
        case CallFailed(ListPods() | FlushStatuses()):
            return replace(run, stage=replace(stage, retry_at=moment.after(RETRY_S)))
        case _:
            return _next_stage(run, moment, out)


def add_late(run: ShutdownRun, pod: Pod, moment: Moment, out: list[Effect]) -> ShutdownRun:
    """Add a pod that was bound after the pods were listed to its phase, or kill it now if that has
    begun.
    """
    stage, owner = run.stage, pod.metadata.controller
    if (
        isinstance(stage, ListingPods | SavingRecord | ShutdownFinished)
        or run.late_pods >= MAX_LATE_PODS
    ):
        return run
    if owner is not None and owner.uid in run.owners and not node_patches.is_repelled_by_taint(pod):
        # This pod replaces a killed one. If it were killed, its own replacement would be bound here
        # too.
        return run
    run = replace(run, late_pods=run.late_pods + 1)
    (phase,) = (group for group in schedule.group_by_priority(run.buckets, [pod]) if group.pods)
    if isinstance(stage, AwaitingKills | FlushingStatuses):
        phase = replace(phase, ends_by_s=max(phase.ends_by_s, run.ends_by_s))
        return _kill_next(replace(run, pending_groups=(phase,)), moment, out)
    is_later_phase = (phase.bucket.priority, phase.ends_by_s) > (run.priority, run.ends_by_s)
    if isinstance(stage, AnnouncingShutdown) or is_later_phase:
        waiting = [queued for group in run.pending_groups for queued in group.pods]
        queue = tuple(g for g in schedule.group_by_priority(run.buckets, [*waiting, pod]) if g.pods)
        return replace(run, pending_groups=queue)
    left_s = min(max(int(stage.until - moment.mono), 0), phase.bucket.period_s)
    return replace(
        _kill(run, (pod,), left_s, out), stage=KillingPods(stage.until, (*stage.pods, pod))
    )


def proceed(
    run: ShutdownRun, moment: Moment, out: list[Effect], *, is_announced: bool
) -> ShutdownRun:
    # Several stages can be due at once, so the loop goes on until one of them has to wait.
    while not isinstance(stage := run.stage, ShutdownFinished):
        if isinstance(stage, KillingPods) and run.killing.isdisjoint(pod.uid for pod in stage.pods):
            check = CheckVolumes(run.number, stage.pods)
            out.append(check)
            until = min(stage.until, moment.after(MAX_UNMOUNT_S))
            run = replace(run, stage=AwaitingUnmount(until, check, pods=stage.pods))
        elif (
            isinstance(stage, AnnouncingShutdown | AwaitingKills)
            and is_announced
            and not run.killing
        ):
            run = _next_stage(run, moment, out)
        elif moment.mono >= stage.until:
            out += _timeout_effects(run)
            run = _next_stage(run, moment, out)
        elif (
            isinstance(stage, CallStage)
            and stage.retry_at is not None
            and stage.retry_at <= moment.mono
        ):
            out.append(stage.call)
            run = replace(run, stage=replace(stage, retry_at=None))
        else:
            break
    return run


def _timeout_effects(run: ShutdownRun) -> list[Effect]:
    match run.stage:
        case ListingPods():
            return [Log("error", "No pod was terminated: the active pods could not be listed")]
        case KillingPods(pods=pods):
            late = ("/".join(pod.key) for pod in pods if pod.uid in run.killing)
            return [Log("warning", KILLING_TIMED_OUT, ", ".join(late))]
        case AwaitingUnmount(call=CheckVolumes() as check):
            return [replace(check, is_last=True)]
        case FlushingStatuses():
            return [Log("warning", "Timed out waiting for pod statuses to reach the API server")]
        case _:
            return []


def _next_stage(run: ShutdownRun, moment: Moment, out: list[Effect]) -> ShutdownRun:
    left_s = run.deadline - moment.mono
    stage: ShutdownStage
    match run.stage:
        case ListingPods() | AnnouncingShutdown() | KillingPods() | AwaitingUnmount():
            if run.pending_groups:
                return _kill_next(run, moment, out)
            # Use at most half the remaining time, so that a kill that hangs leaves time for the
            # flush.
            stage = AwaitingKills(moment.after(min(KILL_WAIT_S, left_s / 2)))
        case AwaitingKills():
            stage = FlushingStatuses(
                min(moment.after(FLUSH_S), run.deadline), FlushStatuses(run.number)
            )
            out.append(stage.call)
        case FlushingStatuses():
            stage = SavingRecord(
                min(moment.after(SAVE_S), run.deadline), record_end(run, moment, out)
            )
        case SavingRecord() | ShutdownFinished():
            stage = ShutdownFinished()
        case never:
            assert_never(never)
    return replace(run, stage=stage)


def _kill_next(run: ShutdownRun, moment: Moment, out: list[Effect]) -> ShutdownRun:
    """Kill the next priority group.

    If it starts late, as after a restart, its period is shortened so that higher priorities keep
    their full time.
    """
    group = run.pending_groups[0]
    # Rounding to milliseconds first keeps a floating-point error from adding a second.
    left_s = math.ceil(round(run.started + group.ends_by_s - moment.mono, 3))
    period_s = max(min(group.bucket.period_s, left_s), 0)
    detail = f"priority {group.bucket.priority}, period {period_s} s, pods: {len(group.pods)}"
    out.append(Log("info", "Shutdown manager terminating pods", detail))
    return replace(
        _kill(run, group.pods, period_s, out),
        stage=KillingPods(min(moment.after(period_s), run.deadline), group.pods),
        pending_groups=run.pending_groups[1:],
        priority=group.bucket.priority,
        ends_by_s=group.ends_by_s,
    )


def _kill(run: ShutdownRun, pods: Sequence[Pod], period_s: int, out: list[Effect]) -> ShutdownRun:
    out += [KillPod(run.number, pod, schedule.get_grace_override_s(pod, period_s)) for pod in pods]
    owners = {owner.uid for pod in pods if (owner := pod.metadata.controller)}
    return replace(run, killing=run.killing | {pod.uid for pod in pods}, owners=run.owners | owners)
