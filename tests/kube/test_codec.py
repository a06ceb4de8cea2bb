"""Decoding of pages and watch events, including nulls and undecodable objects."""

import json
from typing import Any

import pytest

from tests.support.kube.fake_server import event, list_body, raw_node
from unmoor.kube.codec import MalformedResponseError, WatchStatusError, get_codec
from unmoor.model.kinds import CSI_NODES, NODES, PODS, Resource
from unmoor.runtime.ports import Bookmark, ObjectChange, Undecodable


def decode_items(resource: Resource[Any], *items: Any) -> Any:
    return get_codec(resource).decode_page(json.dumps(list_body(*items)).encode())


def test_page_is_decoded() -> None:
    text = json.dumps(
        list_body(raw_node("a"), raw_node("b"), version="7", **{"continue": "more"})
    ).encode()

    page = get_codec(NODES).decode_page(text)

    assert [item.name for item in page.items] == ["a", "b"]
    assert (page.resource_version, page.next, page.undecodable) == ("7", "more", ())


def test_plain_json_keeps_every_field_and_every_null() -> None:
    obj = {"metadata": {"name": "a", "creationTimestamp": None}, "more": {"x": [1, None]}}

    assert decode_items(NODES.raw(), obj).items == (obj,)


@pytest.mark.parametrize(
    "text",
    [
        b'{"items":null}',
        b'{"metadata":null,"items":[]}',
        b'{"metadata":{"resourceVersion":null,"continue":null},"items":null}',
    ],
)
def test_null_or_empty_items_decode_as_empty_page(text: bytes) -> None:
    page = get_codec(NODES).decode_page(text)

    assert (page.items, page.undecodable, page.next) == ((), (), "")


@pytest.mark.parametrize(
    "text",
    [
        b"",
        b" ",
        b"{",
        b"null",
        b"[]",
        b'"nodes"',
        b"<html>",
        b'{"kind":"NodeList"}',
        b'{"items":[{"metadata":{"name":"a"}}',
        b'{"items":{"a":1}}',
        b"\xff\xfe",
        b"[" * 100_000,
    ],
    ids=lambda text: repr(text[:20]),
)
def test_non_list_is_malformed(text: bytes) -> None:
    with pytest.raises(MalformedResponseError):
        get_codec(NODES).decode_page(text)


@pytest.mark.parametrize(
    "body",
    [
        {"metadata": {"name": "a", "creationTimestamp": None}},
        {"metadata": {"name": "a", "labels": None, "annotations": None, "finalizers": None}},
        {"metadata": {"name": "a", "labels": {"x": None}, "ownerReferences": [None]}},
        {"metadata": {"name": "a", "generation": None, "uid": None, "resourceVersion": None}},
        {"metadata": {"name": "a"}, "spec": None, "status": None},
        {"metadata": {"name": "a"}, "spec": {"taints": None, "providerID": None}},
        {"metadata": {"name": "a"}, "status": {"conditions": [{"type": "x", "status": None}]}},
    ],
    ids=json.dumps,
)
def test_null_is_treated_as_absent(body: dict[str, Any]) -> None:
    page = decode_items(NODES, body, raw_node("b"))

    assert page.undecodable == ()
    assert [item.name for item in page.items] == ["a", "b"]
    assert page.items[0].metadata.labels == {}
    assert page.items[0].spec == NODES.type().spec


def test_csi_node_with_null_drivers() -> None:
    page = decode_items(CSI_NODES, {"metadata": {"name": "a"}, "spec": {"drivers": None}})

    assert page.items[0].spec.drivers == ()


@pytest.mark.parametrize(
    ("body", "problem"),
    [
        ({"spec": {"unschedulable": "yes"}}, "Expected `bool`, got `str` - at `$.spec"),
        ({"spec": {"taints": {}}}, "Expected `array`, got `object`"),
        (
            {"status": {"conditions": [{"type": "x", "lastTransitionTime": "soon"}]}},
            "Invalid RFC3339",
        ),
    ],
)
def test_undecodable_item_does_not_hide_others(body: dict[str, Any], problem: str) -> None:
    page = decode_items(NODES, raw_node("a"), raw_node("odd", "5") | body, raw_node("b"))

    assert [item.name for item in page.items] == ["a", "b"]
    (broken,) = page.undecodable
    assert broken.ref.name == "odd"
    assert problem in broken.problem


def test_undecodable_item_is_identified() -> None:
    (broken,) = decode_items(PODS, {**raw_node("odd", "5"), "spec": 7}).undecodable

    assert broken.ref == PODS.ref("odd", uid="uid-odd")
    assert broken.resource_version == "5"


@pytest.mark.parametrize("body", [None, 7, [], {}, {"metadata": 7}, {"metadata": {"name": 7}}])
def test_non_object_item_does_not_hide_others(body: Any) -> None:
    page = decode_items(NODES, raw_node("a"), body)

    assert page.items[0].name == "a"
    assert len(page.items) + len(page.undecodable) == 2


def test_invalid_utf8_breaks_one_object_only() -> None:
    text = json.dumps(list_body(raw_node("a"), raw_node("bad", spoilt="X"), raw_node("b"))).encode()
    text = text.replace(b'"uid": "uid-bad"', b'"uid": "\xff"')

    page = get_codec(NODES).decode_page(text)

    assert [item.name for item in page.items] == ["a", "b"]
    assert page.undecodable[0].ref.name == "bad"


def test_watch_events_are_decoded() -> None:
    codec = get_codec(NODES)

    added = codec.decode_event(event("ADDED", raw_node("a")))
    deleted = codec.decode_event(event("DELETED", {"metadata": {"name": "a", "labels": None}}))
    bookmark = codec.decode_event(
        event("BOOKMARK", {"metadata": {"resourceVersion": "12"}, "spec": None})
    )
    broken = codec.decode_event(event("MODIFIED", {"metadata": {"name": "a"}, "spec": 1}))

    assert isinstance(added, ObjectChange)
    assert (added.type, added.object.name) == ("ADDED", "a")
    assert isinstance(deleted, ObjectChange)
    assert (deleted.type, deleted.object.metadata.labels) == ("DELETED", {})
    assert bookmark == Bookmark("12")
    assert isinstance(broken, Undecodable)
    assert not broken.is_deleted


def test_undecodable_deletion_is_still_a_deletion() -> None:
    decoded = get_codec(NODES).decode_event(event("DELETED", {**raw_node("a"), "spec": 1}))

    assert isinstance(decoded, Undecodable)
    assert decoded.is_deleted


def test_error_event_carries_status() -> None:
    with pytest.raises(WatchStatusError) as caught:
        get_codec(PODS).decode_event(event("ERROR", {"kind": "Status", "code": 410}))

    assert caught.value.status == {"kind": "Status", "code": 410}


@pytest.mark.parametrize(
    "line",
    [b"{", b"[]", b'{"type":"ADDED"}', b'{"type":"NEWS","object":{}}', b'{"object":{}}', b"\xff"],
)
def test_invalid_event_line_is_malformed(line: bytes) -> None:
    with pytest.raises(MalformedResponseError):
        get_codec(PODS).decode_event(line)
