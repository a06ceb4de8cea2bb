"""Reads and writes the record of a node's waits, which is its annotation ``waiting-for``.

Each workload that keeps the node has a wait of its own. All other causes share that of the
``NODE``. The disruption controller records the waits of drifted, expired and unhealthy nodes. The
webhook and ``unmoor drain`` record those of a *client*, which last until the node is uncordoned.
"""

from collections.abc import Mapping
from datetime import datetime
from typing import Annotated

import msgspec
from msgspec.structs import replace

from unmoor.model import names
from unmoor.model.core.node import Node
from unmoor.model.memo import memoize_object
from unmoor.model.moment import HOUR, MIN_TIME, MINUTE, add_seconds, to_utc

NODE = "node"
"""The cause of every wait that does not belong to a workload."""
ANY = "*"
"""The cause of a wait that an earlier release stored without one. It counts for every cause."""
MAX_CLOCK_SKEW_S = HOUR
"""A time that lies further in the future is wrong, and must not prolong a wait."""
SILENCE_S = 21 * MINUTE
"""A client that has been silent for this long starts anew.

OpenShift pauses for five minutes, and the responder of an EvictionRequest for up to about 15. The
last minute allows for the lag of the stored time.
"""
RESOLUTION_S = 30.0
"""A client retries every few seconds, so its times are stored only when they move by this much."""
KEYS = (names.WAITING_FOR, names.WAITING_SINCE, names.HELD_SINCE, names.HELD_WORKLOADS)
"""The record, and the annotations in which releases up to 0.9.0 stored parts of it."""

_Time = Annotated[datetime, msgspec.Meta(tz=True)]
_Count = Annotated[int, msgspec.Meta(ge=0, le=2**31)]


class Wait(msgspec.Struct, frozen=True, omit_defaults=True, rename="camel"):
    """The wait for one cause. Only that of a client has more than its start."""

    since: _Time
    asked_at: _Time | None = None
    """When a client last tried to evict one of the workload's pods."""
    is_held: bool = msgspec.field(default=False, name="held")
    """Whether any of its attempts has been refused."""
    restarted_at: _Time | None = None
    """When the patience last started again."""
    others: _Count = 0
    """How many of the workload's pods belong to other nodes."""
    replicas: _Count = 0
    """The count of an owner whose replicas are not read."""
    allows_pending: bool = False
    """Whether the client is ``unmoor drain --allow-pending``."""

    def is_active(self, now: datetime) -> bool:
        """Return whether a client has asked within ``SILENCE_S``."""
        return self.asked_at is not None and abs(now - self.asked_at).total_seconds() < SILENCE_S


type Waits = Mapping[str, Wait]


@memoize_object
def read(node: Node) -> Waits:
    """Return the node's waits by cause. A malformed annotation counts as none."""
    stored = node.metadata.annotations
    if stored.keys().isdisjoint(KEYS):
        return {}
    first = parse_time(stored.get(names.WAITING_SINCE, ""))
    found = decode(stored.get(names.WAITING_FOR, "{}"))
    waits = {cause: wait for cause, wait in found.items() if isinstance(wait, Wait)}
    # Release 0.9.0 stored each start as a delay after the first, and earlier ones only the first.
    if first:
        delays = found if names.WAITING_FOR in stored else {ANY: 0}
        waits |= {c: Wait(add_seconds(first, s)) for c, s in delays.items() if isinstance(s, int)}
    if held_at := parse_time(stored.get(names.HELD_SINCE, "")):
        waits[ANY] = Wait(held_at, asked_at=held_at, is_held=True)
    return waits


def decode(text: str) -> dict[str, Wait | int]:
    try:
        return msgspec.json.decode(text, type=dict[str, Wait | _Count])
    except msgspec.DecodeError:
        return {}


def parse_time(text: str) -> datetime | None:
    try:
        time = datetime.fromisoformat(text)
    except ValueError:
        return None
    return time if time.tzinfo else None


def read_announced(node: Node) -> Waits:
    """Return the waits whose deadlines the disruption controller has announced."""
    return {cause: wait for cause, wait in read(node).items() if wait.asked_at is None}


def has_client(node: Node) -> bool:
    return any(wait.asked_at for wait in read(node).values())


def read_clients(node: Node) -> Waits:
    """Return the waits of clients, except those from before the node's present cordon."""
    if not (waits := read(node)):
        return {}
    cordons = (t.time_added for t in node.spec.taints if t.key == names.UNSCHEDULABLE)
    cordoned_at = max(map(to_utc, filter(None, cordons)), default=MIN_TIME)
    # The taint follows the cordon after a moment, so it may be newer than the first request.
    since = add_seconds(cordoned_at, -RESOLUTION_S)
    return {
        cause: wait for cause, wait in waits.items() if wait.asked_at and wait.asked_at >= since
    }


def get_start(node: Node, cause: str = NODE) -> datetime | None:
    """Return when the wait for this cause began."""
    wait = read(node).get(cause) or read_announced(node).get(ANY)
    return wait.since if wait else None


def get_valid_start(node: Node, now: datetime, cause: str = NODE) -> datetime | None:
    """Return the start of the wait, or None if the controller is about to write a new one."""
    start = get_start(node, cause)
    return start if start and start <= add_seconds(now, MAX_CLOCK_SKEW_S) else None


def resume(waits: Waits, now: datetime) -> Waits:
    """Start the waits again whose client has been silent."""
    start = now.replace(microsecond=0)
    return {
        cause: wait if wait.is_active(now) else replace(wait, since=start, restarted_at=None)
        for cause, wait in waits.items()
    }


def merge(stored: Waits, recent: Waits) -> Waits:
    """Combine the waits on a node with those that a process has in memory."""
    both = stored.keys() & recent.keys()
    return {**stored, **recent, **{c: _merge_wait(stored[c], recent[c]) for c in sorted(both)}}


def _merge_wait(stored: Wait, recent: Wait) -> Wait:
    """The webhook and ``unmoor drain`` may both hold a pod, and neither may shorten its wait."""
    if stored.since != recent.since:
        return max(stored, recent, key=lambda wait: wait.since)
    newer = max(recent, stored, key=lambda wait: wait.asked_at or MIN_TIME)
    restarts = filter(None, (stored.restarted_at, recent.restarted_at))
    return replace(
        newer,
        is_held=stored.is_held or recent.is_held,
        allows_pending=stored.allows_pending or recent.allows_pending,
        restarted_at=max(restarts, default=None),
    )


def is_outdated(stored: Waits, current: Waits) -> bool:
    """Return whether the waits of a client must be stored. A drain that no pod holds needs none."""
    if not any(wait.is_held or wait.replicas for wait in current.values()):
        return False
    # ``resume`` moves the start of a silent wait on every request, which is not worth a write.
    asked = {c: wait for c, wait in current.items() if wait.since <= (wait.asked_at or wait.since)}
    return any(c not in stored or _has_changed(stored[c], wait) for c, wait in asked.items())


def _has_changed(stored: Wait, current: Wait) -> bool:
    times = {"asked_at": stored.asked_at, "restarted_at": stored.restarted_at}
    return replace(current, **times) != stored or any(
        ((getattr(current, name) or stored.since) - (time or stored.since)).total_seconds()
        >= RESOLUTION_S
        for name, time in times.items()
    )


def build_annotations(node: Node, waits: Waits) -> dict[str, str | None]:
    """Return the changes that store exactly these waits, and remove the older annotations."""
    changes = dict.fromkeys(key for key in KEYS if key in node.metadata.annotations)
    text = msgspec.json.encode(dict(sorted(waits.items()))).decode()
    return changes | {names.WAITING_FOR: text} if waits else changes
