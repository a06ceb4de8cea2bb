"""Repeated events are dropped for a limited time."""

from tests.support.builders import moment
from unmoor.model.config.settings import Settings
from unmoor.model.config.timing import Timing
from unmoor.model.core.meta import Ref
from unmoor.model.state.snapshot import View
from unmoor.steps import event_dedupe
from unmoor.steps.effects import Evict, Publish

NODE = Ref("Node", "a", uid="1")
BLOCKED = Publish(regarding=NODE, reason="FailedDraining", message="held")
OTHER = Publish(regarding=NODE, reason="FailedDraining", message="something else")
EVICT = Evict(ref=Ref("Pod", "web", namespace="shop", uid="2"))


def test_event_is_repeated_only_after_the_interval() -> None:
    view = View.from_objects(settings=Settings(timing=Timing(event_dedupe_ttl_s=60)))
    first, published = event_dedupe.deduplicate(view, (EVICT, BLOCKED), {}, moment())
    soon, published = event_dedupe.deduplicate(view, (EVICT, BLOCKED, OTHER), published, moment(59))
    late, _ = event_dedupe.deduplicate(view, (EVICT, BLOCKED, OTHER), published, moment(60))

    assert first == (EVICT, BLOCKED)
    assert soon == (EVICT, OTHER)
    assert late == (EVICT, BLOCKED)


def test_first_occurrences_are_kept() -> None:
    kept, _ = event_dedupe.deduplicate(View(), (BLOCKED, OTHER, BLOCKED), {}, moment())

    assert kept == (BLOCKED, OTHER)


def test_memory_is_bounded_and_forgets_the_oldest() -> None:
    published: dict[Publish, float] = {}
    view = View.from_objects(settings=Settings(timing=Timing(event_dedupe_ttl_s=1e6)))
    for number in range(event_dedupe.MAX_TRACKED_EVENTS + 50):
        event = Publish(regarding=NODE, reason="Evicted", message=str(number))
        _, published = event_dedupe.deduplicate(view, (event,), published, moment(number))

    assert len(published) == event_dedupe.MAX_TRACKED_EVENTS
    assert min(published.values()) == moment(50).mono
