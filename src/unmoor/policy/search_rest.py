"""When is a search for several nodes repeated that has found nothing? (ADR 0020)

A set of hundreds of nodes rests on the whole cluster, so no witness of it survives a change. The
search rests instead, for a time in proportion to its work: a small cluster is searched in every
look. Single nodes are looked at all the same, and when one can go the search comes first.

Must not: hold back anything but the search. Losing this memory only makes it run sooner.
"""

from __future__ import annotations

import msgspec

from unmoor.model.kinds import DISRUPTIONS, PROVISIONERS
from unmoor.model.moment import Moment
from unmoor.model.snapshot import View

PLACED_FREELY = 2_000
"""A search that places no more pods than this does not rest."""
PLACED_PER_S = 100
"""A second of rest for so many pods beyond these."""
REST_MAX_S = 300.0


class Rest(msgspec.Struct, frozen=True):
    """Until when, on the monotonic clock, and under which terms the search rests."""

    until: float
    terms: tuple[object, ...]

    def holds(self, view: View, moment: Moment) -> bool:
        """False once the time is up, a command has come or ended, or a person has changed terms."""
        return moment.mono < self.until and self.terms == _terms(view)


def after(placed: int, view: View, moment: Moment) -> Rest:
    """Return the rest after a search in vain that has placed so many pods."""
    rest_s = min((placed - PLACED_FREELY) / PLACED_PER_S, REST_MAX_S)
    return Rest(moment.mono + rest_s, _terms(view))


def _terms(view: View) -> tuple[object, ...]:
    return (
        view.settings,
        [(one.spec, one.metadata.annotations) for one in view.sorted(PROVISIONERS)],
        [(one.uid, one.phase) for one in view.sorted(DISRUPTIONS)],
    )
