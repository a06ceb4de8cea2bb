"""Describes a drain that another client runs, from its requests and from the marks on its node."""

from datetime import datetime
from math import inf
from typing import NamedTuple

import msgspec

from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.core.pod import Pod
from unmoor.model.disruption import DisruptedNode, MovedOwner
from unmoor.model.moment import MINUTE, Moment, add_seconds
from unmoor.model.state.observations import QueryKind
from unmoor.model.state.snapshot import View
from unmoor.policy.drain import drainers, max_wait, reclaim
from unmoor.policy.pod_moves import workload_recovery
from unmoor.policy.pod_moves.types import VoluntaryDrain, WaitTimers
from unmoor.policy.verdict import Method
from unmoor.policy.workloads import workload_health

GIVE_UP_S = 30.0
"""A client has given up on a pod after this long. Cluster API retries slowest, every 20 seconds."""
OWNER_COUNT_TTL_S = 10 * MINUTE
"""An owner that still lacks an evicted pod after this long is taken to have been scaled in."""


class DrainRecord(NamedTuple):
    """The owners of a node's pods before the first eviction, and the time of the first refusal.

    Without the owners, a new pod that fails would seem broken from the start, and lower the floor.
    """

    moved: tuple[MovedOwner, ...]
    since: datetime | None = None


def get_record(view: View, node: Node, moment: Moment) -> DrainRecord:
    """Return the record on the node, or else that in memory, or else a new one."""
    if stored := read_stored(node, moment):
        return stored
    seen = view.observation(QueryKind.EXTERNAL_DRAIN, node.name)
    if seen is not None and isinstance(seen.result, DrainRecord):
        return seen.result
    drained = DisruptedNode(name=node.name, uid=node.uid)
    return DrainRecord(workload_recovery.record_baseline(view, [drained], moment))


def read_stored(node: Node, moment: Moment) -> DrainRecord | None:
    """A time that is malformed, or far in the future, counts as none."""
    since = drainers.get_held_since(node)
    if since is None or since > moment.plus(max_wait.MAX_CLOCK_SKEW_S):
        return None
    text = node.metadata.annotations.get(names.HELD_WORKLOADS, "")
    try:
        return DrainRecord(msgspec.json.decode(text, type=tuple[MovedOwner, ...]), since)
    except msgspec.DecodeError:
        return DrainRecord((), since)


def build_drain(
    view: View, node: Node, record: DrainRecord, moment: Moment, username: str = ""
) -> VoluntaryDrain:
    """Return a drain whose ``must_stop_waiting`` says whether the table gives way for a pod."""
    since = record.since or moment.wall
    deadline = drainers.get_deadline(view, node, since, username)
    # ``must_stop_waiting`` reserves the pod's grace period and a margin before the deadline.
    # If pods need not have stopped by the deadline, both are cancelled out.
    max_grace_s, margin_s = (inf, 0.0) if deadline.includes_grace else (0.0, reclaim.MARGIN_S)
    left_s = (deadline.at - moment.wall).total_seconds() + margin_s if deadline.at else None
    moved = {owner.uid: owner for owner in record.moved}
    for uid, owner in get_recent_counts(view, moment).items():
        if uid not in moved or owner.replicas > moved[uid].replicas:
            moved[uid] = owner
    return VoluntaryDrain(
        node, Method.EVICTION, since, tuple(moved.values()), left_s=left_s, max_grace_s=max_grace_s
    )


def get_recent_counts(view: View, moment: Moment) -> dict[str, MovedOwner]:
    """Return, by UID, the counted owners that have lately lost a pod to the drain of any node.

    An operator may replace that pod only after the next drain has begun, and has counted too few.
    """
    return {
        uid: seen.result
        for uid, seen in view.observations(QueryKind.DRAINED_OWNER)
        if isinstance(seen.result, MovedOwner) and moment.mono < seen.at.after(OWNER_COUNT_TTL_S)
    }


def find_count_to_share(
    view: View, record: DrainRecord, pod: Pod, moment: Moment
) -> MovedOwner | None:
    """Return the count that later drains inherit once the pod is evicted.

    An inherited count is never renewed, or a series of drains would keep it after a scale-in.
    """
    workload = workload_health.get_workload(view, pod)
    if workload is None or not workload.is_counted:
        return None
    own = next((owner for owner in record.moved if owner.uid in workload.controller_uids), None)
    if own is None:
        return None
    recent = get_recent_counts(view, moment).get(own.uid, own)
    return own if own.replicas >= recent.replicas else None


def get_end(view: View, drain: VoluntaryDrain, pod: Pod, username: str) -> datetime | None:
    """Return when the table gives way for the pod."""
    assert drain.started is not None
    deadline = drainers.get_deadline(view, drain.node, drain.started, username)
    if deadline.at is None or not deadline.includes_grace:
        return deadline.at
    return add_seconds(deadline.at, -pod.grace_s - reclaim.MARGIN_S)


def get_timers(view: View, pod: Pod, moment: Moment) -> WaitTimers:
    """Return the timers of the pod's last refusal. They start again if its client has given up."""
    refusal = view.observation(QueryKind.REFUSED_EVICTION, pod.uid)
    return (refusal.result or {}) if refusal and is_awaited(view, pod, moment) else {}


def is_awaited(view: View, pod: Pod, moment: Moment) -> bool:
    """Return whether a client that was refused is still trying to evict the pod."""
    if (refusal := view.observation(QueryKind.REFUSED_EVICTION, pod.uid)) is None:
        return False
    admission = view.observation(QueryKind.ADMITTED_EVICTION, pod.uid) or refusal
    return moment.mono < max(refusal.at.mono, admission.at.mono) + GIVE_UP_S
