"""How lists interact with own reads and writes made while they are in progress."""

from tests.support.builders import machine, node
from tests.support.runtime.store_inputs import apply_list, at_version, to_json, undecodable
from unmoor.model.core.node import Node
from unmoor.model.kinds import MACHINES, NODES
from unmoor.runtime.cache.store import APPLY_BATCH, Store


def versions(store: Store) -> dict[str, str]:
    return {cached.name: cached.metadata.resource_version for cached in store.sorted(NODES)}


def test_list_from_restored_server_overrides_cache() -> None:
    store = Store()
    for name, version in (("changed", 30), ("made", 40), ("remade", 50)):
        store.put(NODES, at_version(node(name), version, uid=f"{name}-new"))
    store.drop(NODES, at_version(node("deleted"), 60, uid="deleted-old"))
    store.forget("Node", ("", "forgotten"), "forgotten-old")

    store.begin_list(NODES)
    restored = [
        at_version(node("changed"), 10, uid="changed-new"),
        at_version(node("remade"), 11, uid="remade-old"),
        at_version(node("deleted"), 12, uid="deleted-old"),
        at_version(node("forgotten"), 13, uid="forgotten-old"),
    ]
    apply_list(store, NODES, restored, "20")

    assert versions(store) == {"changed": "10", "remade": "11", "deleted": "12", "forgotten": "13"}
    store.put(NODES, at_version(node("deleted"), 21, uid="deleted-old", labels={"a": "b"}))
    assert versions(store)["deleted"] == "21"


def test_reused_version_takes_the_listed_content() -> None:
    store = Store()
    store.put(NODES, at_version(node("a", labels={"word": "before"}), 30))
    store.put(NODES, at_version(node("b"), 30))
    notified: list[str] = []
    store.subscribe(lambda _kind, _old, new: notified.append(new.name if new else ""))

    store.begin_list(NODES)
    apply_list(store, NODES, [at_version(node("a"), 30), at_version(node("b"), 30)], "40")

    assert store.get(NODES, "a") == at_version(node("a"), 30)
    assert notified == ["a"]


def test_own_writes_during_a_list_are_kept() -> None:
    store = Store()
    for name in ("patched", "ended", "theirs"):
        store.put(NODES, at_version(node(name), 5))
    listed = [at_version(node(name), 5) for name in ("patched", "ended", "theirs")]

    store.begin_list(NODES)
    store.ingest("Node", to_json(at_version(node("patched"), 30)))
    store.ingest("Node", to_json(at_version(node("made"), 31)))
    store.forget("Node", ("", "ended"), "uid-node-ended")
    apply_list(store, NODES, listed, "20")

    assert versions(store) == {"made": "31", "patched": "30", "theirs": "5"}


def test_responses_from_restored_server_during_a_list_override_cache() -> None:
    """Its versions are lower than the cached ones from before the restore."""
    store = Store()
    store.put(NODES, at_version(node("read"), 50))
    store.put(NODES, at_version(node("written"), 51))
    store.forget("Node", ("", "back"), "uid-node-back")

    store.begin_list(NODES)
    store.ingest("Node", to_json(at_version(node("read"), 10)))
    store.ingest("Node", to_json(at_version(node("back"), 11)))
    assert versions(store) == {"read": "10", "back": "11", "written": "51"}

    store.ingest("Node", to_json(at_version(node("written"), 23)))
    store.ingest("Node", to_json(at_version(node("written"), 22)))  # a late response
    names = ("read", "back", "written")
    apply_list(store, NODES, [at_version(node(name), 20) for name in names], "21")

    assert versions(store) == {"read": "20", "back": "20", "written": "23"}


def test_own_reads_during_a_list_yield_to_newer_list() -> None:
    store = Store()
    store.begin_list(NODES)
    store.ingest("Node", to_json(at_version(node("a"), 5)))
    store.ingest("Node", to_json(at_version(node("gone"), 6)))
    apply_list(store, NODES, [at_version(node("a"), 7)], "20")

    assert versions(store) == {"a": "7"}


def test_failed_list_does_not_affect_the_next() -> None:
    store = Store()
    store.begin_list(NODES)
    store.ingest("Node", to_json(at_version(node("a"), 30)))
    store.begin_list(NODES)
    apply_list(store, NODES, [], "20")

    assert versions(store) == {}


def test_list_records_undecodable_objects() -> None:
    store = Store()
    store.put(MACHINES, at_version(machine("m"), 50))
    store.put(MACHINES, at_version(machine("same"), 5))
    store.begin_list(MACHINES)
    apply_list(
        store, MACHINES, [], "20", [undecodable(machine("m"), 10), undecodable(machine("same"), 5)]
    )

    assert dict(store.decode_errors(MACHINES)) == {("", "m"): "odd"}
    assert [cached.name for cached in store.sorted(MACHINES)] == ["m", "same"]


# Long lists

MANY = 2 * APPLY_BATCH + 10


def many(version: int) -> list[Node]:
    return [at_version(node(f"n{number:04}"), version) for number in range(MANY)]


def test_long_list_is_applied_in_batches() -> None:
    store = Store()
    sizes = [len(store.all(NODES)) for _ in store.replace_steps(NODES, many(5), "20")]

    assert sizes == [APPLY_BATCH, 2 * APPLY_BATCH]
    assert len(store.all(NODES)) == MANY


def test_unlisted_objects_are_removed_in_batches() -> None:
    store = Store()
    apply_list(store, NODES, many(5), "20")
    sizes = [len(store.all(NODES)) for _ in store.replace_steps(NODES, [], "30")]

    assert sizes == [MANY - APPLY_BATCH, MANY - 2 * APPLY_BATCH]
    assert len(store.all(NODES)) == 0


def test_own_writes_between_batches_are_kept() -> None:
    store = Store()
    apply_list(store, NODES, [*many(5), at_version(node("unlisted"), 5)], "20")
    store.begin_list(NODES)
    batches = store.replace_steps(NODES, many(6), "30")
    next(batches)
    for name in ("n0000", f"n{MANY - 1:04}", "unlisted", "made"):
        store.ingest("Node", to_json(at_version(node(name), 40)))
    store.forget("Node", ("", "n0001"), "uid-node-n0001")
    store.forget("Node", ("", "n0400"), "uid-node-n0400")
    for _ in batches:
        pass

    cached = versions(store)
    assert {name: version for name, version in cached.items() if version != "6"} == {
        "n0000": "40",
        f"n{MANY - 1:04}": "40",
        "unlisted": "40",
        "made": "40",
    }
    assert "n0001" not in cached
    assert "n0400" not in cached
    assert len(cached) == MANY


def test_late_response_does_not_undo_an_applied_batch() -> None:
    """The response is older than the list, which was already applied to this object."""
    store = Store()
    apply_list(store, NODES, [*many(5), at_version(node("gone"), 5)], "20")
    store.begin_list(NODES)
    batches = store.replace_steps(NODES, many(25), "30")
    next(batches)
    store.ingest("Node", to_json(at_version(node("n0000"), 21)))
    for _ in batches:
        pass
    assert versions(store)["n0000"] == "25"

    store.begin_list(NODES)
    batches = store.replace_steps(NODES, [], "40")
    next(batches)
    store.ingest("Node", to_json(at_version(node("n0000"), 21)))
    for _ in batches:
        pass
    assert versions(store) == {}


def test_deletion_between_removal_batches_is_safe() -> None:
    store = Store()
    apply_list(store, NODES, many(5), "20")
    batches = store.replace_steps(NODES, [], "30")
    next(batches)
    for cached in store.sorted(NODES):
        store.forget("Node", cached.key, cached.uid)
    for _ in batches:
        pass

    assert len(store.all(NODES)) == 0
