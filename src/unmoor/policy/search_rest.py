"""Scheduling simulations for the disruption methods.

Pending pods and pods on deleted nodes are placed first, and their capacity is not available to
others. Pods are never moved to nodes that are uninitialized, NotReady or cordoned, nor to in-flight
machines.
"""

from __future__ import annotations

import msgspec

from unmoor.model.kinds import DISRUPTIONS, PROVISIONERS
from unmoor.model.moment import Moment
from unmoor.model.snapshot import View

UNTHROTTLED_PLACEMENTS = 2_000
"""A multi-node search with at most this many pod placements is not throttled."""
PLACEMENTS_PER_THROTTLE_S = 100
"""Each further batch of this many placements adds one second of delay."""
MAX_THROTTLE_S = 300.0


class SearchThrottle(msgspec.Struct, frozen=True):
    """Delays a multi-node search that found nothing, until a monotonic time.

    A result for hundreds of nodes depends on the whole cluster and cannot be cached, so the search
    is delayed in proportion to its work. Small clusters are searched in every pass. Single-node
    consolidation still runs; if it finds a node, the multi-node search runs first anyway. Losing
    the throttle only makes the search run sooner.
    """

    until: float
    fingerprint: tuple[object, ...]

    def is_active(self, view: View, moment: Moment) -> bool:
        """Return False after the delay, or once settings, provisioners or commands change."""
        return moment.mono < self.until and self.fingerprint == _get_fingerprint(view)


def compute_throttle(placements: int, view: View, moment: Moment) -> SearchThrottle:
    """Return the throttle after an unsuccessful search with this many pod placements."""
    delay_s = min((placements - UNTHROTTLED_PLACEMENTS) / PLACEMENTS_PER_THROTTLE_S, MAX_THROTTLE_S)
    return SearchThrottle(moment.mono + delay_s, _get_fingerprint(view))


def _get_fingerprint(view: View) -> tuple[object, ...]:
    return (
        view.settings,
        [
            (provisioner.spec, provisioner.metadata.annotations)
            for provisioner in view.sorted(PROVISIONERS)
        ],
        [(command.uid, command.phase) for command in view.sorted(DISRUPTIONS)],
    )
