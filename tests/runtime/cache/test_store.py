"""The store converges to the server's state despite duplicate, late and reordered updates."""

from typing import Any

import msgspec
import pytest

from tests.support.builders import machine, moment, node, pod
from tests.support.runtime.store_inputs import apply_list, at_version, to_json, undecodable
from unmoor.model.config.settings import Settings
from unmoor.model.core.meta import JSON, Object
from unmoor.model.kinds import KIND_BY_TYPE, KINDS, MACHINES, NODES, PODS, object_ref
from unmoor.model.state.observations import Observation, QueryKind
from unmoor.runtime.cache.store import MAX_OBSERVATIONS, MAX_TOMBSTONES, Store


class ChangeRecorder:
    """Records each notification as (kind, old version, new version)."""

    def __init__(self, store: Store) -> None:
        self.changes: list[tuple[str, str, str]] = []
        store.subscribe(self)

    def __call__(self, kind: str, old: Any | None, new: Any | None) -> None:
        before, after = (
            "-" if obj is None else obj.metadata.resource_version for obj in (old, new)
        )
        self.changes.append((kind, before, after))


A = node("a")
POD = pod("web-1", on="a")


# Single objects


def test_listeners_get_each_change_once_and_in_order() -> None:
    store = Store()
    listener = ChangeRecorder(store)
    store.put(NODES, at_version(A, 5))
    store.put(NODES, at_version(A, 5))
    store.put(NODES, at_version(A, 7))
    store.drop(NODES, at_version(A, 9))

    assert listener.changes == [("Node", "-", "5"), ("Node", "5", "7"), ("Node", "7", "-")]
    assert store.node("a") is None


@pytest.mark.parametrize("late", [3, 5])
def test_late_event_does_not_undo_own_write(late: int) -> None:
    store = Store()
    store.put(NODES, at_version(A, 3))
    store.ingest("Node", to_json(at_version(A, 5, labels={"ours": "yes"})))
    store.put(NODES, at_version(A, late))

    cached = store.node("a")
    assert cached is not None
    assert cached.metadata.labels == {"ours": "yes"}


@pytest.mark.parametrize("late", [3, 9, 10])
def test_late_event_does_not_resurrect_deleted_object(late: int) -> None:
    store = Store()
    store.put(NODES, at_version(A, 3))
    store.drop(NODES, at_version(A, 10))
    store.put(NODES, at_version(A, late))
    store.mark_undecodable(NODES, undecodable(A, late))

    assert store.node("a") is None
    assert store.decode_errors(NODES) == {}


def test_object_can_reenter_a_filtered_watch() -> None:
    store = Store()
    store.drop(PODS, at_version(POD, 10))
    store.put(PODS, at_version(POD, 12))

    assert store.pods_on("a") == (at_version(POD, 12),)


def test_stale_deletion_is_ignored() -> None:
    store = Store()
    store.put(PODS, at_version(POD, 12))
    store.drop(PODS, at_version(POD, 10))

    assert store.get(PODS, "web-1", "shop") is not None


def test_recreated_object_replaces_the_old_one() -> None:
    store = Store()
    listener = ChangeRecorder(store)
    store.put(PODS, at_version(POD, 5))
    store.put(PODS, at_version(POD, 8, uid="next"))
    store.put(PODS, at_version(POD, 6))
    store.drop(PODS, at_version(POD, 7))
    store.put(PODS, at_version(POD, 9))

    assert listener.changes == [("Pod", "-", "5"), ("Pod", "5", "-"), ("Pod", "-", "8")]
    assert store.get_by_ref(PODS.ref("web-1", "shop", "next")) is not None
    assert store.get_by_ref(object_ref(POD)) is None


def test_non_numeric_versions_apply_in_arrival_order() -> None:
    store = Store()
    for text in ("x1", "", "x0"):
        store.put(NODES, at_version(A, text))

    cached = store.node("a")
    assert cached is not None
    assert cached.metadata.resource_version == "x0"


def test_tombstones_are_bounded() -> None:
    store = Store()
    for number in range(MAX_TOMBSTONES + 5):
        store.drop(NODES, at_version(A, 10, uid=f"{number}"))

    assert len(store._tombstones) == MAX_TOMBSTONES


# Lists


def test_list_removes_unlisted_objects() -> None:
    store = Store()
    store.put(NODES, at_version(node("a"), 5))
    store.put(NODES, at_version(node("b"), 6))
    listener = ChangeRecorder(store)
    apply_list(store, NODES, [at_version(node("b"), 7)], "9")

    assert listener.changes == [("Node", "6", "7"), ("Node", "5", "-")]
    assert [n.name for n in store.sorted(NODES)] == ["b"]


def test_list_does_not_undo_newer_own_writes() -> None:
    store = Store()
    store.ingest("Node", to_json(at_version(node("new"), 12)))
    store.ingest("Node", to_json(at_version(node("a", is_cordoned=True), 12)))
    store.put(NODES, at_version(node("gone"), 4))
    store.forget("Node", ("", "gone"), "uid-node-gone")
    apply_list(store, NODES, [at_version(node("a"), 5), at_version(node("gone"), 4)], "10")

    assert [n.name for n in store.sorted(NODES)] == ["a", "new"]
    cached = store.node("a")
    assert cached is not None
    assert cached.is_cordoned


def test_unchanged_list_notifies_no_listener() -> None:
    store = Store()
    nodes = [at_version(node(name), 5) for name in "abc"]
    apply_list(store, NODES, nodes, "9", [undecodable(node("d"), 5)])
    listener = ChangeRecorder(store)
    version = store.version
    apply_list(store, NODES, nodes, "20", [undecodable(node("d"), 5)])

    assert listener.changes == []
    assert store.version == version


# Undecodable objects


def test_undecodable_object_keeps_its_last_state() -> None:
    store = Store()
    store.put(MACHINES, at_version(machine("m"), 5))
    listener = ChangeRecorder(store)
    store.mark_undecodable(MACHINES, undecodable(machine("m"), 7))
    store.put(MACHINES, at_version(machine("m"), 6))
    errors_before = dict(store.decode_errors(MACHINES))
    store.put(MACHINES, at_version(machine("m"), 8))

    assert errors_before == {("", "m"): "odd"}
    assert store.decode_errors(MACHINES) == {}
    assert listener.changes == [
        ("NodeClaim", "5", "5"),
        ("NodeClaim", "5", "6"),
        ("NodeClaim", "6", "8"),
    ]


def test_stale_decode_error_is_ignored() -> None:
    store = Store()
    store.put(MACHINES, at_version(machine("m"), 9))
    store.mark_undecodable(MACHINES, undecodable(machine("m"), 7))

    assert store.decode_errors(MACHINES) == {}


def test_never_decoded_object_is_recorded_without_notification() -> None:
    store = Store()
    listener = ChangeRecorder(store)
    store.mark_undecodable(MACHINES, undecodable(machine("m"), 7))

    assert listener.changes == []
    assert store.decode_errors(MACHINES) == {("", "m"): "odd"}
    assert store.version == 1


def test_undecodable_recreated_object_removes_the_old_one() -> None:
    store = Store()
    store.put(PODS, at_version(POD, 5))
    store.mark_undecodable(PODS, undecodable(at_version(POD, 7, uid="next"), 7))

    assert store.get(PODS, "web-1", "shop") is None
    assert store.decode_errors(PODS) == {("shop", "web-1"): "odd"}


def test_list_replaces_decode_errors() -> None:
    store = Store()
    for name in ("fixed", "gone", "odd"):
        store.put(MACHINES, at_version(machine(name), 5))
        store.mark_undecodable(MACHINES, undecodable(machine(name), 6))
    store.mark_undecodable(MACHINES, undecodable(machine("unseen"), 6))
    apply_list(
        store,
        MACHINES,
        [at_version(machine("fixed"), 8)],
        "9",
        [undecodable(machine("odd"), 6, "still odd")],
    )

    assert store.decode_errors(MACHINES) == {("", "odd"): "still odd"}
    assert [m.name for m in store.sorted(MACHINES)] == ["fixed", "odd"]


def test_deletion_clears_the_decode_error() -> None:
    store = Store()
    store.put(MACHINES, at_version(machine("m"), 5))
    store.mark_undecodable(MACHINES, undecodable(machine("m"), 6))
    store.drop(MACHINES, at_version(machine("m"), 7))

    assert store.node_claim("m") is None
    assert store.decode_errors(MACHINES) == {}


@pytest.mark.parametrize(
    ("version", "uid", "remains"),
    [(7, "", False), (4, "", True), (7, "predecessor", True)],
    ids=["current", "stale", "other UID"],
)
def test_undecodable_deletion_checks_uid_and_version(
    version: int, uid: str, *, remains: bool
) -> None:
    store = Store()
    store.put(MACHINES, at_version(machine("m"), 5))
    event = undecodable(at_version(machine("m"), version, **({"uid": uid} if uid else {})), version)
    store.mark_undecodable(MACHINES, msgspec.structs.replace(event, is_deleted=True))

    assert (store.node_claim("m") is not None) is remains
    assert store.decode_errors(MACHINES) == {}


# Responses to own requests


def test_undecodable_response_is_recorded() -> None:
    store = Store()
    store.put(NODES, at_version(A, 5))
    body = to_json(at_version(A, 6))
    body["spec"]["unschedulable"] = "perhaps"
    store.ingest("Node", body)
    store.ingest("Node", {"metadata": 3})

    assert list(store.decode_errors(NODES)) == [("", "a"), ("", "")]
    assert store.node("a") is not None


def test_nulls_in_a_response_are_ignored() -> None:
    body = to_json(at_version(A, 6))
    body["spec"]["taints"] = None
    store = Store()
    store.ingest("Node", body)

    assert store.node("a") is not None


DELETING = {"deletionTimestamp": "2024-05-01T12:00:00Z"}


@pytest.mark.parametrize(
    ("obj", "meta", "is_gone"),
    [
        (node("a"), {**DELETING, "finalizers": []}, True),
        (node("a"), {**DELETING, "finalizers": ["x"]}, False),
        (node("a"), {"finalizers": []}, False),
        (POD, {**DELETING, "deletionGracePeriodSeconds": 30}, False),
        (POD, {**DELETING, "deletionGracePeriodSeconds": 0}, True),
        (POD, {**DELETING, "deletionGracePeriodSeconds": 0, "finalizers": ["x"]}, False),
    ],
)
def test_immediately_deleted_object_is_not_kept(obj: Object, meta: JSON, *, is_gone: bool) -> None:
    store = Store()
    kind = KIND_BY_TYPE[type(obj)]
    body = to_json(obj)
    body["metadata"] = {**body["metadata"], **meta, "resourceVersion": "9"}
    store.put(KINDS[kind], obj)
    store.ingest(kind, body)

    assert (store.get_by_ref(object_ref(obj)) is None) == is_gone
    if is_gone:
        store.put(KINDS[kind], at_version(obj, 8))
        assert store.get_by_ref(object_ref(obj)) is None


@pytest.mark.parametrize(("uid", "is_gone"), [("uid-node-a", True), ("other", False), ("", False)])
def test_forget_requires_a_matching_uid(uid: str, *, is_gone: bool) -> None:
    store = Store()
    store.put(NODES, at_version(A, 5))
    store.forget("Node", ("", "a"), uid)
    store.put(NODES, at_version(A, 6))

    assert (store.node("a") is None) == is_gone


def test_observations_are_bounded_per_kind_and_can_be_dropped() -> None:
    """Many evictions must not displace the registration failures."""
    store = Store()
    observation: Observation[bool] = Observation(moment(), result=True)
    store.record(QueryKind.REGISTRATION_FAILURES, "m5.large", observation)
    for number in range(MAX_OBSERVATIONS + 2):
        store.record(QueryKind.EVICTION, f"{number}", observation)
        store.record(QueryKind.EVICTION, "0", observation)

    assert store.observation(QueryKind.EVICTION, "0") == observation
    assert store.observation(QueryKind.EVICTION, "1") is None
    assert len(list(store.observations(QueryKind.EVICTION))) == MAX_OBSERVATIONS
    assert store.observation(QueryKind.REGISTRATION_FAILURES, "m5.large") == observation
    store.forget_observations()
    assert store.observation(QueryKind.EVICTION, "0") is None


# Versions and frozen views


def test_version_increases_only_on_changes() -> None:
    store = Store()
    versions = [store.version]
    store.put(NODES, at_version(A, 5))
    versions.append(store.version)
    store.mark_undecodable(NODES, undecodable(node("b"), 7))
    versions.append(store.version)
    store.drop(NODES, at_version(A, 8))
    versions.append(store.version)
    store.configure(Settings(disruption_history_limit=3))
    versions.append(store.version)
    store.put(NODES, at_version(A, 4))

    assert versions == sorted(set(versions))
    assert store.version == versions[-1]


def test_reading_observations_does_not_modify_the_view() -> None:
    frozen = Store().freeze()

    assert frozen.observation(QueryKind.EVICTION, "0") is None
    assert not list(frozen.observations(QueryKind.REGISTRATION_FAILURES))

    assert not frozen._observations


def test_a_frozen_view_stays_as_it_is() -> None:
    store = Store()
    store.put(NODES, at_version(A, 5))
    store.put(PODS, at_version(POD, 5))
    frozen = store.freeze()
    version = store.version
    store.put(PODS, at_version(pod("web-2", on="a"), 6))
    store.drop(PODS, at_version(POD, 7))
    store.drop(NODES, at_version(A, 8))
    store.mark_undecodable(NODES, undecodable(node("b"), 9))
    store.record(QueryKind.EVICTION, "u", Observation(moment(), result=True))
    store.configure(Settings(disruption_history_limit=3))

    assert frozen.node("a") is not None
    assert frozen.pods_on("a") == (at_version(POD, 5),)
    assert frozen.decode_errors(NODES) == {}
    assert frozen.observation(QueryKind.EVICTION, "u") is None
    assert frozen.settings == Settings()
    assert frozen.version == version
