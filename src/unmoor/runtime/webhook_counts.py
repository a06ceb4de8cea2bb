"""Passes the webhook's counts from one leader to the next, in an annotation of the Lease.

The leader's own node is often the one that is drained. Its successor may not see the last admitted
evictions in its watch yet, and cannot count the pods that an operator has yet to replace.

The counts are written with each renewal and with the release. They carry ages instead of times,
since the clocks of two replicas are never compared, so they only last longer than they would have.
"""

from typing import Annotated

import msgspec

from unmoor.drain.facts.availability import ADMITTED_S
from unmoor.drain.workloads.workload_health.owner_counts import OwnerCount
from unmoor.model import kinds
from unmoor.model.disruption import MovedOwner
from unmoor.model.moment import Moment
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.runtime.cache.store import Store

MAX_ENTRIES = 250
"""Only the newest of each kind are passed on, since annotations may have 256 KiB in all."""
_Number = Annotated[int, msgspec.Meta(ge=0, le=2**31)]


class _Counts(msgspec.Struct, frozen=True, omit_defaults=True):
    """The UIDs of admitted pods, and the UIDs and counts of owners that lack a pod, with ages."""

    admitted: tuple[tuple[_Number, str], ...] = ()
    replicas: tuple[tuple[_Number, str, _Number], ...] = ()
    owners: tuple[tuple[_Number, MovedOwner], ...] = ()
    """Release 0.9.0 stored the counts in this form."""


def encode(store: Store, moment: Moment) -> str | None:
    """Return the annotation, or None if nothing counts."""
    admitted = sorted(
        (int(moment.mono - seen.at.mono), uid)
        for uid, seen in store.observations(QueryKind.ADMITTED_EVICTION)
        if moment.mono < seen.at.after(ADMITTED_S)
    )
    replicas = sorted(
        (int(moment.mono - seen.at.mono), uid, seen.result.replicas)
        for uid, seen in store.observations(QueryKind.OWNER_COUNT)
        if seen.result and seen.result.replicas and store.count_pods_owned_by(uid)
    )
    counts = _Counts(tuple(admitted[:MAX_ENTRIES]), tuple(replicas[:MAX_ENTRIES]))
    return msgspec.json.encode(counts).decode() if counts != _Counts() else None


def inherit(store: Store, text: str, moment: Moment) -> None:
    """Put the counts of the last leader into the store. A malformed annotation counts as none."""
    try:
        counts = msgspec.json.decode(text, type=_Counts)
    except msgspec.DecodeError:
        return

    def record(kind: QueryKind, uid: str, age_s: int, result: object) -> None:
        at = Moment(wall=moment.plus(-age_s), mono=moment.mono - age_s)
        if (own := store.observation(kind, uid)) is None or own.at.mono < at.mono:
            store.record(kind, uid, Observation(at, result))

    for age_s, uid in counts.admitted:
        record(QueryKind.ADMITTED_EVICTION, uid, age_s, result=True)
    older = ((age_s, owner.uid, owner.replicas) for age_s, owner in counts.owners)
    for age_s, uid, replicas in (*counts.replicas, *older):
        record(QueryKind.OWNER_COUNT, uid, age_s, OwnerCount(replicas))
    store.memos.invalidate(kinds.PODS.kind)
