"""When two views are equivalent for a simulation."""

from tests.support.builders import node, replace_fields
from tests.support.engine.builder_updates import StoreFixture
from unmoor.engine.cluster_state import is_view_unchanged
from unmoor.model.cluster import Namespace
from unmoor.model.core.meta import ObjectMeta


def test_views_of_different_stores_are_compared_by_what_a_simulation_reads() -> None:
    shop = Namespace(metadata=ObjectMeta(name="shop"))
    previous, current = StoreFixture(shop).store, StoreFixture(shop, node("a")).store
    relabelled = StoreFixture(replace_fields(shop, metadata__labels={"team": "a"})).store

    assert is_view_unchanged(current, previous.freeze())
    assert not is_view_unchanged(relabelled, previous.freeze())
    assert not is_view_unchanged(current, previous), (
        "a live view may have changed since the state was built"
    )
