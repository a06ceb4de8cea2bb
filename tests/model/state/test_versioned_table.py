"""A snapshot keeps showing the table as it was when the snapshot was taken."""

import gc
import sys
import threading
import weakref

import pytest
from hypothesis import given
from hypothesis import strategies as st

from unmoor.model.state.versioned_table import TableSnapshot, VersionedTable

KEYS = st.sampled_from("abcd")
STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("put"), KEYS, st.integers(0, 3)),
        st.tuples(st.just("remove"), KEYS, st.just(0)),
        st.tuples(st.just("remember"), st.just(""), st.just(0)),
    ),
    max_size=30,
)


@given(STEPS)
def test_every_snapshot_equals_a_copy(steps: list[tuple[str, str, int]]) -> None:
    table: VersionedTable[str, int] = VersionedTable()
    snapshots: list[tuple[TableSnapshot[str, int], dict[str, int]]] = []
    for operation, key, value in steps:
        match operation:
            case "put":
                table.put(key, value)
            case "remove":
                assert table.get(key) == table.remove(key)
                assert key not in table
            case _:
                snapshots.append((table.snapshot(), dict(table)))

    for snapshot, copy in snapshots:
        assert snapshot == copy
        assert len(snapshot) == len(copy)
        assert sorted(snapshot) == sorted(snapshot.keys()) == sorted(copy)
        assert sorted(snapshot.values()) == sorted(copy.values())
        assert sorted(snapshot.items()) == sorted(copy.items())
        assert [snapshot.get(key, "none") for key in "abcd"] == [
            copy.get(k, "none") for k in "abcd"
        ]
        assert [key in snapshot for key in "abcd"] == [key in copy for key in "abcd"]


@given(STEPS)
def test_changed_keys_covers_all_differences(steps: list[tuple[str, str, int]]) -> None:
    table: VersionedTable[str, int] = VersionedTable()
    snapshots: list[tuple[TableSnapshot[str, int], dict[str, int]]] = [(table.snapshot(), {})]
    for operation, key, value in steps:
        match operation:
            case "put":
                table.put(key, value)
            case "remove":
                table.remove(key)
            case _:
                snapshots.append((table.snapshot(), dict(table)))
    snapshots.append((table.snapshot(), dict(table)))

    for index, (earlier, old) in enumerate(snapshots):
        for later, new in snapshots[index:]:
            differ = {key for key in "abcd" if old.get(key) != new.get(key)}
            assert differ <= set(earlier.changed_keys(later) or ())
        assert set(earlier.changed_keys(table) or ()) == set(
            earlier.changed_keys(snapshots[-1][0]) or ()
        )
    assert not snapshots[-1][0].changed_keys(table)


def test_changed_keys_is_none_for_another_table() -> None:
    table: VersionedTable[str, int] = VersionedTable()
    other: VersionedTable[str, int] = VersionedTable()

    assert table.snapshot().changed_keys(other) is None
    assert table.snapshot().changed_keys(other.snapshot()) is None


def test_key_added_after_snapshot_raises_key_error() -> None:
    table: VersionedTable[str, int] = VersionedTable()
    snapshot = table.snapshot()
    table.put("a", 1)

    with pytest.raises(KeyError):
        snapshot["a"]


def test_unreferenced_snapshot_is_freed() -> None:
    table: VersionedTable[str, int] = VersionedTable()
    table.put("a", 1)
    weak = weakref.ref(table.snapshot())
    gc.collect()
    table.put("a", 2)
    table.snapshot()

    assert weak() is None
    assert len(table._snapshots) == 1


def test_snapshot_is_readable_during_writes_on_another_thread() -> None:
    table: VersionedTable[int, int] = VersionedTable()
    for key in range(20):
        table.put(key, 0)
    current = (table.snapshot(), 0)
    wrong: list[object] = []
    has_ended = threading.Event()

    def read() -> None:
        while not has_ended.is_set():
            snapshot, generation = current
            wrong.extend(value for key in range(20) if (value := snapshot.get(key)) != generation)
            if set(snapshot.values()) != {generation} or len(snapshot) != 20:
                wrong.append("another whole")

    before = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    reader = threading.Thread(target=read)
    reader.start()
    try:
        for generation in range(1, 6_000):
            for key in range(20):
                table.remove(key)
                table.put(key, generation)
            current = (table.snapshot(), generation)
    finally:
        has_ended.set()
        reader.join()
        sys.setswitchinterval(before)

    assert wrong == []
