"""Skips the search for a command while the cluster does not change.

A change of an object, a setting or an answer of the cloud is seen at the next pass, and so is the
end of a wait or a node's expiry. Otherwise only the age of pods changes, which can make a small
saving worth its evictions. So the time between searches doubles while nothing changes.

After a change, ``search_backoff`` may still delay consolidation by up to a minute.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from unmoor.engine.cluster_state import Exclusions
from unmoor.model.moment import MINUTE, Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.context.context import DisruptionContext
from unmoor.policy.methods import timers
from unmoor.policy.verdict import NOT_APPLICABLE_REASONS, Method, Reason, Verdict

MIN_UNCHANGED_S = 1 * MINUTE
"""Nominations and other short waits end soon after a change, so no search is skipped before."""
MAX_SKIPPED_S = 15 * MINUTE
EARLY_S = 1.0
"""Verdicts round their times, so searches resume this much earlier."""

_NOT_DUE = frozenset({*NOT_APPLICABLE_REASONS, Reason.NOT_MANAGED})
_LASTING_REASONS = frozenset(
    {
        Reason.DO_NOT_CONSOLIDATE,
        Reason.DO_NOT_DISRUPT,
        Reason.DO_NOT_EVICT,
        Reason.LAST_REPLICA,
        Reason.LOW_SAVINGS_OR_COOLDOWN,
        Reason.MAX_UNAVAILABLE,
        Reason.NODE_POOL_CONSTRAINT,
        Reason.NOT_CHEAPER,
        Reason.PDB_BLOCKED,
        Reason.PODS_UNSCHEDULABLE,
        Reason.PRICE_UNKNOWN,
        Reason.SPOT_TO_SPOT,
        Reason.TOO_MANY_REPLACEMENTS,
        Reason.TTL_NOT_EXPIRED,
    }
)
"""The reasons against consolidation that end only with a change, or at a time that they state."""


class IdleSearch(NamedTuple):
    """A search that found nothing, and the frozen view that it read. Times are monotonic."""

    view: View
    unchanged_since: float
    until: float
    needs_types: bool

    def is_current(self, view: View, moment: Moment) -> bool:
        """Return whether the search need not be repeated yet."""
        return moment.mono < self.until and view.is_same_as(self.view)


def record_search(
    ctx: DisruptionContext,
    verdicts: Sequence[Verdict],
    previous: IdleSearch | None,
    *,
    needs_types: bool,
) -> IdleSearch | None:
    """Return what to remember of a search that found nothing, or None if it must be repeated."""
    if ctx.other_commands or ctx.exclusions != Exclusions() or not all(map(_is_lasting, verdicts)):
        return None
    view, now = ctx.view.freeze(), ctx.moment.mono
    since = previous.unchanged_since if previous and view.is_same_as(previous.view) else now
    skipped_s = 0.0
    if now - since >= MIN_UNCHANGED_S:
        end_s = min(
            timers.get_next_end_s(ctx, verdicts),
            timers.get_next_expiry_s(ctx, verdicts),
            timers.get_next_unprotected_s(view, ctx.moment),
        )
        skipped_s = min(now - since, MAX_SKIPPED_S, end_s) - EARLY_S
    return IdleSearch(view, since, now + skipped_s, needs_types)


def _is_lasting(verdict: Verdict) -> bool:
    """A node that is due for repair, expiration or drift is tried in every pass."""
    is_consolidation = verdict.method is Method.CONSOLIDATION
    return verdict.reason in _NOT_DUE or (is_consolidation and verdict.reason in _LASTING_REASONS)
