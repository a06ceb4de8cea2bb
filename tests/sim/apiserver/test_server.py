"""Embedded API server internals: versions, history, snapshots and determinism."""

from collections.abc import Callable
from datetime import timedelta
from typing import Any

import pytest

from tests.support.sim.apiserver_objects import (
    CONTAINER,
    FakeWallClock,
    add_node,
    add_pod,
    set_label,
)
from unmoor.model.core.meta import JSON
from unmoor.model.kinds import CONFIG_MAPS, NAMESPACES, NODES, PODS, Resource
from unmoor.runtime.ports import ApiError, DeleteOptions, Query
from unmoor.sim.apiserver import ApiServer, ServerWatch, WriteRecord
from unmoor.sim.apiserver.server import MAX_LIST_SNAPSHOTS
from unmoor.sim.apiserver.storage import MIN_HISTORY_ENTRIES


def drain(watch: ServerWatch) -> list[tuple[str, str]]:
    events: list[tuple[str, str]] = []
    while (event := watch.next()) is not None:
        events.append((event[0], event[1]["metadata"]["name"]))
    return events


def error_code(call: Callable[[], object]) -> int:
    with pytest.raises(ApiError) as caught:
        call()
    return caught.value.code


# Determinism


def run_writes(seed: int) -> list[tuple[str, JSON]]:
    """Perform some writes and return what the observers recorded."""
    server = ApiServer(FakeWallClock(), seed)
    written: list[tuple[str, JSON]] = []
    server.observers.append(lambda _, entry: written.append((entry.type, entry.obj)))
    for _ in range(3):
        server.create(CONFIG_MAPS.ref("", "default"), {"metadata": {"generateName": "c-"}})
    add_node(server, "a", metadata={"name": "a", "finalizers": ["a.b/c"]})
    server.delete(NODES.ref("a"))
    server.patch(NODES.ref("a"), {"metadata": {"finalizers": None}})
    return written


def test_same_seed_gives_same_history() -> None:
    assert run_writes(7) == run_writes(7)


def test_different_seed_gives_different_uids() -> None:
    uids = [{obj["metadata"]["uid"] for _, obj in run_writes(seed)} for seed in (7, 8)]

    assert not uids[0] & uids[1]


def test_resource_version_is_shared_across_kinds(server: ApiServer) -> None:
    before = int(server.version)
    add_node(server, "a")
    add_pod(server, "p")

    assert int(server.version) == before + 2


# Structural sharing


def test_write_shares_unchanged_parts(server: ApiServer) -> None:
    ref = add_pod(server, "p")
    before = server.get(ref)
    after = set_label(server, ref, "x")

    assert after is server.get(ref)
    assert after is not before
    assert after["spec"] is before["spec"]
    assert after["status"] is before["status"]
    assert "labels" not in before["metadata"]


def test_rejected_write_changes_nothing(server: ApiServer) -> None:
    ref = add_node(server, "a")
    before, version = server.get(ref), server.version
    bad = {
        "spec": {"taints": [{"key": "a", "effect": "Never"}]},
        "metadata": {"labels": {"a": "b"}},
    }

    assert error_code(lambda: server.patch(ref, bad)) == 422
    assert server.get(ref) is before
    assert server.version == version


def test_create_does_not_modify_body(server: ApiServer) -> None:
    body: JSON = {"metadata": {"name": "p"}, "spec": {"containers": [CONTAINER]}}
    server.create(PODS.ref("p", "default"), body)

    assert body == {"metadata": {"name": "p"}, "spec": {"containers": [CONTAINER]}}


def test_observers_get_every_write_with_old_object(server: ApiServer) -> None:
    observed: list[tuple[str, str, bool]] = []

    def observe(resource: Resource[Any], entry: WriteRecord) -> None:
        observed.append((resource.kind, entry.type, entry.old is None))

    server.observers.append(observe)
    ref = add_node(server, "a")
    set_label(server, ref, "x")
    server.delete(ref)

    assert observed == [
        ("Node", "ADDED", True),
        ("Node", "MODIFIED", False),
        ("Node", "DELETED", False),
    ]


# History


def test_history_is_bounded_and_older_versions_expire(server: ApiServer) -> None:
    ref = add_node(server, "a")
    first = server.version
    for number in range(2 * MIN_HISTORY_ENTRIES):
        set_label(server, ref, str(number))
    recent = str(int(server.version) - MIN_HISTORY_ENTRIES // 2)

    assert error_code(lambda: server.watch(NODES, since=first)) == 410
    assert len(drain(server.watch(NODES, since=recent))) == MIN_HISTORY_ENTRIES // 2


def test_lagging_watch_is_closed(server: ApiServer) -> None:
    ref = add_node(server, "a")
    watch = server.watch(NODES, since=server.version)
    for number in range(2 * MIN_HISTORY_ENTRIES + 1):
        set_label(server, ref, str(number))

    assert watch.next() is None
    assert not watch.is_open


def test_writes_to_other_kinds_do_not_expire_watch(server: ApiServer) -> None:
    add_node(server, "a")
    since = server.version
    ref = add_pod(server, "p")
    for number in range(2 * MIN_HISTORY_ENTRIES):
        set_label(server, ref, str(number))

    assert drain(server.watch(NODES, since=since)) == []


def test_compaction_expires_everything_older(server: ApiServer) -> None:
    add_node(server, "a")
    since = server.version
    add_node(server, "b")
    server.compact()
    with pytest.raises(ApiError) as caught:
        server.watch(NODES, since=since)

    assert (caught.value.code, caught.value.reason) == (410, "Expired")
    assert caught.value.message == f"too old resource version: {since} ({server.version})"
    assert drain(server.watch(NODES, since=server.version)) == []


def test_caught_up_watch_survives_compaction(server: ApiServer) -> None:
    watch = server.watch(NODES, since=server.version)
    add_node(server, "a")
    observed = drain(watch)
    server.compact()
    add_node(server, "b")

    assert observed + drain(watch) == [("ADDED", "a"), ("ADDED", "b")]


# Pagination


def test_continue_token_expires_on_compaction(server: ApiServer) -> None:
    for name in "abc":
        add_node(server, name)
    first = server.list(NODES, limit=1)
    server.compact()
    with pytest.raises(ApiError) as caught:
        server.list(NODES, limit=1, continue_token=first.continue_token)

    assert (caught.value.code, caught.value.reason) == (410, "Expired")


def test_snapshots_are_bounded(server: ApiServer) -> None:
    for name in "ab":
        add_node(server, name)
    tokens = []
    for number in range(MAX_LIST_SNAPSHOTS + 1):
        tokens.append(server.list(NODES, limit=1).continue_token)
        set_label(server, NODES.ref("a"), str(number))

    assert error_code(lambda: server.list(NODES, limit=1, continue_token=tokens[0])) == 410
    assert len(server.list(NODES, limit=1, continue_token=tokens[1]).items) == 1


def test_lists_at_same_version_have_separate_snapshots(server: ApiServer) -> None:
    for name in ("a", "b", "c", "d"):
        set_label(server, add_node(server, name), "x" if name in "ab" else "y")
    for _ in range(MAX_LIST_SNAPSHOTS):
        server.list(NODES, limit=1)
    first = server.list(NODES, Query(labels="l=x"), limit=1)
    server.list(NODES, Query(labels="l=y"), limit=1)
    second = server.list(NODES, Query(labels="l=x"), limit=1, continue_token=first.continue_token)

    assert [obj["metadata"]["name"] for obj in second.items] == ["b"]


def test_continue_token_is_reusable(server: ApiServer) -> None:
    for name in "abc":
        add_node(server, name)
    first = server.list(NODES, limit=1)
    pages = [server.list(NODES, limit=1, continue_token=first.continue_token) for _ in range(2)]

    assert pages[0] == pages[1]
    assert (pages[0].remaining, pages[0].items[0]["metadata"]["name"]) == (1, "b")


# Other behaviour


def test_delete_collection(server: ApiServer) -> None:
    for name, node in (("a", "n"), ("b", ""), ("c", "n")):
        add_pod(server, name, node)
    deleted = server.delete_collection(PODS, Query(fields="spec.nodeName=n"))

    assert [obj["metadata"]["name"] for obj in deleted] == ["a", "c"]
    deletion_times = [obj["metadata"].get("deletionTimestamp") for obj in server.list(PODS).items]
    assert deletion_times == ["2026-01-01T00:00:30Z", None, "2026-01-01T00:00:30Z"]


@pytest.mark.parametrize(("grace_s", "ends_s", "granted_s"), [(25, 25, 25), (5, 20, 1)])
def test_shortened_grace_period_counts_from_first_deletion(
    server: ApiServer, clock: FakeWallClock, grace_s: int, ends_s: int, granted_s: int
) -> None:
    ref = add_pod(server, "p", "n")
    server.delete(ref)
    clock.wall += timedelta(seconds=20)
    server.delete(ref, DeleteOptions(grace_s=grace_s))
    meta = server.get(ref)["metadata"]

    assert meta["deletionTimestamp"] == f"2026-01-01T00:00:{ends_s}Z"
    assert meta["deletionGracePeriodSeconds"] == granted_s


def test_finalize_removes_namespace(server: ApiServer) -> None:
    ref = NAMESPACES.ref("shop")
    server.create(ref, {"metadata": {"name": "shop"}})
    server.delete(ref)
    terminating = server.get(ref)
    server.replace(ref, {**terminating, "spec": {"finalizers": []}}, subresource="finalize")

    assert terminating["status"]["phase"] == "Terminating"
    assert error_code(lambda: server.get(ref)) == 404


def test_unknown_kind_is_not_found(clock: FakeWallClock) -> None:
    server = ApiServer(clock, resources=[NODES, NAMESPACES])

    assert error_code(lambda: server.get(PODS.ref("p", "default"))) == 404
