"""Drops repeated events before they reach the event recorder.

A waiting drain reconciles every second. The state is only an optimization: the recorder
deduplicates too.
"""

from collections.abc import Iterable, Mapping

from unmoor.model.moment import Moment
from unmoor.model.state.snapshot import View
from unmoor.steps.effects import AnyEffect, Publish

MAX_TRACKED_EVENTS = 200
"""The limit per reconcile key. Beyond it, the oldest events are forgotten and may be published
again.
"""


def deduplicate(
    view: View, effects: Iterable[AnyEffect], published: Mapping[Publish, float], moment: Moment
) -> tuple[tuple[AnyEffect, ...], dict[Publish, float]]:
    """Drop events that were published within ``timing.eventDedupeTTL``.

    ``published`` maps each event to its last monotonic time. Returns the remaining effects and the
    updated map.
    """
    interval_s = view.settings.timing.event_dedupe_ttl_s
    recent = {event: at for event, at in published.items() if moment.mono < at + interval_s}
    kept: list[AnyEffect] = []
    for effect in effects:
        if isinstance(effect, Publish):
            if effect in recent:
                continue
            recent[effect] = moment.mono
        kept.append(effect)
    if len(recent) > MAX_TRACKED_EVENTS:
        recent = dict(sorted(recent.items(), key=lambda item: -item[1])[:MAX_TRACKED_EVENTS])
    return tuple(kept), recent
