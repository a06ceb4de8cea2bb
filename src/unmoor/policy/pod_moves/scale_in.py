"""Decides when an owner that is not read has fewer pods on purpose.

Its replicas are unknown, so an evicted pod that it does not replace may be a scale-in. But its
operator may also be down, or never replace a pod. A running command waits three minutes for the
missing pods. It then goes on with the lower count in these cases:

| if | then |
|---|---|
| The owner has created a pod since, or lacks more pods than were evicted. | It was scaled in. |
| It has done neither, and one more eviction keeps its majority. | That is tried once. |
| It has replaced no pod for an hour. | Its pods move, except for the last one. |
| It has replaced no pod for four hours. | The last one moves too. |
"""

from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import NamedTuple

from msgspec.structs import replace

from unmoor.model.disruption import Disruption, MovedOwner
from unmoor.model.kinds import DISRUPTIONS
from unmoor.model.memo import memoize
from unmoor.model.moment import HOUR, MINUTE, Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.backoffs import SUCCESSOR_MEMORY_S
from unmoor.policy.drain import drain
from unmoor.policy.pod_moves.floor import compute_floor
from unmoor.policy.workloads import owners, workload_health
from unmoor.policy.workloads.workload_health import Workload

CREATION_WAIT_S = 3 * MINUTE
"""It is shorter than a drain's waits for a replica, so that a scale-in cancels no drain."""
MAJORITY_HOLD_S = 1 * HOUR


class ShortageTimer(NamedTuple):
    """The monotonic time since which an owner has lacked pods, and then its newest pod."""

    since: float
    newest_pod_at: datetime | None

    def is_due(self, moment: Moment) -> bool:
        return moment.mono >= self.since + CREATION_WAIT_S


type ShortageTimers = Mapping[str, ShortageTimer]
"""By owner UID. They are in memory, so a restart can lengthen a wait but never cuts it short."""


class Unreplaced(NamedTuple):
    """An owner had ``replicas`` pods before the ``command``. It has fewer now, and no new one."""

    command: Disruption
    replicas: int

    def count_kept(self, moment: Moment) -> int:
        """Return how many of its pods stay, in case it is only unable to replace them."""
        if moment.is_recent(self.command.created_at, MAJORITY_HOLD_S):
            return max(workload_health.get_majority(self.replicas), 1)
        return int(moment.is_recent(self.command.created_at, SUCCESSOR_MEMORY_S))


def find_unreplaced(view: View, owner_uid: str) -> Unreplaced | None:
    """Return the first command whose evictions the owner has not made up for."""
    records = _list_records(view).get(owner_uid)
    if not records or (workload := _get_counted(view, owner_uid)) is None:
        return None
    newest_pod_at = _get_newest_pod_time(view, owner_uid)
    owned = view.pods_owned_by(owner_uid)
    if any(pod.status.phase == "Succeeded" for pod in owned):
        return None  # Its pods end by themselves.
    for command, first, last in records:
        is_scaled_in = _exceeds_batch(view, workload, first.replicas, last.replicas)
        replicas = last.replicas if is_scaled_in else first.replicas
        if newest_pod_at < command.created_at and len(owned) < replicas:
            return Unreplaced(command, replicas)
    return None


def lower_counts(
    view: View, command: Disruption, timers: ShortageTimers, moment: Moment
) -> tuple[tuple[MovedOwner, ...], ShortageTimers]:
    """Return the lower counts for the command to record, and the timers for the next step."""
    lowered, running = [], {}
    for owner in _filter_unread(command.moved if command.is_running else ()):
        present = workload_health.count_present(view, owner.uid)
        if present >= owner.replicas or (workload := _get_counted(view, owner.uid)) is None:
            continue
        is_scaled_in = _exceeds_batch(view, workload, owner.replicas, present)
        # While the pods of a drain are replaced one after another, some are always missing.
        newest_pod_at = None if is_scaled_in else _get_newest_pod_time(view, owner.uid)
        timer = timers.get(owner.uid)
        if timer is None or timer.newest_pod_at != newest_pod_at:
            timer = ShortageTimer(moment.mono, newest_pod_at)
        running[owner.uid] = timer
        if timer.is_due(moment) and (
            is_scaled_in or _may_go_on(view, command, owner, present, moment)
        ):
            ready = min(owner.ready, present)
            lowered.append(replace(owner, ready=ready, broken=present - ready))
    return tuple(lowered), running


def is_awaited(view: View, owner: MovedOwner, timers: ShortageTimers, moment: Moment) -> bool:
    """Return False if a command that has drained its nodes need not wait for the missing pods.

    Its count stays, so that later commands keep the owner's majority.
    """
    timer = timers.get(owner.uid)
    return timer is None or not timer.is_due(moment) or view.count_unready_pods(owner.uid) > 0


def _may_go_on(
    view: View, command: Disruption, owner: MovedOwner, present: int, moment: Moment
) -> bool:
    if (unreplaced := find_unreplaced(view, owner.uid)) is None:
        return True
    was_tried = owner not in command.all_moved
    if was_tried and moment.is_recent(unreplaced.command.created_at, MAJORITY_HOLD_S):
        return False
    return present > unreplaced.count_kept(moment)


def _exceeds_batch(view: View, workload: Workload, before: int, after: int) -> bool:
    """Return whether more pods have gone than the drains may have evicted."""
    workload = workload_health.resize(view, workload, before)
    pod = next(workload.list_pods(view))
    return after < compute_floor(workload, drain.get_pdbs(view, pod))


def _get_counted(view: View, owner_uid: str) -> Workload | None:
    pods = workload_health.list_replicas(view, owner_uid)
    workload = workload_health.get_workload(view, pods[0]) if pods else None
    return workload if workload and workload.is_counted else None


def _get_newest_pod_time(view: View, owner_uid: str) -> datetime:
    return max(pod.created_at for pod in view.pods_owned_by(owner_uid))


def _filter_unread(moved: Iterable[MovedOwner]) -> Iterable[MovedOwner]:
    return (o for o in moved if o.replicas > 1 and not owners.get_row(o.kind).is_always_read)


@memoize(DISRUPTIONS)
def _list_records(view: View) -> dict[str, list[tuple[Disruption, MovedOwner, MovedOwner]]]:
    """By owner UID, list each command that has drained, with its first and its current record."""
    records: dict[str, list[tuple[Disruption, MovedOwner, MovedOwner]]] = {}
    drained = (c for c in view.all(DISRUPTIONS).values() if c.has_drained and not c.is_observed)
    for command in sorted(drained, key=lambda command: command.sort_key):
        first = {owner.uid: owner for owner in _filter_unread(command.all_moved)}
        for last in (owner for owner in command.moved if owner.uid in first):
            records.setdefault(last.uid, []).append((command, first[last.uid], last))
    return records
