"""Merge patch (RFC 7386), JSON patch (RFC 6902) and strategic merge patch."""

from typing import Any

import pytest

from unmoor.model.core.meta import JSON
from unmoor.sim.apiserver import json_patch, strategic_patch
from unmoor.sim.apiserver.json_patch import JsonPatchError


@pytest.mark.parametrize(
    ("target", "change", "result"),
    [
        ({"a": "b"}, {"a": "c"}, {"a": "c"}),
        ({"a": "b"}, {"b": "c"}, {"a": "b", "b": "c"}),
        ({"a": "b"}, {"a": None}, {}),
        ({"a": "b", "b": "c"}, {"a": None}, {"b": "c"}),
        ({"a": ["b"]}, {"a": "c"}, {"a": "c"}),
        ({"a": "c"}, {"a": ["b"]}, {"a": ["b"]}),
        ({"a": {"b": "c"}}, {"a": {"b": "d", "c": None}}, {"a": {"b": "d"}}),
        ({"a": [{"b": "c"}]}, {"a": [1]}, {"a": [1]}),
        ({"e": None}, {"a": 1}, {"e": None, "a": 1}),
        ({}, {"a": {"bb": {"ccc": None}}}, {"a": {"bb": {}}}),
        ({"a": 1}, {"a": True}, {"a": True}),
        ({"a": 1}, {"a": 1.0}, {"a": 1.0}),
    ],
)
def test_merge_patch(target: JSON, change: JSON, result: JSON) -> None:
    before = repr(target)
    merged = json_patch.merge(target, change)

    assert repr(merged) == repr(result)
    assert repr(target) == before


@pytest.mark.parametrize(
    "change", [{}, {"a": 1}, {"b": {"c": [1]}}, {"b": {}}, {"z": None}, {"b": {"z": None}}]
)
def test_no_op_merge_returns_same_object(change: JSON) -> None:
    target = {"a": 1, "b": {"c": [1], "d": 2}}

    assert json_patch.merge(target, change) is target


def test_merge_shares_unchanged_parts() -> None:
    target: JSON = {"a": {"x": 1}, "b": {"y": 1}}
    merged = json_patch.merge(target, {"a": {"x": 2}})

    assert merged["b"] is target["b"]


@pytest.mark.parametrize(
    ("document", "operation", "result"),
    [
        ({"a": [1, 3]}, {"op": "add", "path": "/a/1", "value": 2}, {"a": [1, 2, 3]}),
        ({"a": [1]}, {"op": "add", "path": "/a/-", "value": 2}, {"a": [1, 2]}),
        ({"a": [1]}, {"op": "add", "path": "/a/1", "value": 2}, {"a": [1, 2]}),
        ({"a": [1, 2]}, {"op": "remove", "path": "/a/0"}, {"a": [2]}),
        ({"a": [1, 2]}, {"op": "replace", "path": "/a/0", "value": 9}, {"a": [9, 2]}),
        ({"a/b": 1}, {"op": "remove", "path": "/a~1b"}, {}),
        ({"a~b": 1}, {"op": "remove", "path": "/a~0b"}, {}),
        ({"a": 1}, {"op": "copy", "from": "/a", "path": "/b"}, {"a": 1, "b": 1}),
        ({"a": 1}, {"op": "copy", "from": "/z", "path": "/b"}, {"a": 1, "b": None}),
        ({"a": {"b": 1}}, {"op": "move", "from": "/a/b", "path": "/c"}, {"a": {}, "c": 1}),
        ({"a": 1}, {"op": "test", "path": "/a", "value": 1}, {"a": 1}),
        ({"a": 1}, {"op": "test", "path": "/b", "value": None}, {"a": 1}),
        ({"a": 1}, {"op": "add", "path": "", "value": {"b": 2}}, {"b": 2}),
    ],
)
def test_json_patch(document: JSON, operation: JSON, result: JSON) -> None:
    before = repr(document)

    assert json_patch.apply(document, [operation]) == result
    assert repr(document) == before


@pytest.mark.parametrize(
    "operation",
    [
        {"op": "add", "path": "/a/5", "value": 2},
        {"op": "add", "path": "/a/x", "value": 2},
        {"op": "add", "path": "/a"},
        {"op": "add", "path": "a", "value": 1},
        {"op": "add", "path": "/n/x", "value": 1},
        {"op": "remove", "path": "/a/2"},
        {"op": "remove", "path": ""},
        {"op": "copy", "from": "/z/z", "path": "/b"},
        {"op": "test", "path": "/n", "value": 2},
        {"op": "grow", "path": "/a"},
        {"path": "/a"},
    ],
)
def test_invalid_json_patch_raises(operation: Any) -> None:
    with pytest.raises(JsonPatchError):
        json_patch.apply({"a": [1, 2], "n": 1}, [operation])


@pytest.mark.parametrize(
    "change",
    [{}, {"status": {"conditions": [{"type": "A", "status": "True"}]}}, {"spec": {"x": None}}],
)
def test_no_op_strategic_patch_returns_same_object(change: JSON) -> None:
    target = {"spec": {}, "status": {"conditions": [{"type": "A", "status": "True"}]}}

    assert strategic_patch.merge("Node", target, change) is target


def test_retain_keys() -> None:
    target = {"spec": {"strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1}}}}
    change = {"spec": {"strategy": {"$retainKeys": ["type"], "type": "Recreate"}}}

    assert strategic_patch.merge("Deployment", target, change) == {
        "spec": {"strategy": {"type": "Recreate"}}
    }
