"""Passes the webhook's counts from one leader to the next, in an annotation of the Lease.

The leader's own node is often the one that is drained. Its successor may not see the last admitted
evictions in its watch yet, and cannot count the pods that an operator has yet to replace.

The counts are written with each renewal and with the release. They carry ages instead of times,
since the clocks of two replicas are never compared, so they only last longer than they would have.
"""

from typing import Annotated, Any

import msgspec

from unmoor.model.disruption import MovedOwner
from unmoor.model.moment import Moment
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.policy.pod_moves.availability import ADMITTED_S
from unmoor.policy.webhook.external_drain import OWNER_COUNT_TTL_S
from unmoor.runtime.cache.store import Store

MAX_ENTRIES = 250
"""Only the newest of each kind are passed on, since annotations may have 256 KiB in all."""
_Age = Annotated[int, msgspec.Meta(ge=0, le=int(OWNER_COUNT_TTL_S))]


class _Counts(msgspec.Struct, frozen=True, omit_defaults=True):
    """The UIDs of admitted pods, and the owners that have lost a pod, with their ages."""

    admitted: tuple[tuple[_Age, str], ...] = ()
    owners: tuple[tuple[_Age, MovedOwner], ...] = ()


def encode(store: Store, moment: Moment) -> str | None:
    """Return the annotation, or None if nothing counts."""

    def list_newest(kind: QueryKind, ttl_s: float) -> list[tuple[int, str, Any]]:
        aged = (
            (int(moment.mono - o.at.mono), uid, o.result) for uid, o in store.observations(kind)
        )
        return sorted(entry for entry in aged if entry[0] < ttl_s)[:MAX_ENTRIES]

    counts = _Counts(
        tuple((age, uid) for age, uid, _ in list_newest(QueryKind.ADMITTED_EVICTION, ADMITTED_S)),
        tuple((age, o) for age, _, o in list_newest(QueryKind.DRAINED_OWNER, OWNER_COUNT_TTL_S)),
    )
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
    for age_s, owner in counts.owners:
        record(QueryKind.DRAINED_OWNER, owner.uid, age_s, owner)
