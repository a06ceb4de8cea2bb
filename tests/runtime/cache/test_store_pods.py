"""Live lists of one node's pods, including undecodable pods."""

from typing import Any

import msgspec

from tests.support.builders import pod
from tests.support.runtime.store_inputs import at_version, undecodable
from unmoor.model.kinds import PODS
from unmoor.runtime.cache.store import Store
from unmoor.runtime.ports import ListPage


def on_a(name: str, version: int, **meta: Any) -> Any:
    return at_version(pod(name, on="a"), version, **meta)


def test_node_pod_list_is_authoritative_only_for_that_node() -> None:
    store = Store()
    for p in (on_a("old", 3), on_a("kept", 4), on_a("new", 30)):
        store.put(PODS, p)
    store.put(PODS, at_version(pod("elsewhere", on="b"), 5))
    store.ingest_node_pods("a", ListPage((on_a("kept", 8), on_a("hidden", 9)), (), "20"))

    assert [p.name for p in store.pods_on("a")] == ["hidden", "kept", "new"]
    assert [p.name for p in store.pods_on("b")] == ["elsewhere"]
    assert store.pods_on("a")[1].metadata.resource_version == "8"


def test_undecodable_pod_stays_on_its_node_until_fixed_or_deleted() -> None:
    store = Store()
    bad = msgspec.structs.replace(undecodable(on_a("odd", 5), 5), node="a")
    store.mark_undecodable(PODS, bad)
    assert store.unreadable_pods_on("a") == ((("shop", "odd"), "odd"),)
    assert store.unreadable_pods_on("b") == ()

    frozen = store.freeze()
    store.put(PODS, on_a("odd", 6))
    assert store.unreadable_pods_on("a") == ()
    assert frozen.unreadable_pods_on("a") != ()

    store.mark_undecodable(PODS, msgspec.structs.replace(undecodable(on_a("more", 7), 7), node="a"))
    store.ingest_node_pods("a", ListPage((on_a("odd", 6),), (), "20"))
    assert store.unreadable_pods_on("a") == ()


def test_node_pod_list_locates_undecodable_pod() -> None:
    store = Store()
    without_node = undecodable(on_a("odd", 5), 5)
    store.mark_undecodable(PODS, without_node)
    assert store.unreadable_pods_on("a") == ()

    version = store.version
    store.ingest_node_pods("a", ListPage((), (without_node,), "20"))
    assert store.unreadable_pods_on("a") == ((("shop", "odd"), "odd"),)
    assert store.version > version


def test_previously_decoded_pod_is_not_listed_as_unreadable() -> None:
    store = Store()
    store.put(PODS, on_a("odd", 5))
    store.mark_undecodable(PODS, msgspec.structs.replace(undecodable(on_a("odd", 6), 6), node="a"))
    assert store.unreadable_pods_on("a") == ()

    store.put(PODS, at_version(pod("pending", on=""), 5))
    bound = at_version(pod("pending", on="a"), 6)
    store.mark_undecodable(PODS, msgspec.structs.replace(undecodable(bound, 6), node="a"))
    assert [key for key, _ in store.unreadable_pods_on("a")] == [("shop", "pending")]
