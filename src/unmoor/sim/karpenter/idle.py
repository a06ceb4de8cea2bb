"""Lets the model skip searches while the cluster stands still, which is most of a quiet replay.

A change of an object or a budget is seen at the next poll, and so is the end of a do-not-disrupt
duration. No search is skipped while an offering is unavailable, since that ends with time alone.
"""

from __future__ import annotations

from typing import NamedTuple

from unmoor.engine.cluster_state import Exclusions
from unmoor.lifecycle.disruption.idle import EARLY_S, MAX_SKIPPED_S, MIN_UNCHANGED_S
from unmoor.lifecycle.provisioning.exclusions import find_exclusions
from unmoor.model import kinds
from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.policy.disruption.schedules import budgets
from unmoor.policy.methods import timers


class EmptySearch(NamedTuple):
    """The last search, which found nothing, and what it read. Times are monotonic."""

    view: View
    allowed: object
    unchanged_since: float
    until: float

    def is_current(self, view: View, moment: Moment) -> bool:
        """Return whether the search need not be repeated yet."""
        return moment.mono < self.until and self.has_same_input(view, moment)

    def has_same_input(self, view: View, moment: Moment) -> bool:
        return view.is_same_as(self.view) and self.allowed == _list_allowed(view, moment)


def record_search(view: View, previous: EmptySearch | None, moment: Moment) -> EmptySearch:
    since, skipped_s = moment.mono, 0.0
    if previous and previous.has_same_input(view, moment):
        since = previous.unchanged_since
    if moment.mono - since >= MIN_UNCHANGED_S and find_exclusions(view, {}, moment) == Exclusions():
        skipped_s = min(MAX_SKIPPED_S, timers.get_next_unprotected_s(view, moment)) - EARLY_S
    return EmptySearch(view.freeze(), _list_allowed(view, moment), since, moment.after(skipped_s))


def _list_allowed(view: View, moment: Moment) -> object:
    nodes = len(view.all(kinds.NODES))
    return [
        budgets.get_allowed(pool, reason, nodes, moment.wall)
        for pool in view.sorted(kinds.NODE_POOLS)
        for reason in budgets.REASONS
    ]
