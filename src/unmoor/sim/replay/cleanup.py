"""Finds the end of the first cleanup in a replay, and the time at which its cost is repaid.

A controller begins with whatever waste the cluster has. That work is done once, so it says little
about the evictions and the spend of an ordinary hour.

A cleanup ends once the evictions pause for five minutes. After the first half hour, it also ends
once five minutes have no higher rate of evictions than the rest of the replay.
"""

from bisect import bisect_left
from collections.abc import Iterable, Sequence

import msgspec

from unmoor.model.moment import MINUTE

QUIET_S = 5 * MINUTE
BUSY_CLEANUP_S = 30 * MINUTE
"""A busy cluster is never quiet. After this time, a steady rate of evictions is enough."""
type Totals = Sequence[Sequence[float]]
"""Pairs of seconds and a running total, in the order of time."""


class Repayment(msgspec.Struct, frozen=True, rename="camel"):
    """unmoor's ``extra`` spend or evictions in the cleanup, and when it has made up for them.

    ``at_seconds`` is None if it does not catch up. A time after the replay is projected. ``policy``
    is the one of Karpenter that it is compared with, or "" for the cluster's own.
    """

    key: str
    extra: float
    at_seconds: int | None
    policy: str = ""


class Cleanup(msgspec.Struct, frozen=True, rename="camel"):
    """``end_seconds`` is None if the replay is too short to show what follows the cleanup."""

    end_seconds: int | None
    repayments: tuple[Repayment, ...] = ()


def get_total(totals: Totals, at_s: float) -> float:
    """Return the first total at or after this time, or else the last one."""
    return totals[min(bisect_left(totals, at_s, key=lambda pair: pair[0]), len(totals) - 1)][1]


def get_total_after(totals: Totals, at_s: float) -> float:
    return totals[-1][1] - get_total(totals, at_s)


def find_end(runs: Iterable[Totals]) -> float | None:
    """Return when the last of these runs has finished its cleanup, given their evictions."""
    ends = [_find_own_end(evictions) for evictions in runs]
    return None if None in ends else max(end for end in ends if end is not None)


def _find_own_end(evictions: Totals) -> float | None:
    end_s = evictions[-1][0]
    # A controller may wait for consolidateAfter before it begins.
    is_early = get_total(evictions, BUSY_CLEANUP_S) > 0
    for at_s, total in evictions:
        if (rest_s := end_s - at_s - QUIET_S) < 0:
            break
        following = get_total(evictions, at_s + QUIET_S) - total
        if not following and (total or not is_early):
            return at_s
        later = get_total_after(evictions, at_s + QUIET_S)
        if at_s >= BUSY_CLEANUP_S and rest_s >= QUIET_S and following * rest_s <= later * QUIET_S:
            return at_s
    return None


def find_repayment(own: Totals, other: Totals, cleanup_s: float) -> int | None:
    """Return the time from which ``own`` is no higher than ``other``, if it is after the cleanup.

    If it is still higher at the end, the rates since the cleanup are assumed to continue.
    """
    end_s = own[-1][0]
    if (left := own[-1][1] - other[-1][1]) > 0:
        gained = get_total_after(other, cleanup_s) - get_total_after(own, cleanup_s)
        return round(end_s + (end_s - cleanup_s) * left / gained) if gained > 0 else None
    last_s = max((at_s for at_s, total in own if total > get_total(other, at_s)), default=-1)
    return round(next(at_s for at_s, _ in own if at_s > last_s))
