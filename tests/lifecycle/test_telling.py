"""Repeated events are dropped for a limited time."""

from __future__ import annotations

from tests.builders import moment
from unmoor.lifecycle import telling
from unmoor.lifecycle.effects import Evict, Publish
from unmoor.model.base import Ref
from unmoor.model.cadence import Timing
from unmoor.model.settings import Settings
from unmoor.model.snapshot import View

NODE = Ref("Node", "a", uid="1")
BLOCKED = Publish(regarding=NODE, reason="FailedDraining", message="held")
OTHER = Publish(regarding=NODE, reason="FailedDraining", message="something else")
EVICT = Evict(ref=Ref("Pod", "web", namespace="shop", uid="2"))


def test_event_is_repeated_only_after_the_interval() -> None:
    view = View.from_objects(settings=Settings(cadence=Timing(event_dedupe_s=60)))
    first, published = telling.deduplicate(view, (EVICT, BLOCKED), {}, moment())
    soon, published = telling.deduplicate(view, (EVICT, BLOCKED, OTHER), published, moment(59))
    late, _ = telling.deduplicate(view, (EVICT, BLOCKED, OTHER), published, moment(60))

    assert first == (EVICT, BLOCKED)
    assert soon == (EVICT, OTHER)
    assert late == (EVICT, BLOCKED)


def test_first_occurrences_are_kept() -> None:
    kept, _ = telling.deduplicate(View(), (BLOCKED, OTHER, BLOCKED), {}, moment())

    assert kept == (BLOCKED, OTHER)


def test_memory_is_bounded_and_forgets_the_oldest() -> None:
    published: dict[Publish, float] = {}
    view = View.from_objects(settings=Settings(cadence=Timing(event_dedupe_s=1e6)))
    for number in range(telling.MAX_TRACKED_EVENTS + 50):
        event = Publish(regarding=NODE, reason="Evicted", message=str(number))
        _, published = telling.deduplicate(view, (event,), published, moment(number))

    assert len(published) == telling.MAX_TRACKED_EVENTS
    assert min(published.values()) == moment(50).mono
