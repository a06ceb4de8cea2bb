"""When two views are the same to a simulation."""

from __future__ import annotations

from tests.builders import changed, node
from tests.engine.test_scenery_state import State
from unmoor.engine.scene import looks_alike
from unmoor.model.base import ObjectMeta
from unmoor.model.cluster import Namespace


def test_views_of_different_stores_are_compared_by_what_a_simulation_reads() -> None:
    shop = Namespace(metadata=ObjectMeta(name="shop"))
    then, now = State(shop).store, State(shop, node("a")).store
    relabelled = State(changed(shop, metadata__labels={"team": "a"})).store

    assert looks_alike(now, then.freeze())
    assert not looks_alike(relabelled, then.freeze())
    assert not looks_alike(now, then), "a live view may have changed since it was looked at"
